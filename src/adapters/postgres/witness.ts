/**
 * Notices that the database has gone back in time. Each process remembers the last entry that it knows to be committed,
 * and each holder records with which entry it has started. If a later holder has started with an earlier entry,
 * acknowledged writes are lost. The loss of mere heartbeats has no effect.
 */

import { Client } from "../../features/client.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { type ClusterRow, EPOCHS_MAX } from "./tables.ts";

export class Witness {
  #term = 0;
  #index = 0;
  #client: Client | null = null;

  /** The entry at `index` was committed in `term`, or before. */
  get committed(): { readonly term: number; readonly index: number } {
    // Without a leader, the client may have an answer from a node whose term it does not know yet.
    if (this.#client !== null && this.#client.leader !== null) this.#addAnswersOf(this.#client);
    return { term: this.#term, index: this.#index };
  }

  add(term: number, index: number): void {
    this.#term = Math.max(this.#term, term);
    this.#index = Math.max(this.#index, index);
  }

  /** Adds what a client learns. It may be the only one left that knows of a write. */
  follow(client: Client, clock: Pick<Clock, "defer">): void {
    this.#client = client;
    client.on("leader", (leader) => {
      if (leader !== null) this.add(leader.term, 0);
      else clock.defer(() => this.#addAnswersOf(client)); // After the last answers of the lost link.
    });
  }

  #addAnswersOf(client: Client): void {
    this.add(client.leader?.term ?? 0, Client.getLastSeenIndex(client));
  }
}

/**
 * @param row as it was read for the term of `Witness.committed`, and for the holder of `known`
 * @param known an earlier row, whose holder has run the node
 */
export function hasLostWrites(row: ClusterRow, known: ClusterRow, committedIndex: number): boolean {
  const isKept = row.epoch - known.epoch < EPOCHS_MAX;
  return (isKept && !row.hasHolder) || (row.startIndex !== null && row.startIndex < committedIndex);
}
