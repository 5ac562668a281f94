/** Snapshots that are read piece by piece. */

import type { SnapshotPiece } from "../../src/base/codec/payload.ts";

/**
 * Yields the pieces, and overwrites each piece before it yields the next, as a reused buffer would. A state machine
 * that does not copy what it keeps then fails its test.
 */
export async function* fromDisk<Piece extends SnapshotPiece>(pieces: Iterable<Piece>): AsyncGenerator<Piece> {
  for (const piece of pieces) {
    const copy = piece.slice();
    yield copy as Piece;
    if (copy instanceof Uint8Array) copy.fill(0xff);
  }
}
