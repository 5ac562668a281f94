/** The rule for limits that users share. `test/gateway/shared-limits.test.ts` checks how each limit applies it. */

import * as assert from "uvu/assert";
import { type Maximum, TOKEN_LIMITS, TokenLimit } from "../../src/security/token-limits.ts";
import { SharedRate } from "../../src/security/token-rates.ts";
import { ManualClock } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: limits of tokens");

const { connections, requests, resultBytes, causedBytes, ...fixed } = TOKEN_LIMITS;
const MAXIMA: Record<string, Maximum> = {
  ...fixed,
  connections: connections(20_000),
  requests: requests(20_000),
  resultBytes: resultBytes(2 ** 30),
  causedBytes: causedBytes(2 ** 30),
};

/** Lets one user after the other take up to `wanted`, until a user gets nothing. */
function fill(max: Maximum, step: number, wanted: number): { users: number; total: number } {
  const limit = new TokenLimit(max);
  let [users, total] = [0, 0];
  for (; limit.hasCapacity(`${users}`); users++) {
    for (let used = 0; used < wanted && limit.hasCapacity(`${users}`); used += step, total += step)
      limit.add(`${users}`, step);
  }
  return { users, total };
}

test("it takes more than 32 accounts to use up a shared limit with small requests", () => {
  for (const [name, max] of Object.entries(MAXIMA)) {
    const { users } = fill(max, Math.ceil(max.all / 65_536), Number.POSITIVE_INFINITY);
    assert.ok(users > 32, `${users} accounts use up ${name}`);
  }
});

test("many users can use a whole shared limit, also with requests that are larger than its small fraction", () => {
  for (const [name, max] of Object.entries(MAXIMA)) {
    for (const step of [Math.ceil(max.subject / 16), max.subject]) {
      const { total } = fill(max, step, step);
      assert.ok(total >= max.all && total < max.all + step, `users get ${total} of ${name}`);
    }
  }
});

test("a user who holds much is admitted again when less than half of the limit is used", () => {
  const limit = new TokenLimit({ subject: 100, all: 128 });
  limit.add("ann", 2);
  limit.add("eve", 62);
  assert.equal(
    ["ann", "eve", "bob", null].map((subject) => limit.hasCapacity(subject)),
    [false, false, true, true],
  );
  limit.add("eve", -1);
  assert.ok(limit.hasCapacity("ann"));
});

test("one subject gets an eighth of the time, and all subjects together three quarters", () => {
  for (const [subjects, expected] of [
    [1, 1 / 8],
    [4, 4 / 8],
    [10, 3 / 4],
    [200, 3 / 4],
  ] as const) {
    const clock = new ManualClock();
    const rate = new SharedRate(clock);
    let workMs = 0;
    for (let ms = 0; ms < 400_000; ms += 500, clock.advance(500)) {
      // The order changes, as it does among the pages of a gateway.
      for (let i = 0; i < subjects; i++) {
        const subject = `${(i + ms / 500) % subjects}`;
        for (; rate.waitMs(subject) <= 0; workMs += 10) rate.add(subject, 10);
      }
    }
    assert.ok(Math.abs(workMs / 400_000 - expected) < 0.01, `${subjects} subjects have had ${workMs} ms`);
  }
});

test("a subject with little work never waits, while fifty subjects take all the time that they get", () => {
  const clock = new ManualClock();
  const rate = new SharedRate(clock);
  for (let ms = 0; ms < 60_000; ms += 100, clock.advance(100)) {
    for (let i = 0; i < 50; i++) while (rate.waitMs(`${i}`) <= 0) rate.add(`${i}`, 2);
    assert.ok(rate.waitMs("ann") <= 0, `ann waits after ${ms} ms`);
    rate.add("ann", 1);
  }
});

test("penalties, and work beyond a subject's own rate, delay only that subject", () => {
  for (const method of ["add", "addPenalty"] as const) {
    const rate = new SharedRate(new ManualClock());
    rate.add("ann", 100); // More than the work that has priority.
    for (let i = 0; i < 100; i++) rate[method]("eve", 250);
    for (let i = 0; i < 100; i++) rate.addPenalty(`eve${i}`, 250);
    assert.equal([rate.waitMs("eve") > 100_000, rate.waitMs("ann") <= 0], [true, true], method);
  }
});

test.run();
