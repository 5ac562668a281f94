/** Order checks for calls whose results contain an increasing number. */

import * as assert from "uvu/assert";
import { suite } from "../../../support/suite.ts";
import type { Call } from "../history.ts";
import { checkClientOrder, checkRealTimeOrder, type GetSpan } from "../order.ts";

const test = suite("testing: order");

/** A write returns the revision that it creates, a read the one that it sees, and others do not show it. */
type Operation = "write" | "read" | "other";

const at = (order: number) => ({ order, atMs: null });
const call = (
  client: string,
  operation: Operation,
  start: number,
  end: number,
  result: number,
): Call<Operation, number> => ({ client, operation, start: at(start), outcome: { result, end: at(end) } });
const unknownWrite = (client: string, start: number): Call<Operation, number> => ({
  client,
  operation: "write",
  start: at(start),
  outcome: null,
});

const getSpan: GetSpan<Operation, number> = (operation, result) =>
  operation === "other" ? null : { before: operation === "write" ? result - 1 : result, after: result };
const clientOrder = (calls: Call<Operation, number>[]) => checkClientOrder(calls, getSpan);
const realTimeOrder = (calls: Call<Operation, number>[]) => checkRealTimeOrder(calls, () => "", getSpan);

test("concurrent commands of a client must take effect in the order in which they started", () => {
  const first = call("a", "write", 1, 4, 5);
  assert.is(clientOrder([first, call("a", "write", 2, 3, 6)]), null);
  const second = call("a", "write", 2, 3, 4);
  assert.equal(clientOrder([first, second]), { first, second });
  assert.equal(clientOrder([second, first]), { first, second }, "the order of the array does not matter");
});

test("two writes of a client must have different revisions, and two reads may have the same", () => {
  const first = call("a", "write", 1, 2, 5);
  assert.ok(clientOrder([first, call("a", "write", 3, 4, 5)]) !== null);
  assert.is(clientOrder([first, call("a", "read", 3, 4, 5), call("a", "read", 5, 6, 5)]), null);
  assert.ok(clientOrder([first, call("a", "read", 3, 4, 4)]) !== null);
});

test("checkClientOrder ignores other clients, unknown outcomes, and results without a revision", () => {
  assert.is(clientOrder([call("a", "write", 1, 2, 5), call("b", "write", 3, 4, 4)]), null);
  assert.is(clientOrder([call("a", "write", 1, 2, 5), call("a", "other", 3, 4, 1), unknownWrite("a", 5)]), null);
});

test("a call is compared with the highest revision before it, not with the last", () => {
  const first = call("a", "read", 1, 2, 7);
  const second = call("a", "read", 6, 7, 6);
  assert.equal(clientOrder([first, call("a", "other", 3, 4, 1), second]), { first, second });
  assert.equal(realTimeOrder([first, call("b", "read", 1, 5, 3), second]), { first, second });
});

test("a call must see at least the revision of every call that had ended before it started", () => {
  const first = call("a", "read", 1, 2, 5);
  const second = call("b", "read", 3, 4, 4);
  assert.is(realTimeOrder([first, call("b", "read", 3, 4, 5)]), null);
  assert.equal(realTimeOrder([first, second]), { first, second });
  assert.equal(realTimeOrder([second, first]), { first, second }, "the order of the array does not matter");
  assert.ok(realTimeOrder([first, call("b", "write", 3, 4, 5)]) !== null, "a write needs a new revision");
});

test("concurrent calls may take effect in any order, also if one starts at the moment at which the other ends", () => {
  assert.is(realTimeOrder([call("a", "read", 1, 3, 5), call("b", "read", 2, 4, 4)]), null);
  assert.is(realTimeOrder([call("a", "read", 1, 2, 5), call("b", "read", 2, 3, 4)]), null);
  assert.is(realTimeOrder([call("b", "read", 2, 3, 4), call("a", "read", 1, 2, 5)]), null);
});

test("checkRealTimeOrder compares only calls of the same group", () => {
  const first = call("n1", "read", 1, 2, 5);
  const second = call("n2", "write", 3, 4, 4);
  assert.is(
    checkRealTimeOrder([first, second], (operation) => operation, getSpan),
    null,
  );
  assert.ok(checkRealTimeOrder([first, second], () => "", getSpan) !== null);
});

test("checkRealTimeOrder ignores unknown outcomes, and results without a revision", () => {
  assert.is(realTimeOrder([call("a", "read", 1, 2, 5), call("a", "other", 3, 4, 1), unknownWrite("b", 5)]), null);
});

test.run();
