/** Counters: keys of the key-value store that hold an integer. */

import { checkOptions } from "../../base/api/options.ts";
import { ConclaveError } from "../../base/errors.ts";
import { CALL_OPTIONS, type CallOptions, READ_OPTIONS, type ReadOptions } from "../../client/options.ts";
import type { KeyValueStore } from "../key-value/client.ts";

/** An integer that any client can add to. It stays within the safe integers of JavaScript. */
export interface Counter {
  /** Adds a number, 1 by default, and returns the new value. @throws ConclaveError `NOT_A_NUMBER` */
  add(by?: number, options?: CallOptions): Promise<number>;
  /** Returns 0 if the key does not exist. @throws ConclaveError `NOT_A_NUMBER` */
  get(options?: ReadOptions): Promise<number>;
  /** Sets the counter to a number, 0 by default. */
  reset(to?: number, options?: CallOptions): Promise<void>;
}

export const counterOf = (store: KeyValueStore, key: string): Counter => ({
  add: async (by, options = {}) => {
    checkOptions("counter.add", options, CALL_OPTIONS);
    return (await store.increment(key, by, options)).value;
  },
  get: async (options = {}) => {
    checkOptions("counter.get", options, READ_OPTIONS);
    return checkInteger((await store.get(key, options))?.value ?? 0, key);
  },
  reset: async (to = 0, options = {}) => {
    checkOptions("counter.reset", options, CALL_OPTIONS);
    await store.put(key, checkInteger(to, key), options);
  },
});

function checkInteger(value: unknown, key: string): number {
  if (Number.isSafeInteger(value)) return value as number;
  throw new ConclaveError("NOT_A_NUMBER", `The value of "${key}" is not a safe integer.`);
}
