/** Clients that share a rate limiter, and the fixed windows of the adapters. Times are the elapsed time of the log. */

import { RateLimitStore } from "../../../../src/adapters/express-rate-limit.ts";
import { rateLimitClient } from "../../../../src/adapters/rate-limiter-flexible.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { RATE_LIMITS } from "../../../../src/features/key-value/spaces.ts";
import { Windows } from "../../../../src/features/rate-limit/windows.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

const KEYS = ["ann", "bob"];
const RATE = { limit: 4, windowMs: 800 };
const WINDOW_MS = 400;

/**
 * A call that the limiter has counted between `startMs` and `endMs`. If `endMs` is infinite, the outcome is unknown.
 */
interface CountedCall {
  readonly key: string;
  readonly cost: number;
  readonly startMs: number;
  endMs: number;
}

const sumCosts = (calls: readonly CountedCall[]): number => calls.reduce((sum, { cost }) => sum + cost, 0);
const getDrained = (ms: number): number => (ms * RATE.limit) / RATE.windowMs;

export const createRateLimitWorkload: CreateFeatureWorkload = ({ log, report }) => {
  const calls = new Set<CountedCall>();
  let created = 0;

  /** Checks that no interval allows more than the limit plus what the rate adds during that interval. */
  const checkAllowed = ({ key, endMs }: CountedCall): void => {
    let allowed = 0;
    for (const call of [...calls].reverse()) {
      if (call.key !== key || call.endMs > endMs) continue;
      allowed += call.cost;
      const passedMs = endMs - call.startMs;
      if (allowed > RATE.limit + getDrained(passedMs)) report("rate-limit", `${allowed} are allowed in ${passedMs} ms`);
    }
  };

  /** Checks that a call is denied only if allowing it would exceed the limit and the rate in some interval. */
  const checkDenied = ({ key, cost, startMs }: CountedCall): void => {
    const others = [...calls].filter((call) => call.key === key).sort((a, b) => (a.endMs < b.endMs ? 1 : -1));
    const isJustified = others.some(
      ({ endMs }, i) => sumCosts(others.slice(0, i + 1)) + cost > RATE.limit + getDrained(Math.max(0, startMs - endMs)),
    );
    if (!isJustified) report("rate-limit", `a call of ${key} with cost ${cost} is denied below the limit`);
  };

  const take = async ({ client, prng }: Worker): Promise<void> => {
    const [key, cost] = [prng.pick(KEYS), prng.below(3)];
    const call: CountedCall = { key, cost, startMs: log.elapsedMs, endMs: Number.POSITIVE_INFINITY };
    calls.add(call);
    try {
      // The order of the fields makes no difference.
      const fields = prng.chance(0.5) ? { key, path: "/" } : { path: "/", key };
      const { allowed, retryAfterMs } = await client.rateLimiter("limiter", RATE).take(fields, cost);
      call.endMs = log.elapsedMs;
      if (allowed === retryAfterMs > 0 || retryAfterMs > RATE.windowMs) {
        report("rate-limit", `a call is ${allowed ? "allowed" : "denied"} with a retry after ${retryAfterMs} ms`);
      }
      if (allowed) return checkAllowed(call);
      calls.delete(call);
      checkDenied(call);
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) calls.delete(call);
      throw error;
    }
  };

  /** Checks that a new fixed window counts its calls until it ends, and has no count afterwards. */
  const useWindow = async ({ client, prng, sleep }: Worker): Promise<void> => {
    const [prefix, key] = [`window ${++created}`, "ann"];
    const store = new RateLimitStore(client, { prefix });
    store.init({ windowMs: WINDOW_MS });
    const startMs = log.elapsedMs;
    if (prng.chance(0.5)) await store.increment(key);
    else
      await rateLimitClient(client, prefix)
        .multi()
        .set(key, 1, "EX", WINDOW_MS / 1_000)
        .exec();
    await store.increment(key);
    const countedMs = log.elapsedMs;
    await store.decrement(key);
    await sleep(prng.between(0, 2 * WINDOW_MS));
    const isOver = log.elapsedMs > countedMs + WINDOW_MS;
    const count = (await store.get(key))?.totalHits;
    if (isOver ? count !== undefined : count !== 1 && log.elapsedMs < startMs + WINDOW_MS) {
      report("rate-limit", `a window that ${isOver ? "has" : "has not"} ended has the count ${count}`);
    }
    const leftMs = await new Windows(client.space(RATE_LIMITS), prefix).prolong(key, WINDOW_MS);
    if (leftMs !== null && (isOver || leftMs < WINDOW_MS))
      report("rate-limit", `a prolonged window has ${leftMs} ms left`);
    await (prng.chance(0.5) ? store.resetKey(key) : store.resetAll());
    if ((await store.get(key)) !== undefined) report("rate-limit", "a window has a count after it was reset");
  };

  return { work: (worker) => (worker.prng.chance(0.1) ? useWindow(worker) : take(worker)) };
};
