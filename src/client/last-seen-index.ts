/**
 * The highest log index that this client has seen. Stale reads are served only by nodes that have applied it: so a client
 * reads its own writes, and never goes back in time (session guarantees: Terry et al., 1994).
 */

export class LastSeenIndex {
  #index = 0;

  get index(): number {
    return this.#index;
  }

  /** @param index the applied index of the node that answered */
  advance(index: number): void {
    if (index > this.#index) this.#index = index;
  }

  /**
   * Records the answer to a command or a linearizable read, which includes everything that was committed when it was sent.
   * If the node's applied index is lower than what this client had seen then, the disks of all nodes were rolled
   * back. The index then goes back.
   *
   * @param seenBefore the last seen index when the request was sent
   */
  advanceFromLeader(index: number, seenBefore: number): void {
    if (index < seenBefore) this.#index = index;
    else this.advance(index);
  }
}
