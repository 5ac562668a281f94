/**
 * The latest changes of a machine, for watches. They are part of the replicated state, so that a watch can continue at
 * any node.
 */

import type { ChangesPage } from "../transport/protocol/changes-page.ts";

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

/** The request of a watch. */
export interface FeedQuery {
  /** Null for all changes. */
  readonly key: string | null;
  readonly fromRevision: number;
  /** The maximum number of changes in a page. A page can have more, because it never splits a transaction. */
  readonly limit: number;
}

/** A page ends at these limits, so that reading it does not block the node. */
const MAX_PAGE_BYTES = 256 * 1024;
const MAX_PAGE_SCANNED = 10_000;
/** After this many changes of other keys, a waiting watch gets an empty page, and continues from a later revision. */
const MAX_BEHIND = 1_000;
/** The estimated memory of a change, in addition to `bytesOf` and its key. */
const CHANGE_BYTES = 256;

export class ChangeFeed<Change extends FeedChange> {
  readonly #options: FeedOptions<Change>;
  /** The changes in the order of their revisions. The elements before `#first` were dropped. */
  #changes: (Change | undefined)[] = [];
  /** For each change, `#addedBytes` before it was added. */
  #offsets: number[] = [];
  #first = 0;
  /** The bytes of all changes ever added, including the dropped changes. */
  #addedBytes = 0;
  #memoryBytes = 0;
  /**
   * The limit most recently passed to `trim`. Only `isOutdated` reads it. It must not affect the state, because
   * snapshots do not contain it.
   */
  #maxMemoryBytes = Number.POSITIVE_INFINITY;
  /** For exact matches: the latest revision of each key that still has changes. */
  readonly #lastOfKey: Map<string, number> | null;
  #lastRevision: number;
  /** True if the most recently dropped change is part of a transaction whose other changes have to be dropped, too. */
  #isCut = false;

  /** @param lastRevision the revision before that of the first change */
  constructor(options: FeedOptions<Change>, lastRevision = 0) {
    this.#options = options;
    this.#lastOfKey = options.match === "exact" ? new Map() : null;
    this.#lastRevision = lastRevision;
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
    return this.#bytesFrom(this.firstRevision);
  }

  /** The estimated memory of the changes that are kept. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /** False while the newest transaction still lacks some of its changes. */
  get isComplete(): boolean {
    return this.#changes.at(-1)?.more !== true;
  }

  /** Adds a change, and drops the oldest ones beyond the bounds. @throws RangeError if its revision is not the next */
  add(change: Change): void {
    if (change.revision !== this.#lastRevision + 1) {
      throw new RangeError(`expected the change with revision ${this.#lastRevision + 1}, not ${change.revision}`);
    }
    const bytes = this.#options.bytesOf(change);
    this.#lastRevision = change.revision;
    this.#changes.push(change);
    this.#offsets.push(this.#addedBytes);
    this.#addedBytes += bytes;
    this.#memoryBytes += bytes + overheadOf(change);
    this.#lastOfKey?.set(change.key, change.revision);
    this.#dropBeyond(Number.POSITIVE_INFINITY);
  }

  /**
   * Drops the oldest changes until the feed fits into `maxMemoryBytes`, which is the memory that the quota leaves for
   * it.
   */
  trim(maxMemoryBytes: number): void {
    this.#maxMemoryBytes = maxMemoryBytes;
    if (this.#memoryBytes > maxMemoryBytes) this.#dropBeyond(maxMemoryBytes);
  }

  /** Returns a copy of the changes, oldest first. */
  all(): readonly Change[] {
    return this.#changes.slice(this.#first) as Change[];
  }

  /** Returns the next changes for a watch, oldest first. */
  read(query: FeedQuery): ChangesPage<Change> {
    const { firstRevision } = this;
    if (query.fromRevision < firstRevision) return { type: "compacted", firstRevision };
    if (this.#mayHaveChanges(query)) return this.#scan(query);
    return { type: "changes", changes: [], nextRevision: Math.max(query.fromRevision, this.#lastRevision + 1) };
  }

  /** Like `read`, but returns null if the watch can wait for more changes. */
  poll(query: FeedQuery): ChangesPage<Change> | null {
    const page = this.read(query);
    if (page.type === "compacted" || page.changes.length > 0) return page;
    // After a long scan, returns an empty page with a later revision. Otherwise the watch would scan the same changes
    // again and again, and never reach the later changes.
    const hasScannedMany = this.#mayHaveChanges(query) && page.nextRevision - query.fromRevision >= MAX_BEHIND;
    return hasScannedMany || this.isOutdated(query.fromRevision) ? page : null;
  }

  /**
   * Whether a waiting watch should move on to a later revision, because the changes from `fromRevision` on will soon be
   * dropped.
   */
  isOutdated(fromRevision: number): boolean {
    const maxCount = Math.min(this.#options.maxCount, this.#maxMemoryBytes / (2 * CHANGE_BYTES));
    const maxBytes = Math.min(this.#options.maxBytes, this.#maxMemoryBytes / 2);
    const behind = this.#lastRevision + 1 - fromRevision;
    if (behind <= 0) return false;
    const isHalfFull = this.count * 2 > maxCount || this.bytes * 2 > maxBytes;
    if (behind * 2 >= this.count && (isHalfFull || behind >= MAX_BEHIND)) return true;
    // Also checks the bytes, because a few large changes can push out many small changes at once.
    return this.#bytesFrom(Math.max(fromRevision, this.firstRevision)) * 8 > maxBytes;
  }

  #mayHaveChanges({ key, fromRevision }: FeedQuery): boolean {
    return key === null || this.#lastOfKey === null || (this.#lastOfKey.get(key) ?? 0) >= fromRevision;
  }

  #scan({ key, fromRevision, limit }: FeedQuery): ChangesPage<Change> {
    const { match, bytesOf } = this.#options;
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
      if (key === null || (match === "exact" ? change.key === key : change.key.startsWith(key))) {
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
    if (oldest !== undefined) this.#memoryBytes -= this.#options.bytesOf(oldest) + overheadOf(oldest);
    if (oldest !== undefined && this.#lastOfKey?.get(oldest.key) === oldest.revision)
      this.#lastOfKey.delete(oldest.key);
    // Copies the arrays so rarely that each change is moved only once on average.
    if (this.#first < 1_000 || this.#first < this.count) return;
    this.#changes = this.#changes.slice(this.#first);
    this.#offsets = this.#offsets.slice(this.#first);
    this.#first = 0;
  }

  #bytesFrom(revision: number): number {
    return this.#addedBytes - (this.#offsets[this.#positionOf(revision)] ?? this.#addedBytes);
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
