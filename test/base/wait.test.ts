/** Each way to wait ends at its signal, also if that was aborted before, and leaves no listener behind. */

import { getEventListeners } from "node:events";
import * as assert from "uvu/assert";
import { rejectOnAbort, sleep, untilAborted, withTimeout } from "../../src/base/async/wait.ts";
import { codeOf, ManualClock } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("base: waits");

const clock = new ManualClock();
const never = (): Promise<void> => new Promise(() => {});
const failsAsAborted = async (waiting: Promise<unknown>) => assert.is(await codeOf(waiting), "ABORTED");

const WAITS: Readonly<Record<string, (signal: AbortSignal) => Promise<void>>> = {
  sleep: (signal) => sleep(clock, 1_000, signal),
  untilAborted,
  rejectOnAbort: (signal) => failsAsAborted(rejectOnAbort(never(), signal)),
  withTimeout: (signal) =>
    failsAsAborted(withTimeout(clock, { timeoutMs: 1_000, signal }, "a test", (own) => rejectOnAbort(never(), own))),
};

for (const [name, wait] of Object.entries(WAITS)) {
  test(`${name} ends if its signal is already aborted`, () => wait(AbortSignal.abort()));

  test(`${name} ends when its signal is aborted`, async () => {
    const controller = new AbortController();
    const waiting = wait(controller.signal);
    controller.abort();
    await waiting;
  });
}

test("a signal that is already aborted wins against a promise that has already resolved", () =>
  failsAsAborted(rejectOnAbort(Promise.resolve(), AbortSignal.abort())));

test("untilAborted removes its listener from the other signals", async () => {
  const [ending, lasting] = [new AbortController(), new AbortController()];
  const waiting = untilAborted(lasting.signal, ending.signal);
  assert.is(getEventListeners(lasting.signal, "abort").length, 1);
  ending.abort();
  await waiting;
  assert.is(getEventListeners(lasting.signal, "abort").length, 0);
});

test.run();
