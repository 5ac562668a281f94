/** Checks reads of keys whose values are unique, and may expire: each has to return a value that may be the latest. */

import { hasCode } from "../../../../platform/errors.ts";
import type { FeatureContext } from "./feature.ts";

/** Null stands for a key that does not exist. */
export type RegisterValue = number | null;

interface Write {
  readonly value: RegisterValue;
  readonly start: number;
  /** It has taken effect by then; infinite while that is not known. */
  end: number;
  /** Returns true if its time to live may have passed. */
  mayHaveExpired(): boolean;
}

export class RegisterChecker {
  readonly #context: FeatureContext;
  readonly #writes = new Map<string, Set<Write>>();
  /** Increases with each start and end of a call. */
  #order = 0;

  constructor(context: FeatureContext, keys: readonly string[]) {
    this.#context = context;
    for (const key of keys)
      this.#writes.set(key, new Set([{ value: null, start: 0, end: 0, mayHaveExpired: () => false }]));
  }

  /** Makes a call that sets keys to a value. */
  async write(
    keys: readonly string[],
    value: RegisterValue,
    call: () => Promise<unknown>,
    ttlMs = Number.POSITIVE_INFINITY,
  ): Promise<void> {
    const getPassedMs = this.#context.log.startStopwatch();
    const mayHaveExpired = (): boolean => getPassedMs() >= ttlMs;
    const write: Write = { value, start: ++this.#order, end: Number.POSITIVE_INFINITY, mayHaveExpired };
    for (const key of keys) this.#writes.get(key)?.add(write);
    try {
      await call();
      write.end = Math.min(write.end, ++this.#order);
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) for (const key of keys) this.#writes.get(key)?.delete(write);
      throw error;
    }
  }

  /** Makes a call that returns the values of keys, in their order. */
  async read(keys: readonly string[], call: () => Promise<readonly (RegisterValue | undefined)[]>): Promise<void> {
    const start = ++this.#order;
    const values = await call();
    for (const [i, key] of keys.entries()) this.#check(key, values[i] ?? null, start);
  }

  #check(key: string, value: RegisterValue, start: number): void {
    const writes = [...(this.#writes.get(key) ?? [])];
    // A write that was complete before the read has replaced those that were complete before it.
    const replacedUntil = writes.reduce((max, write) => (write.end < start ? Math.max(max, write.start) : max), 0);
    const latest = writes.filter(({ end }) => end >= replacedUntil);
    const found = latest.find((write) => write.value === value || (value === null && write.mayHaveExpired()));
    if (found === undefined) {
      const expected = latest.map((write) => `${write.value}`).join(" or ");
      this.#context.report("linearizable", `a read of "${key}" returns ${value} instead of ${expected}`);
    } else if (value !== null) found.end = Math.min(found.end, ++this.#order);
  }
}
