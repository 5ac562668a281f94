/** The clock of tests in real time. */

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { block } from "./steady-clock.ts";
import { suite } from "./suite.ts";
import { sleep } from "./virtual-time.ts";

const test = suite("support: steady clock");

test("a stall of the process does not make a timeout expire, which expires later", async () => {
  const events: string[] = [];
  const startMs = standardClock.nowMs();
  const timeout = sleep(400).then(() => events.push("timeout"));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
  await sleep(1).then(() => events.push("response"));
  await timeout;
  assert.equal(events, ["response", "timeout"]);
  assert.ok(standardClock.nowMs() - startMs >= 390);
});

test("the clock counts a stall that the test causes with `block`", () => {
  const startMs = standardClock.nowMs();
  block(300);
  assert.ok(standardClock.nowMs() - startMs >= 290);
});

test.run();
