/**
 * Runs a job once for each name, in one of the processes that ask for it. Each name is a key. While the job runs, the
 * key holds a *claim*, which is attached to the running process's lease. When the job is done, the key holds a *mark*,
 * which expires after `rememberMs`.
 */

import { keepIdentity } from "../../base/api/async-stacks.ts";
import { checkOptions, type OptionTypes } from "../../base/api/options.ts";
import { retryUntilAvailable } from "../../base/async/retry.ts";
import { rejectOnAbort, withTimeout } from "../../base/async/wait.ts";
import { abortedError, invalidArgument } from "../../base/errors.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import type { LeaseHandle } from "../../client/lease.ts";
import type { AcquireOptions } from "../../client/leases.ts";
import type { StartedWork } from "../../client/started-work.ts";
import type { SpaceClientOptions } from "../key-value/client.ts";
import { prefixOf } from "../key-value/spaces.ts";
import { createLeaderContext, type LeaderContext } from "../lock/client.ts";
import { warnOfLateError } from "../shared/late-error.ts";
import { watchPrefix } from "../shared/watch-state.ts";

/** Options of `runOnce`. */
export interface OnceOptions {
  /**
   * After this time the cluster forgets that the job is done, and the next call with this name runs the job again.
   * Choose a time after which no process uses the name, such as two days for the name "report 2026-12-23". `Infinity`
   * never forgets, and keeps about 600 bytes of the memory quota for each name.
   */
  readonly rememberMs: number;
  /**
   * If this process fails, another caller runs the job after this time. From 10 ms to 24 hours. Default: the `ttlMs` of
   * the client, normally 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Stops waiting for another caller or the cluster after this time, with `TIMEOUT`. It does not limit the job. */
  readonly timeoutMs?: number;
  /** Stops waiting, and aborts the signal of the job. */
  readonly signal?: AbortSignal;
}

const ONCE_OPTIONS: OptionTypes<OnceOptions> = {
  rememberMs: "number",
  ttlMs: "number?",
  timeoutMs: "number?",
  signal: "AbortSignal?",
};

/**
 * The value of a key is one of these prefixes, followed by the id of the run. A mark is shorter than a claim, so it can
 * replace the claim even if the cluster's memory quota is used up.
 */
export const CLAIM = "running ";
export const MARK = "done ";

interface Claim {
  /** The id of the run. */
  readonly id: string;
  readonly lease: LeaseHandle;
  /** The revision of the key, which is also the fencing token. */
  readonly token: number;
}

export async function runOnce(
  client: SpaceClientOptions & { readonly work: StartedWork },
  name: string,
  run: (context: LeaderContext) => unknown,
  options: OnceOptions,
): Promise<boolean> {
  checkOnceOptions(options);
  const { rememberMs, ttlMs, signal: callerSignal } = options;
  const { environment, work } = client;
  const key = prefixOf(name);
  const what = `The claim of runOnce "${name}"`;
  for (;;) {
    const wait = (signal?: AbortSignal) => claim(client, key, { ttlMs, signal, what });
    const claimed = await withTimeout(environment.clock, options, `the job "${name}"`, wait);
    if (claimed === null) return false;
    const { lease, token } = claimed;
    const runAndMark = async (): Promise<boolean> => {
      lease.signal.throwIfAborted();
      callerSignal?.throwIfAborted();
      const context = createLeaderContext(lease, token, callerSignal);
      try {
        await run(context);
      } catch (error) {
        if (context.signal.aborted) warnOfLateError(environment, `The job "${name}"`, error, context.signal);
        throw keepIdentity(error);
      }
      context.signal.throwIfAborted();
      return mark(client, key, claimed, rememberMs);
    };
    try {
      if (await work.run(`runOnce "${name}"`, runAndMark)) return true;
    } catch (error) {
      if (callerSignal?.aborted === true) throw abortedError(callerSignal);
      if (lease.isHeld) throw error;
      // The lease is lost, so another process might be running the job. The next round of the loop waits for it.
    } finally {
      await lease.release();
    }
  }
}

/** Runs before the job, because the job would run again if the cluster rejected its mark. */
function checkOnceOptions(options: OnceOptions | undefined): void {
  const remedy =
    "It says how long the cluster remembers that the job is done. After that time, the job runs again. " +
    "Pass `Infinity` for a job that must never run again.";
  if (options === undefined) throw invalidArgument(`runOnce needs the option "rememberMs". ${remedy}`);
  checkOptions("runOnce", options, ONCE_OPTIONS);
  const { rememberMs } = options;
  if (rememberMs <= 0) throw invalidArgument(`rememberMs must be a positive number, not ${rememberMs}. ${remedy}`);
}

/** Replaces a claim with a mark. Returns false if the claim no longer exists. */
async function mark(
  { environment, store }: SpaceClientOptions,
  key: string,
  { id, lease, token }: Claim,
  rememberMs: number,
): Promise<boolean> {
  const expiry = rememberMs > Number.MAX_SAFE_INTEGER ? {} : { ttlMs: rememberMs };
  // If the transaction is retried after it has succeeded, `else` finds the mark with this run's id.
  const finish = {
    if: [{ key, revision: token }],
    then: [{ put: key, value: MARK + id, ...expiry }],
    else: [{ get: key }],
  } as const;
  const { succeeded, results } = await retryUntilAvailable(environment, () => store.transaction(finish, OWN_REQUEST));
  lease.forget();
  return succeeded || results[0]?.value === MARK + id;
}

/** Waits until this caller has claimed the job. Returns null if the job is already done. */
async function claim(
  client: SpaceClientOptions,
  key: string,
  { ttlMs, signal, what }: Required<Omit<AcquireOptions, "wait">>,
): Promise<Claim | null> {
  const { environment, leases, store } = client;
  for (;;) {
    const id = environment.random.id();
    const { lease, result } = await leases.acquire({ ttlMs, signal, what, wait: true }, (lease, ended) =>
      rejectOnAbort(store.cas(key, { revision: 0 }, CLAIM + id, { ...OWN_REQUEST, lease, signal: ended }), signal),
    );
    if (result.swapped) return { id, lease, token: result.revision };
    lease.forget();
    if (await isDone(client, key, signal)) return null;
  }
}

/** Waits while another caller runs the job. Returns true if the job is done, and false if that run has failed. */
async function isDone(
  { environment, store }: SpaceClientOptions,
  key: string,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  for await (const update of watchPrefix(environment, store, key, signal)) {
    const entry = update.type === "current" ? update.entries[0] : update.change;
    if (entry === undefined || !("value" in entry)) break;
    if (String(entry.value).startsWith(MARK)) return true;
  }
  return false;
}
