/**
 * Makes it safe to confirm renewals of leases whose entry is not committed yet, because it waits behind large entries
 * on slow links. Such renewals are *provisional*.
 *
 * The leader first has a quorum store the position of its last entry, which takes only small messages. Each vote
 * carries the stored position, so every later leader learns of it (as in section 5.4.1 of the paper). If the log of
 * that leader does not reach the position, confirmed renewals might be lost. Its first tick then renews all leases.
 */

import { ConclaveError } from "../../base/errors.ts";
import { getConfiguration, hasQuorum, term } from "../../raft/index.ts";
import type { EntryPosition } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";

export class ProvisionalRenewals {
  /** The latest position that this node has learned of; null if there is none. */
  position: EntryPosition | null;
  readonly #context: NodeContext;

  constructor(context: NodeContext) {
    this.#context = context;
    this.position = context.identity.provisional;
  }

  /** Whether a new leader has to renew all leases. An applied entry of a later term shows that a leader has done so. */
  get areLost(): boolean {
    const { raft, replicated } = this.#context;
    if (this.position === null || this.position.term < replicated.time.term) return false;
    const last = raft.log.lastIndexUpToTerm(term(this.position.term));
    // Also checks the term, because the position might have replaced that of an earlier term, whose renewals are lost.
    return last < this.position.index || raft.log.termAt(last) !== this.position.term;
  }

  add(position: EntryPosition): void {
    const { term, index } = this.position ?? { term: 0, index: 0 };
    if ((position.term - term || position.index - index) > 0) this.position = position;
  }

  /** On the leader: returns true once a quorum has stored the position of the last entry. Never rejects. */
  announce(): Promise<boolean> {
    const { raft, peers } = this.#context;
    const position = { term: raft.term, index: raft.log.lastIndex };
    const configuration = getConfiguration(raft);
    const stored = new Set<string>();
    return new Promise((resolve) => {
      const requests = configuration.members.map(async ({ id }) => {
        const peer = peers.get(id);
        if (id === raft.config.id) await this.store(position);
        else if (peer !== null && peers.isTrusted(peer)) await peers.ask(id, { type: "provisional", position });
        else return;
        stored.add(id);
        if (hasQuorum(configuration, (voter) => stored.has(voter))) resolve(true);
      });
      void Promise.allSettled(requests).then(() => resolve(false));
    });
  }

  /** @throws ConclaveError `NOT_LEADER` if this node might have voted in a later term; `DISK_FULL`, `DISK_FAILED` */
  async store(position: EntryPosition): Promise<void> {
    const { raft, identity } = this.#context;
    if (position.term !== raft.term) throw new ConclaveError("NOT_LEADER", "The sender does not lead in this term.");
    this.add(position);
    await identity.storeProvisional(this.position ?? position);
  }
}
