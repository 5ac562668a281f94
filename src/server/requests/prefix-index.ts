/**
 * Finds the items whose prefixes match a key, in a radix tree. A search takes at most one step for each character of
 * the key, whichever prefixes the clients have chosen.
 */

/** Each node except the root has items, or at least two children. */
interface TreeNode<Item> {
  readonly prefix: string;
  readonly items: Set<Item>;
  /** By the character that follows the prefix. */
  readonly children: Map<string, TreeNode<Item>>;
  parent: TreeNode<Item> | null;
}

export class PrefixIndex<Item> {
  readonly #root: TreeNode<Item> = { prefix: "", items: new Set(), children: new Map(), parent: null };
  readonly #nodeOfItem = new Map<Item, TreeNode<Item>>();

  get items(): Iterable<Item> {
    return this.#nodeOfItem.keys();
  }

  /** An item can have only one prefix. Adding it again has no effect. */
  add(prefix: string, item: Item): void {
    let node = this.#root;
    while (node.prefix.length < prefix.length) {
      const child = childFor(node, prefix) ?? addChild(node, prefix);
      const length = commonLength(prefix, child.prefix, node.prefix.length);
      // Copies the common part, because a slice would keep a long prefix in memory after its item was deleted.
      node = length === child.prefix.length ? child : addChild(node, structuredClone(prefix.slice(0, length)));
      if (node !== child) attach(node, child);
    }
    node.items.add(item);
    this.#nodeOfItem.set(item, node);
  }

  delete(item: Item): void {
    let node = this.#nodeOfItem.get(item);
    if (node === undefined) return;
    this.#nodeOfItem.delete(item);
    node.items.delete(item);
    while (node.parent !== null && node.items.size === 0 && node.children.size < 2) {
      const parent: TreeNode<Item> = node.parent;
      parent.children.delete(node.prefix.charAt(parent.prefix.length));
      for (const child of node.children.values()) attach(parent, child);
      node = parent;
    }
  }

  /** Deletes and returns the items with whose prefixes the key starts. */
  take(key: string): Item[] {
    const found = this.find(key);
    for (const item of found) this.delete(item);
    return found;
  }

  /** Returns the items with whose prefixes the key starts. */
  find(key: string): Item[] {
    const found: Item[] = [];
    let matched = 0;
    for (let node: TreeNode<Item> | undefined = this.#root; node !== undefined; node = childFor(node, key)) {
      if (node.items.size === 0) continue;
      matched = commonLength(node.prefix, key, matched);
      if (matched < node.prefix.length) break;
      for (const item of node.items) found.push(item);
    }
    return found;
  }
}

const childFor = <Item>({ children, prefix }: TreeNode<Item>, key: string): TreeNode<Item> | undefined =>
  children.get(key.charAt(prefix.length));

const addChild = <Item>(parent: TreeNode<Item>, prefix: string): TreeNode<Item> =>
  attach(parent, { prefix, items: new Set(), children: new Map(), parent });

/** Replaces the child that has the same next character, if there is one. */
function attach<Item>(parent: TreeNode<Item>, child: TreeNode<Item>): TreeNode<Item> {
  parent.children.set(child.prefix.charAt(parent.prefix.length), child);
  child.parent = parent;
  return child;
}

/** @param from the number of characters that are known to be equal */
function commonLength(a: string, b: string, from: number): number {
  let length = from;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}
