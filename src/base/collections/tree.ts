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

/**
 * A node of a tree. The package keeps the size of each node, but has no method that finds a key by its index. So the
 * next two functions read its private nodes. `package.json` names an exact version, and `collections.test.ts` checks them.
 */
interface TreeNode<Key> {
  /** An inner node has the highest key of each child. */
  readonly keys: readonly Key[];
  readonly children?: readonly TreeNode<Key>[];
  size(): number;
}

const rootOf = <Key>(tree: Tree<Key, unknown>) => (tree as unknown as { readonly _root: TreeNode<Key> })._root;

/** Returns the number of keys that are lower than `key`, in logarithmic time. */
export function countLowerKeys<Key>(tree: Tree<Key, unknown>, key: Key): number {
  let count = 0;
  for (let node: TreeNode<Key> | undefined = rootOf(tree); node !== undefined;) {
    const { keys, children }: TreeNode<Key> = node;
    let i = 0;
    for (; i < keys.length && tree._compare(keys[i] as Key, key) < 0; i++) count += children?.[i]?.size() ?? 1;
    node = children?.[i];
  }
  return count;
}

/** Returns the key that has `index` lower keys, in logarithmic time. */
export function keyAt<Key>(tree: Tree<Key, unknown>, index: number): Key | undefined {
  if (index >= tree.size) return undefined;
  let [node, left] = [rootOf(tree), index];
  while (node.children !== undefined) {
    for (node of node.children) {
      if (left < node.size()) break;
      left -= node.size();
    }
  }
  return node.keys[left];
}
