/**
 * The renewals of leases, on the leader. They have a limit of their own, so that no backlog of commands rejects them,
 * and those of many clients share an entry.
 */

import { ConclaveError } from "../../platform/errors.ts";
import { Alarm } from "../../platform/runtime/alarm.ts";
import type { Answer } from "../../transport/mailbox/index.ts";
import type { NodeAnswer } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";
import type { BacklogItem } from "./backlog.ts";
import type { Proposals } from "./proposals.ts";

const RENEWALS_PER_ENTRY_MAX = 1_000;
/** After an entry, a renewal waits for others for at most this share of its time to live, and at most this time. */
const WAIT_SHARE = 1 / 32;
const WAIT_MS_MAX = 250;

interface Renewal {
  readonly id: string;
  readonly answer: Answer<NodeAnswer>;
  readonly item: BacklogItem;
}

export class Renewals {
  readonly #context: Pick<NodeContext, "clock" | "replica">;
  readonly #admission: Pick<Admission, "checkRenewal" | "renewals">;
  readonly #proposals: Pick<Proposals, "propose">;
  readonly #alarm: Alarm;
  #waiting: Renewal[] = [];
  #proposedMs = Number.NEGATIVE_INFINITY;

  constructor(
    context: Pick<NodeContext, "clock" | "replica">,
    admission: Pick<Admission, "checkRenewal" | "renewals">,
    proposals: Pick<Proposals, "propose">,
  ) {
    this.#context = context;
    this.#admission = admission;
    this.#proposals = proposals;
    this.#alarm = new Alarm(context.clock, () => this.#propose());
  }

  /** Answers when the renewal is applied, with `LOST` if the lease has ended. @throws as `Admission.checkRenewal` */
  add(id: string, link: object | null, answer: Answer<NodeAnswer>): void {
    const { clock, replica } = this.#context;
    this.#admission.checkRenewal(link);
    this.#waiting.push({ id, answer, item: this.#admission.renewals.add(link, id.length) });
    // Only the log can say that a lease has ended: a new leader may not have applied its beginning yet.
    const dueMs = this.#proposedMs + Math.min((replica.leases.ttlMsOf(id) ?? 0) * WAIT_SHARE, WAIT_MS_MAX);
    if (dueMs <= clock.nowMs() || this.#waiting.length === RENEWALS_PER_ENTRY_MAX) this.#propose();
    else this.#alarm.setFor(dueMs);
  }

  stop(): void {
    this.#alarm.cancel();
  }

  #propose(): void {
    const { clock, replica } = this.#context;
    const renewals = this.#waiting;
    this.#waiting = [];
    this.#proposedMs = clock.nowMs();
    this.#alarm.cancel();
    const answerAll = (error: ConclaveError | null): void => {
      for (const { id, answer, item } of renewals) {
        this.#admission.renewals.complete(item);
        if (error === null && replica.leases.ttlMsOf(id) !== null) answer.ok({ type: "done" });
        else answer.fail(error ?? new ConclaveError("LOST", "The lease has ended."));
      }
    };
    const ids = renewals.map(({ id }) => id);
    this.#proposals.propose({ type: "renew-leases", ids }, { ok: () => answerAll(null), fail: answerAll });
  }
}
