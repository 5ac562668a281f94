/**
 * Helpers that start and close the iterators of a snapshot at the right moment, because the iterators might be
 * generators that the application has written.
 */

/**
 * Reads the first piece immediately, and returns an iterator over all pieces.
 *
 * A generator does not run before its first piece is requested. If that happened later, the generator would copy the
 * state of a later entry than that of the snapshot.
 */
export function takeFirstPiece(pieces: Iterable<Uint8Array>): IterableIterator<Uint8Array> {
  const iterator = pieces[Symbol.iterator]();
  let first: IteratorResult<Uint8Array> | null = iterator.next();
  return {
    next: () => {
      const next = first ?? iterator.next();
      first = null;
      return next;
    },
    return: () => {
      first = null;
      return iterator.return?.() ?? { done: true, value: undefined };
    },
    [Symbol.iterator]() {
      return this;
    },
  };
}

/**
 * Yields `pieces`, and calls `return` on all `sources` when the iteration ends. A caller that stops early would
 * otherwise leave the later sources open, and they could not free their copies of the state.
 */
export function* closeSourcesAfter(
  pieces: Iterable<Uint8Array>,
  sources: readonly Iterator<Uint8Array>[],
): Generator<Uint8Array> {
  try {
    yield* pieces;
  } finally {
    for (const source of sources) source.return?.();
  }
}
