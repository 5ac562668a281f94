/**
 * Fixed windows: counters that start again after a time. Other packages limit rates with them, see `adapters`;
 * `client.rateLimiter` has a better algorithm. Each counter is a key, and its window is the key's time to live.
 */

import { invalidArgument } from "../../base/errors.ts";
import type { KeySpace } from "../key-value/client.ts";
import { MAX_KEY_TTL_MS } from "../key-value/commands.ts";
import { prefixOf } from "../key-value/spaces.ts";
import { SEPARATOR } from "../shared/checks.ts";
import { hashKey } from "./client.ts";
import type { RateLimitRequest, Window } from "./machine.ts";

export type { Window };

/** The counters of one limiter. Their methods take the length of a window, or null for one that does not end. */
export class Windows {
  readonly #store: KeySpace;
  readonly #name: string;
  readonly #prefix: string;

  /** @throws ConclaveError `INVALID_ARGUMENT` */
  constructor(store: KeySpace, name: string, limiter = "window") {
    this.#store = store;
    this.#name = name;
    this.#prefix = prefixOf(name) + limiter + SEPARATOR;
  }

  /** Returns a sub-limiter, for example for one route. It has its own counters, and its own bound on their memory. */
  child(id: string): Windows {
    return new Windows(this.#store, this.#name, hashKey(id));
  }

  /** Adds an integer to a counter, and starts a window if there is none. */
  async add(key: unknown, by: number, windowMs: number | null): Promise<Window> {
    return this.#update(key, { type: "add", count: by, ttlMs: ttlOf(windowMs) });
  }

  /** Lets a window last for at least this time from now on. Returns the time that it has left; null if it has ended. */
  prolong(key: unknown, windowMs: number): Promise<number | null> {
    return this.#update(key, { type: "prolong", ttlMs: Math.min(Math.ceil(windowMs), MAX_KEY_TTL_MS) });
  }

  /** Subtracts 1 from a counter, unless it is 0. Returns null if there is none. */
  takeBack(key: unknown): Promise<Window | null> {
    return this.#update(key, { type: "takeBack" });
  }

  /** Sets a counter, and starts its window. */
  async set(key: unknown, count: number, windowMs: number | null): Promise<Window> {
    return this.#update(key, { type: "set", count, ttlMs: ttlOf(windowMs) });
  }

  /** Reads a counter. The read is sent as an update, because only an update finds a counter that several keys share. */
  get(key: unknown): Promise<Window | null> {
    return this.#update(key, { type: "read" });
  }

  /** Deletes a counter. Returns false if the key has no counter, or only one that it shares with other keys. */
  async delete(key: unknown): Promise<boolean> {
    return (await this.#store.delete(this.#prefix + hashKey(textOf(key)))).existed;
  }

  /** Deletes all counters. */
  clear(): Promise<void> {
    return this.#store.clear(this.#prefix);
  }

  #update<Result>(key: unknown, request: RateLimitRequest): Promise<Result> {
    return this.#store.update(this.#prefix + hashKey(textOf(key)), request) as Promise<Result>;
  }
}

/**
 * Converts a key as the stores for Redis do, so that 7, "7" and ["7"] have one counter. An object without a text of its
 * own stays as it is, because all such objects would share a counter.
 */
function textOf(key: unknown): unknown {
  try {
    const text = String(key);
    return text.includes("[object ") ? key : text;
  } catch {
    return key; // Its `toString` is not a function, or it is nested too deeply.
  }
}

/** Accepts any number of years, because programs use them for "forever". @throws ConclaveError `INVALID_ARGUMENT` */
function ttlOf(windowMs: number | null): number | null {
  if (windowMs === null) return null;
  if (typeof windowMs === "number" && windowMs > 0) return Math.min(Math.ceil(windowMs), MAX_KEY_TTL_MS);
  throw invalidArgument(`The window of a rate limit must be a positive number of milliseconds, not "${windowMs}".`);
}
