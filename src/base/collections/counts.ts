/** Adds to the count of a key, and returns the sum. A key whose count is 0 is deleted, so that it takes no memory. */
export function addToCount<Key>(counts: Map<Key, number>, key: Key, added: number): number {
  const count = (counts.get(key) ?? 0) + added;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
  return count;
}
