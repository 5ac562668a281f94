/** Finds the list of finished jobs that loses its oldest job when a quota is short. See `history.ts`. */

import { emptyTree, type Tree } from "../../../base/collections/tree.ts";
import type { FinishedJob } from "../records.ts";
import { compareStrings, type JobList } from "./job-list.ts";

/** The index of a list that has jobs. Its sizes are only counted if it is optional. */
export interface HistoryList {
  readonly queue: string;
  readonly id: string;
  readonly jobs: JobList<FinishedJob>;
  bytes: number;
  /** The size of the payloads. It is not counted for the list `failed`. */
  payloadBytes: number;
  /** The sum of the memory and the payloads. It is only counted for the list `failed`. */
  diskBytes: number;
}

type Size = "bytes" | "payloadBytes" | "diskBytes";

/** Lists that have jobs, ordered by one of their sizes. */
export class ListsBySize {
  /** The sum of that size. */
  bytes = 0;
  readonly #size: Size;
  readonly #sorted: Tree<HistoryList, undefined>;
  /** The lists that have changed since the largest one was last needed. Most of the time, it is not needed. */
  readonly #unsorted = new Set<HistoryList>();

  constructor(size: Size) {
    this.#size = size;
    this.#sorted = emptyTree(
      (a, b) => a[size] - b[size] || compareStrings(a.queue, b.queue) || compareStrings(a.id, b.id),
    );
  }

  /** Returns the largest list if all lists together are larger than `maxBytes`. */
  largestAbove(maxBytes: number): HistoryList | undefined {
    if (this.bytes <= maxBytes) return undefined;
    for (const list of this.#unsorted) this.#sorted.set(list, undefined);
    this.#unsorted.clear();
    return this.#sorted.maxKey();
  }

  /** Updates the size of a list whose jobs have just changed. */
  resize(list: HistoryList, growth: number): void {
    if (growth === 0) return;
    if (this.#unsorted.has(list) || this.#sorted.delete(list)) this.bytes -= list[this.#size];
    list[this.#size] += growth;
    if (list.jobs.size === 0 || list[this.#size] === 0) this.#unsorted.delete(list);
    else {
      this.#unsorted.add(list);
      this.bytes += list[this.#size];
    }
  }
}
