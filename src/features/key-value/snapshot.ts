/** Snapshots of the key-value store, as a series of byte arrays: first the keys, then the latest changes. */

import { ChangeFeed, type FeedBounds } from "../../machine/change-feed.ts";
import { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";
import { emptyTree, type Tree } from "../../platform/runtime/tree.ts";
import {
  type Change,
  type KeyValueEntry,
  readChange,
  readEntry,
  type Value,
  writeChange,
  writeEntry,
} from "./payloads.ts";

export interface KeyValueState {
  /** In a tree, because it keeps the keys in order, and is cheap to clone for snapshots. */
  readonly entries: Tree<string, KeyValueEntry>;
  readonly changes: ChangeFeed<Change>;
}

/** Estimates the size of a change: in UTF-16 units for text, to avoid encoding it. */
const bytesOf = (change: Change): number => 32 + change.key.length + (change.type === "put" ? change.value.length : 0);

/** @param lastRevision the revision before that of the first change */
export const newFeed = (bounds: FeedBounds, lastRevision = 0): ChangeFeed<Change> =>
  new ChangeFeed({ ...bounds, match: "prefix", bytesOf }, lastRevision);

/** A piece ends when it has this size. Its last entry can exceed it. */
const PIECE_BYTES_MAX = 64 * 1024;
const PIECE_BUFFER_BYTES = PIECE_BYTES_MAX + 8 * 1024;

/** The first byte of a piece: the type of its items. */
const PieceKind = { entries: 1, changes: 2 } as const;

/** Later changes of the state do not affect the snapshot. */
export function writeSnapshot({ entries, changes }: KeyValueState): Iterable<Uint8Array> {
  return writePieces(entries.clone(), changes.all(), changes.firstRevision, changes.lastRevision);
}

function* writePieces(
  entries: KeyValueState["entries"],
  changes: readonly Change[],
  firstRevision: number,
  lastRevision: number,
): Generator<Uint8Array> {
  const startPiece = (kind: number): ByteWriter =>
    new ByteWriter(PIECE_BUFFER_BYTES).u8(kind).u53(firstRevision).u53(lastRevision);
  yield* writeItems(entries.values(), () => startPiece(PieceKind.entries), writeEntry);
  yield* writeItems(changes, () => startPiece(PieceKind.changes), writeChange);
}

function* writeItems<Item>(
  items: Iterable<Item>,
  startPiece: () => ByteWriter,
  write: (piece: ByteWriter, item: Item) => void,
): Generator<Uint8Array> {
  let piece = startPiece();
  for (const item of items) {
    write(piece, item);
    if (piece.length < PIECE_BYTES_MAX) continue;
    yield piece.finish();
    piece = startPiece();
  }
  yield piece.finish();
}

/** @throws RangeError, TypeError if the pieces are not a valid snapshot */
export async function readSnapshot(pieces: AsyncIterable<Uint8Array>, bounds: FeedBounds): Promise<KeyValueState> {
  const reader = new StateReader(bounds);
  for await (const piece of pieces) reader.add(piece);
  return reader.finish();
}

/** Reads a snapshot whose pieces arrive one by one. */
class StateReader {
  readonly #bounds: FeedBounds;
  /** Null before the first piece. `revision` is the last revision of the whole snapshot. */
  #read: (KeyValueState & { readonly revision: number }) | null = null;

  constructor(bounds: FeedBounds) {
    this.#bounds = bounds;
  }

  /** @throws RangeError, TypeError if the piece is not valid, or is from another snapshot */
  add(piece: Uint8Array): void {
    const reader = new ByteReader(piece);
    const kind = reader.u8();
    const firstRevision = reader.u53();
    const revision = reader.u53();
    this.#read ??= { entries: emptyTree(), changes: newFeed(this.#bounds, firstRevision - 1), revision };
    const read = this.#read;
    if (revision !== read.revision) throw new RangeError(`expected revision ${read.revision}, not ${revision}`);
    if (kind === PieceKind.entries) readEntries(reader, read.entries);
    else if (kind === PieceKind.changes) readChanges(reader, read.changes);
    else throw new RangeError(`unknown kind of piece: ${kind}`);
  }

  /** @throws RangeError if pieces are missing */
  finish(): KeyValueState {
    if (this.#read === null) throw new RangeError("the snapshot is empty");
    const { entries, changes, revision } = this.#read;
    const { lastRevision } = changes;
    if (lastRevision !== revision) throw new RangeError(`the changes end at revision ${lastRevision}, not ${revision}`);
    if (!changes.isComplete) throw new RangeError("the last transaction is incomplete");
    return { entries, changes };
  }
}

function readEntries(reader: ByteReader, entries: KeyValueState["entries"]): void {
  while (reader.remaining > 0) {
    const { key, value, revision } = readEntry(reader);
    entries.set(key, { key, value: copyValue(value), revision });
  }
}

function readChanges(reader: ByteReader, changes: ChangeFeed<Change>): void {
  while (reader.remaining > 0) {
    const change = readChange(reader);
    changes.add(change.type === "put" ? { ...change, value: copyValue(change.value) } : change);
  }
}

/** Copies bytes: a decoded value is a slice, which would keep its whole message or piece in memory. */
export const copyValue = (value: Value): Value =>
  typeof value === "string" || value.byteLength === value.buffer.byteLength ? value : new Uint8Array(value);
