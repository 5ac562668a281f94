/** Checks that the calls of one caller to one actor take effect in the order in which they were made. */

import type { FeatureContext } from "./feature.ts";

export class OrderChecker {
  readonly #context: FeatureContext;
  /** For each caller and actor, the most recent call that has taken effect. */
  readonly #lastCalls = new WeakMap<object, Map<string, number>>();
  readonly #callers = new Map<string, object>();

  constructor(context: FeatureContext) {
    this.#context = context;
  }

  /**
   * Records that a caller has made a call.
   *
   * @param call a number as text, which is larger than the number of every earlier call
   */
  made(caller: object, call: string): void {
    this.#callers.set(call, caller);
  }

  tookEffect(name: string, call: string): void {
    const caller = this.#callers.get(call);
    if (caller === undefined) return;
    const lastCalls = this.#lastCalls.get(caller) ?? new Map<string, number>();
    const last = lastCalls.get(name) ?? 0;
    this.#lastCalls.set(caller, lastCalls.set(name, Number(call)));
    if (last < Number(call)) return;
    this.#context.report("actors-exact", `the call ${call} of ${name} takes effect after the later call ${last}`);
  }
}
