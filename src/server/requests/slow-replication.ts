/**
 * Handles periods in which slow links delay the replication of a leader's entries. Renewals of leases are then
 * confirmed before their entry is committed. Clients whose requests wait are notified, so that their default timeouts
 * are reset.
 */

import { encodeTell } from "../../transport/actor-system/index.ts";
import { CLIENT_ACTOR, clientProtocol } from "../../transport/protocol/client.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";
import type { Renewals } from "./renewals.ts";

/** The interval of the checks, and the time for which a request has to wait before it counts as delayed. */
const CHECK_MS = 500;

export class SlowReplication {
  readonly #context: NodeContext;
  readonly #admission: Pick<Admission, "isReplicationSlow" | "commands" | "delayedCommands" | "pendingReads">;
  readonly #renewals: Pick<Renewals, "confirmProvisionally">;
  #checkedMs = Number.NEGATIVE_INFINITY;

  constructor(context: NodeContext, admission: Admission, renewals: Renewals) {
    this.#context = context;
    this.#admission = admission;
    this.#renewals = renewals;
  }

  /** Called after each step of a leader. That needs no timer, because a leader takes a step for each heartbeat. */
  run(): void {
    const { raft } = this.#context;
    if (raft.nowMs < this.#checkedMs + CHECK_MS) return;
    const sinceMs = raft.nowMs - CHECK_MS;
    this.#checkedMs = raft.nowMs;
    if (!this.#admission.isReplicationSlow) return;
    void this.#renewals.confirmProvisionally(sinceMs);
    const { commands, delayedCommands, pendingReads } = this.#admission;
    const links = [commands, delayedCommands, pendingReads].flatMap((pending) => [...pending.linksSince(sinceMs)]);
    const notice = encodeTell(CLIENT_ACTOR, clientProtocol, { type: "replicating" });
    for (const link of new Set(links)) link?.send(notice);
  }
}
