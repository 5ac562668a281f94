/** A cache as a replicated state machine: texts by key, with an optional time to live, in separate spaces. */

import { type CommandContext, machine } from "../../machine/typed/definition.ts";
import { invalid } from "../shared/checks.ts";

interface State {
  /** Values by space and key, in the order in which the keys were first set. */
  readonly spaces: Map<string, Map<string, string>>;
  /** In version 1, a long time to live has one timer, which never expires if the leader changes more often. */
  readonly version?: 2;
}

interface CacheKey {
  readonly space: string;
  readonly key: string;
}

export interface CacheEntry {
  readonly key: string;
  readonly value: string;
  /** The entry is deleted after this time; null if it does not expire. */
  readonly ttlMs: number | null;
}

interface ExpiringKey extends CacheKey {
  /** The elapsed time at which it expires. Version 1 has no such time: the key expires with its timer. */
  readonly endMs?: number;
}

/** A longer time to live consists of steps: a new leader restarts every timer, which prolongs the time by one step at most. */
const STEP_MS_MAX = 3_600_000;
/** The most entries of a page. */
const PAGE_MAX = 1_000;
/** The longest text of a page, in UTF-16 units. A single entry may be longer. */
const PAGE_LENGTH_MAX = 512 * 1024;
/** The longest key, and the longest name of a space. */
const KEY_LENGTH_MAX = 1_024;

const timerOf = ({ space, key }: CacheKey): string => JSON.stringify([space, key]);

function remove(state: State, { space, key }: CacheKey, context: CommandContext): boolean {
  const values = state.spaces.get(space);
  const wasThere = values?.delete(key) === true;
  if (values?.size === 0) state.spaces.delete(space);
  if (wasThere) context.clearTimer(timerOf({ space, key }));
  return wasThere;
}

function setTimer(key: ExpiringKey, leftMs: number, context: CommandContext): void {
  context.setTimer(timerOf(key), Math.min(leftMs, key.endMs === undefined ? leftMs : STEP_MS_MAX), "expire", key);
}

const cachesVersion1 = machine({
  name: "caches",
  version: 1,
  state: (): State => ({ spaces: new Map() }),
  key: "space",
  timerCommands: ["expire"],
  commands: {
    /** Sets all values, or none of them. */
    set(state, { space, entries }: { readonly space: string; readonly entries: readonly CacheEntry[] }, context) {
      for (const { key, value, ttlMs } of entries) {
        if (space.length > KEY_LENGTH_MAX || key.length > KEY_LENGTH_MAX) {
          throw invalid(`Keys and names of spaces must have at most ${KEY_LENGTH_MAX} characters.`);
        }
        if (typeof value !== "string") throw invalid("Values must be strings.");
        if (!state.spaces.has(space)) state.spaces.set(space, new Map());
        state.spaces.get(space)?.set(key, value);
        if (ttlMs === null) context.clearTimer(timerOf({ space, key }));
        else if (state.version === undefined) setTimer({ space, key }, ttlMs, context);
        else setTimer({ space, key, endMs: context.elapsedMs + ttlMs }, ttlMs, context);
      }
    },

    /** Returns the number of keys that were deleted. */
    delete(state, { space, keys }: { readonly space: string; readonly keys: readonly string[] }, context): number {
      return keys.filter((key) => remove(state, { space, key }, context)).length;
    },

    /** Deletes all keys with a prefix, and returns their number. */
    clear(state, { space, prefix }: { readonly space: string; readonly prefix: string }, context): number {
      const keys = [...(state.spaces.get(space)?.keys() ?? [])].filter((key) => key.startsWith(prefix));
      return keys.filter((key) => remove(state, { space, key }, context)).length;
    },

    /** A timer of an entry has expired. */
    expire(state, key: ExpiringKey, context) {
      const leftMs = (key.endMs ?? 0) - context.elapsedMs;
      if (leftMs > 0) setTimer(key, leftMs, context);
      else remove(state, key, context);
    },
  },
  queries: {
    /** The values of the keys, in the same order; null for keys that do not exist. */
    get: (state, { space, keys }: { readonly space: string; readonly keys: readonly string[] }) =>
      keys.map((key) => state.spaces.get(space)?.get(key) ?? null),

    /** The first entries with a prefix after the key `after`, in the order of their keys. */
    list(state, { space, prefix, after }: { readonly space: string; readonly prefix: string; readonly after: string }) {
      const keys = [...(state.spaces.get(space)?.keys() ?? [])].filter((key) => key.startsWith(prefix) && key > after);
      const page: { readonly key: string; readonly value: string }[] = [];
      let length = 0;
      for (const key of keys.sort().slice(0, PAGE_MAX)) {
        const value = state.spaces.get(space)?.get(key) ?? "";
        length += key.length + value.length;
        if (page.length > 0 && length > PAGE_LENGTH_MAX) break;
        page.push({ key, value });
      }
      return page;
    },
  },
});

/** The state machine of `keyvStore`. */
export const caches = machine({
  ...cachesVersion1,
  version: 2,
  state: (): State => ({ spaces: new Map(), version: 2 }),
  upgrade: { from: cachesVersion1, state: (old: State): State => ({ ...old, version: 2 }) },
});
