/** Pages of the named things in a machine, such as its locks. */

import { encodeValue } from "../../base/codec/value-codec.ts";
import type { Tree } from "../../base/collections/tree.ts";
import { integer, PREFIX } from "./arguments.ts";

const MAX_PAGE_SIZE = 1_000;
const MAX_PAGE_BYTES = 1024 * 1024;

export interface PageRequest {
  /** The last name of the page before; "" for the first page. */
  readonly after: string;
  readonly limit: number;
}

/** The fields of a `PageRequest`. */
export const PAGE = { after: PREFIX, limit: integer(1, MAX_PAGE_SIZE) };

/** Returns one page of a list: the items whose names start with `prefix` and sort after `after`, in order. */
export function pageOf<State, Item>(
  all: { keys(): Iterable<string>; get(name: string): State | undefined },
  prefix: string,
  { after, limit }: PageRequest,
  describe: (name: string, state: State) => Item,
): { readonly items: readonly Item[]; readonly more: boolean } {
  const found = firstNames(all.keys(), prefix, after, limit + 1);
  const items: Item[] = [];
  let bytes = 0;
  for (const name of found) {
    if (items.length === limit || bytes > MAX_PAGE_BYTES) break;
    const item = describe(name, all.get(name) as State);
    items.push(item);
    bytes += encodeValue(item).byteLength;
  }
  return { items, more: items.length < found.length };
}

/** Yields the keys of a tree that start with `prefix` and follow `after`, in order. */
export function* namesAfter<T>(tree: Tree<string, T> | undefined, prefix: string, after: string): Generator<string> {
  let name = after < prefix ? tree?.getPairOrNextHigher(prefix)?.[0] : tree?.nextHigherKey(after);
  for (; name?.startsWith(prefix); name = tree?.nextHigherKey(name)) yield name;
}

/**
 * Returns the first `count` matching names, sorted. Holds at most twice that many at a time, however many names exist.
 */
export function firstNames(names: Iterable<string>, prefix: string, after: string, count: number): readonly string[] {
  let found: string[] = [];
  let last: string | undefined;
  for (const name of names) {
    if (!name.startsWith(prefix) || name <= after || (last !== undefined && name > last)) continue;
    if (found.push(name) < 2 * count) continue;
    found = found.sort().slice(0, count);
    last = found.at(-1);
  }
  return found.sort().slice(0, count);
}
