/** Splits a state into the pieces of a snapshot. They are small, so that handling one piece does not block the node. */

import { ByteWriter } from "../base/codec/bytes.ts";

/** A piece ends when it has reached this size. Its last item can exceed it. */
export const MAX_PIECE_BYTES = 64 * 1024;
/**
 * The first byte of each piece of a machine that has nothing but its history of changes. A backup leaves these pieces
 * out, so a machine has to load its snapshot without them.
 */
export const HISTORY_PIECE = 0xff;
const BUFFER_BYTES = MAX_PIECE_BYTES + 8 * 1024;

/** Yields at least one piece. Each starts with `head`, and has as many items as fit. */
export function* packPieces<Item>(
  head: Uint8Array,
  items: Iterable<Item>,
  write: (piece: ByteWriter, item: Item) => void,
): Generator<Uint8Array> {
  let piece = new ByteWriter().raw(head); // The first buffer starts small, because most lists are short.
  for (const item of items) {
    if (piece.length >= MAX_PIECE_BYTES) {
      yield piece.finish();
      piece = new ByteWriter(BUFFER_BYTES).raw(head);
    }
    write(piece, item);
  }
  yield piece.finish();
}
