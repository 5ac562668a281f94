/**
 * Hashes plain values, and the difference between two states. The hash of a difference depends on the values before and
 * after, not on how a command got there: a command can change a container or replace it, and write keys in any order.
 * The cost depends on what the command has touched, not on the size of the state.
 */

import {
  bytesOf,
  type Container,
  copyOfLeaf,
  isDate,
  isLeaf,
  isObject,
  isSameLeaf,
  type Leaf,
  type PlainObject,
  viewTypeIndex,
} from "../../platform/codec/plain-value.ts";
import { ABSENT, nodeOf } from "./draft-node.ts";
import { mixBits } from "./seeded-random.ts";

/** These numbers are part of the log's format, because changing them would change the recorded hashes. */
const Kind = { constant: 1, number: 2, bigint: 3, text: 4, date: 5, bytes: 6, object: 7, array: 8, map: 9, set: 10 };
const CONSTANTS: readonly unknown[] = [undefined, null, false, true, Number.NaN, ABSENT];

const float = new Float64Array(1);
const floatWords = new Int32Array(float.buffer);

/** Returns the hash of a value, which may contain drafts. @param seed the hash of what precedes it */
export const hashValue = (value: unknown, seed = 0): number => hashChange(ABSENT, value, seed) | 0;

/**
 * Returns the sum of the hashes of all differences, each with its path; 0 if there is none.
 *
 * @param before a part of the state
 * @param after a plain value, which may contain open drafts
 */
export function hashChange(before: unknown, after: unknown, path = 0): number {
  if (Object.is(before, after)) return 0;
  if (!isObject(after)) return hashPrimitive(after, path);
  const node = nodeOf(after);
  const edits = node !== null && node.base === before ? node.edits() : null;
  if (edits !== null) return hashEntries(before as Container, edits, path);
  const content = node?.current() ?? after;
  if (isLeaf(content)) {
    return isObject(before) && isLeaf(before) && isSameLeaf(before, content) ? 0 : hashLeaf(content, path);
  }
  const container = content as Container;
  const kind = kindOf(container);
  if (!isObject(before) || isLeaf(before) || kindOf(before as Container) !== kind) {
    return (mix(path, kind) + hashEntries(null, entriesOf(container), path)) | 0;
  }
  if (Array.isArray(container)) return hashElements(before as unknown[], container, path);
  let sum = hashEntries(before as Container, entriesOf(container), path);
  for (const [key] of entriesOf(before as Container)) {
    if (valueAt(container, key) === ABSENT) sum = (sum + hashPrimitive(ABSENT, hashValue(key, path))) | 0;
  }
  return sum;
}

function hashEntries(before: Container | null, entries: Iterable<readonly [unknown, unknown]>, path: number): number {
  let sum = 0;
  for (const [key, value] of entries) {
    const old = before === null ? ABSENT : valueAt(before, key);
    if (!Object.is(old, value)) sum = (sum + hashChange(old, value, hashValue(key, path))) | 0;
  }
  return sum;
}

/** Like `hashEntries`, but fast for a long array to which a command appends. */
function hashElements(before: readonly unknown[], after: readonly unknown[], path: number): number {
  let sum = after.length < before.length ? hashPrimitive(ABSENT, hashPrimitive(after.length, path)) : 0;
  for (let i = 0; i < after.length; i++) {
    const old = i < before.length ? before[i] : ABSENT;
    if (!Object.is(old, after[i])) sum = (sum + hashChange(old, after[i], hashPrimitive(i, path))) | 0;
  }
  return sum;
}

function kindOf(container: Container): number {
  if (container instanceof Map) return Kind.map;
  if (container instanceof Set) return Kind.set;
  return Array.isArray(container) ? Kind.array : Kind.object;
}

/** Returns the keys and values of a container. Each member of a Set is a key with the value true. */
function entriesOf(container: Container): Iterable<readonly [unknown, unknown]> {
  if (container instanceof Set) return Array.from(container, (member) => [member, true]);
  return container instanceof Map || Array.isArray(container) ? container.entries() : Object.entries(container);
}

function valueAt(container: Container, key: unknown): unknown {
  if (container instanceof Map) return container.has(key) ? container.get(key) : ABSENT;
  if (container instanceof Set) return container.has(key) || ABSENT;
  return Object.hasOwn(container, key as string) ? (container as PlainObject)[key as string] : ABSENT;
}

const mix = (hash: number, word: number): number => mixBits((Math.imul(hash, 0x9e3779b1) + word + 1) | 0) | 0;

function hashPrimitive(value: unknown, path: number): number {
  if (typeof value === "string") return hashText(value, mix(path, Kind.text));
  if (typeof value === "bigint") return hashText(value.toString(16), mix(path, Kind.bigint));
  if (typeof value === "number" && !Number.isNaN(value)) {
    float[0] = value;
    return mix(mix(mix(path, Kind.number), floatWords[0] ?? 0), floatWords[1] ?? 0);
  }
  return mix(
    mix(path, Kind.constant),
    CONSTANTS.findIndex((constant) => Object.is(constant, value)),
  );
}

/** The prime of FNV-1a, which hashes text and bytes. */
const FNV_PRIME = 0x01000193;

function hashText(text: string, seed: number): number {
  let hash = seed;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), FNV_PRIME);
  return mix(hash, text.length);
}

function hashLeaf(leaf: Leaf, path: number): number {
  if (isDate(leaf)) return hashPrimitive(leaf.getTime(), mix(path, Kind.date));
  // Hashes a copy, because copying gives all NaN values the same bits.
  const bytes = bytesOf(leaf instanceof Uint8Array ? leaf : (copyOfLeaf(leaf) as ArrayBuffer));
  let hash = mix(mix(path, Kind.bytes), ArrayBuffer.isView(leaf) ? viewTypeIndex(leaf) : -1);
  for (let i = 0; i < bytes.length; i++) hash = Math.imul(hash ^ (bytes[i] ?? 0), FNV_PRIME);
  return mix(hash, bytes.length);
}
