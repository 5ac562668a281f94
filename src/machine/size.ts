/**
 * Estimates how much memory plain values take, for the quota. An estimate depends on the value alone, not on the
 * runtime or on how the value came about, so that all nodes decide the same, also after they have read a snapshot.
 * For the same reason, changing a number here changes the protocol.
 *
 * The numbers are those of V8 without pointer compression, rounded up. `test/machine/size.test.ts` compares them with
 * the heap.
 */

import { PayloadHandle } from "../base/codec/payload.ts";
import { isLeaf, isObject, type PlainObject } from "../base/codec/plain-value.ts";

/** The size of an object or array without its content. */
const OBJECT_BYTES = 48;
/** An element and a property reserve space for a number, so that changing a number never changes the size. */
const ELEMENT_BYTES = 16;
const PROPERTY_BYTES = 20;
/** A Map or Set with its first hash table. */
const COLLECTION_BYTES = 192;
/** An entry of a hash table that is two thirds full. */
const ENTRY_BYTES = 48;
/** A typed array and its buffer, without the bytes. */
export const BINARY_BYTES = 224;
/** The handle of a payload. `server/snapshots/snapshot-rule.ts` bounds the payloads that are not on the disk yet. */
const HANDLE_BYTES = 64;
/**
 * V8 shares the keys that a program's code names between all objects with the same keys. Keys that come from data, such
 * as ids, are not shared. They are recognized by their count, their length and their characters.
 */
const MAX_SHARED_KEYS = 16;
const MAX_SHARED_KEY_LENGTH = 32;
/**
 * The size of a key that is not shared: in an object with many keys, which is a hash table, and in a small object,
 * which gets its own hidden class.
 */
const DICTIONARY_KEY_BYTES = 96;
const OWN_KEY_BYTES = 160;
/** Up to this length, a loop is faster than a regular expression. */
const MAX_SHORT_TEXT = 24;

/** JavaScript engines store a string with one byte per character, or with two if any character is above U+00FF. */
export function isTwoByteText(text: string): boolean {
  if (text.length > MAX_SHORT_TEXT) return /[\u0100-\uffff]/.test(text);
  for (let i = 0; i < text.length; i++) if (text.charCodeAt(i) > 0xff) return true;
  return false;
}

export const sizeOfText = (text: string, isTwoByte = isTwoByteText(text)): number =>
  16 + 8 * Math.ceil(text.length / (isTwoByte ? 4 : 8));

/** Returns the size of a value with all that it contains. */
export const sizeOf = (value: unknown): number =>
  isObject(value) && !isLeaf(value) && !(value instanceof PayloadHandle)
    ? sizeOfContainer(value)
    : shallowSizeOf(value);

/** Returns the size of a value without the values in it, and of a Map or Set without its entries. */
export function shallowSizeOf(value: unknown): number {
  if (typeof value === "string") return sizeOfText(value);
  if (typeof value === "bigint") return sizeOfText(value.toString(32));
  if (!isObject(value)) return 0;
  if (value instanceof PayloadHandle) return HANDLE_BYTES;
  if (Array.isArray(value)) return OBJECT_BYTES + ELEMENT_BYTES * value.length;
  if (value instanceof Map || value instanceof Set) return COLLECTION_BYTES;
  if (isLeaf(value)) return "byteLength" in value ? BINARY_BYTES + value.byteLength : 2 * OBJECT_BYTES;
  return sizeOfObject(Object.keys(value));
}

/** Returns the size of an object with these keys, without its values. */
function sizeOfObject(keys: readonly string[]): number {
  let size = OBJECT_BYTES;
  for (const key of keys) {
    if (keys.length > MAX_SHARED_KEYS) size += DICTIONARY_KEY_BYTES + sizeOfText(key);
    else size += isSharedKey(key) ? PROPERTY_BYTES : OWN_KEY_BYTES + sizeOfText(key);
  }
  return size;
}

/** Whether a key has only letters and underscores. A loop is faster than a regular expression here. */
function isSharedKey(key: string): boolean {
  if (key.length === 0 || key.length > MAX_SHARED_KEY_LENGTH) return false;
  for (let i = 0; i < key.length; i++) {
    const code = key.charCodeAt(i);
    if (!((code >= 0x61 && code <= 0x7a) || (code >= 0x41 && code <= 0x5a) || code === 0x5f)) return false;
  }
  return true;
}

function sizeOfContainer(container: object): number {
  let size = 0;
  if (container instanceof Map) for (const [key, value] of container) size += ENTRY_BYTES + sizeOf(key) + sizeOf(value);
  else if (container instanceof Set) for (const member of container) size += ENTRY_BYTES + sizeOf(member);
  else if (Array.isArray(container)) for (const element of container) size += sizeOf(element);
  else {
    const keys = Object.keys(container);
    for (const key of keys) size += sizeOf((container as PlainObject)[key]);
    return size + sizeOfObject(keys);
  }
  return size + shallowSizeOf(container);
}
