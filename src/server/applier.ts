/** Applies committed entries to the replicated state, in slices, so that heartbeats are not delayed. */

import { type Entry, EntryKind, type LogIndex, logIndex, NO_INDEX } from "../raft/index.ts";
import type { Applied } from "../transport/protocol/outcome.ts";
import type { NodeContext } from "./context.ts";
import type { SnapshotRule } from "./snapshots/snapshot-rule.ts";

const MAX_SLICE_BYTES = 256 * 1024;
/** How long one turn of the node (see `node.ts`) spends on applying entries, and how long on serving reads. */
export const MAX_TURN_MS = 5;

export interface AppliedEntry {
  readonly entry: Entry;
  /** Null if the entry is not a command. */
  readonly applied: Applied | null;
}

export class Applier {
  readonly #context: NodeContext;
  readonly #snapshotRule: Pick<SnapshotRule, "handleApplied" | "canApply">;
  #commitIndex: LogIndex = NO_INDEX;
  /** The number of `pause` calls without a matching `resume`. Entries are applied only while it is 0. */
  #pauses = 0;
  #isReading = false;
  /** Committed entries that were read from the disk. */
  #entriesRead: readonly Entry[] = [];

  constructor(context: NodeContext, snapshotRule: Pick<SnapshotRule, "handleApplied" | "canApply">) {
    this.#context = context;
    this.#snapshotRule = snapshotRule;
  }

  get appliedIndex(): LogIndex {
    return logIndex(this.#context.replicated.appliedIndex);
  }

  /** Whether all entries that are known to be committed are applied. */
  get isCurrent(): boolean {
    return this.appliedIndex >= this.#commitIndex;
  }

  get isPaused(): boolean {
    return this.#pauses > 0;
  }

  /** Stops applying entries until `resume`, for example while a snapshot replaces the state. */
  pause(): void {
    this.#pauses++;
  }

  resume(): void {
    this.#pauses--;
  }

  commit(index: LogIndex): void {
    if (index > this.#commitIndex) this.#commitIndex = index;
  }

  /** Applies committed entries until `MAX_TURN_MS` has passed, and yields each entry with its result. */
  *run(): Generator<AppliedEntry> {
    const { clock, replicated, requestApply } = this.#context;
    const endMs = clock.nowMs() + MAX_TURN_MS;
    while (!this.#isReading && !this.isCurrent && !this.isPaused && this.#snapshotRule.canApply) {
      const entries = this.#getNext();
      if (entries === null) {
        this.#read();
        return;
      }
      if (entries.length === 0) throw new RangeError(`entry ${this.appliedIndex + 1} is committed and not in the log`);
      for (const entry of entries) {
        const data = entry.kind === EntryKind.command ? entry.data : null;
        const startMs = clock.nowMs();
        const applied = replicated.apply(entry.index, data, entry.term);
        const nowMs = clock.nowMs();
        this.#snapshotRule.handleApplied(startMs, nowMs);
        yield { entry, applied };
        if (!this.#snapshotRule.canApply) return; // The end of the next snapshot requests another turn.
        if (nowMs < endMs) continue;
        if (!this.isCurrent) requestApply();
        return;
      }
    }
  }

  /** The next entries, from the disk or from memory; null if they have to be read from the disk. */
  #getNext(): readonly Entry[] | null {
    const next = logIndex(this.appliedIndex + 1);
    this.#entriesRead = this.#entriesRead.filter(({ index }) => index >= next);
    if (this.#entriesRead.length > 0) return this.#entriesRead;
    return this.#context.raft.log.slice(next, MAX_SLICE_BYTES, this.#commitIndex);
  }

  #read(): void {
    const { readLog, requestApply } = this.#context;
    this.#isReading = true;
    void readLog(logIndex(this.appliedIndex + 1), this.#commitIndex, MAX_SLICE_BYTES).then((entries) => {
      this.#isReading = false;
      this.#entriesRead = entries;
      requestApply();
    });
  }
}
