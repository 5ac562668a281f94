/** The number of items that may wait in a queue depends on its measured rate. */

import * as assert from "uvu/assert";
import { DrainRate } from "../../../src/server/requests/drain-rate.ts";
import { suite } from "../../support/suite.ts";

const KiB = 1024;
const MiB = 1024 * KiB;
/** 8 KiB with its overhead. */
const ITEM = 7 * KiB;

/** A queue whose items may wait for a second, and its consumer. */
class TestQueue {
  readonly rate = new DrainRate(1_000);
  nowMs = 50_000;
  waiting = 0;

  add(count = 1): void {
    for (let i = 0; i < count; i++) this.rate.add(ITEM, this.nowMs);
    this.waiting += count;
  }

  /** Adds items until the queue is full. */
  fill(): number {
    let added = 0;
    for (; this.rate.capacityBytes(this.nowMs) > 0 && added < 100_000; added++) this.add();
    return added;
  }

  /** Advances the time, and then completes `done` items at once. */
  pass(ms: number, done = 0): void {
    this.nowMs += ms;
    for (let i = 0; i < Math.min(done, this.waiting); i++) this.rate.complete(ITEM, this.nowMs);
    this.waiting -= Math.min(done, this.waiting);
  }

  /** Completes `windowMs` items in each millisecond. */
  work(windowMs: number, ms: number): void {
    for (let i = 0; i < ms; i++) this.pass(1, windowMs);
  }

  get waitMs(): number {
    return this.rate.waitMs(this.nowMs);
  }
}

function about(actual: number, expected: number, why = ""): void {
  assert.ok(Math.abs(actual - expected) <= expected * 0.05, `${actual}, not ${expected} ${why}`);
}

const test = suite("node: drain rate");

test("without a measurement little may wait, and no waiting time is estimated", () => {
  const queue = new TestQueue();
  assert.is(queue.fill(), MiB / (8 * KiB));
  queue.pass(10_000);
  assert.equal([queue.fill(), queue.waitMs], [0, 0]);
});

test("a burst that was processed at once may be four times as large the next time", () => {
  const queue = new TestQueue();
  const taken: number[] = [];
  for (let round = 0; round < 5; round++) {
    taken.push(queue.fill());
    queue.pass(5, queue.waiting);
    queue.pass(1_000);
  }
  assert.equal(taken, [128, 512, 2_048, 8_192, 32_768]);
});

test("a slow consumer gets what its rate allows, even if that is less than at first", () => {
  const queue = new TestQueue();
  queue.fill();
  queue.work(1, 1_000);
  about(queue.fill(), 1_000, "one per millisecond");
  queue.work(0.02 * 1_000, 50);
  const slow = new TestQueue();
  slow.fill();
  for (let i = 0; i < 20; i++) slow.pass(100, 1);
  about(slow.waitMs, 10_800, "108 items, one per 100 ms");
  assert.is(slow.fill(), 0);
  slow.pass(1, 99);
  about(slow.fill(), 1, "ten per second, of which nine wait already");
});

test("the rate of a consumer that takes the whole queue at once is measured, too", () => {
  const queue = new TestQueue();
  queue.fill();
  for (let round = 0; round < 6; round++) {
    const writing = queue.waiting;
    queue.pass(writing); // One per millisecond.
    queue.pass(0, writing);
    queue.fill();
    assert.ok(queue.waiting <= 1_050, `${queue.waiting} wait in round ${round}`);
  }
  assert.ok(queue.waiting >= 900, `${queue.waiting} wait`);
});

test("idle time does not lower the rate", () => {
  const queue = new TestQueue();
  for (let second = 0; second < 3_600; second++) {
    queue.add();
    queue.pass(2, 1);
    queue.pass(998);
  }
  assert.is(queue.fill(), 128);
});

test("a consumer that becomes slow is noticed within a few windows", () => {
  const queue = new TestQueue();
  for (let round = 0; round < 5; round++) {
    queue.fill();
    queue.pass(5, queue.waiting);
  }
  assert.ok(queue.fill() > 10_000);
  for (let i = 0; i < 30; i++) {
    queue.pass(50, 50);
    void queue.waitMs;
  }
  assert.ok(queue.waitMs > 10_000, `${queue.waitMs} ms for all items, one per millisecond`);
  queue.pass(1, queue.waiting - 2_000);
  assert.is(queue.fill(), 0);
});

test("a consumer that becomes fast again is noticed, although its queue is short", () => {
  const queue = new TestQueue();
  queue.fill();
  for (let i = 0; i < 20; i++) {
    queue.pass(1_000, 1);
    void queue.waitMs;
  }
  queue.pass(1, queue.waiting - 1);
  assert.is(queue.fill(), 0);
  let rounds = 0;
  for (; queue.waiting < 1_000 && rounds < 20; rounds++) {
    queue.pass(3, queue.waiting);
    queue.pass(200);
    queue.fill();
  }
  assert.ok(rounds <= 8, `${rounds} rounds`);
});

test("the rate does not change while nothing is completed", () => {
  const queue = new TestQueue();
  queue.fill();
  queue.add(1_000);
  queue.work(1, 500);
  const { waitMs } = queue;
  for (let i = 0; i < 10; i++) {
    queue.pass(1_000);
    assert.is(queue.waitMs, waitMs);
  }
});

test("a fast burst corrects the low rate that was measured during a stall", () => {
  const rate = new DrainRate(1_000);
  rate.add(ITEM, 0);
  rate.complete(ITEM, 2_000);
  rate.add(ITEM, 3_000);
  about(rate.waitMs(3_000), 2_000);
  rate.complete(ITEM, 3_001);
  rate.add(ITEM, 4_000);
  about(rate.waitMs(4_000), 100);
});

test("cancelled items do not count as processed", () => {
  const queue = new TestQueue();
  queue.fill();
  queue.add(872);
  queue.work(1, 500);
  about(queue.waitMs, 500);
  for (let i = 0; i < 250; i++) queue.rate.cancel(ITEM);
  about(queue.waitMs, 250);
});

test.run();
