import * as assert from "uvu/assert";
import { Mailbox } from "../../../src/transport/actor-system/mailbox.ts";
import { ManualClock, turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("actor system: mailbox");

/** A mailbox of numbers. The test runs the turns of its event loop. */
function mailbox(capacity = 100, handle?: (batch: readonly number[]) => void | Promise<void>) {
  const clock = new ManualClock();
  const batches: (readonly number[])[] = [];
  const box = new Mailbox<number>(clock, capacity, (batch) => {
    batches.push(batch);
    return handle?.(batch);
  });
  return { clock, batches, box };
}

test("deliveries of one turn are one batch, in order", () => {
  const { clock, batches, box } = mailbox();
  for (const value of [1, 2, 3]) assert.is(box.put(value), true);
  assert.equal(batches, [], "nothing is handled within the turn");
  clock.turn();
  assert.equal(batches, [[1, 2, 3]]);
  box.put(4);
  clock.turn();
  clock.turn();
  assert.equal(batches, [[1, 2, 3], [4]]);
});

test("a delivery that a handler adds is handled in the next turn", () => {
  const { clock, batches, box } = mailbox(100, (batch) => {
    if (batch[0] === 1) box.put(2);
  });
  box.put(1);
  clock.turn();
  assert.equal(batches, [[1]]);
  clock.turn();
  assert.equal(batches, [[1], [2]]);
});

test("deliveries that arrive while a batch is handled are the next batch", async () => {
  const gate = Promise.withResolvers<void>();
  const { clock, batches, box } = mailbox(100, (batch) => (batch[0] === 1 ? gate.promise : undefined));
  box.put(1);
  clock.turn();
  for (const value of [2, 3]) {
    box.put(value);
    clock.turn();
  }
  await turns();
  clock.turn();
  assert.equal(batches, [[1]]);
  gate.resolve();
  await turns();
  clock.turn();
  assert.equal(batches, [[1], [2, 3]]);
});

test("a full mailbox rejects deliveries until it is drained", () => {
  const { clock, batches, box } = mailbox(2);
  assert.equal(
    [1, 2, 3].map((value) => box.put(value)),
    [true, true, false],
  );
  clock.turn();
  assert.is(box.put(4), true);
  clock.turn();
  assert.equal(batches, [[1, 2], [4]]);
});

test("one sender can take only a share of the free places", () => {
  const { clock, batches, box } = mailbox(16);
  const [first, second, third] = [{}, {}, {}];
  const accepted = (sender: object): number => {
    let count = 0;
    while (box.put(1, sender)) count++;
    return count;
  };
  assert.is(accepted(first), 2);
  assert.is(accepted(second), 2);
  assert.is(box.put(2, third), true);
  clock.turn();
  assert.equal(batches, [[1, 1, 1, 1, 2]]);
  assert.is(accepted(first), 2, "its share is free again");
});

test("the process itself can take all places", () => {
  const { box } = mailbox(2);
  const sender = {};
  assert.equal([box.put(1, sender), box.put(2, sender), box.put(3)], [true, false, true]);
  assert.is(box.put(4), false, "the mailbox is full");
});

test("the capacity also holds while a batch is handled", async () => {
  const { clock, box } = mailbox(2, () => new Promise(() => {}));
  box.put(1);
  clock.turn();
  assert.equal(
    [2, 3, 4].map((value) => box.put(value)),
    [true, true, false],
  );
});

test("an event of the actor's own process is added to a full mailbox", () => {
  const { clock, batches, box } = mailbox(1);
  box.put(1);
  box.putOwn(2);
  assert.is(box.put(3), false);
  clock.turn();
  assert.equal(batches, [[1, 2]]);
});

test("a closed mailbox neither accepts nor handles deliveries", () => {
  const { clock, batches, box } = mailbox();
  box.put(1);
  box.close();
  assert.is(box.put(2), false);
  box.putOwn(3);
  clock.turn();
  assert.equal(batches, []);
});

test("a mailbox that is closed during a batch handles no further batch", async () => {
  const gate = Promise.withResolvers<void>();
  const { clock, batches, box } = mailbox(100, () => gate.promise);
  box.put(1);
  clock.turn();
  box.put(2);
  box.close();
  gate.resolve();
  await turns();
  clock.turn();
  assert.equal(batches, [[1]]);
});

test.run();
