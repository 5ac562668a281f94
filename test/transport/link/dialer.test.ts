import * as assert from "uvu/assert";
import type { Random } from "../../../src/base/environment.ts";
import { LinkKind } from "../../../src/transport/link/frame.ts";
import { CloseCode, type Closing, Dialer, type RedialDelays } from "../../../src/transport/link/index.ts";
import { ManualClock, ManualNetwork, turns } from "../../support/network.ts";
import { frame, helloMessage, helloOf, LIMITS } from "../../support/peers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("link: dialer");

const URL = "ws://somewhere:1";
const BACKOFF: RedialDelays = { firstMs: 20, longestMs: 1_000 };
const REJECTED_MS = 5_000;

interface Setup {
  readonly clock: ManualClock;
  readonly network: ManualNetwork;
  readonly dialer: Dialer;
  readonly closings: Closing[];
  opened: number;
  isWanted: boolean;
  /** The number that the random source returns. */
  random: number;
}

function setUp(): Setup {
  const network = new ManualNetwork();
  const clock = new ManualClock();
  const random: Random = { next: () => made.random, id: () => "id" };
  const closings: Closing[] = [];
  const owner = {
    clock,
    limits: LIMITS,
    security: undefined,
    hello: helloOf("dialer"),
    verify: () => Promise.resolve(null),
    onOpen: () => {
      made.opened++;
    },
    onFrames: () => {},
    onClose: (_link: unknown, closing: Closing) => void closings.push(closing),
  };
  const dialer = new Dialer({ clock, random, network }, owner, URL, BACKOFF, () => made.isWanted);
  const made: Setup = { clock, network, dialer, closings, opened: 0, isWanted: true, random: 1 };
  return made;
}

/** Closes the newest connection. Returns the delay before the next attempt. */
function fail({ network, clock }: Setup, code = 1006): number | null {
  network.last.handlers.onClose(code, "");
  return clock.nextMs;
}

/** Opens the newest connection and completes its handshake. */
async function succeed({ network }: Setup): Promise<void> {
  network.last.handlers.onOpen();
  network.last.handlers.onMessage(helloMessage(helloOf("listener")));
  await turns(1);
  network.last.handlers.onMessage(frame(LinkKind.accepted));
}

test("the delay before the next attempt to connect doubles after each failure, up to its maximum", () => {
  const it = setUp();
  it.dialer.dial();
  const delays: (number | null)[] = [];
  for (let failures = 0; failures < 40; failures++) {
    delays.push(fail(it));
    assert.is(it.network.dialed.length, failures + 1);
    it.clock.advance(delays.at(-1) ?? 0);
    assert.is(it.network.dialed.length, failures + 2, "the next attempt follows after the delay, not earlier");
  }
  assert.equal(delays.slice(0, 8), [20, 40, 80, 160, 320, 640, 1_000, 1_000]);
  assert.is(delays.at(-1), 1_000);
  assert.ok(it.network.dialed.every(({ url }) => url === URL));
});

test("the random delay before an attempt to connect is at least half of the maximum for this attempt", () => {
  const it = setUp();
  it.random = 0;
  it.dialer.dial();
  assert.is(fail(it), 10);
  it.clock.advance(10);
  assert.is(fail(it), 20);
});

test("the delay before an attempt to connect is short again after a link has opened", async () => {
  const it = setUp();
  it.dialer.dial();
  for (let i = 0; i < 10; i++) it.clock.advance(fail(it) ?? 0);
  await succeed(it);
  assert.is(it.opened, 1);
  assert.is(fail(it), 20);
});

test("the owner of a dialer is notified of every failed attempt and every lost link", async () => {
  const it = setUp();
  it.dialer.dial();
  it.clock.advance(fail(it) ?? 0);
  await succeed(it);
  it.network.last.handlers.onClose(1001, "bye");
  assert.equal(it.closings, [
    { code: 1006, reason: "", byUs: false },
    { code: 1001, reason: "bye", byUs: false },
  ]);
});

for (const code of [CloseCode.wrongProtocol, CloseCode.wrongCluster, CloseCode.wrongIdentity]) {
  test(`the delay before the next attempt to connect is long after a rejection with ${code}`, () => {
    const it = setUp();
    it.dialer.dial();
    it.network.last.handlers.onOpen();
    assert.is(fail(it, code), REJECTED_MS);
    it.clock.advance(REJECTED_MS - 1);
    assert.is(it.network.dialed.length, 1);
    it.clock.advance(1);
    assert.is(it.network.dialed.length, 2);
  });
}

test("dial has no effect while there is a link or one is being made", async () => {
  const it = setUp();
  it.dialer.dial();
  it.dialer.dial();
  await succeed(it);
  it.dialer.dial();
  assert.is(it.network.dialed.length, 1);
});

test("dial connects at once, even during a delay", () => {
  const it = setUp();
  it.dialer.dial();
  fail(it);
  it.dialer.dial();
  assert.is(it.network.dialed.length, 2);
  it.clock.advance(30);
  assert.is(it.network.dialed.length, 2, "the end of the delay has no effect");
});

test("a link that is not wanted is not made again", async () => {
  const it = setUp();
  it.dialer.dial();
  await succeed(it);
  it.isWanted = false;
  fail(it);
  it.clock.advance(60_000);
  assert.is(it.network.dialed.length, 1);
  assert.is(it.clock.timers, 0);
});

test("pause prevents further attempts until dial is called", () => {
  const it = setUp();
  it.dialer.dial();
  fail(it);
  it.dialer.pause();
  it.clock.advance(60_000);
  assert.is(it.network.dialed.length, 1);
  it.dialer.dial();
  assert.is(it.network.dialed.length, 2);
});

test("stop closes the link and prevents further attempts", async () => {
  const it = setUp();
  it.dialer.dial();
  await succeed(it);
  it.dialer.stop(CloseCode.goingAway, "stopped");
  assert.equal(it.closings, [{ code: CloseCode.goingAway, reason: "stopped", byUs: true }]);
  it.dialer.dial();
  it.dialer.retry();
  it.clock.advance(60_000);
  assert.is(it.network.dialed.length, 1);
  assert.is(it.clock.timers, 0);
});

test("stop during a delay leaves no timer", () => {
  const it = setUp();
  it.dialer.dial();
  fail(it);
  it.dialer.stop(CloseCode.normal, "");
  assert.is(it.clock.timers, 0);
});

test("a handshake that times out is followed by another attempt", () => {
  const it = setUp();
  it.dialer.dial();
  it.network.last.handlers.onOpen();
  it.clock.advance(LIMITS.handshakeTimeoutMs);
  assert.is(it.closings[0]?.code, CloseCode.handshakeTimeout);
  it.clock.advance(20);
  assert.is(it.network.dialed.length, 2);
});

test.run();
