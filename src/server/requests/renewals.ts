/**
 * Renews leases, on the leader. A late renewal could cost a client its lock, so renewals wait for other commands as
 * little as possible. They have a limit of their own. They are confirmed as soon as their entry is committed, even if
 * many earlier entries still have to be applied. If slow links delay the commit, they are confirmed even before it: see
 * `provisional-renewals.ts`. The renewals of many clients share one entry.
 */

import { Alarm } from "../../base/async/alarm.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { Responder } from "../../transport/actor-system/index.ts";
import type { NodeResponse } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { StallDetector } from "../monitoring/stall-detector.ts";
import type { Admission } from "./admission.ts";
import type { Origin, PendingItem } from "./pending-requests.ts";
import type { Proposals } from "./proposals.ts";
import type { ProvisionalRenewals } from "./provisional-renewals.ts";

const MAX_RENEWALS_PER_ENTRY = 1_000;
/**
 * After an entry with renewals, the next renewal waits so that further renewals can share its entry. It waits for at
 * most `WAIT_SHARE` of its lease's time to live, and at most for `MAX_WAIT_MS`.
 */
const WAIT_SHARE = 1 / 32;
const MAX_WAIT_MS = 250;
/** The longest wait if the event loop was recently blocked, because another block could come during a longer wait. */
const HURRIED_WAIT_MS = 2;

interface Renewal {
  readonly id: string;
  readonly responder: Responder<NodeResponse>;
  readonly item: PendingItem;
}

/** A proposed entry with renewals that are not confirmed yet. */
interface PendingEntry {
  readonly proposedMs: number;
  /** Confirms the renewals whose leases certainly live until this entry renews them. */
  confirm(): void;
}

export class Renewals {
  readonly #context: NodeContext;
  readonly #admission: Admission;
  readonly #proposals: Pick<Proposals, "propose">;
  readonly #stalls: Pick<StallDetector, "lagMs">;
  readonly #provisional: Pick<ProvisionalRenewals, "announce">;
  readonly #alarm: Alarm;
  /** Oldest first. */
  readonly #pending = new Set<PendingEntry>();
  #isAnnouncing = false;
  #waiting: Renewal[] = [];
  #proposedMs = Number.NEGATIVE_INFINITY;
  /**
   * The leases whose most recent renewal is confirmed but not applied yet, with the time of that renewal on this node's
   * clock.
   */
  readonly #renewedMs = new Map<string, number>();

  constructor(
    context: NodeContext,
    admission: Admission,
    proposals: Pick<Proposals, "propose">,
    stalls: Pick<StallDetector, "lagMs">,
    provisional: Pick<ProvisionalRenewals, "announce">,
  ) {
    this.#provisional = provisional;
    this.#stalls = stalls;
    this.#context = context;
    this.#admission = admission;
    this.#proposals = proposals;
    this.#alarm = new Alarm(context.timers, () => this.#propose());
  }

  /** Queues a renewal. `responder` fails with `LOST` if the lease has ended. @throws as `Admission.checkRenewal` */
  add(id: string, link: Origin, responder: Responder<NodeResponse>): void {
    const { clock, replicated } = this.#context;
    this.#admission.checkRenewal(link);
    this.#waiting.push({ id, responder, item: this.#admission.renewals.add(link, id.length) });
    // An unknown lease is renewed through the log too, because a new leader might not have applied its creation yet.
    const ttlMs = replicated.leases.ttlMsOf(id) ?? 0;
    const maxWaitMs = this.#stalls.lagMs > MAX_WAIT_MS ? HURRIED_WAIT_MS : MAX_WAIT_MS;
    const dueMs = this.#proposedMs + Math.min(ttlMs * WAIT_SHARE, maxWaitMs);
    if (dueMs <= clock.nowMs() || this.#waiting.length === MAX_RENEWALS_PER_ENTRY) this.#propose();
    else this.#alarm.setFor(dueMs);
  }

  /**
   * Confirms all proposed renewals before their commit, if one of them has waited since `sinceMs`. Call it after a
   * step.
   */
  async confirmProvisionally(sinceMs: number): Promise<void> {
    const entries = [...this.#pending];
    if (this.#isAnnouncing || !entries.some(({ proposedMs }) => proposedMs <= sinceMs)) return;
    this.#isAnnouncing = true;
    if (await this.#provisional.announce()) for (const entry of entries) entry.confirm();
    this.#isAnnouncing = false;
  }

  #propose(): void {
    const { clock, replicated } = this.#context;
    const renewals = this.#waiting;
    this.#waiting = [];
    this.#alarm.cancel();
    const beforeMs = Math.floor(clock.nowMs());
    const respondEarly = (): void => {
      if (!this.#pending.delete(entry)) return;
      for (const { id, responder } of renewals) {
        if (afterMs > this.#aliveUntilMs(id)) continue;
        this.#renewedMs.set(id, beforeMs);
        responder.ok({ type: "done" });
      }
    };
    const entry = { proposedMs: beforeMs, confirm: respondEarly };
    this.#pending.add(entry);
    // Also responds to the renewals that `respondEarly` has confirmed. That is harmless: only the first response has an
    // effect.
    const respondToRest = (error: ConclaveError | null): void => {
      this.#pending.delete(entry);
      for (const { id, responder, item } of renewals) {
        this.#admission.renewals.complete(item);
        if (this.#renewedMs.get(id) === beforeMs) this.#renewedMs.delete(id);
        if (error === null && replicated.leases.ttlMsOf(id) !== null) responder.ok({ type: "done" });
        else responder.fail(error ?? new ConclaveError("LOST", "The lease has ended."));
      }
    };
    const data = { type: "renew-leases", ids: renewals.map(({ id }) => id) } as const;
    this.#proposals.propose(data, { ok: () => respondToRest(null), fail: respondToRest }, null, respondEarly);
    // The time in the entry is between `beforeMs` and `afterMs`.
    const afterMs = clock.nowMs();
    this.#proposedMs = afterMs;
  }

  /**
   * Returns the time, on this node's clock, until which the lease certainly does not expire. Only its client can end it
   * earlier.
   */
  #aliveUntilMs(id: string): number {
    const { raft, replicated } = this.#context;
    const ttlMs = replicated.leases.ttlMsOf(id);
    if (ttlMs === null || replicated.time.term !== raft.term) return Number.NEGATIVE_INFINITY;
    const appliedMs = replicated.time.clockMs + replicated.deadlines.dueInMs("lease", id);
    return Math.max(appliedMs, (this.#renewedMs.get(id) ?? Number.NEGATIVE_INFINITY) + ttlMs);
  }
}
