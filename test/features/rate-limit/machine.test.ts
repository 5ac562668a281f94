/** The state machine of rate limits. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { rateLimits } from "../../../src/features/rate-limit/machine.ts";
import { runs, suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("rate limiter: machine");

const createMachine = (limit: number, perMs: number) => {
  const machine = new TestMachine(rateLimits);
  const take = (key = "", cost = 1, name = "api") => machine.command("take", { name, limit, perMs, key, cost });
  return { machine, take };
};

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

test("each key, name, limit and period has its own bucket", () => {
  const { machine, take } = createMachine(1, 1_000);
  assert.ok(take("a").allowed);
  assert.not(take("a").allowed);
  assert.ok(take("b").allowed);
  assert.ok(take("a", 1, "other").allowed);
  assert.ok(machine.command("take", { name: "api", limit: 2, perMs: 1_000, key: "a", cost: 2 }).allowed);
});

test("jumps of the wall clock have no effect", () => {
  const { machine, take } = createMachine(1, 1_000);
  assert.ok(take().allowed);
  for (const jumpMs of [60_000, -120_000]) {
    machine.timeMs += jumpMs;
    assert.equal(take(), { allowed: false, remaining: 0, retryAfterMs: 1_000 });
    machine.advance(1_000);
    assert.ok(take().allowed);
  }
});

test("empty buckets are deleted, with and without further calls", () => {
  const { machine, take } = createMachine(10, 1_000);
  const countBuckets = (): number => machine.query("inspect", undefined).buckets;
  for (let i = 0; i < 5_000; i++) {
    take(`user ${i}`);
    take(`often ${i % 20}`);
    machine.advance(1);
    // A bucket is added each millisecond, and is empty after 1,000 ms. Two generations of them are kept.
    assert.ok(countBuckets() <= 2 * 1_000 + 20, `${countBuckets()} buckets`);
  }
  machine.advance(20_000);
  assert.equal(machine.query("inspect", undefined), { limiters: 0, buckets: 0 });
  assert.is(machine.timers, 0);
});

test("calls with cost 0 and rejected calls create no buckets", () => {
  const { machine, take } = createMachine(10, 1_000);
  take("a", 0);
  assert.equal(machine.query("inspect", undefined), { limiters: 0, buckets: 0 });
  take("a", 10);
  for (let i = 0; i < 10; i++) take("a", 1);
  assert.equal(machine.query("inspect", undefined), { limiters: 1, buckets: 1 });
});

test.slow("the number of buckets is limited, and one rate limit can't use all of them", () => {
  const { take } = createMachine(1, 366 * 24 * 60 * 60 * 1_000);
  let count = 0;
  while (take(`${count}`).allowed) count++;
  assert.is(count, 100_000);
  assert.equal(take("another"), { allowed: false, remaining: 0, retryAfterMs: 1_000 });
  assert.ok(take("another", 1, "other").allowed);
  assert.not(take("0").allowed);
  const { machine } = createMachine(1, 1);
  const takeNamed = (i: number) => machine.command("take", { name: `${i}`, limit: 1, perMs: 1_000, key: "", cost: 1 });
  for (let i = 0; i < 1_000; i++) takeNamed(i);
  assert.throws(() => takeNamed(1_000), /BUSY/);
});

test("invalid arguments are rejected", () => {
  const machine = new TestMachine(rateLimits);
  const take = (more: object) => () =>
    machine.command("take", { name: "api", limit: 1, perMs: 1_000, key: "", cost: 1, ...more });
  assert.throws(take({ name: "" }), /INVALID_ARGUMENT/);
  assert.throws(take({ key: "x".repeat(513) }), /INVALID_ARGUMENT/);
  for (const more of [{ limit: 0 }, { limit: 1.5 }, { perMs: 0 }, { limit: 1e9, perMs: 1e9 }]) {
    assert.throws(take(more), /INVALID_ARGUMENT/);
  }
  for (const cost of [-1, 0.5, 2, Number.NaN]) assert.throws(take({ cost }), /INVALID_ARGUMENT/);
});

test("no period has more allowed calls than the bucket permits, and retryAfterMs is exact", () => {
  const numbers = fc.record({ limit: fc.integer({ min: 1, max: 20 }), perMs: fc.integer({ min: 1, max: 1_000 }) });
  const steps = fc.array(fc.record({ key: fc.nat(2), share: fc.nat(100), ms: fc.nat(300) }), { maxLength: 60 });
  void fc.assert(
    fc.property(numbers, steps, ({ limit, perMs }, script) => {
      const { machine, take } = createMachine(limit, perMs);
      const spent: { key: number; cost: number; atMs: number }[] = [];
      for (const { key, share, ms } of script) {
        machine.advance(ms);
        const cost = Math.ceil((limit * share) / 100);
        const answer = take(`${key}`, cost);
        const own = spent.filter((one) => one.key === key);
        if (answer.allowed && cost > 0) own.push({ key, cost, atMs: machine.nowMs });
        let sum = 0;
        for (const { cost: one, atMs } of own.toReversed()) {
          sum += one;
          const least = sum - limit - ((machine.nowMs - atMs) * limit) / perMs;
          assert.ok(least <= 1e-9, `${sum} in ${machine.nowMs - atMs} ms`);
          if (answer.allowed) assert.ok(answer.remaining + least <= 1e-9, "remaining is too high");
        }
        if (answer.allowed && cost > 0) spent.push({ key, cost, atMs: machine.nowMs });
        if (!answer.allowed) {
          const { nowMs } = machine;
          if (answer.retryAfterMs > 1) {
            machine.advance(answer.retryAfterMs - 1);
            assert.not(take(`${key}`, cost).allowed);
            machine.advance(1);
          } else machine.advance(answer.retryAfterMs);
          assert.ok(take(`${key}`, cost).allowed);
          spent.push({ key, cost, atMs: nowMs + answer.retryAfterMs });
        }
      }
    }),
    { numRuns: runs(200) },
  );
});

test.run();
