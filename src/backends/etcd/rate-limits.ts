/**
 * Rate limits on etcd: the client applies `updateRateLimit` to a key, and writes it by compare-and-swap. All calls that
 * wait for the same key share one write, so that a busy key costs each client one request at a time.
 *
 * A client that is farther from etcd than other clients would lose every compare-and-swap of a busy key. After a few
 * attempts it therefore takes a turn: it sets a second key, which makes the other clients wait until it has written.
 * That key only makes things fair. The counts are correct without it.
 */

import { onAbort } from "../../base/async/abort.ts";
import { outcomeOf } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import { abortedError, ConclaveError } from "../../base/errors.ts";
import { checkTimeout } from "../../client/call.ts";
import { timeoutError } from "../../client/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import { dueAfter, type Write } from "../../features/key-value/plan.ts";
import { updateRateLimit } from "../../features/rate-limit/machine.ts";
import { translateRejection } from "../../features/shared/rejections.ts";
import { tooManyCalls } from "./api.ts";
import type { EtcdKeyValue, EtcdKeyValueOptions, Plan } from "./key-value.ts";

type Options = Pick<EtcdKeyValueOptions, "environment" | "timeoutMs"> & { readonly maxCalls: number };
type Store = Pick<EtcdKeyValue, "modify" | "put">;
type Results = Map<Call, unknown>;

const ATTEMPTS_WITHOUT_TURN = 4;
/** The time to live of a turn. A client that crashes in its turn delays the other clients by this time. */
const TURN_MS = 1_000;
/** The longest random wait before a client looks again whether the turn of another client has ended. */
const MAX_POLL_MS = 200;

interface Call {
  readonly args: unknown;
  readonly deadlineMs: number;
  /** Whether the call is part of a write that has no response yet. */
  isSent: boolean;
  resolve(result: unknown): void;
  reject(error: unknown): void;
}

export class RateLimitUpdates {
  readonly #store: Store;
  readonly #options: Options;
  /** The open calls, by key. */
  readonly #calls = new Map<string, Set<Call>>();
  #count = 0;

  constructor(store: Store, options: Options) {
    this.#store = store;
    this.#options = options;
  }

  /**
   * Returns the result of `updateRateLimit`.
   *
   * @throws ConclaveError `UNKNOWN_OUTCOME` if the call might have been counted
   */
  add(key: string, args: unknown, { timeoutMs = this.#options.timeoutMs, signal }: CallOptions): Promise<unknown> {
    const { environment, maxCalls } = this.#options;
    return new Promise((resolve, reject) => {
      checkTimeout(timeoutMs);
      if (signal?.aborted === true) throw abortedError(signal);
      if (this.#count >= maxCalls) throw tooManyCalls(maxCalls);
      const calls = this.#calls.get(key) ?? new Set();
      const giveUp = (cause: unknown): void => call.reject(call.isSent ? mayBeCounted(cause) : cause);
      const timer = environment.clock.setTimer(timeoutMs, () => giveUp(timeoutError(timeoutMs)));
      const removeListener = signal && onAbort(signal, () => giveUp(abortedError(signal)));
      const end = (settle: (value: unknown) => void) => (value: unknown) => {
        if (calls.delete(call)) this.#count--;
        timer.cancel();
        removeListener?.();
        settle(value);
      };
      const deadlineMs = environment.clock.nowMs() + timeoutMs;
      const call: Call = { args, deadlineMs, isSent: false, resolve: end(resolve), reject: end(reject) };
      calls.add(call);
      this.#count++;
      if (!this.#calls.has(key)) void this.#serve(key, calls);
    });
  }

  async #serve(key: string, calls: Set<Call>): Promise<void> {
    this.#calls.set(key, calls);
    while (calls.size > 0) {
      const first = new Set(calls);
      try {
        for (const [call, response] of await this.#apply(key, calls, first)) call.resolve(response);
      } catch (error) {
        const isNotDone = outcomeOf(error) === "not-done";
        for (const call of calls) {
          if (first.has(call) || (call.isSent && !isNotDone)) call.reject(error);
          call.isSent = false;
        }
      }
    }
    this.#calls.delete(key);
  }

  /** Runs `planCalls` until its write succeeds, or the deadlines of all calls in `first` have passed. */
  async #apply(key: string, calls: ReadonlySet<Call>, first: ReadonlySet<Call>): Promise<Results> {
    const { clock, random } = this.#options.environment;
    const deadlineMs = [...first].reduce((latest, call) => Math.max(latest, call.deadlineMs), 0);
    const rest = (): CallOptions => ({ timeoutMs: Math.max(0, deadlineMs - clock.nowMs()) });
    const turn = `${key} turn`;
    let ownId: string | null = null;
    let attempts = 0;
    const plan: Plan<Results | "wait" | "take-turn"> = (context) => {
      const { result, writes } = planCalls(key, calls, first)(context);
      const holder = context.entries.get(turn)?.value;
      if (holder === ownId) return { result, writes: [...writes, { key: turn, value: null }] };
      if (writes.length === 0) return { result, writes };
      if (holder === undefined && attempts++ < ATTEMPTS_WITHOUT_TURN) return { result, writes };
      for (const call of calls) call.isSent = false;
      return { result: holder === undefined ? "take-turn" : "wait", writes: [] };
    };
    for (;;) {
      const { result } = await this.#store.modify([key, turn], plan, rest());
      if (result instanceof Map) return result;
      if (result === "wait") await sleep(clock, random.next() * MAX_POLL_MS);
      else {
        ownId = random.id();
        attempts = 0;
        await this.#store.put(turn, ownId, { ...rest(), ttlMs: TURN_MS });
      }
    }
  }
}

/**
 * Applies the calls in their order, and returns their results.
 *
 * @param first the calls that began before the key was read. The result of a later call counts only if a write proves
 * that the key has not changed after the read
 */
const planCalls =
  (key: string, calls: ReadonlySet<Call>, first: ReadonlySet<Call>): Plan<Results> =>
  ({ entries, nowMs }) => {
    const results: Results = new Map();
    let entry = entries.get(key);
    let write: Write | null = null;
    for (const call of calls) {
      try {
        const { result, next } = updateRateLimit(entry, call.args, nowMs);
        results.set(call, result);
        call.isSent = next !== undefined;
        if (next === undefined) continue;
        entry = { key, value: next.value, revision: 0, due: dueAfter(next.ttlMs, entry, nowMs) };
        // "keep" must keep the expiry of an earlier call in the same write, if that call has started the window.
        const expiry: Write["expiry"] = next.ttlMs === "keep" && write !== null ? write.expiry : next.ttlMs;
        write = { key, value: next.value, expiry };
      } catch (error) {
        call.reject(translateRejection(error));
      }
    }
    if (write !== null) return { result: results, writes: [write] };
    return { result: new Map([...results].filter(([call]) => first.has(call))), writes: [] };
  };

const mayBeCounted = (cause: unknown): ConclaveError =>
  new ConclaveError("UNKNOWN_OUTCOME", "The call was sent, but etcd did not confirm it. It may be counted.", { cause });
