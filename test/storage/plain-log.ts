/** A simple log in memory, with which tests compare the durable one. */

import {
  type EntryId,
  type LogHandler,
  type StoredState,
  Wal,
  type WalBatch,
  type WalEntry,
  type WalOptions,
} from "../../src/storage/index.ts";
import type { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";

export const FOLDER = "data";
export const SALT = 0x5a17;

export class PlainLog implements LogHandler {
  /** The index of the entry before the first one. */
  start = 0;
  entries: WalEntry[] = [];
  last: StoredState | null = null;

  get lastIndex(): number {
    return this.start + this.entries.length;
  }

  base(index: number): void {
    this.start = index;
  }

  reset(index: number): void {
    this.start = index;
    this.entries = [];
  }

  entry(entry: WalEntry): void {
    if (entry.index > this.lastIndex + 1) throw new Error(`entry ${entry.index} leaves a gap`);
    // It overwrites an entry from before the start of the log.
    if (entry.index <= this.start) this.start = entry.index - 1;
    this.entries.length = entry.index - 1 - this.start;
    this.entries.push({ ...entry, data: new Uint8Array(entry.data) });
  }

  state(state: StoredState): void {
    this.last = state;
  }

  add({ reset, entries, state }: WalBatch): this {
    if (reset !== null) this.reset(reset.index);
    for (const entry of entries) this.entry(entry);
    if (state !== null) this.state(state);
    return this;
  }

  /** Returns the entries after an index. */
  entriesAfter(index: number): WalEntry[] {
    return this.entries.slice(Math.max(index - this.start, 0));
  }

  readonly termAt = (index: number): number | null => this.entries[index - this.start - 1]?.term ?? null;

  /** Returns a line for each entry after an index, and one for the state, to compare logs. */
  lines(after = 0): string[] {
    const entries = this.entriesAfter(after).map(
      ({ index, term, kind, data }) => `${index} ${term} ${kind} ${Buffer.from(data).toString("base64")}`,
    );
    return [...entries, JSON.stringify(this.last, ["term", "vote", "commitIndex"])];
  }
}

export const logOf = (batches: readonly WalBatch[]): PlainLog =>
  batches.reduce((log, batch) => log.add(batch), new PlainLog());

/** Timers that fire when a test calls `fire`. */
export class ManualTimers {
  #timers: { readonly delayMs: number; readonly fire: () => void }[] = [];
  readonly nowMs = (): number => 0;

  /** The delays of the current timers, in milliseconds. */
  get delays(): number[] {
    return this.#timers.map(({ delayMs }) => delayMs);
  }

  setTimer(delayMs: number, fire: () => void): { cancel(): void } {
    const timer = { delayMs, fire };
    this.#timers.push(timer);
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((one) => one !== timer);
      },
    };
  }

  fire(): void {
    for (const { fire } of this.#timers.splice(0)) fire();
  }
}

export const walOptions = (maxSegmentBytes = 1 << 20): WalOptions => ({
  maxSegmentBytes,
  reserveBytes: 100,
  salt: SALT,
  clock: new ManualTimers(),
});

export async function openLog(
  disk: MemoryDisk,
  maxSegmentBytes?: number,
  options: Partial<WalOptions> = {},
): Promise<{ wal: Wal; found: PlainLog }> {
  const found = new PlainLog();
  const wal = await Wal.open(disk, FOLDER, { ...walOptions(maxSegmentBytes), ...options }, found);
  return { wal, found };
}

/** Opens the log on a disk, and returns its lines. */
export const linesOn = async (disk: MemoryDisk): Promise<string[]> => (await openLog(disk)).found.lines();

export const entry = (index: number, term: number, data: string | Uint8Array = `entry ${index}.`): WalEntry => ({
  index,
  term,
  kind: 1,
  data: typeof data === "string" ? new TextEncoder().encode(data) : data,
});

export const batch = (
  entries: readonly WalEntry[],
  state: StoredState | null = null,
  reset: EntryId | null = null,
): WalBatch => ({ reset, entries, state });

/** A batch of one entry and a state. */
export const batchOf = (index: number, term = 1): WalBatch =>
  batch([entry(index, term)], { term, votedFor: "node-1", commitIndex: index - 1 });

/** Waits for one turn of the event loop. */
export const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
