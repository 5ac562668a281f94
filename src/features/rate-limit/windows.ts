/**
 * Fixed windows: counters that start again after a time. Other packages limit rates with them, see `adapters`;
 * `client.rateLimiter` has a better algorithm. Each counter is a key, and its window is the key's time to live.
 */

import type { KeyValueClient } from "../key-value/client.ts";
import { KEY_TTL_MS_MAX, type Value } from "../key-value/payloads.ts";
import { prefixOf } from "../key-value/spaces.ts";
import type { RateLimitRequest } from "./machine.ts";

export interface Window {
  readonly count: number;
  /** The time until the counter starts again; null for never. */
  readonly leftMs: number | null;
}

/** The counters with a name. Their methods take the length of a window, or null for one that does not end. */
export class Windows {
  readonly #store: KeyValueClient;
  readonly #prefix: string;

  /** @throws ConclaveError `INVALID_ARGUMENT` */
  constructor(store: KeyValueClient, name: string) {
    this.#store = store;
    this.#prefix = `${prefixOf(name)}window `;
  }

  /** Adds an integer to a counter, and starts a window if there is none. */
  async add(key: string, by: number, windowMs: number | null): Promise<Window> {
    return toWindow(await this.#store.increment(this.#keyOf(key), by, { ttlMs: windowMs ?? undefined }));
  }

  /** Lets a window last for at least this time from now on. Returns the time that it has left; null if it has ended. */
  async prolong(key: string, windowMs: number): Promise<number | null> {
    const request: RateLimitRequest = { type: "prolong", ttlMs: Math.min(Math.ceil(windowMs), KEY_TTL_MS_MAX) };
    return (await this.#store.update(this.#keyOf(key), request)) as number | null;
  }

  /** Subtracts 1 from a counter, unless it is 0. Returns null if there is none. */
  async takeBack(given: string): Promise<Window | null> {
    const key = this.#keyOf(given);
    const { results } = await this.#store.transaction({
      if: [{ key, value: { greaterThan: "0" } }], // As text: negative numbers come before "0".
      then: [{ increment: key, by: -1 }],
      else: [{ get: key }],
    });
    return results[0] && toWindow(results[0]);
  }

  /** Sets a counter, and starts its window. */
  async set(key: string, count: number, windowMs: number | null): Promise<Window> {
    await this.#store.put(this.#keyOf(key), String(count), { ttlMs: windowMs ?? undefined });
    return { count, leftMs: windowMs };
  }

  async get(key: string): Promise<Window | null> {
    const entry = await this.#store.get(this.#keyOf(key));
    return entry && toWindow(entry);
  }

  /** Deletes a counter. Returns false if there is none. */
  async delete(key: string): Promise<boolean> {
    return (await this.#store.delete(this.#keyOf(key))).existed;
  }

  /** Deletes all counters. */
  clear(): Promise<void> {
    return this.#store.clear(this.#prefix);
  }

  /** Keys come from requests, so they may be anything. */
  #keyOf(key: string): string {
    return this.#prefix + String(key).toWellFormed();
  }
}

const toWindow = ({ value, ttlMs }: { readonly value: Value | number; readonly ttlMs?: number }): Window => ({
  count: Number(value),
  leftMs: ttlMs ?? null,
});
