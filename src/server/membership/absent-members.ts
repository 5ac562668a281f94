/** Removes members that the leader has not reached for `removeAbsentMs`, one after the other. */

import { Alarm } from "../../platform/runtime/alarm.ts";
import { getConfiguration, hasQuorum } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";
import type { MembershipChanges } from "./membership-changes.ts";

type AbsentMembersContext = Pick<NodeContext, "clock" | "raft" | "peers" | "removeAbsentMs" | "onEvent">;

export class AbsentMembers {
  readonly #context: AbsentMembersContext;
  readonly #changes: Pick<MembershipChanges, "change">;
  /** The time at which this leader has noticed the absence of each member, the longest absence first. */
  readonly #absentSinceMs = new Map<string, number>();
  readonly #alarm: Alarm;
  #isRemoving = false;

  constructor(context: AbsentMembersContext, changes: Pick<MembershipChanges, "change">) {
    this.#context = context;
    this.#changes = changes;
    this.#alarm = new Alarm(context.clock, () => this.maintain());
  }

  stop(): void {
    this.#alarm.cancel();
  }

  /** Called when the leader, the members or the links have changed, and periodically. */
  maintain(): void {
    const { raft, peers, clock, removeAbsentMs } = this.#context;
    if (removeAbsentMs === null) return;
    const nowMs = clock.nowMs();
    // A new leader has not tried to reach the members before. So it counts from its election.
    const members = raft.role.name === "leader" ? getConfiguration(raft).members : [];
    const absent = members.flatMap(({ id }) => (id === raft.config.id || peers.isLinked(id) ? [] : [id]));
    for (const id of this.#absentSinceMs.keys()) if (!absent.includes(id)) this.#absentSinceMs.delete(id);
    for (const id of absent) if (!this.#absentSinceMs.has(id)) this.#absentSinceMs.set(id, nowMs);
    const [first] = this.#absentSinceMs;
    if (first === undefined || this.#isRemoving) return;
    const [id, sinceMs] = first;
    if (nowMs < sinceMs + removeAbsentMs) this.#alarm.setFor(sinceMs + removeAbsentMs);
    // The same voters are also a majority after the removal, because the absent member is not among them.
    else if (hasQuorum(getConfiguration(raft), (voter) => voter === raft.config.id || peers.isLinked(voter))) {
      this.#remove(id, nowMs - sinceMs);
    }
  }

  /** If the change is rejected, the next maintenance tries again. */
  #remove(id: string, absentMs: number): void {
    const end = (): void => {
      this.#isRemoving = false;
    };
    const onRemoved = (): void => {
      end();
      this.#context.onEvent({ type: "absent-member-removed", id, absentMs: Math.round(absentMs) });
    };
    this.#isRemoving = true;
    try {
      this.#changes.change([{ type: "remove", id }], { ok: onRemoved, fail: end });
    } catch {
      end();
    }
  }
}
