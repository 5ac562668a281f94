/** The index of an open log, in memory: its segments, the positions of its entries, and its current state. */

import type { EntryId, RecordHandler, SegmentHeader, SegmentStart, StoredState, WalEntry } from "./wal-format.ts";

/** The distance between two indexed positions. A read starts at such a position, and skips to the wanted entry. */
const POSITION_INTERVAL_BYTES = 64 * 1024;

/** The frame at this offset contains this entry. */
export interface FramePosition {
  readonly index: number;
  readonly segment: number;
  readonly offset: number;
}

/** The part of a segment that holds frames. */
export interface Extent {
  readonly segment: number;
  readonly start: number;
  readonly end: number;
}

interface Segment {
  readonly number: number;
  readonly headerBytes: number;
  /** The index of the last entry before this segment. */
  readonly base: number;
  end: number;
}

/**
 * For each segment, call `beginSegment`. For each of its frames, call `beginFrame`, then `reset`, `entry` or `state` for
 * each record, and then `endFrame`.
 */
export class WalIndex implements RecordHandler {
  /** Ascending by index and by offset. */
  #positions: FramePosition[] = [];
  /** The segments in use, oldest first. */
  readonly #segments: Segment[] = [];
  /** Segments that are no longer needed, and not deleted yet. */
  readonly #dropped: Segment[] = [];
  #nextFrame = 1;
  #frameOffset = 0;
  #last: EntryId = { index: 0, term: 0 };
  #state: StoredState | null = null;
  /** The most recent reset has discarded the entries up to this index. */
  #resetIndex = 0;

  /** The state of the log after its last frame, which the header of the next segment repeats. */
  get nextSegmentStart(): SegmentStart {
    return { firstFrame: this.#nextFrame, base: this.#last, state: this.#state };
  }

  get nextFrame(): number {
    return this.#nextFrame;
  }

  /** The number of the newest segment; 0 if there is none yet. */
  get newestSegment(): number {
    return this.#segments.at(-1)?.number ?? 0;
  }

  get segmentsInUse(): number[] {
    return this.#segments.map(({ number }) => number);
  }

  /** The offset of the next frame in the newest segment. */
  get end(): number {
    return this.#segments.at(-1)?.end ?? 0;
  }

  /** The size of all segments on the disk. */
  get bytes(): number {
    return totalBytes(this.#segments) + totalBytes(this.#dropped);
  }

  /** Returns where the frames of a segment are; null if the segment is no longer in use. */
  extentOf(segment: number): Extent | null {
    const found = this.#segments.find(({ number }) => number === segment);
    return found === undefined ? null : { segment, start: found.headerBytes, end: found.end };
  }

  /** Returns the nearest indexed position at or before an entry; null if the entry is older than the log. */
  find(index: number): FramePosition | null {
    return this.#positions.findLast((position) => position.index <= index) ?? null;
  }

  /** Whether an entry is missing because its segment was dropped or a reset has discarded it. */
  isCompacted(index: number): boolean {
    return index <= Math.max(this.#resetIndex, this.#segments[0]?.base ?? 0) && this.find(index) === null;
  }

  /** Estimates the size of the log after an entry; too high by up to one frame or `POSITION_INTERVAL_BYTES`. */
  bytesAfter(index: number): number {
    if (index >= this.#last.index) return 0;
    const from = this.find(index);
    if (from === null) return totalBytes(this.#segments);
    return totalBytes(this.#segments.filter(({ number }) => number >= from.segment)) - from.offset;
  }

  /** Returns the oldest indexed entry after which the log has at most `maxBytes`; infinite if there is none. */
  indexWithin(maxBytes: number): number {
    let bytes = totalBytes(this.#segments);
    for (const { number, end } of this.#segments) {
      const minOffset = bytes - maxBytes;
      bytes -= end;
      // A leader can keep gigabytes for a follower, so a search for each segment would block it for seconds.
      if (minOffset > end) continue;
      const found = this.#positions.find(({ segment, offset }) => segment === number && offset >= minOffset);
      if (found !== undefined) return found.index - 1;
    }
    return Number.POSITIVE_INFINITY;
  }

  beginSegment({ segment, firstFrame, base, state }: SegmentHeader, headerBytes: number): void {
    this.#segments.push({ number: segment, headerBytes, base: base.index, end: headerBytes });
    this.#nextFrame = firstFrame;
    this.#last = base;
    this.#state = state;
  }

  beginFrame(offset: number): void {
    this.#frameOffset = offset;
  }

  reset(index: number, term: number): void {
    this.#positions = [];
    this.#resetIndex = index;
    this.#last = { index, term };
  }

  entry({ index, term }: Pick<WalEntry, "index" | "term">): void {
    this.#addPosition(index);
    this.#last = { index, term };
  }

  state(state: StoredState): void {
    this.#state = state;
  }

  endFrame(end: number): void {
    const newest = this.#segments.at(-1);
    if (newest !== undefined) newest.end = end;
    this.#nextFrame++;
  }

  /**
   * Drops the oldest segments that hold no valid entry after `through`, but never the newest segment. A segment's last
   * valid entry is the base of the next segment, because any entry after that base was replaced.
   */
  dropThrough(through: number): void {
    const needed = this.#segments.findIndex(
      (_, i) => (this.#segments[i + 1]?.base ?? Number.POSITIVE_INFINITY) > through,
    );
    this.#dropped.push(...this.#segments.splice(0, needed));
    const oldest = this.#segments[0]?.number ?? 0;
    this.#positions = this.#positions.filter(({ segment }) => segment >= oldest);
  }

  /** The oldest dropped segment that is still on the disk; null if there is none. */
  get oldestDropped(): number | null {
    return this.#dropped[0]?.number ?? null;
  }

  /** The file of the oldest dropped segment was deleted. */
  forgetDropped(): void {
    this.#dropped.shift();
  }

  #addPosition(index: number): void {
    while ((this.#positions.at(-1)?.index ?? 0) >= index) this.#positions.pop();
    const last = this.#positions.at(-1);
    const segment = this.newestSegment;
    const offset = this.#frameOffset;
    if (last === undefined || last.segment !== segment || offset - last.offset >= POSITION_INTERVAL_BYTES) {
      this.#positions.push({ index, segment, offset });
    }
  }
}

const totalBytes = (segments: readonly Segment[]): number => segments.reduce((sum, { end }) => sum + end, 0);
