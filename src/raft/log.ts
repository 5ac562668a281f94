/**
 * The in-memory part of the log: the terms of all entries since the last compaction, and a cache of the newest entries.
 * Older entries are only on the disk. Entries that were compacted are only in a snapshot (paper, section 7).
 */

import {
  type Entry,
  type EntryKind,
  entryBytes,
  type LogIndex,
  logIndex,
  NO_INDEX,
  NO_TERM,
  type Term,
} from "./types.ts";

/** Consecutive entries of the same term. There are few, so the terms of all entries take little memory. */
interface TermRun {
  readonly term: Term;
  readonly firstIndex: LogIndex;
}

/** The index and the term of an entry. Both together identify it (paper, section 5.3, Log Matching Property). */
export interface Position {
  readonly index: LogIndex;
  readonly term: Term;
}

/** Everything that a log contains in memory. */
export interface LogContent {
  /** The last compacted entry. */
  readonly base: Position;
  readonly runs: readonly TermRun[];
  readonly lastIndex: LogIndex;
  /** The newest entries, oldest first. */
  readonly entries: readonly Entry[];
}

const LOG_START: Position = { index: NO_INDEX, term: NO_TERM };

export class Log {
  #base: Position;
  #runs: TermRun[] = [];
  /** The newest entries, oldest first. Slots before `#head` are empty. */
  #cache: (Entry | null)[] = [];
  #head = 0;
  #cacheBytes = 0;
  #lastIndex: LogIndex;

  /** @param base the last compacted entry */
  constructor(base: Position = LOG_START) {
    this.#base = base;
    this.#lastIndex = base.index;
  }

  static from({ base, runs, lastIndex, entries }: LogContent): Log {
    const log = new Log(base);
    log.#runs = [...runs];
    log.#lastIndex = lastIndex;
    log.#cache = [...entries];
    log.#cacheBytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
    return log;
  }

  get content(): LogContent {
    const entries = this.#cache.slice(this.#head).filter((entry) => entry !== null);
    return { base: this.#base, runs: [...this.#runs], lastIndex: this.#lastIndex, entries };
  }

  /** The last compacted entry, which is committed and in a snapshot. `LOG_START` if nothing was compacted. */
  get base(): Position {
    return this.#base;
  }

  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  get lastTerm(): Term {
    return this.#runs.at(-1)?.term ?? this.#base.term;
  }

  get cacheBytes(): number {
    return this.#cacheBytes;
  }

  /** Returns the term of the entry at `index`, which may be the base; `null` if it is compacted or past the end. */
  termAt(index: LogIndex): Term | null {
    if (index === this.#base.index) return this.#base.term;
    if (index > this.#lastIndex || index < this.#base.index) return null;
    return this.#runs[this.#runAt(index)]?.term ?? null;
  }

  /** Returns the first index after the base that has the same term as the entry at `index`. */
  firstIndexOfTermAt(index: LogIndex): LogIndex {
    return Math.max(this.#runs[this.#runAt(index)]?.firstIndex ?? 0, this.#base.index + 1) as LogIndex;
  }

  /** Returns the last index whose term is at most `term`; 0 if there is none. Terms never decrease along the log. */
  lastIndexUpToTerm(term: Term): LogIndex {
    for (let i = this.#runs.length - 1; i >= 0; i--) {
      const run = this.#runs[i];
      if (run !== undefined && run.term <= term) {
        const next = this.#runs[i + 1];
        return next === undefined ? this.#lastIndex : logIndex(next.firstIndex - 1);
      }
    }
    return this.#base.term <= term ? this.#base.index : NO_INDEX;
  }

  /** Appends a new entry of the leader that owns this log, and returns its index. */
  appendNew(term: Term, kind: EntryKind, data: Uint8Array): LogIndex {
    const index = logIndex(this.#lastIndex + 1);
    this.append({ index, term, kind, data });
    return index;
  }

  /**
   * Appends an entry. If the log already has an entry at this index, removes it and all that follow: a follower
   * replaces entries that conflict with its leader's, and recovery replays a log file in which this has happened.
   */
  append(entry: Entry): void {
    if (entry.index <= this.#base.index || entry.index > this.#lastIndex + 1) {
      throw new RangeError(
        `entry ${entry.index} does not fit into the log, which has entries ${this.#base.index + 1} to ${this.#lastIndex}`,
      );
    }
    if (entry.index <= this.#lastIndex) this.#truncateFrom(entry.index);
    if (entry.term < this.lastTerm) {
      throw new RangeError(
        `entry ${entry.index} has term ${entry.term}, but the entry before has term ${this.lastTerm}`,
      );
    }
    if (entry.term !== this.#runs.at(-1)?.term) this.#runs.push({ term: entry.term, firstIndex: entry.index });
    this.#cache.push(entry);
    this.#cacheBytes += entryBytes(entry);
    this.#lastIndex = entry.index;
  }

  /**
   * Returns the entries from `from` to `through`, up to `maxBytes` bytes but at least one. Returns `null` if the first
   * of them is no longer in memory.
   */
  slice(from: LogIndex, maxBytes: number, through: LogIndex = this.#lastIndex): Entry[] | null {
    if (from > through) return [];
    const firstCached = this.#lastIndex - (this.#cache.length - this.#head) + 1;
    if (from < firstCached) return null;
    const entries: Entry[] = [];
    let bytes = 0;
    for (let i = this.#head + (from - firstCached); i < this.#cache.length; i++) {
      const entry = this.#cache[i];
      if (entry == null || entry.index > through) break;
      bytes += entryBytes(entry);
      if (bytes > maxBytes && entries.length > 0) break;
      entries.push(entry);
    }
    return entries;
  }

  /**
   * Removes the oldest entries from memory until at most `maxBytes` bytes are left. Keeps all entries after `through`.
   */
  evict(through: LogIndex, maxBytes: number): void {
    this.#dropCached((entry) => entry.index <= through && this.#cacheBytes > maxBytes);
  }

  #dropCached(isDropped: (oldest: Entry) => boolean): void {
    for (let oldest = this.#cache[this.#head]; oldest != null && isDropped(oldest); oldest = this.#cache[this.#head]) {
      this.#cacheBytes -= entryBytes(oldest);
      this.#cache[this.#head++] = null;
    }
    if (this.#head * 2 > this.#cache.length) {
      this.#cache = this.#cache.slice(this.#head);
      this.#head = 0;
    }
  }

  /** Removes all entries up to `index`, which a snapshot covers. */
  compact(index: LogIndex): void {
    if (index <= this.#base.index) return;
    const term = this.termAt(index);
    if (term === null) throw new RangeError(`entry ${index} is not in the log, which ends at ${this.#lastIndex}`);
    this.#base = { index, term };
    this.#dropCached((entry) => entry.index <= index);
    while ((this.#runs[1]?.firstIndex ?? this.#lastIndex + 1) <= index + 1 && this.#runs.length > 0) this.#runs.shift();
  }

  /** Removes all entries. The next entry will follow `base`, the last one that a snapshot covers. */
  reset(base: Position): void {
    this.#base = base;
    this.#runs = [];
    this.#cache = [];
    this.#head = 0;
    this.#cacheBytes = 0;
    this.#lastIndex = base.index;
  }

  #truncateFrom(index: LogIndex): void {
    while (this.#cache.length > this.#head) {
      const newest = this.#cache.at(-1);
      if (newest == null || newest.index < index) break;
      this.#cacheBytes -= entryBytes(newest);
      this.#cache.pop();
    }
    while ((this.#runs.at(-1)?.firstIndex ?? NO_INDEX) >= index) this.#runs.pop();
    this.#lastIndex = logIndex(index - 1);
  }

  /** Returns the position in `#runs` of the last run that starts at or before `index`. */
  #runAt(index: LogIndex): number {
    let low = 0;
    let high = this.#runs.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if ((this.#runs[middle]?.firstIndex ?? NO_INDEX) <= index) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}
