/** A history records the calls of all clients, with the order of their starts and ends. */

import * as assert from "uvu/assert";
import { suite } from "../../../support/suite.ts";
import { History } from "../history.ts";

const test = suite("testing: history");

test("the order of starts and ends does not depend on the clock", () => {
  const history = new History<string, number>(() => 5);
  const first = history.invoke("a", "one");
  const second = history.invoke("b", "two");
  second.ok(2);
  first.ok(1);
  const at = (order: number) => ({ order, atMs: 5 });
  assert.equal(history.calls, [
    { client: "a", operation: "one", start: at(1), outcome: { result: 1, end: at(4) } },
    { client: "b", operation: "two", start: at(2), outcome: { result: 2, end: at(3) } },
  ]);
});

test("a history does not need a clock", () => {
  const history = new History<string, number>();
  history.invoke("a", "one").ok(1);
  assert.equal(history.calls[0]?.start, { order: 1, atMs: null });
});

test("the outcome of a call is unknown while it is running, or after unknown()", () => {
  const history = new History<string, number>();
  history.invoke("a", "lost").unknown();
  history.invoke("a", "running");
  assert.equal(
    history.calls.map(({ operation, outcome }) => [operation, outcome]),
    [
      ["lost", null],
      ["running", null],
    ],
  );
});

test("fail() removes the call", () => {
  const history = new History<string, number>();
  history.invoke("a", "rejected").fail();
  assert.equal(history.calls, []);
});

test("a call can end only once", () => {
  const call = new History<string, number>().invoke("a", "one");
  call.unknown();
  for (const end of [() => call.ok(1), () => call.unknown(), () => call.fail()]) assert.throws(end, /ended twice/);
});

test("the calls of a history are a copy that does not change", () => {
  const history = new History<string, number>();
  const call = history.invoke("a", "one");
  const { calls } = history;
  call.ok(1);
  assert.is(calls[0]?.outcome, null);
});

test.run();
