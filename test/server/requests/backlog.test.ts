/** The number, size and waiting time of requests are limited, in total and for each connection. */

// @slow

import * as assert from "uvu/assert";
import { ConclaveError, retryAfterMs } from "../../../src/platform/errors.ts";
import { Backlog, type BacklogItem, type BacklogOptions, type Origin } from "../../../src/server/requests/backlog.ts";
import { ManualClock } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createPeer } from "../context.ts";

function setUp(options: Partial<BacklogOptions> = {}) {
  const clock = new ManualClock();
  const backlog = new Backlog({
    clock,
    name: "things",
    maxCount: 16,
    maxBytes: 1_600,
    maxLinkCount: 4,
    maxLinkBytes: 400,
    maxWaitMs: 1_000,
    ...options,
  });
  return { clock, backlog };
}

/** The error with which one more request is rejected; null if it is accepted. */
function rejection(backlog: Backlog, link: Origin = null): ConclaveError | null {
  try {
    backlog.check(link);
    return null;
  } catch (error) {
    assert.ok(error instanceof ConclaveError && error.code === "BUSY", String(error));
    assert.ok((retryAfterMs(error) ?? 0) >= 20, "every rejection says when to retry");
    assert.ok((retryAfterMs(error) ?? 0) <= 1_000, "within a second");
    return error;
  }
}

/** Adds requests until one is rejected. */
function fill(backlog: Backlog, link: Origin, bytes = 1): BacklogItem[] {
  const items: BacklogItem[] = [];
  while (rejection(backlog, link) === null) items.push(backlog.add(link, bytes));
  return items;
}

const test = suite("node: backlog");

test("the number of waiting requests is limited, and each one that is removed allows another", () => {
  const { backlog } = setUp();
  const items = fill(backlog, null);
  assert.is(items.length, 16);
  const [first, second] = items;
  if (first !== undefined) backlog.complete(first);
  assert.is(rejection(backlog), null);
  if (second !== undefined) backlog.cancel(second);
  assert.is(fill(backlog, null).length, 2);
});

test("the size of waiting requests is limited, and the last one may exceed the limit", () => {
  const { backlog } = setUp();
  backlog.add(null, 1_599);
  assert.is(rejection(backlog), null);
  backlog.add(null, 5_000);
  assert.match(rejection(backlog)?.message ?? "", /Too many things wait on this node/);
});

test("a connection that has reached its limit of requests or bytes does not affect others", () => {
  const { backlog } = setUp();
  const [first, second, third] = [createPeer("a"), createPeer("b"), createPeer("c")];
  assert.is(fill(backlog, first).length, 4);
  assert.match(rejection(backlog, first)?.message ?? "", /of this connection/);
  assert.is(fill(backlog, second, 150).length, 3, "450 bytes");
  assert.is(rejection(backlog, third), null);
  assert.is(rejection(backlog, null), null);
});

test("no connection may use more than is still free, so that a few cannot take everything", () => {
  const { backlog } = setUp({ maxCount: 100, maxLinkCount: 50, maxBytes: 1e9, maxLinkBytes: 1e9 });
  const [first, second, third] = [createPeer("a"), createPeer("b"), createPeer("c")];
  const items = fill(backlog, first);
  assert.equal([items.length, fill(backlog, second).length, fill(backlog, third).length], [50, 25, 13]);
  assert.is(rejection(backlog, createPeer("d")), null);
  for (const item of items) backlog.complete(item);
  assert.is(fill(backlog, first).length, 31, "completed requests show how much may wait");
});

test("completing a request twice counts once", () => {
  const { backlog } = setUp();
  const link = createPeer("a");
  for (let round = 0; round < 10; round++) {
    const items = fill(backlog, link);
    assert.is(items.length, 4);
    for (const item of [...items, ...items]) backlog.complete(item);
  }
  assert.is(fill(backlog, null).length, 16);
});

test("a request is rejected if the oldest one has waited for too long", () => {
  const { backlog, clock } = setUp();
  const link = createPeer("a");
  const item = backlog.add(link, 1);
  clock.advance(999);
  assert.is(rejection(backlog, link), null);
  clock.advance(1);
  assert.match(rejection(backlog, link)?.message ?? "", /to be processed within 1000 ms/);
  backlog.complete(item);
  assert.is(rejection(backlog, link), null);
});

test("a request is rejected if the backlog is processed too slowly", () => {
  const { backlog, clock } = setUp({ maxCount: 1e6, maxBytes: 1e9 });
  const items = Array.from({ length: 2_000 }, () => backlog.add(null, 0));
  for (let ms = 0; ms < 150; ms++) {
    clock.advance(1);
    const item = items.pop();
    if (item !== undefined) backlog.complete(item);
  }
  assert.match(rejection(backlog)?.message ?? "", /to be processed within 1000 ms/);
  while (items.length > 900) {
    const item = items.pop();
    if (item !== undefined) backlog.complete(item);
  }
  assert.is(rejection(backlog), null);
});

test("rejected callers retry after about the time in which an eighth of the backlog is processed", () => {
  const { backlog, clock } = setUp({ maxWaitMs: 800 });
  const link = createPeer("a");
  const retryMs = () => retryAfterMs(rejection(backlog, link));
  backlog.add(link, 1);
  clock.advance(800);
  assert.is(retryMs(), 100);
  clock.advance(200);
  assert.is(retryMs(), 325, "the overdue time, and an eighth of the whole");
  clock.advance(100_000);
  assert.is(retryMs(), 1_000);
});

test("at ten times the possible load, accepted requests wait for about the allowed time", () => {
  const maxWaitMs = 500;
  const { backlog, clock } = setUp({ maxCount: 1e6, maxBytes: 1e9, maxWaitMs });
  const queue: BacklogItem[] = [];
  let longestMs = 0;
  let served = 0;
  for (let ms = 0; ms < 10_000; ms++) {
    clock.advance(1);
    for (let i = 0; i < 20; i++) if (rejection(backlog) === null) queue.push(backlog.add(null, 100));
    for (const item of queue.splice(0, 2)) {
      longestMs = Math.max(longestMs, clock.nowMs() - item.item.sinceMs);
      served++;
      backlog.complete(item);
    }
  }
  assert.is(served, 20_000, "the backlog was never empty");
  assert.ok(longestMs < 2.5 * maxWaitMs, `${longestMs} ms`);
});

test("a short backlog accepts one request of each connection, however long the others have waited", () => {
  const { clock, backlog } = setUp({ maxCount: 1e6, maxBytes: 1e9 });
  backlog.add(createPeer("first"), 1);
  clock.advance(60_000);
  const accepted = Array.from({ length: 101 }, (_, i) => fill(backlog, createPeer(`${i}`)).length);
  assert.equal(accepted, [...new Array(99).fill(1), 0, 0]);
});

test.run();
