/** The leaky bucket of rate limits. */

// @deno-in-full @bun-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import type { StoredEntry } from "../../../src/features/key-value/plan.ts";
import { type RateLimitResult, updateRateLimit } from "../../../src/features/rate-limit/machine.ts";
import { suite } from "../../support/suite.ts";

const test = suite("rate limiter: machine");

/** Keeps the buckets as the store does. */
function createMachine(limit: number, windowMs: number) {
  const buckets = new Map<string, StoredEntry>();
  const machine = {
    nowMs: 0,
    buckets,
    advance: (ms: number): void => {
      machine.nowMs += ms;
      for (const { key, due } of buckets.values()) if (Number(due) < machine.nowMs) buckets.delete(key);
    },
  };
  const take = (key = "", cost = 1): RateLimitResult => {
    const { result, next } = updateRateLimit(buckets.get(key), { type: "take", limit, windowMs, cost }, machine.nowMs);
    if (next !== undefined)
      buckets.set(key, { key, value: next.value, revision: 1, due: machine.nowMs + Number(next.ttlMs) });
    return result as RateLimitResult;
  };
  return { machine, take };
}

test("calls up to the limit are allowed at once, and further ones as the bucket drains", () => {
  const { machine, take } = createMachine(3, 1_000);
  for (const remaining of [2, 1, 0]) assert.equal(take(), { allowed: true, remaining, retryAfterMs: 0 });
  assert.equal(take(), { allowed: false, remaining: 0, retryAfterMs: 334 });
  machine.advance(333);
  assert.equal(take(), { allowed: false, remaining: 0, retryAfterMs: 1 });
  machine.advance(1);
  assert.equal(take(), { allowed: true, remaining: 0, retryAfterMs: 0 });
  assert.equal(take("", 3), { allowed: false, remaining: 0, retryAfterMs: 1_000 });
  machine.advance(1_000);
  assert.equal(take("", 0), { allowed: true, remaining: 3, retryAfterMs: 0 });
  assert.equal(take("", 3), { allowed: true, remaining: 0, retryAfterMs: 0 });
});

test("a bucket is kept only after an allowed call with a cost, and until soon after it has drained", () => {
  const { machine, take } = createMachine(1, 15_000);
  take("checked", 0);
  take("a");
  machine.advance(14_999);
  assert.not(take("a").allowed);
  assert.equal([...machine.buckets.keys()], ["a"]);
  machine.advance(5_002);
  assert.is(machine.buckets.size, 0);
});

test("a value that is not a bucket counts as an empty one", () => {
  const { machine, take } = createMachine(2, 1_000);
  for (const value of ["", "NaN at 0", "-5 at 0", Uint8Array.of(1)]) {
    machine.buckets.set("", { key: "", value, revision: 1 });
    assert.equal(take(), { allowed: true, remaining: 1, retryAfterMs: 0 });
  }
});

test("a large value is rejected, because reading it for each short command would block the nodes", () => {
  for (const type of ["take", "prolong"]) {
    const request = { type, limit: 1, windowMs: 1_000, cost: 0, ttlMs: 1 };
    const present = { key: "", value: new Uint8Array(1_000), revision: 1, due: 5 };
    assert.throws(() => updateRateLimit(present, request, 0), /neither a bucket nor a window/);
  }
});

test("invalid arguments are rejected", () => {
  const wrong = [{ limit: 0 }, { limit: 1.5 }, { windowMs: 0 }, { limit: 1e9, windowMs: 1e9 }, { type: "prolong" }];
  for (const more of [...wrong, ...[-1, 0.5, 2, Number.NaN].map((cost) => ({ cost }))]) {
    const request = { type: "take", limit: 1, windowMs: 1_000, cost: 1, ...more };
    assert.throws(() => updateRateLimit(undefined, request, 0), /must be|is missing/);
  }
});

test.random("no period has more allowed calls than the bucket permits, and retryAfterMs is exact", async (runs) => {
  const numbers = fc.record({ limit: fc.integer({ min: 1, max: 20 }), windowMs: fc.integer({ min: 1, max: 1_000 }) });
  const steps = fc.array(fc.record({ key: fc.nat(2), share: fc.nat(100), ms: fc.nat(300) }), { maxLength: 60 });
  await fc.assert(
    fc.property(numbers, steps, ({ limit, windowMs }, script) => {
      const { machine, take } = createMachine(limit, windowMs);
      const spent: { key: number; cost: number; atMs: number }[] = [];
      for (const { key, share, ms } of script) {
        machine.advance(ms);
        const cost = Math.ceil((limit * share) / 100);
        const response = take(`${key}`, cost);
        const own = spent.filter((one) => one.key === key);
        if (response.allowed && cost > 0) own.push({ key, cost, atMs: machine.nowMs });
        let sum = 0;
        for (const { cost: one, atMs } of own.toReversed()) {
          sum += one;
          const least = sum - limit - ((machine.nowMs - atMs) * limit) / windowMs;
          assert.ok(least <= 1e-9, `${sum} in ${machine.nowMs - atMs} ms`);
          if (response.allowed) assert.ok(response.remaining + least <= 1e-9, "remaining is too high");
        }
        if (response.allowed && cost > 0) spent.push({ key, cost, atMs: machine.nowMs });
        if (!response.allowed) {
          const { nowMs } = machine;
          if (response.retryAfterMs > 1) {
            machine.advance(response.retryAfterMs - 1);
            assert.not(take(`${key}`, cost).allowed);
            machine.advance(1);
          } else machine.advance(response.retryAfterMs);
          assert.ok(take(`${key}`, cost).allowed);
          spent.push({ key, cost, atMs: nowMs + response.retryAfterMs });
        }
      }
    }),
    { numRuns: runs(200) },
  );
});

test.run();
