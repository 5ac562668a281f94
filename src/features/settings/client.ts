/** Settings: keys of the key-value store with a common prefix, as typed values. */

import { closableIterator } from "../../client/closable-iterator.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  READ_OPTIONS,
  type ReadOptions,
  SIGNAL_OPTIONS,
} from "../../client/options.ts";
import { ByteWriter } from "../../platform/codec/bytes.ts";
import { toJsonOrBytes } from "../../platform/codec/program-values.ts";
import { decodeUntrusted } from "../../platform/codec/value-codec.ts";
import { invalidArgument } from "../../platform/errors.ts";
import { checkOptions } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import type { KeyValueStore } from "../key-value/client.ts";
import type { Value } from "../key-value/commands.ts";
import { readPrefix, watchPrefix } from "../shared/watch-state.ts";

/** An update of a watch of settings. */
export type SettingsChange<T> =
  /** All settings. They replace everything that was reported before. */
  | { readonly type: "current"; readonly values: Partial<T> }
  | { [K in keyof T & string]: { readonly type: "set"; readonly key: K; readonly value: T[K] } }[keyof T & string]
  | { readonly type: "deleted"; readonly key: keyof T & string };

/**
 * Typed values by name. A setting is a plain value, see the guide "Values", and is stored as JSON if that loses
 * nothing. If another program has written a value that is not JSON, reading it returns the raw string or bytes.
 */
export interface Settings<T> {
  /** Returns null if the setting does not exist. */
  get<K extends keyof T & string>(name: K, options?: ReadOptions): Promise<T[K] | null>;
  /** @throws ConclaveError `INVALID_ARGUMENT` if the value is undefined, or is not a plain value */
  set<K extends keyof T & string>(name: K, value: T[K], options?: CallOptions): Promise<void>;
  /** Returns false if the setting did not exist. */
  delete(name: keyof T & string, options?: CallOptions): Promise<boolean>;
  /** Returns all settings. */
  all(options?: ReadOptions): Promise<Partial<T>>;
  /** Watches all settings: first reports all of them, then each change. Ends with `ABORTED` or `CLOSED`. */
  watch(options?: { readonly signal?: AbortSignal }): AsyncIterableIterator<SettingsChange<T>>;
}

export function settings<T>(store: KeyValueStore, environment: ClientEnvironment, prefix: string): Settings<T> {
  const nameOf = (key: string): string => key.slice(prefix.length);
  const toValues = (entries: readonly { readonly key: string; readonly value: Value }[]): Partial<T> =>
    Object.fromEntries(entries.map(({ key, value }) => [nameOf(key), parse(value)])) as Partial<T>;
  return {
    get: async (name, options = {}) => {
      checkOptions("settings.get", options, READ_OPTIONS);
      const entry = await store.get(prefix + name, options);
      return entry && (parse(entry.value) as never);
    },
    set: async (name, value, options = {}) => {
      checkOptions("settings.set", options, CALL_OPTIONS);
      await store.put(prefix + name, encode(name, value), options);
    },
    delete: async (name, options = {}) => {
      checkOptions("settings.delete", options, CALL_OPTIONS);
      return (await store.delete(prefix + name, options)).existed;
    },
    all: async (options = {}) => {
      checkOptions("settings.all", options, READ_OPTIONS);
      return toValues(await readPrefix(store, prefix, options));
    },
    watch: (options = {}) => {
      checkOptions("settings.watch", options, SIGNAL_OPTIONS);
      return closableIterator<SettingsChange<T>>(options.signal, async function* (ended) {
        for await (const update of watchPrefix(environment, store, prefix, ended)) {
          if (update.type === "current") yield { type: "current", values: toValues(update.entries) };
          else {
            const { change } = update;
            const key = nameOf(change.key) as keyof T & string;
            if (change.type === "delete") yield { type: "deleted", key };
            else yield { type: "set", key, value: parse(change.value) } as SettingsChange<T>;
          }
        }
      });
    },
  };
}

/** Precedes a value that is not stored as JSON, to tell it from the bytes of another program. */
const MARK = Uint8Array.of(0xff, 2);

function parse(value: Value): unknown {
  try {
    if (typeof value === "string") return JSON.parse(value);
    return MARK.every((byte, i) => value[i] === byte) ? decodeUntrusted(value.subarray(MARK.length)) : value;
  } catch {
    return value;
  }
}

function encode(name: string, value: unknown): Value {
  if (value === undefined)
    throw invalidArgument(`The setting "${name}" can't be undefined. Use \`delete\` to remove it.`);
  const encoded = toJsonOrBytes(`setting "${name}"`, value);
  return typeof encoded === "string" ? encoded : new ByteWriter().raw(MARK).raw(encoded).finish();
}
