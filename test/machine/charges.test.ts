/** For which account the bytes of the state count. */

// @deno-in-full

import * as assert from "uvu/assert";
import { Charges } from "../../src/machine/charges.ts";
import { ByteReader } from "../../src/platform/codec/bytes.ts";
import { suite } from "../support/suite.ts";

const test = suite("charges");

const MB = 1_000_000;
/** Without the memory of the charges themselves. */
const megabytesOf = ({ shares }: Charges, ...accounts: string[]): number[] =>
  accounts.map((account) => Math.floor(shares.usedBy(account) / MB));

function fillQueue(): Charges {
  const charges = new Charges();
  charges.record("queues", "mail", "eve", 10 * MB);
  charges.record("queues", "mail", "ann", 2 * MB);
  return charges;
}

test("an account gets its bytes back when another client deletes the data, and nothing remains", () => {
  const charges = fillQueue();
  charges.record("queues", "mail", null, -12 * MB);
  assert.equal([charges.shares.total, charges.bytes], [0, 0]);
});

test("the removal of a machine frees its bytes, and not those of other machines", () => {
  const charges = fillQueue();
  for (const key of ["", "a"]) charges.record("notes", key, "ann", 3 * MB);
  charges.removeMachine("notes");
  assert.equal([megabytesOf(charges, "eve", "ann"), charges.bytes], [[10, 2], fillQueue().bytes]);
});

test("data that others add and delete again gives nothing back to an account whose data stays", () => {
  const charges = fillQueue();
  for (const account of [null, "ann", "bob", null]) {
    charges.record("queues", "mail", account, 3 * MB);
    charges.record("queues", "mail", null, -3 * MB);
    charges.record("queues", "other", null, -3 * MB);
    charges.record("locks", "mail", null, -3 * MB);
  }
  assert.equal(megabytesOf(charges, "eve"), [10]);
});

test("what an account deletes itself counts for it first", () => {
  const charges = fillQueue();
  charges.record("queues", "mail", "eve", -4 * MB);
  assert.equal(megabytesOf(charges, "eve", "ann"), [6, 2]);
});

test("a command without a key frees the bytes of all keys of its machine", () => {
  const charges = fillQueue();
  charges.record("", "a", "ann", MB);
  charges.record("queues", "", null, -20 * MB);
  charges.record("", "", null, -20 * MB);
  assert.equal(megabytesOf(charges, "eve", "ann"), [0, 1]);
});

test("a snapshot has the charges as they were when it was taken", () => {
  const charges = fillQueue();
  charges.record("queues", "mail", null, MB);
  const [pieces, { bytes }] = [charges.snapshot(9), charges];
  charges.record("queues", "mail", null, -20 * MB);
  const restored = new Charges();
  for (const piece of pieces) restored.read(new ByteReader(piece.subarray(1)));
  assert.is(restored.bytes, bytes);
  restored.record("queues", "mail", null, -2 * MB);
  assert.equal(megabytesOf(restored, "eve", "ann"), [10, 1]);
});

test.run();
