/**
 * The latest changes of a machine, for watches. They are part of the replicated state, so that a watch can continue at
 * any node. A change is dropped when the feed is too large, or when the change is old.
 */

import { ByteReader, ByteWriter } from "../base/codec/bytes.ts";
import type { ChangesPage } from "../transport/protocol/changes-page.ts";
import type { ChangeListener } from "./machine.ts";
import { HISTORY_PIECE, packPieces } from "./pieces.ts";

export interface FeedChange {
  /** A key of the store, or a topic. Watches select changes by it. */
  readonly key: string;
  /** One more than the revision of the previous change. */
  readonly revision: number;
  /** Set if the next change is part of the same transaction. A transaction is read and dropped as a whole. */
  readonly more?: true;
}

/** Limits the changes that are kept. This can't be a setting of each node, because their states would then differ. */
export interface FeedBounds {
  readonly maxCount: number;
  readonly maxBytes: number;
}

export interface FeedOptions<Change> extends FeedBounds {
  /** With `prefix`, a watch gets the changes whose keys start with its key. With `exact`, the keys have to be equal. */
  readonly match: "prefix" | "exact";
  readonly bytesOf: (change: Change) => number;
}

/** The machine that has a feed, and the listener for its changes. */
export interface FeedOwner {
  readonly machine: string;
  readonly onChange: ChangeListener;
}

/** The request of a watch. */
export interface FeedQuery {
  /** Null for all changes. */
  readonly key: string | null;
  /** True leaves out the longer keys, even if the feed matches prefixes. */
  readonly isExact?: boolean;
  readonly fromRevision: number;
  /** The maximum number of changes in a page. A page can have more, because it never splits a transaction. */
  readonly limit: number;
}

/**
 * The time between two calls of `ChangeFeed.age`. A change is dropped by the third call after it, and so after 60 to 90
 * minutes. Counting calls instead of time gives watches a whole period to reconnect after an outage of any length.
 */
export const AGING_PERIOD_MS = 30 * 60_000;
/** A page ends at these limits, so that reading it does not block the node. */
const MAX_PAGE_BYTES = 256 * 1024;
const MAX_PAGE_SCANNED = 10_000;
/** The estimated memory of a change, in addition to `bytesOf` and its key. */
const CHANGE_BYTES = 256;

export class ChangeFeed<Change extends FeedChange> {
  readonly #options: FeedOptions<Change>;
  /** The changes in the order of their revisions. The elements before `#first` were dropped. */
  #changes: (Change | undefined)[] = [];
  #first = 0;
  #bytes = 0;
  #memoryBytes = 0;
  /**
   * The first revision after the most recent `progress` notice, and the sizes of the changes since then. It must not
   * affect the state, because snapshots do not contain it.
   */
  #progress: { readonly revision: number; bytes: number; memoryBytes: number };
  /** For exact matches: the latest revision of each key that still has changes. */
  readonly #lastOfKey: Map<string, number> | null;
  #lastRevision: number;
  /** The last revision at each of the two most recent calls of `age`. */
  #marks: readonly [older: number, newer: number] = [0, 0];
  /** True if the most recently dropped change is part of a transaction whose other changes have to be dropped, too. */
  #isCut = false;

  /** @param lastRevision the revision before that of the first change */
  constructor(options: FeedOptions<Change>, lastRevision = 0) {
    this.#options = options;
    this.#lastOfKey = options.match === "exact" ? new Map() : null;
    this.#lastRevision = lastRevision;
    this.#progress = { revision: lastRevision + 1, bytes: 0, memoryBytes: 0 };
  }

  get lastRevision(): number {
    return this.#lastRevision;
  }

  /** The revision of the oldest change. If there is none, the next revision. */
  get firstRevision(): number {
    return this.#lastRevision + 1 - this.count;
  }

  /** The number of changes that are kept. */
  get count(): number {
    return this.#changes.length - this.#first;
  }

  /** The sum of `bytesOf` for the changes that are kept. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The estimated memory of the changes that are kept. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /** False while the newest transaction still lacks some of its changes. */
  get isComplete(): boolean {
    return this.#changes.at(-1)?.more !== true;
  }

  /**
   * Adds a change, and drops the oldest ones beyond the bounds.
   *
   * @param owner gets the notices. A change that is copied from a snapshot or another feed needs none
   * @throws RangeError if its revision is not the next
   */
  add(change: Change, owner?: FeedOwner): void {
    if (change.revision !== this.#lastRevision + 1) {
      throw new RangeError(`expected the change with revision ${this.#lastRevision + 1}, not ${change.revision}`);
    }
    const bytes = this.#options.bytesOf(change);
    this.#lastRevision = change.revision;
    this.#changes.push(change);
    this.#bytes += bytes;
    this.#memoryBytes += bytes + overheadOf(change);
    this.#lastOfKey?.set(change.key, change.revision);
    this.#progress.bytes += bytes;
    this.#progress.memoryBytes += bytes + overheadOf(change);
    this.#dropBeyond(Number.POSITIVE_INFINITY);
    const { key, revision } = change;
    owner?.onChange({ type: "changed", machine: owner.machine, key: this.prefixOf(key), revision });
    this.#reportProgress(Number.POSITIVE_INFINITY, owner);
  }

  /**
   * Drops the oldest changes until the feed fits into `maxMemoryBytes`, which is the memory that the quota leaves for
   * it.
   */
  trim(maxMemoryBytes: number, owner: FeedOwner): void {
    this.#reportProgress(maxMemoryBytes, owner);
    if (this.#memoryBytes > maxMemoryBytes) this.#dropBeyond(maxMemoryBytes);
  }

  /** Drops the changes that are older than two periods, see `AGING_PERIOD_MS`. */
  age(owner: FeedOwner): void {
    const [older, newer] = this.#marks;
    while (this.count > 0 && this.firstRevision <= older) this.#dropOldest();
    this.#marks = [newer, this.#lastRevision];
    if (this.#progress.revision <= this.#lastRevision) this.#notifyProgress(owner);
  }

  /** Returns the changes as pieces of a snapshot. Later changes do not affect the pieces. */
  snapshot(write: (piece: ByteWriter, change: Change) => void): Iterable<Uint8Array> {
    if (this.count === 0) return [];
    const head = new ByteWriter().u8(HISTORY_PIECE).u53(this.firstRevision);
    // A mark before the first change has no effect, and a node that has loaded an empty feed does not know it.
    for (const mark of this.#marks) head.u53(Math.max(mark, this.firstRevision - 1));
    return packPieces(head.finish(), this.#changes.slice(this.#first) as Change[], write);
  }

  /**
   * Adds a piece of `snapshot` to a new feed. The caller has to check that the last piece restores `lastRevision`.
   *
   * @throws RangeError if the piece is invalid
   */
  load(piece: Uint8Array, read: (reader: ByteReader, revision: number) => Change): void {
    const reader = new ByteReader(piece.subarray(1));
    const firstRevision = reader.u53();
    this.#marks = [reader.u53(), reader.u53()];
    if (this.count === 0) {
      this.#lastRevision = firstRevision - 1;
      this.#progress = { revision: firstRevision, bytes: 0, memoryBytes: 0 };
    }
    while (reader.remaining > 0) this.add(read(reader, this.#lastRevision + 1));
  }

  /** Returns the next changes for a watch, oldest first. */
  read(query: FeedQuery): ChangesPage<Change> {
    const { firstRevision } = this;
    if (query.fromRevision < firstRevision) return { type: "compacted", firstRevision };
    if (this.#mayHaveChanges(query)) return this.#scan(query);
    return { type: "changes", changes: [], nextRevision: Math.max(query.fromRevision, this.#lastRevision + 1) };
  }

  /**
   * Like `read`, but returns null if the watch can wait for more changes. An empty page moves the watch on to a later
   * revision.
   *
   * @param quietUntil the caller knows from the notices that the watch has no change before this revision, which can be
   * infinite. Earlier changes are not scanned, and may have been dropped
   */
  poll(query: FeedQuery, quietUntil = 0): ChangesPage<Change> | null {
    const fromRevision = Math.min(quietUntil, this.#lastRevision + 1);
    if (fromRevision > query.fromRevision) return this.read({ ...query, fromRevision });
    const page = this.read(query);
    const isCurrent = page.type === "changes" && page.changes.length === 0 && page.nextRevision > this.#lastRevision;
    return isCurrent && query.fromRevision >= this.#progress.revision ? null : page;
  }

  /** Returns the prefix of a watch's `Topic`. With its length in front, an exact key is the prefix of no other key. */
  prefixOf(key: string | null): string {
    if (key === null) return "";
    return this.#options.match === "exact" ? `${key.length}:${key}` : key;
  }

  /**
   * Sends a `progress` notice whenever new changes have filled half of the feed. A client would otherwise get
   * `COMPACTED` when it continues a quiet watch at another node.
   */
  #reportProgress(maxMemoryBytes: number, owner: FeedOwner | undefined): void {
    const { maxCount, maxBytes } = this.#options;
    const { revision, bytes, memoryBytes } = this.#progress;
    const count = this.#lastRevision + 1 - revision;
    if (2 * count <= maxCount && 2 * bytes <= maxBytes && 2 * memoryBytes <= maxMemoryBytes) return;
    this.#notifyProgress(owner);
  }

  #notifyProgress(owner: FeedOwner | undefined): void {
    this.#progress = { revision: this.#lastRevision + 1, bytes: 0, memoryBytes: 0 };
    owner?.onChange({ type: "progress", machine: owner.machine, nextRevision: this.#progress.revision });
  }

  #mayHaveChanges({ key, fromRevision }: FeedQuery): boolean {
    return key === null || this.#lastOfKey === null || (this.#lastOfKey.get(key) ?? 0) >= fromRevision;
  }

  #scan(query: FeedQuery): ChangesPage<Change> {
    const { match, bytesOf } = this.#options;
    const { key, isExact = match === "exact", fromRevision, limit } = query;
    const changes: Change[] = [];
    const end = fromRevision + MAX_PAGE_SCANNED;
    let revision = fromRevision;
    let bytes = 0;
    let isInTransaction = false;
    while (isInTransaction || (revision < end && changes.length < limit && bytes < MAX_PAGE_BYTES)) {
      const change = this.#changes[this.#positionOf(revision)];
      if (change === undefined) break;
      revision++;
      isInTransaction = change.more === true;
      if (key === null || (isExact ? change.key === key : change.key.startsWith(key))) {
        changes.push(change);
        bytes += bytesOf(change);
      } else if (!isInTransaction) endTransaction(changes);
    }
    return { type: "changes", changes, nextRevision: revision };
  }

  #dropBeyond(maxMemoryBytes: number): void {
    const { maxCount, maxBytes } = this.#options;
    while (this.count > 0) {
      const isTooLarge = this.count > maxCount || this.bytes > maxBytes || this.memoryBytes > maxMemoryBytes;
      if (!(isTooLarge || this.#isCut)) return;
      this.#dropOldest();
    }
  }

  #dropOldest(): void {
    const oldest = this.#changes[this.#first];
    this.#changes[this.#first++] = undefined;
    this.#isCut = oldest?.more === true;
    if (oldest === undefined) return;
    const bytes = this.#options.bytesOf(oldest);
    this.#bytes -= bytes;
    this.#memoryBytes -= bytes + overheadOf(oldest);
    if (this.#lastOfKey?.get(oldest.key) === oldest.revision) this.#lastOfKey.delete(oldest.key);
    // Copies the array so rarely that each change is moved only once on average.
    if (this.#first < 1_000 || this.#first < this.count) return;
    this.#changes = this.#changes.slice(this.#first);
    this.#first = 0;
  }

  #positionOf(revision: number): number {
    return this.#changes.length - 1 - (this.#lastRevision - revision);
  }
}

const overheadOf = ({ key }: FeedChange): number => CHANGE_BYTES + key.length;

/**
 * Marks the last change of a page as the end of its transaction, because the transaction's later changes have keys that
 * the watch does not get.
 */
function endTransaction<Change extends FeedChange>(changes: Change[]): void {
  const last = changes.at(-1);
  if (last?.more !== true) return;
  const { more: _, ...end } = last;
  changes[changes.length - 1] = end as Change;
}
