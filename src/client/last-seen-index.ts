/**
 * The highest log index that this client has seen. A node serves a stale read only if it has applied this index. A
 * client therefore reads its own writes, and never sees an older state after a newer state (session guarantees: Terry
 * et al., 1994).
 */

export class LastSeenIndex {
  #index = 0;

  get index(): number {
    return this.#index;
  }

  /** @param index the applied index of the node that responded */
  advance(index: number): void {
    if (index > this.#index) this.#index = index;
  }

  /**
   * Records the index of a response to a command or a linearizable read. Such a response includes everything that was
   * committed when the request was sent, so its index is normally at least `seenBefore`. A lower index means that the
   * disks of all nodes were rolled back. The last seen index is then lowered too, or stale reads would wait forever.
   *
   * @param seenBefore the last seen index when the request was sent
   */
  advanceFromLeader(index: number, seenBefore: number): void {
    if (index < seenBefore) this.#index = index;
    else this.advance(index);
  }
}
