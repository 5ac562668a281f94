/**
 * The latest changes of the key-value store, for watches. They are part of the replicated state, so that a watch can
 * continue at any node.
 */

import type { Change, Value } from "./payloads.ts";

export interface ChangeLogLimits {
  readonly countMax: number;
  /** The limit of the sum of `sizeOf`. */
  readonly sizeMax: number;
}

/** Not a setting, because the states of replicas with different limits would differ. */
export const CHANGE_LOG_LIMITS: ChangeLogLimits = { countMax: 65_536, sizeMax: 8 * 1024 * 1024 };

/** A page ends at these limits, so that a query does not block the node. */
const PAGE_SIZE_MAX = 256 * 1024;
const PAGE_SCANNED_MAX = 10_000;

type Put = Extract<Change, { type: "put" }>;

export class ChangeLog {
  readonly #limits: ChangeLogLimits;
  /** A ring buffer without gaps. The revision of a change determines its slot. */
  readonly #ring: (Change | undefined)[] = [];
  #count = 0;
  #size = 0;
  #lastRevision: number;
  /** The last discarded change is part of a transaction whose other changes have to be discarded, too. */
  #isCut = false;

  /** @param lastRevision the revision before the first change */
  constructor(limits: ChangeLogLimits, lastRevision = 0) {
    this.#limits = limits;
    this.#lastRevision = lastRevision;
  }

  get lastRevision(): number {
    return this.#lastRevision;
  }

  /** True if the last transaction has all of its changes. */
  get isComplete(): boolean {
    return this.#count === 0 || this.#at(this.#lastRevision).more !== true;
  }

  /** The revision of the oldest change. If the log is empty, the next revision. */
  get firstRevision(): number {
    return this.#lastRevision + 1 - this.#count;
  }

  /** @param more true if the next change is part of the same transaction */
  put(key: string, value: Value, more = false): Put {
    const put: Put = { type: "put", key, value, revision: this.#lastRevision + 1 };
    const change = more ? { ...put, more } : put;
    this.#add(change);
    return change;
  }

  delete(key: string, more = false): void {
    const change: Change = { type: "delete", key, revision: this.#lastRevision + 1 };
    this.#add(more ? { ...change, more } : change);
  }

  /** Adds the next change of a snapshot. @throws RangeError if its revision is not the next one */
  restore(change: Change): void {
    if (change.revision !== this.#lastRevision + 1) {
      throw new RangeError(`expected the change with revision ${this.#lastRevision + 1}, not ${change.revision}`);
    }
    this.#add(change);
  }

  /** Returns a copy of the log, oldest changes first. */
  all(): readonly Change[] {
    return Array.from({ length: this.#count }, (_, i) => this.#at(this.firstRevision + i));
  }

  /**
   * Finds changes of keys with a prefix, oldest first. `fromRevision` must be at least `firstRevision`. The changes of a
   * transaction stay together, even if there are more than `countMax`.
   *
   * @returns the changes, the revision from which the next call continues, and the size of all changes before it
   */
  find(
    prefix: string,
    fromRevision: number,
    countMax: number,
  ): { readonly changes: readonly Change[]; readonly nextRevision: number; readonly scannedSize: number } {
    const changes: Change[] = [];
    let size = 0;
    let scannedSize = 0;
    let revision = fromRevision;
    const end = Math.min(this.#lastRevision + 1, fromRevision + PAGE_SCANNED_MAX);
    let isInTransaction = false;
    /** The index in `changes` at which the current transaction starts. */
    let start = 0;
    while (isInTransaction || (revision < end && changes.length < countMax && size < PAGE_SIZE_MAX)) {
      const change = this.#at(revision++);
      scannedSize += sizeOf(change);
      isInTransaction = change.more === true;
      if (change.key.startsWith(prefix)) {
        changes.push(change);
        size += sizeOf(change);
      }
      if (isInTransaction) continue;
      markTransaction(changes, start);
      start = changes.length;
    }
    return { changes, nextRevision: revision, scannedSize };
  }

  #add(change: Change): void {
    this.#lastRevision = change.revision;
    this.#ring[this.#slotOf(change.revision)] = change;
    this.#count++;
    this.#size += sizeOf(change);
    const { countMax, sizeMax } = this.#limits;
    while (this.#count > 0 && (this.#count > countMax || this.#size > sizeMax || this.#isCut)) {
      const slot = this.#slotOf(this.firstRevision);
      const oldest = this.#ring[slot];
      this.#ring[slot] = undefined;
      this.#count--;
      if (oldest !== undefined) this.#size -= sizeOf(oldest);
      this.#isCut = oldest?.more === true;
    }
  }

  #at(revision: number): Change {
    const change = this.#ring[this.#slotOf(revision)];
    if (change?.revision !== revision) throw new RangeError(`the log has no change with revision ${revision}`);
    return change;
  }

  /** The ring has an extra slot, because a change is added before the oldest one is discarded. */
  #slotOf(revision: number): number {
    return revision % (this.#limits.countMax + 1);
  }
}

/** Sets `more` on all changes of a transaction but the last, after changes of other keys have been left out. */
function markTransaction(changes: Change[], start: number): void {
  for (let i = start; i < changes.length; i++) {
    const change = changes[i];
    const more = i + 1 < changes.length;
    if (change === undefined || (change.more === true) === more) continue;
    const { more: _, ...rest } = change;
    changes[i] = more ? { ...rest, more } : rest;
  }
}

/** Estimates the memory of a change: in UTF-16 units for text, to avoid encoding it, and in bytes otherwise. */
function sizeOf(change: Change): number {
  return CHANGE_SIZE_MIN + change.key.length + (change.type === "put" ? change.value.length : 0);
}

const CHANGE_SIZE_MIN = 32;
