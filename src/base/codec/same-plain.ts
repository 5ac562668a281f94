/** Compares a value with a plain value, in a fraction of the time that encoding it would take. */

import { isSameBytes } from "./bytes.ts";
import {
  bytesOf,
  hasSymbolKey,
  isArray,
  isDate,
  isLeaf,
  isMap,
  isObject,
  isPlainObject,
  isSet,
  type PlainObject,
  propertyOf,
} from "./plain-value.ts";

/**
 * Returns true only if encoding `value` would succeed, and give the same bytes as encoding `known`. Can return false for
 * some values with the same bytes, such as two equal values of Temporal.
 *
 * @param value any value. It can have a cycle, because the comparison goes no deeper than `known`
 * @param known a result of `copyOfPlain` or of decoding
 */
export function isSamePlain(value: unknown, known: unknown): boolean {
  if (!isObject(known)) return Object.is(value, known);
  if (!isObject(value)) return false;
  if (isArray(known)) return isArray(value) && !isPlainObject(value) && hasSameElements(value, known);
  if (isPlainObject(known)) return isPlainObject(value) && hasSameProperties(value, known);
  if (isMap(known))
    return isMap(value) && hasSameElements([...value.keys()], [...known.keys()]) && hasSameValues(value, known);
  if (isSet(known)) return isSet(value) && hasSameValues(value, known);
  if (!isLeaf(known)) return value === known; // A value of Temporal can't change.
  if (!isLeaf(value) || value.constructor !== known.constructor) return false;
  if (isDate(value) || isDate(known)) return Object.is(value.valueOf(), known.valueOf());
  return isSameBytes(bytesOf(value), bytesOf(known));
}

type Collection = Map<unknown, unknown> | Set<unknown>;

const hasSameValues = (collection: Collection, known: Collection): boolean =>
  hasSameElements([...collection.values()], [...known.values()]);

function hasSameElements(array: readonly unknown[], known: readonly unknown[]): boolean {
  if (array.length !== known.length) return false;
  for (let i = 0; i < known.length; i++) {
    const element = array[i];
    if (!isSamePlain(element, known[i]) || (element === undefined && !Object.hasOwn(array, i))) return false;
  }
  return true;
}

function hasSameProperties(object: PlainObject, known: PlainObject): boolean {
  const keys = Object.keys(object);
  let count = 0;
  // In V8, this loop reads `known[key]` without a lookup. An inherited key only makes the result false.
  for (const key in known) {
    if (key !== keys[count++] || !isSamePlain(propertyOf(object, key), known[key])) return false;
  }
  return count === keys.length && !hasSymbolKey(object);
}
