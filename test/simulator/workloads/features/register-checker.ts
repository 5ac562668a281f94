/**
 * Checks reads of keys whose values are unique, and can expire. Each read has to return a value that could be the
 * latest.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { FeatureContext } from "./feature.ts";

/** Null stands for a key that does not exist. */
export type RegisterValue = number | null;

interface Write {
  readonly value: RegisterValue;
  readonly start: number;
  /** The `#order` by which the write has taken effect. Infinite while that is not known. */
  end: number;
  /** Returns true if its time to live might have passed, or its lease might have ended. */
  mayHaveExpired(): boolean;
  /** The elapsed time of the log after which the value has certainly expired. Infinite while that is not known. */
  dueMs: number;
}

const NEVER = Number.POSITIVE_INFINITY;

export class RegisterChecker {
  readonly #context: FeatureContext;
  readonly #writes = new Map<string, Set<Write>>();
  /** Increases with each start and end of a call. */
  #order = 0;

  constructor(context: FeatureContext, keys: readonly string[]) {
    this.#context = context;
    for (const key of keys)
      this.#writes.set(key, new Set([{ value: null, start: 0, end: 0, mayHaveExpired: () => false, dueMs: NEVER }]));
  }

  /**
   * Makes a call that sets keys to a value.
   *
   * @param expiry the time to live, or a function that returns true once the lease might have ended
   */
  async write(
    keys: readonly string[],
    value: RegisterValue,
    call: () => Promise<unknown>,
    expiry: number | (() => boolean) = NEVER,
  ): Promise<void> {
    const getPassedMs = this.#context.log.startStopwatch();
    const mayHaveExpired = typeof expiry === "number" ? () => getPassedMs() >= expiry : expiry;
    const write: Write = { value, start: ++this.#order, end: NEVER, mayHaveExpired, dueMs: NEVER };
    for (const key of keys) this.#writes.get(key)?.add(write);
    try {
      await call();
      write.end = Math.min(write.end, ++this.#order);
      if (typeof expiry === "number") write.dueMs = this.#context.log.elapsedMs + expiry;
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) for (const key of keys) this.#writes.get(key)?.delete(write);
      throw error;
    }
  }

  /** Makes a call that returns the values of keys, in their order. */
  async read(keys: readonly string[], call: () => Promise<readonly (RegisterValue | undefined)[]>): Promise<void> {
    const [start, startMs] = [++this.#order, this.#context.log.elapsedMs];
    const values = await call();
    for (const [i, key] of keys.entries()) this.#check(key, values[i] ?? null, start, startMs);
  }

  #check(key: string, value: RegisterValue, start: number, startMs: number): void {
    const writes = [...(this.#writes.get(key) ?? [])];
    // A write that ended before the read has replaced all writes that ended before that write started.
    const replacedUntil = writes.reduce((max, write) => (write.end < start ? Math.max(max, write.start) : max), 0);
    const latest = writes.filter(({ end }) => end >= replacedUntil);
    const found = latest.find((write) => write.value === value || (value === null && write.mayHaveExpired()));
    if (found === undefined) {
      const expected = latest.map((write) => `${write.value}`).join(" or ");
      this.#context.report("linearizable", `a read of "${key}" returns ${value} instead of ${expected}`);
    } else if (value !== null && found.dueMs < startMs) {
      this.#context.report("linearizable", `a read of "${key}" returns ${value}, which has expired`);
    } else if (value !== null) found.end = Math.min(found.end, ++this.#order);
  }
}
