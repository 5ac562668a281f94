/** Ordered maps that are cheap to clone: a clone shares all unchanged parts with the original. */

import type sortedBTree from "sorted-btree";
import { EmptyBTree } from "sorted-btree";

export type Tree<Key, Value> = sortedBTree.default<Key, Value>;

/** The default export of the package differs between runtimes. The class of its empty tree does not. */
const BTree = EmptyBTree.constructor as typeof sortedBTree.default;

/** @param compare needed unless the keys are numbers or strings */
export const emptyTree = <Key, Value>(compare?: (a: Key, b: Key) => number): Tree<Key, Value> =>
  new BTree(undefined, compare);
