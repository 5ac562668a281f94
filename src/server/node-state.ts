/** The state of a node, and the one table that says what a node may do in each state. `src/README.md` draws the states. */

import { busy, ConclaveError } from "../platform/errors.ts";
import { initialReplicaState, nextReplicaState, type ReplicaEvent, type ReplicaState } from "./replica-state.ts";

/**
 * - `vote`: grant its vote.
 * - `campaign`: be a candidate or the leader.
 * - `propose`: accept the commands of clients.
 * - `answer`: answer queries, watches and requests for a backup.
 * - `write-snapshot`, `send-snapshot`: save its state, and let another process read the file.
 * - `ready`: answer `/readyz` with status 200, and be the target of a transfer of leadership.
 *
 * The table gives the permission. Raft, `Admission` and `Readiness` have further conditions, such as space on the disk.
 */
export type Action = "vote" | "campaign" | "propose" | "answer" | "write-snapshot" | "send-snapshot" | "ready";

// biome-ignore format: a table
export const ALLOWED: Readonly<Record<ReplicaState["name"], readonly Action[]>> = {
  replaying:     ["vote", "campaign", "propose", "answer", "write-snapshot", "send-snapshot"         ],
  serving:       ["vote", "campaign", "propose", "answer", "write-snapshot", "send-snapshot", "ready"],
  restoring:     ["vote", "campaign", "propose", "answer",                   "send-snapshot"         ],
  diverged:      ["vote"                                                                             ],
  adopting:      ["vote", "campaign",                      "write-snapshot", "send-snapshot"         ],
  stopping:      ["vote", "campaign",            "answer", "write-snapshot", "send-snapshot"         ],
  stopped:       [                                                                                   ],
};

const RETRY_MS = 20;

export class NodeState {
  #replica: ReplicaState;
  #divergences = 0;
  readonly #onChange: () => void;

  /** @param divergedAt the index in the mark on the disk; null if there is none */
  constructor(divergedAt: number | null, onChange: () => void) {
    this.#replica = initialReplicaState(divergedAt);
    this.#onChange = onChange;
  }

  get replica(): ReplicaState["name"] {
    return this.#replica.name;
  }

  /** The entry since which the state is wrong; null unless the replica is `diverged` or `adopting`. */
  get divergedAt(): number | null {
    return "index" in this.#replica ? this.#replica.index : null;
  }

  /** How often the replica has diverged since the start. */
  get divergences(): number {
    return this.#divergences;
  }

  /** The only way to change the state of the replica. */
  stepReplica(event: ReplicaEvent): void {
    const next = nextReplicaState(this.#replica, event);
    if (next === this.#replica) return;
    if (next.name === "diverged" && this.divergedAt === null) this.#divergences++;
    this.#replica = next;
    this.#onChange();
  }

  may(action: Action): boolean {
    return ALLOWED[this.replica].includes(action);
  }

  /** Checks a request. @throws ConclaveError that of `getRejection` */
  check(action: Action): void {
    if (!this.may(action)) throw this.getRejection();
  }

  /** Returns `DIVERGED` or `BUSY`, for a request that this state does not allow. */
  getRejection(): ConclaveError {
    if (this.divergedAt === null) return busy(`The node is ${this.replica}.`, RETRY_MS);
    const cause = `The state of this node has diverged at index ${this.divergedAt}.`;
    return new ConclaveError("DIVERGED", `${cause} It rejects requests until it has copied the state of the leader.`);
  }

  /** Checks the node's own conduct. @throws Error which stops the node, because only a bug can break the table */
  assert(action: Action): void {
    if (!this.may(action)) throw new Error(`"${action}" is not allowed while the node is ${this.replica}`);
  }
}
