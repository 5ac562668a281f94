/**
 * An ordered set of names, by position. Taking the first entry is fast; a `Map` would pass over all entries that were deleted
 * before.
 */

export interface OrderedSet {
  /** The position of the first entry. */
  first: number;
  /** The position of the next entry to be appended. */
  next: number;
  readonly at: Map<number, string>;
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
  set.at.delete(position);
  // Skips the positions that were removed before, so that `first` is the position of a name.
  while (set.first < set.next && !set.at.has(set.first)) set.first++;
}

/** Removes and returns the first name; null if the set is empty. */
export function shift(set: OrderedSet): string | null {
  if (set.first === set.next) return null;
  const name = set.at.get(set.first) ?? null;
  if (name !== null) remove(set, set.first);
  return name;
}
