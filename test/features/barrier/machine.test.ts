/** The state machine of barriers. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { barriers } from "../../../src/features/barrier/machine.ts";
import { joinNames } from "../../../src/features/shared/checks.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("barrier: machine");

/** Each owner has a lease with its name. */
const createMachine = (parties: number) => {
  const machine = new TestMachine(barriers);
  const enter = (owner: string, name = "b") => machine.command("enter", { name, owner, parties }, owner).token;
  const withdraw = (owner: string, departures = 0) => machine.command("withdraw", { name: "b", owner, departures });
  return { machine, enter, withdraw };
};

test("a barrier opens when all parties have arrived, and closes again for the next ones", () => {
  const { machine, enter, withdraw } = createMachine(3);
  assert.equal([enter("1"), enter("2"), enter("2")], [null, null, null]);
  const token = enter("3");
  assert.type(token, "number");
  assert.is(machine.attachments, 0);
  for (const owner of ["1", "2", "3"]) {
    assert.equal(machine.changes(joinNames("b", owner)), [{ type: "opened", token }]);
    assert.is(withdraw(owner), token, "a client that has missed the notification learns that it has passed");
  }
  assert.is(enter("4"), null);
  assert.is(machine.query("inspect", { name: "b" }).waiting, 1);
  enter("5");
  assert.ok(Number(enter("6")) > Number(token));
});

test("clients that withdraw, or whose lease ends, no longer count", () => {
  const { machine, enter, withdraw } = createMachine(3);
  enter("expired");
  enter("withdrawn");
  machine.endLease("expired");
  assert.equal([withdraw("expired"), withdraw("withdrawn"), withdraw("unknown")], [null, null, null]);
  assert.equal([machine.query("inspect", { name: "b" }).waiting, machine.attachments], [0, 0]);
});

test("invalid arguments of a barrier are rejected", () => {
  const { machine } = createMachine(2);
  const entering = (more: object) => () =>
    machine.command("enter", { name: "c", owner: "1", parties: 2, ...more }, "a");
  assert.throws(entering({ owner: "" }), /INVALID_ARGUMENT/);
  assert.throws(entering({ parties: 0 }), /INVALID_ARGUMENT/);
  assert.is(entering({})().token, null);
  assert.throws(entering({ owner: "2", parties: 3 }), /INVALID_ARGUMENT/);
});

test.slow(
  "a client that was forgotten does not pass twice, and one that has only waited for long can enter again",
  () => {
    const { machine, enter, withdraw } = createMachine(1);
    machine.command("enter", { name: "long", owner: "waiter", parties: 2 }, "waiter");
    for (let i = 0; i < 20_001; i++) enter(`${i}`);
    assert.throws(() => withdraw("0"), /LOST/);
    assert.type(withdraw("1"), "number");
    assert.is(withdraw("never entered", 1), null);
    machine.endLease("waiter");
    assert.is(machine.command("withdraw", { name: "long", owner: "waiter", departures: 0 }), null);
  },
);

test.run();
