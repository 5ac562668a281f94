/** Ordered maps that are cheap to clone: a clone shares all unchanged parts with the original. */

import type sortedBTree from "sorted-btree";
import { EmptyBTree } from "sorted-btree";

export type Tree<Key, Value> = sortedBTree.default<Key, Value>;

/** The default export of the package differs between runtimes. The clone of an empty tree is a new tree on all of them. */
export const emptyTree = <Key, Value>(): Tree<Key, Value> => EmptyBTree.clone();
