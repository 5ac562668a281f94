/** The watch through which a client learns that its jobs were cancelled, with a machine that the test controls. */

import * as assert from "uvu/assert";
import { standardClock, standardRandom } from "../../../src/base/async/clock.ts";
import { compactedError } from "../../../src/client/errors.ts";
import { Cancellations } from "../../../src/features/queue/worker/cancellations.ts";
import type { Reservation } from "../../../src/features/queue/worker/reservation.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("queue: cancellations");

const NEWEST_REVISION = 500;

function setUp() {
  const watches: { fromRevision: number; signal: AbortSignal; next: PromiseWithResolvers<unknown> }[] = [];
  const machine = {
    async *changes(options: { fromRevision: number; signal: AbortSignal }) {
      const watch = { ...options, next: Promise.withResolvers() };
      watches.push(watch);
      for (; ; watch.next = Promise.withResolvers()) yield await watch.next.promise;
    },
    revision: async () => NEWEST_REVISION,
    job: async ({ id }: { id: string }) => ({ job: { isCancelling: id === "missed" } }),
  };
  const environment = { clock: standardClock, random: standardRandom };
  const cancellations = new Cancellations({ environment, machine: () => machine } as never);
  const cancelled: number[] = [];
  const add = (token: number, revision: number, id = ""): Reservation => {
    const delivery = { revision, requestedMs: standardClock.nowMs() };
    const reservation = { job: { token, id }, delivery, cancel: () => cancelled.push(token) } as unknown as Reservation;
    cancellations.add(reservation);
    return reservation;
  };
  return { watches, cancellations, cancelled, add };
}

test("short jobs start no watch, and long jobs share one that ends after them", async () => {
  const { watches, cancellations, add } = setUp();
  for (let token = 0; token < 20; token++) {
    const reservation = add(token, 1);
    await sleep(20);
    cancellations.delete(reservation);
  }
  assert.is(watches.length, 0);
  const reservations = [add(20, 9), add(21, 7)];
  await sleep(5_000);
  assert.equal([watches.length, watches[0]?.fromRevision, watches[0]?.signal.aborted], [1, 8, false]);
  for (const reservation of reservations) cancellations.delete(reservation);
  await sleep(5_000);
  assert.ok(watches[0]?.signal.aborted);
});

test("a cancellation that arrives before its job is remembered, and a job from before the watch is read", async () => {
  const { watches, cancellations, cancelled, add } = setUp();
  add(1, 10);
  await sleep(100);
  watches[0]?.next.resolve({ revision: 12, change: { type: "cancel", token: 2 } });
  add(3, 5, "missed");
  await sleep(1);
  assert.equal([cancellations.has(2), cancellations.has(1), cancelled], [true, false, [3]]);
  cancellations.stop();
});

test("after a gap, the client reads its jobs, and watches from the newest revision", async () => {
  const { watches, cancellations, cancelled, add } = setUp();
  add(1, 10);
  add(2, 10, "missed");
  await sleep(100);
  watches[0]?.next.reject(compactedError(11, 100));
  await sleep(100);
  assert.equal([cancelled, watches[1]?.fromRevision], [[2], NEWEST_REVISION + 1]);
  cancellations.stop();
});

test.run();
