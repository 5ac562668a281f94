/** The state machine of locks. */

import * as assert from "uvu/assert";
import { locks } from "../../../src/features/lock/machine.ts";
import { joinNames } from "../../../src/features/shared/checks.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("lock: machine");

/** Requests the lock "a" for a second, and returns the token if it is free. */
const acquire = (machine: TestMachine<typeof locks.commands, typeof locks.queries>, owner: string): number | null =>
  machine.command("acquire", { name: "a", owner, value: null, ttlMs: 1_000, permits: 1, wait: true }).token;

test("a released lock notifies the next waiter, and none of the others", () => {
  const machine = new TestMachine(locks);
  const topicOf = (owner: string): unknown[] => machine.changes(joinNames("a", owner));
  assert.type(acquire(machine, "holder"), "number");
  for (const owner of ["first", "second", "third"]) assert.is(acquire(machine, owner), null);
  machine.command("release", { name: "a", owner: "holder" });
  const token = machine.command("renew", { name: "a", owner: "first" })?.token;
  assert.type(token, "number");
  assert.equal(topicOf("first"), [{ type: "admitted", token }]);
  assert.equal([...topicOf("second"), ...topicOf("third")], []);
  machine.advance(500);
  machine.command("renew", { name: "a", owner: "first" });
  machine.advance(1_000);
  assert.equal(topicOf("third"), [], "a waiter whose request has expired is not notified");
});

test("a lock for a waiter that has died goes to the next one when the dead one had to renew its request", () => {
  const machine = new TestMachine(locks);
  acquire(machine, "holder");
  acquire(machine, "dead");
  machine.advance(900);
  assert.is(acquire(machine, "next"), null);
  machine.command("release", { name: "a", owner: "holder" });
  machine.advance(100);
  assert.type(machine.command("renew", { name: "a", owner: "next" })?.token, "number");
});

test("a cluster with version 1 keeps the rules of release 0.1.0 until it is upgraded", () => {
  const machine = new TestMachine(locks, 1);
  acquire(machine, "holder");
  acquire(machine, "next");
  machine.advance(900);
  machine.command("release", { name: "a", owner: "holder" });
  machine.advance(900);
  assert.equal(Object.keys(machine.command("renew", { name: "a", owner: "next", ttlMs: 5_000 }) ?? {}), ["token"]);
});

test("a renewal can replace the time to live of a lock", () => {
  const machine = new TestMachine(locks);
  const owner = { name: "a", owner: "holder" };
  machine.command("acquire", { ...owner, value: null, ttlMs: 1_000, permits: 1, wait: false });
  assert.throws(() => machine.command("renew", { ...owner, ttlMs: 0 }), /INVALID_ARGUMENT/);
  machine.command("renew", { ...owner, ttlMs: 5_000 });
  for (let i = 0; i < 2; i++) {
    machine.advance(4_999);
    assert.ok(machine.command("renew", owner), "the new time to live also holds for later renewals");
  }
  machine.advance(5_000);
  assert.is(machine.command("renew", owner), null);
});

test("locks are listed by prefix and in pages, without the secret ids of their owners", () => {
  const machine = new TestMachine(locks);
  for (const [name, owner] of ["b", "a2", "a1", "a1"].map((name, i) => [name, `secret-${i}`] as const)) {
    machine.command("acquire", { name, owner, value: name, ttlMs: 1_000, permits: 1, wait: true });
  }
  const all = machine.query("list", { name: "", after: "", limit: 10 });
  const token = machine.command("renew", { name: "a1", owner: "secret-2" })?.token;
  assert.equal(all.items[0], { name: "a1", permits: 1, held: 1, holders: [{ token, value: "a1" }], waiting: 1 });
  assert.not.match(JSON.stringify(all), /secret/);
  const pageOf = (name: string, after: string, limit: number): unknown[] => {
    const { items, more } = machine.query("list", { name, after, limit });
    return [items.map((item) => item.name).join(" "), more];
  };
  assert.equal(pageOf("a", "", 10), ["a1 a2", false]);
  assert.equal(pageOf("", "", 2), ["a1 a2", true]);
  assert.equal(pageOf("", "a2", 2), ["b", false]);
  assert.throws(() => pageOf("", "", 0), /INVALID_ARGUMENT/);
});

test("only the holder of a lock can mark its job as done, and the mark lasts for `rememberMs`", () => {
  const machine = new TestMachine(locks);
  const name = "report";
  const acquire = (owner: string): number =>
    machine.command("acquire", { name, owner, permits: 1, ttlMs: 1_000, value: null, wait: false }).token ?? 0;
  const dayMs = 86_400_000;
  const finish = (token: number): boolean => machine.command("finish", { name, token, rememberMs: dayMs });
  const former = acquire("a");
  machine.advance(1_000);
  const present = acquire("b");
  assert.equal([finish(former), machine.query("isDone", { name })], [false, false]);
  assert.equal([finish(present), finish(present), finish(former)], [true, true, false]);
  machine.command("release", { name, owner: "" });
  machine.advance(dayMs / 2);
  machine.advance(dayMs / 2 - 1);
  assert.is(machine.query("isDone", { name }), true);
  machine.advance(1);
  assert.equal([machine.query("isDone", { name }), finish(present), machine.timers], [false, false, 0]);
});

test.run();
