/** The state of a key space, and its snapshots: pieces with the keys, and then with the latest changes. */

import { ByteReader, ByteWriter, copyOfBytes } from "../../base/codec/bytes.ts";
import { emptyTree, type Tree } from "../../base/collections/tree.ts";
import { ChangeFeed, type FeedBounds } from "../../machine/change-feed.ts";
import { HISTORY_PIECE, packPieces } from "../../machine/pieces.ts";
import { readTaggedValue, ValueTag, writeTaggedValue } from "./commands.ts";
import type { StoredEntry } from "./plan.ts";
import { type Change, readChange, writeChange } from "./responses.ts";
import { type SpaceKind, SpaceUsage } from "./usage.ts";
import { isEncoded, lengthOf, type Value } from "./values.ts";

export interface KeyValueState {
  /** The entries by key. A tree keeps the keys sorted for lists, and is cheap to clone for a snapshot. */
  readonly entries: Tree<string, StoredEntry>;
  readonly changes: ChangeFeed<Change<Value>>;
  readonly usage: SpaceUsage;
}

/** @param lastRevision the revision before that of the first change */
export const emptyState = (bounds: FeedBounds, usage: SpaceUsage, lastRevision = 0): KeyValueState => ({
  entries: emptyTree(),
  changes: newKeyFeed(bounds, lastRevision),
  usage,
});

/** Estimates the size of a change. Counts strings in UTF-16 units, to avoid encoding them. */
const bytesOf = (change: Change<Value>): number =>
  32 + change.key.length + (change.type === "put" ? lengthOf(change.value) : 0);

/** @param lastRevision the revision before that of the first change */
export const newKeyFeed = (bounds: FeedBounds, lastRevision = 0): ChangeFeed<Change<Value>> =>
  new ChangeFeed({ ...bounds, match: "prefix", bytesOf }, lastRevision);

/** The first byte of a piece: the type of its items. The kind of the entries also stores `SpaceUsage.isRegrouped`. */
const PieceKind = { entries: 1, regroupedEntries: 3, changes: HISTORY_PIECE } as const;

/** Returns the pieces of a snapshot. The state is cloned first, so later changes do not affect the snapshot. */
export function keyValueSnapshotPieces({ entries, changes, usage }: KeyValueState): Iterable<Uint8Array> {
  const kind = usage.isRegrouped ? PieceKind.regroupedEntries : PieceKind.entries;
  const head = new ByteWriter(9).u8(kind).u53(changes.lastRevision).finish();
  return writePieces(head, entries.clone(), changes.snapshot(writeChange));
}

function* writePieces(
  head: Uint8Array,
  entries: KeyValueState["entries"],
  history: Iterable<Uint8Array>,
): Generator<Uint8Array> {
  yield* packPieces(head, entries.values(), writeEntry);
  yield* history;
}

function writeEntry(writer: ByteWriter, { key, value, revision, due }: StoredEntry): void {
  writer.text(key).u53(revision);
  if (due === "lease") writer.u8(ValueTag.lease);
  else if (due !== undefined) writer.u8(ValueTag.ttl).f64(due);
  writeTaggedValue(writer, value);
}

function readEntry(reader: ByteReader): StoredEntry {
  const key = reader.text();
  const revision = reader.u53();
  const tag = reader.u8();
  if (tag !== ValueTag.ttl && tag !== ValueTag.lease)
    return { key, value: copyValue(readTaggedValue(reader, tag)), revision };
  const due = tag === ValueTag.lease ? "lease" : reader.f64();
  return { key, value: copyValue(readTaggedValue(reader)), revision, due };
}

/** Reads a snapshot whose pieces arrive one by one. */
export class StateReader {
  readonly #bounds: FeedBounds;
  readonly #space: SpaceKind;
  /** Null before the first piece. `revision` is the last revision of the whole snapshot. */
  #read: (KeyValueState & { readonly revision: number }) | null = null;

  constructor(bounds: FeedBounds, space: SpaceKind) {
    this.#space = space;
    this.#bounds = bounds;
  }

  /** @throws RangeError, TypeError if the piece is not valid, or is from another snapshot */
  add(piece: Uint8Array): void {
    const reader = new ByteReader(piece);
    const kind = reader.u8();
    if (kind === PieceKind.changes && this.#read !== null) {
      this.#read.changes.load(piece, readCopiedChange);
      return;
    }
    const isRegrouped = kind === PieceKind.regroupedEntries;
    if (kind !== PieceKind.entries && !isRegrouped) throw new RangeError(`unexpected kind of piece: ${kind}`);
    const revision = reader.u53();
    this.#read ??= { ...emptyState(this.#bounds, new SpaceUsage(this.#space, isRegrouped), revision), revision };
    const read = this.#read;
    if (revision !== read.revision) throw new RangeError(`expected revision ${read.revision}, not ${revision}`);
    readEntries(reader, read);
  }

  /** @throws RangeError if pieces are missing */
  finish(): KeyValueState {
    if (this.#read === null) throw new RangeError("the snapshot is empty");
    const { entries, changes, usage, revision } = this.#read;
    const { lastRevision } = changes;
    if (lastRevision !== revision) throw new RangeError(`the changes end at revision ${lastRevision}, not ${revision}`);
    if (!changes.isComplete) throw new RangeError("the last transaction is incomplete");
    return { entries, changes, usage };
  }
}

function readEntries(reader: ByteReader, state: KeyValueState): void {
  while (reader.remaining > 0) {
    const entry = readEntry(reader);
    state.entries.set(entry.key, entry);
    state.usage.record(state.usage.measure(entry.key, undefined, entry));
  }
}

function readCopiedChange(reader: ByteReader): Change<Value> {
  const change = readChange(reader);
  return change.type === "put" ? { ...change, value: copyValue(change.value) } : change;
}

/**
 * Copies a binary value if it is a slice of a larger buffer, because the slice would keep that whole buffer in memory.
 */
export function copyValue(value: Value): Value {
  if (typeof value !== "object") return value;
  return isEncoded(value) ? { encoded: copySlice(value.encoded) } : copySlice(value);
}

const copySlice = (bytes: Uint8Array): Uint8Array =>
  bytes.byteLength === bytes.buffer.byteLength ? bytes : copyOfBytes(bytes);
