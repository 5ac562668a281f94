/** Snapshots that are read piece by piece. */

/**
 * Yields the pieces, and overwrites each piece before it yields the next, as a reused buffer would. A state machine
 * that does not copy what it keeps then fails its test.
 */
export async function* fromDisk(pieces: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for (const piece of pieces) {
    const buffer = piece.slice();
    yield buffer;
    buffer.fill(0xff);
  }
}
