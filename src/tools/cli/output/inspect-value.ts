/** Formats a stored value as JavaScript shows it. */

import { type InspectOptions, inspect } from "node:util";
import { isArray, isMap, isObject, isPlainObject, isSet } from "../../../base/codec/plain-value.ts";
import { isTemporal } from "../../../base/codec/temporal.ts";

export const inspectValue = (value: unknown, options: InspectOptions): string => inspect(toShown(value), options);

/** Node shows each value of Temporal as an empty object. */
function toShown(value: unknown): unknown {
  if (!isObject(value)) return value;
  if (isArray(value)) return value.map(toShown);
  if (isSet(value)) return new Set(Array.from(value, toShown));
  if (isMap(value)) return new Map(Array.from(value, ([key, item]) => [toShown(key), toShown(item)]));
  if (isPlainObject(value)) return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, toShown(item)]));
  return isTemporal(value) ? { [inspect.custom]: () => `${Reflect.get(value, Symbol.toStringTag)} ${value}` } : value;
}
