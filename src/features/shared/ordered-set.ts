/**
 * An ordered set of names, by position. Each change takes constant time. Taking the first entry of a `Map` would pass over
 * all entries that were deleted before.
 */

export interface OrderedSet {
  /** The position of the first entry. */
  first: number;
  /** The position of the next entry to be appended. */
  next: number;
  readonly at: Map<number, string>;
  /** For both ends of each run of empty positions between `first` and `next`: the other end. */
  gaps?: Map<number, number>;
}

export const newOrderedSet = (): OrderedSet => ({ first: 0, next: 0, at: new Map() });

/** @returns the position of the name */
export function append(set: OrderedSet, name: string): number {
  set.at.set(set.next, name);
  return set.next++;
}

/** @returns the position of the name */
export function prepend(set: OrderedSet, name: string): number {
  set.at.set(--set.first, name);
  return set.first;
}

export function remove(set: OrderedSet, position: number): void {
  if (!set.at.delete(position)) return;
  const end = takeGap(set, position + 1) ?? position;
  if (position === set.first) {
    set.first = end + 1;
    return;
  }
  const start = takeGap(set, position - 1) ?? position;
  set.gaps ??= new Map();
  set.gaps.set(start, end).set(end, start);
}

/** Forgets the gap with an end at this position, and returns its other end. */
function takeGap({ gaps }: OrderedSet, position: number): number | undefined {
  const other = gaps?.get(position);
  if (other === undefined) return undefined;
  gaps?.delete(position);
  gaps?.delete(other);
  return other;
}

/** Returns the first name; null if the set is empty. */
export const firstOf = (set: OrderedSet): string | null => set.at.get(set.first) ?? null;

/** Removes and returns the first name; null if the set is empty. */
export function shift(set: OrderedSet): string | null {
  const name = firstOf(set);
  if (name !== null) remove(set, set.first);
  return name;
}

/**
 * Yields the positions after one, forwards or backwards, with their names. Empty ones have none, and are skipped once
 * an end of their gap is reached.
 */
export function* positionsAfter(
  set: OrderedSet,
  after: number | null,
  step: 1 | -1,
): Generator<readonly [position: number, name: string | undefined]> {
  const { first, next, at, gaps } = set;
  const from = after === null ? -step * Number.POSITIVE_INFINITY : after + step;
  let position = step === 1 ? Math.max(first, from) : Math.min(next - 1, from);
  for (; position >= first && position < next; position += step) {
    const otherEnd = gaps?.get(position) ?? position;
    if ((otherEnd - position) * step > 0) position = otherEnd;
    yield [position, at.get(position)];
  }
}
