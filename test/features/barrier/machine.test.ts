/** The state machine of barriers. */

import * as assert from "uvu/assert";
import { barriers } from "../../../src/features/barrier/machine.ts";
import { joinNames } from "../../../src/features/shared/checks.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("barrier: machine");

const TTL_MS = 1_000;

const createMachine = (parties: number) => {
  const machine = new TestMachine(barriers);
  const enter = (owner: string, name = "b") => machine.command("enter", { name, owner, parties, ttlMs: TTL_MS }).token;
  const renew = (owner: string, name = "b") => machine.command("renew", { name, owner });
  return { machine, enter, renew };
};

test("a barrier opens when all parties have arrived, and closes again for the next ones", () => {
  const { machine, enter, renew } = createMachine(3);
  assert.is(enter("1"), null);
  assert.is(enter("2"), null);
  assert.is(enter("2"), null);
  assert.equal(renew("1"), { token: null, passes: 0 });
  const token = enter("3");
  assert.type(token, "number");
  assert.is(machine.timers, 0);
  for (const owner of ["1", "2", "3"]) {
    assert.equal(machine.changes(joinNames("b", owner)), [{ type: "opened", token }]);
    // A client that has not received the answer repeats its request.
    assert.equal(renew(owner), { token, passes: 3 });
    assert.is(enter(owner), token);
  }
  assert.is(enter("4"), null);
  assert.is(machine.query("inspect", { name: "b" }).waiting, 1);
  enter("5");
  assert.ok(Number(enter("6")) > Number(token));
});

test("clients that leave, or are not renewed in time, no longer count", () => {
  const { machine, enter, renew } = createMachine(3);
  enter("expiring");
  enter("renewed");
  machine.advance(TTL_MS - 1);
  renew("renewed");
  assert.is(machine.query("inspect", { name: "b" }).waiting, 2);
  renew("renewed");
  machine.advance(1);
  assert.is(renew("expiring"), null);
  enter("left");
  assert.ok(machine.command("leave", { name: "b", owner: "left" }));
  assert.not(machine.command("leave", { name: "b", owner: "left" }));
  assert.is(machine.timers, 1);
  assert.is(enter("2"), null);
  assert.type(enter("3"), "number");
  assert.not(machine.command("leave", { name: "b", owner: "2" }));
});

test.slow("the state has limits, and invalid arguments are rejected", () => {
  const { machine, enter, renew } = createMachine(1);
  for (let i = 0; i < 20_001; i++) enter(`${i}`);
  assert.is(renew("0"), null);
  assert.ok(renew("1"));
  const repeat = (owner: string, passes: number) => () =>
    machine.command("enter", { name: "b", owner, parties: 1, ttlMs: TTL_MS, passes });
  assert.throws(repeat("0", 0), /LOST/, "a client that was forgotten does not pass twice");
  assert.type(repeat("expired", 1)().token, "number");
  const change = { name: "b", owner: "1", parties: 2, ttlMs: TTL_MS };
  const entering = (more: object) => () => machine.command("enter", { ...change, name: "c", ...more });
  assert.throws(entering({ owner: "" }), /INVALID_ARGUMENT/);
  assert.throws(entering({ ttlMs: 1 }), /INVALID_ARGUMENT/);
  assert.throws(entering({ parties: 0 }), /INVALID_ARGUMENT/);
  assert.is(entering({})().token, null);
  assert.throws(entering({ owner: "2", parties: 3 }), /INVALID_ARGUMENT/);
  const more = (): void => {
    for (let i = 0; i < 10_000; i++) machine.command("enter", { ...change, name: `b${i}` });
  };
  assert.throws(more, /BUSY/);
  machine.advance(TTL_MS);
  more();
});

test.run();
