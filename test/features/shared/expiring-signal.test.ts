/** Abort signals that expire. */

import * as assert from "uvu/assert";
import { ExpiringSignal, linkExpiringSignal } from "../../../src/features/shared/expiring-signal.ts";
import { suite } from "../../support/suite.ts";

/** The clock of a process that was paused: the time has advanced, but no timer has fired yet. */
class LateClock {
  now = 0;
  readonly timers: (() => void)[] = [];

  nowMs(): number {
    return this.now;
  }

  setTimer(_delayMs: number, fire: () => void) {
    this.timers.push(fire);
    return { cancel: () => {} };
  }
}

function createSignal(): { clock: LateClock; expiry: ExpiringSignal; events: string[] } {
  const clock = new LateClock();
  const expiry = new ExpiringSignal(clock, 1_000, () => new Error("late"));
  const events: string[] = [];
  expiry.signal.addEventListener("abort", () => events.push(String(expiry.signal.reason)));
  return { clock, expiry, events };
}

const test = suite("features: expiring signal");

test("reading an expired signal aborts it and calls its listeners, even if its timer is late", () => {
  const { clock, expiry, events } = createSignal();
  clock.now = 999;
  assert.not(expiry.signal.aborted);
  expiry.signal.throwIfAborted();
  clock.now = 1_000;
  assert.ok(expiry.signal.aborted);
  assert.equal(events, ["Error: late"]);
  assert.throws(() => expiry.signal.throwIfAborted(), /^late$/);
});

test("a signal that is first read after its end is aborted with the reason of that end", () => {
  const clock = new LateClock();
  let ends = 0;
  const [expired, released] = [0, 1].map(
    () =>
      new ExpiringSignal(
        clock,
        1_000,
        () => new Error("late"),
        () => ends++,
      ),
  );
  released?.abort(() => new Error("released"));
  clock.now = 1_000;
  assert.equal([expired?.hasExpired, released?.hasExpired, ends], [true, true, 2]);
  assert.throws(() => expired?.signal.throwIfAborted(), /late/);
  assert.throws(() => released?.signal.throwIfAborted(), /released/);
});

test("a signal can be extended before it expires, but not after", () => {
  const { clock, expiry } = createSignal();
  clock.now = 900;
  expiry.extend(2_000);
  clock.now = 1_999;
  for (const fire of clock.timers.splice(0)) fire();
  assert.not(expiry.signal.aborted);
  clock.now = 2_001;
  expiry.extend(3_000);
  assert.ok(expiry.signal.aborted);
});

test("a signal that is linked to an expiring one checks the clock, too", () => {
  const { clock, expiry, events } = createSignal();
  const linked = linkExpiringSignal(expiry.signal, new AbortController().signal);
  linked.addEventListener("abort", () => events.push("linked"));
  assert.not(linked.aborted);
  clock.now = 1_001;
  assert.ok(linked.aborted);
  assert.throws(() => linked.throwIfAborted(), /^late$/);
  assert.equal(events, ["Error: late", "linked"]);
});

test("aborting the other signal aborts the linked one, but not the expiring one", () => {
  const { expiry } = createSignal();
  const other = new AbortController();
  const linked = linkExpiringSignal(expiry.signal, other.signal);
  other.abort(new Error("enough"));
  assert.ok(linked.aborted);
  assert.throws(() => linked.throwIfAborted(), /^enough$/);
  assert.not(expiry.signal.aborted);
});

test.run();
