/** The rate of a user. `test/pages/limits.test.ts` checks how a gateway applies the limits. */

import * as assert from "uvu/assert";
import { TokenRate } from "../../../src/platform/security/token-limits.ts";
import { ManualClock } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: limits of tokens");

test("one subject gets an eighth of the time, and all subjects together three quarters", () => {
  for (const [subjects, expected] of [
    [1, 1 / 8],
    [4, 4 / 8],
    [50, 3 / 4],
  ] as const) {
    const clock = new ManualClock();
    const rate = new TokenRate(clock);
    let workMs = 0;
    for (let ms = 0; ms < 200_000; ms += 100, clock.advance(100)) {
      for (let i = 0; i < subjects; i++) for (; rate.waitMs(`${i}`) <= 0; workMs += 10) rate.add(`${i}`, 10);
    }
    assert.ok(Math.abs(workMs / 200_000 - expected) < 0.01, `${subjects} subjects have had ${workMs} ms`);
  }
});

test.run();
