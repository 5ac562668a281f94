/** The number, size and waiting time of requests are limited, in total and for each connection. */

// @slow

import * as assert from "uvu/assert";
import { ConclaveError, retryAfterMs } from "../../../src/base/errors.ts";
import {
  type Origin,
  type PendingItem,
  PendingRequests,
  type PendingRequestsOptions,
} from "../../../src/server/requests/pending-requests.ts";
import { ManualClock } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createPeer } from "../context.ts";

function setUp(options: Partial<PendingRequestsOptions> = {}) {
  const clock = new ManualClock();
  const pending = new PendingRequests({
    clock,
    name: "things",
    maxCount: 16,
    maxBytes: 1_600,
    maxLinkCount: 4,
    maxLinkBytes: 400,
    maxWaitMs: 1_000,
    ...options,
  });
  return { clock, pending };
}

/** The error with which one more request is rejected; null if it is accepted. */
function rejection(pending: PendingRequests, link: Origin = null): ConclaveError | null {
  try {
    pending.check(link);
    return null;
  } catch (error) {
    assert.ok(error instanceof ConclaveError && error.code === "BUSY", String(error));
    assert.ok((retryAfterMs(error) ?? 0) >= 20, "every rejection says when to retry");
    assert.ok((retryAfterMs(error) ?? 0) <= 1_000, "within a second");
    return error;
  }
}

/** Adds requests until one is rejected. */
function fill(pending: PendingRequests, link: Origin, bytes = 1): PendingItem[] {
  const items: PendingItem[] = [];
  while (rejection(pending, link) === null) items.push(pending.add(link, bytes));
  return items;
}

const test = suite("node: pending requests");

test("the number of waiting requests is limited, and each one that is removed allows another", () => {
  const { pending } = setUp();
  const items = fill(pending, null);
  assert.is(items.length, 16);
  const [first, second] = items;
  if (first !== undefined) pending.complete(first);
  assert.is(rejection(pending), null);
  if (second !== undefined) pending.cancel(second);
  assert.is(fill(pending, null).length, 2);
});

test("the size of waiting requests is limited, and the last one may exceed the limit", () => {
  const { pending } = setUp();
  pending.add(null, 1_599);
  assert.is(rejection(pending), null);
  pending.add(null, 5_000);
  assert.match(rejection(pending)?.message ?? "", /Too many things wait on this node/);
});

test("a connection that has reached its limit of requests or bytes does not affect others", () => {
  const { pending } = setUp();
  const [first, second, third] = [createPeer("a"), createPeer("b"), createPeer("c")];
  assert.is(fill(pending, first).length, 4);
  assert.match(rejection(pending, first)?.message ?? "", /of this connection/);
  assert.is(fill(pending, second, 150).length, 3, "450 bytes");
  assert.is(rejection(pending, third), null);
  assert.is(rejection(pending, null), null);
});

test("no connection may use more than is still free, so that a few cannot take everything", () => {
  const { pending } = setUp({ maxCount: 100, maxLinkCount: 50, maxBytes: 1e9, maxLinkBytes: 1e9 });
  const [first, second, third] = [createPeer("a"), createPeer("b"), createPeer("c")];
  const items = fill(pending, first);
  assert.equal([items.length, fill(pending, second).length, fill(pending, third).length], [50, 25, 13]);
  assert.is(rejection(pending, createPeer("d")), null);
  for (const item of items) pending.complete(item);
  assert.is(fill(pending, first).length, 31, "completed requests show how much may wait");
});

test("completing a request twice counts once", () => {
  const { pending } = setUp();
  const link = createPeer("a");
  for (let round = 0; round < 10; round++) {
    const items = fill(pending, link);
    assert.is(items.length, 4);
    for (const item of [...items, ...items]) pending.complete(item);
  }
  assert.is(fill(pending, null).length, 16);
});

test("a request is rejected if the oldest one has waited for too long", () => {
  const { pending, clock } = setUp();
  const link = createPeer("a");
  const item = pending.add(link, 1);
  clock.advance(999);
  assert.is(rejection(pending, link), null);
  clock.advance(1);
  assert.match(rejection(pending, link)?.message ?? "", /to be processed within 1000 ms/);
  pending.complete(item);
  assert.is(rejection(pending, link), null);
});

test("a request is rejected if the pending requests complete too slowly", () => {
  const { pending, clock } = setUp({ maxCount: 1e6, maxBytes: 1e9 });
  const items = Array.from({ length: 2_000 }, () => pending.add(null, 0));
  for (let ms = 0; ms < 150; ms++) {
    clock.advance(1);
    const item = items.pop();
    if (item !== undefined) pending.complete(item);
  }
  assert.match(rejection(pending)?.message ?? "", /to be processed within 1000 ms/);
  while (items.length > 900) {
    const item = items.pop();
    if (item !== undefined) pending.complete(item);
  }
  assert.is(rejection(pending), null);
});

test("rejected callers retry after about the time that an eighth of the pending requests take", () => {
  const { pending, clock } = setUp({ maxWaitMs: 800 });
  const link = createPeer("a");
  const retryMs = () => retryAfterMs(rejection(pending, link));
  pending.add(link, 1);
  clock.advance(800);
  assert.is(retryMs(), 100);
  clock.advance(200);
  assert.is(retryMs(), 325, "the overdue time, and an eighth of the whole");
  clock.advance(100_000);
  assert.is(retryMs(), 1_000);
});

test("at ten times the possible load, accepted requests wait for about the allowed time", () => {
  const maxWaitMs = 500;
  const { pending, clock } = setUp({ maxCount: 1e6, maxBytes: 1e9, maxWaitMs });
  const queue: PendingItem[] = [];
  let longestMs = 0;
  let served = 0;
  for (let ms = 0; ms < 10_000; ms++) {
    clock.advance(1);
    for (let i = 0; i < 20; i++) if (rejection(pending) === null) queue.push(pending.add(null, 100));
    for (const item of queue.splice(0, 2)) {
      longestMs = Math.max(longestMs, clock.nowMs() - item.item.sinceMs);
      served++;
      pending.complete(item);
    }
  }
  assert.is(served, 20_000, "some request was always pending");
  assert.ok(longestMs < 2.5 * maxWaitMs, `${longestMs} ms`);
});

test("while few requests are pending, each connection can add one, however long the others have waited", () => {
  const { clock, pending } = setUp({ maxCount: 1e6, maxBytes: 1e9 });
  pending.add(createPeer("first"), 1);
  clock.advance(60_000);
  const accepted = Array.from({ length: 101 }, (_, i) => fill(pending, createPeer(`${i}`)).length);
  assert.equal(accepted, [...new Array(99).fill(1), 0, 0]);
});

test.run();
