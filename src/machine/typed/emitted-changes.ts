/** The last changes that a machine has emitted, for its subscribers. They belong to the replicated state. */

import type { EmittedChange, TypedChangesPage } from "../../transport/protocol/machine-calls.ts";

/** A change with the topic that it was emitted for. */
interface TopicChange extends EmittedChange {
  readonly topic: string;
  /** The bytes of all changes before this one, since the process has read the state. */
  readonly startBytes: number;
}

/** How many changes are kept. Older ones are dropped. */
export interface ChangeBounds {
  readonly countMax: number;
  readonly bytesMax: number;
}

/** The limits of one page: reading it must not block the node for long. */
const PAGE_BYTES_MAX = 256 * 1024;
const PAGE_SCANNED_MAX = 10_000;
/** Before any changes are dropped, a subscriber is outdated only after this many changes of other topics. */
const OUTDATED_AFTER = 1_000;

export class EmittedChanges {
  readonly #bounds: ChangeBounds;
  /** The changes in order of their revision. Those before `#first` were dropped. */
  #changes: (TopicChange | undefined)[] = [];
  #first = 0;
  #bytes = 0;
  /** The bytes of all changes, with those that were dropped. */
  #emittedBytes = 0;
  /** The last revision of each topic that still has changes. */
  readonly #lastOfTopic = new Map<string, number>();
  #lastRevision: number;

  /** @param lastRevision the revision before that of the first change */
  constructor(bounds: ChangeBounds, lastRevision = 0) {
    this.#bounds = bounds;
    this.#lastRevision = lastRevision;
  }

  get lastRevision(): number {
    return this.#lastRevision;
  }

  /** The revision of the oldest change that is kept. */
  get firstRevision(): number {
    return this.#lastRevision + 1 - (this.#changes.length - this.#first);
  }

  add({ topic, bytes }: Pick<TopicChange, "topic" | "bytes">): void {
    this.#lastRevision++;
    this.#changes.push({ revision: this.#lastRevision, topic, bytes, startBytes: this.#emittedBytes });
    this.#bytes += bytes.byteLength;
    this.#emittedBytes += bytes.byteLength;
    this.#lastOfTopic.set(topic, this.#lastRevision);
    while (this.#changes.length - this.#first > this.#bounds.countMax || this.#bytes > this.#bounds.bytesMax) {
      const oldest = this.#changes[this.#first];
      this.#changes[this.#first++] = undefined;
      if (oldest === undefined) continue;
      this.#bytes -= oldest.bytes.byteLength;
      if (this.#lastOfTopic.get(oldest.topic) === oldest.revision) this.#lastOfTopic.delete(oldest.topic);
    }
    // Copies the array rarely enough that each change is moved only once on average.
    if (this.#first > 1_000 && this.#first * 2 > this.#changes.length) {
      this.#changes = this.#changes.slice(this.#first);
      this.#first = 0;
    }
  }

  /**
   * Whether a subscriber has to continue from a later revision soon, because changes from this one on will be dropped.
   */
  isOutdated(fromRevision: number): boolean {
    const { countMax, bytesMax } = this.#bounds;
    const count = this.#changes.length - this.#first;
    const behind = this.#lastRevision + 1 - fromRevision;
    const isHalfFull = count * 2 > countMax || this.#bytes * 2 > bytesMax;
    if (behind * 2 >= count && (isHalfFull || behind >= OUTDATED_AFTER)) return true;
    // A few large changes can take the place of many small ones.
    const first = this.#changes[this.#first + fromRevision - this.firstRevision];
    return first !== undefined && (this.#emittedBytes - first.startBytes) * 4 > bytesMax;
  }

  /** Returns a copy of the list of changes. */
  all(): readonly TopicChange[] {
    return this.#changes.slice(this.#first) as TopicChange[];
  }

  /**
   * Returns changes from `fromRevision` on. With revision 0, the page contains only the next revision.
   *
   * @param topic null for the changes of all topics
   */
  page(topic: string | null, fromRevision: number, limit: number): TypedChangesPage {
    const { firstRevision } = this;
    if (fromRevision === 0) return { type: "changes", changes: [], nextRevision: this.#lastRevision + 1 };
    if (fromRevision < firstRevision) return { type: "compacted", firstRevision };
    if (topic !== null && (this.#lastOfTopic.get(topic) ?? 0) < fromRevision) {
      return { type: "changes", changes: [], nextRevision: Math.max(fromRevision, this.#lastRevision + 1) };
    }
    const changes: EmittedChange[] = [];
    let bytes = 0;
    let revision = fromRevision;
    const end = fromRevision + PAGE_SCANNED_MAX;
    for (; revision < end && changes.length < limit && bytes < PAGE_BYTES_MAX; revision++) {
      const change = this.#changes[this.#first + revision - firstRevision];
      if (change === undefined) break;
      if (topic !== null && change.topic !== topic) continue;
      changes.push(change);
      bytes += change.bytes.byteLength;
    }
    return { type: "changes", changes, nextRevision: revision };
  }
}
