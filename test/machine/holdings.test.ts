/** For which account the bytes of the state count. */

import * as assert from "uvu/assert";
import { Holdings } from "../../src/machine/holdings.ts";
import { ByteReader } from "../../src/platform/codec/bytes.ts";
import { suite } from "../support/suite.ts";

const test = suite("holdings");

const MB = 1_000_000;
/** Without the memory of the holdings themselves. */
const megabytesOf = ({ shares }: Holdings, ...accounts: string[]): number[] =>
  accounts.map((account) => Math.floor(shares.usedBy(account) / MB));

function fillQueue(): Holdings {
  const holdings = new Holdings();
  holdings.record("queues", "mail", "eve", 10 * MB);
  holdings.record("queues", "mail", "ann", 2 * MB);
  return holdings;
}

test("an account gets its bytes back when another client deletes the data, and nothing remains", () => {
  const holdings = fillQueue();
  holdings.record("queues", "mail", null, -12 * MB);
  assert.equal([holdings.shares.total, holdings.bytes], [0, 0]);
});

test("data that others add and delete again gives nothing back to an account whose data stays", () => {
  const holdings = fillQueue();
  for (const account of [null, "ann", "bob", null]) {
    holdings.record("queues", "mail", account, 3 * MB);
    holdings.record("queues", "mail", null, -3 * MB);
    holdings.record("queues", "other", null, -3 * MB);
    holdings.record("locks", "mail", null, -3 * MB);
  }
  assert.equal(megabytesOf(holdings, "eve"), [10]);
});

test("what an account deletes itself counts for it first", () => {
  const holdings = fillQueue();
  holdings.record("queues", "mail", "eve", -4 * MB);
  assert.equal(megabytesOf(holdings, "eve", "ann"), [6, 2]);
});

test("a command without a key frees the bytes of all keys of its machine", () => {
  const holdings = fillQueue();
  holdings.record("", "a", "ann", MB);
  holdings.record("queues", "", null, -20 * MB);
  holdings.record("", "", null, -20 * MB);
  assert.equal(megabytesOf(holdings, "eve", "ann"), [0, 1]);
});

test("a snapshot has the holdings as they were when it was taken", () => {
  const holdings = fillQueue();
  holdings.record("queues", "mail", null, MB);
  const [pieces, { bytes }] = [holdings.snapshot(9), holdings];
  holdings.record("queues", "mail", null, -20 * MB);
  const restored = new Holdings();
  for (const piece of pieces) restored.read(new ByteReader(piece.subarray(1)));
  assert.is(restored.bytes, bytes);
  restored.record("queues", "mail", null, -2 * MB);
  assert.equal(megabytesOf(restored, "eve", "ann"), [10, 1]);
});

test.run();
