/** A blocked event loop is noticed by the first check or timer after it, and reported without flooding the log. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { StallDetector } from "../../../src/server/monitoring/stall-detector.ts";
import { suite } from "../../support/suite.ts";
import { createContext, follow, lead } from "../context.ts";

const test = suite("node: stall detector");

/** A detector that checks every 50 ms, and reports stalls from 150 ms on. */
function setUp() {
  const context = createContext();
  const detector = new StallDetector(context);
  detector.start();
  return { clock: context.clock, events: context.events, state: context.state, detector };
}

test("an event loop that is not blocked has no stalls", () => {
  const { clock, events, detector } = setUp();
  for (let i = 0; i < 100; i++) {
    clock.advance(37);
    assert.not(detector.hasStalled());
  }
  assert.equal([events, detector.lagMs], [[], 0]);
});

test("a stall is noticed by the timer that fires late, and counts once", () => {
  const { clock, events, detector } = setUp();
  clock.advance(20);
  clock.block(1_500);
  clock.advance(0);
  assert.equal(events, [{ type: "stalled", lagMs: 1_470, count: 1 }], "the timer was due after 30 ms");
  assert.is(detector.hasStalled(), true);
  assert.is(detector.hasStalled(), false);
  clock.advance(1_000);
  assert.is(detector.hasStalled(), false);
});

test("a stall is noticed before any timer fires, and counts once", () => {
  const { clock, events, detector } = setUp();
  clock.block(1_550);
  assert.is(detector.hasStalled(), true);
  clock.advance(0);
  assert.is(detector.hasStalled(), false);
  assert.equal(events, [{ type: "stalled", lagMs: 1_500, count: 1 }]);
});

test("a delay of up to one interval is not a stall, and a short stall is not reported", () => {
  const { clock, events, detector } = setUp();
  clock.block(100);
  assert.is(detector.hasStalled(), false);
  clock.advance(0);
  clock.block(101);
  assert.is(detector.hasStalled(), true);
  assert.equal(events, []);
  assert.is(detector.lagMs, 51);
});

test("repeated stalls are reported every ten seconds, with their number and the longest delay", () => {
  const { clock, events } = setUp();
  for (const ms of [1_000, 3_000, 2_000, 2_000, 2_050, 1_000]) {
    clock.block(ms);
    clock.advance(0);
  }
  assert.equal(events, [
    { type: "stalled", lagMs: 950, count: 1 },
    { type: "stalled", lagMs: 2_950, count: 5 },
  ]);
});

test("a stall soon after a report is reported later, even if no other one follows", () => {
  const { clock, events } = setUp();
  for (const ms of [1_000, 3_000]) {
    clock.block(ms);
    clock.advance(0);
  }
  clock.advance(10_000);
  assert.equal(events.at(-1), { type: "stalled", lagMs: 2_950, count: 1 });
});

test("the lag is the longest delay of the last ten to twenty seconds", () => {
  const { clock, detector } = setUp();
  clock.block(550);
  clock.advance(0);
  clock.block(90);
  clock.advance(0);
  assert.is(detector.lagMs, 500);
  clock.advance(10_000);
  assert.is(detector.lagMs, 500);
  clock.advance(10_100);
  assert.is(detector.lagMs, 0);
});

test("a stopped detector has no timer left, and reports no stalls", () => {
  const { clock, events, state, detector } = setUp();
  state.stepService("stop");
  detector.stop();
  assert.is(clock.timers, 0);
  clock.block(10_000);
  assert.equal([detector.hasStalled(), detector.lagMs, events], [false, 0, []]);
});

/** A detector with the default timeouts, on a leader whose heartbeat is due in 250 ms, or on a follower. */
function setUpDefaults(role: "leader" | "follower", maxClockDrift: number | null = null) {
  const context = createContext();
  const { raft, clock, events } = context;
  Object.assign(raft.config, { heartbeatMs: 100, electionTimeoutMinMs: 2_500, maxClockDrift });
  follow(raft, "n2");
  const detector = new StallDetector(context);
  detector.start();
  if (role === "leader") lead(raft);
  Object.assign(raft.role, { heartbeatDeadlineMs: 250, quorumDeadlineMs: 2_500, electionDeadlineMs: 2_500 });
  detector.run();
  return { clock, events, detector };
}

test("a leader needs no timer to notice a stall that delays its heartbeat", () => {
  const { clock, events, detector } = setUpDefaults("leader");
  assert.is(clock.timers, 0);
  clock.block(2_000);
  assert.equal([detector.hasStalled(), detector.hasStalled()], [true, false]);
  assert.equal(events, [{ type: "stalled", lagMs: 1_750, count: 1 }]);
});

test("a leader with a lease notices every stall of more than two heartbeat intervals", () => {
  for (let startMs = 0; startMs < 500; startMs += 10) {
    const { clock, detector } = setUpDefaults("leader", 0.01);
    clock.advance(startMs);
    clock.block(201);
    assert.ok(detector.hasStalled(), `from ${startMs} ms`);
  }
});

test("a follower checks every 250 ms, and still notices a short stall that reaches its election timeout", () => {
  for (let startMs = 2_300; startMs <= 2_500; startMs += 10) {
    const { clock, detector } = setUpDefaults("follower");
    assert.is(clock.nextMs, 250);
    clock.advance(startMs);
    clock.block(201);
    assert.ok(detector.hasStalled(), `from ${startMs} ms`);
  }
});

test.run();
