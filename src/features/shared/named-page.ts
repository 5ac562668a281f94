/** Pages of the named things in a machine, such as its locks. */

import { encodeValue } from "../../platform/codec/value-codec.ts";
import { checkInteger } from "./checks.ts";

const PAGE_MAX = 1_000;
const PAGE_BYTES_MAX = 1024 * 1024;

export interface PageRequest {
  /** The last name of the page before; "" for the first page. */
  readonly after: string;
  readonly limit: number;
}

/** Describes those whose names start with `prefix` and follow `after`, in order. */
export function pageOf<State, Item>(
  all: ReadonlyMap<string, State>,
  prefix: string,
  { after, limit }: PageRequest,
  describe: (name: string, state: State) => Item,
): { readonly items: readonly Item[]; readonly more: boolean } {
  checkInteger("limit", limit, 1, PAGE_MAX);
  const found = [...all].filter(([name]) => name.startsWith(prefix) && name > after);
  found.sort(([a], [b]) => (a < b ? -1 : 1));
  const items: Item[] = [];
  let bytes = 0;
  for (const [name, state] of found) {
    if (items.length === limit || bytes > PAGE_BYTES_MAX) break;
    const item = describe(name, state);
    items.push(item);
    bytes += encodeValue(item).byteLength;
  }
  return { items, more: items.length < found.length };
}
