/** Ordered maps that are cheap to clone: a clone shares all unchanged parts with the original. */

import type sortedBTree from "sorted-btree";
import { EmptyBTree } from "sorted-btree";

export type Tree<Key, Value> = InstanceType<typeof BTree<Key, Value>>;

/** The type of a default export depends on `moduleResolution` in the project that reads these declarations. */
type DefaultOf<Module> = Module extends { readonly default: infer Class } ? Class : Module;

/** The class is taken from the empty tree, because the default export of the package differs between runtimes. */
const BTree = EmptyBTree.constructor as DefaultOf<typeof sortedBTree>;

/** Faster than the package's default comparison, which first tests for other types. */
const compareKeys = <Key>(a: Key, b: Key): number => (a < b ? -1 : a === b ? 0 : 1);

/** @param compare needed unless the keys are numbers or strings */
export const emptyTree = <Key, Value>(compare: (a: Key, b: Key) => number = compareKeys): Tree<Key, Value> =>
  new BTree(undefined, compare);
