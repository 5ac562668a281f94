/**
 * The values of keys. The store keeps strings, bytes and finite numbers as they are, because it compares them, adds to
 * them and appends to them. Other plain values stay encoded until a client or a page reads them.
 */

import { decodeUntrusted } from "../../base/codec/value-codec.ts";
import { ConclaveError, hasCode } from "../../base/errors.ts";

type EncodedValue = { readonly encoded: Uint8Array };

/** A value as the store keeps it. It is a plain value itself, so a gateway passes it on to pages without decoding it. */
export type Value = string | number | Uint8Array | EncodedValue;

/** An entry or a change. */
type StoredItem = { readonly key: string; readonly value?: Value };

export const isEncoded = (value: Value | undefined): value is EncodedValue =>
  typeof value === "object" && !ArrayBuffer.isView(value);

/** Estimates the size of a value. Counts strings in UTF-16 units, to avoid encoding them. */
export function lengthOf(value: Value): number {
  if (typeof value === "number") return 8;
  return isEncoded(value) ? value.encoded.length : value.length;
}

/** Quotes a key for an error message, and truncates it if it is long. */
export const quoteKey = (key: string): string => `"${key.length > 64 ? `${key.slice(0, 64)}…` : key}"`;

/**
 * Returns the value that a program stored.
 *
 * @throws ConclaveError `BAD_MESSAGE` if its bytes are forged; `NOT_SUPPORTED` without Temporal
 */
export function decodeKeyValue(key: string, value: Value): unknown {
  if (!isEncoded(value)) return value;
  try {
    return decodeUntrusted(value.encoded);
  } catch (cause) {
    if (hasCode(cause, "NOT_SUPPORTED")) throw cause;
    const message = `The value of ${quoteKey(key)} can't be decoded. Overwrite the key, or delete it.`;
    throw new ConclaveError("BAD_MESSAGE", message, { cause });
  }
}

/**
 * Returns an entry or a change as the program sees it. A value that can't be decoded throws only when the program reads
 * it, so that one key can't fail a whole list, end a watch, or hide the result of a transaction.
 */
export function decodeItem<Decoded>(item: StoredItem | null): Decoded {
  if (item === null || !isEncoded(item.value)) return item as Decoded;
  try {
    return { ...item, value: decodeKeyValue(item.key, item.value) } as Decoded;
  } catch (error) {
    return {
      ...item,
      get value(): never {
        throw error;
      },
    } as Decoded;
  }
}

/** Applies `decodeItem` to the changes of a watch. The `return` of a generator would wait for a pending `next`. */
export function decodeItems<Decoded>(items: AsyncIterableIterator<StoredItem>): AsyncIterableIterator<Decoded> {
  const decode = (step: IteratorResult<StoredItem>): IteratorResult<Decoded> =>
    step.done === true ? step : { done: false, value: decodeItem(step.value) };
  return {
    next: async () => decode(await items.next()),
    return: async () => decode((await items.return?.()) ?? { done: true, value: undefined }),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
