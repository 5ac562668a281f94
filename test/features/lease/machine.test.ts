/** The state machine of leases. */

import * as assert from "uvu/assert";
import { leases } from "../../../src/features/lease/machine.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("lease: machine");

const TTL_MS = 1_000;

const createMachine = (...owners: readonly string[]) => {
  const machine = new TestMachine(leases);
  for (const owner of owners) machine.command("grant", { owner, ttlMs: TTL_MS });
  return machine;
};

const keysOf = (machine: ReturnType<typeof createMachine>, prefix: string): string[] =>
  machine.query("list", { key: prefix, after: "" }).entries.map(({ key }) => key);

test("a lease expires with its keys if it is not renewed", () => {
  const machine = createMachine("a", "b");
  machine.command("put", { owner: "a", key: "w/1", value: 1 });
  machine.command("put", { owner: "b", key: "w/2", value: 2 });
  machine.advance(TTL_MS - 1);
  assert.ok(machine.command("renew", { owner: "a" }));
  machine.advance(1);
  assert.equal(keysOf(machine, "w/"), ["w/1"]);
  assert.not(machine.command("renew", { owner: "b" }));
  assert.not(machine.command("put", { owner: "b", key: "w/2", value: 2 }));
  machine.advance(TTL_MS);
  assert.equal(keysOf(machine, ""), []);
  assert.is(machine.timers, 0);
  assert.equal(
    machine.changes("w/").map((change) => (change as { type: string }).type),
    ["put", "put", "expired", "expired"],
  );
});

test("a repeated request returns the same lease, and every new lease has a larger token", () => {
  const machine = createMachine();
  const { token } = machine.command("grant", { owner: "a", ttlMs: TTL_MS });
  machine.advance(TTL_MS - 1);
  assert.is(machine.command("grant", { owner: "a", ttlMs: TTL_MS }).token, token);
  machine.advance(TTL_MS - 1);
  assert.ok(machine.command("grant", { owner: "b", ttlMs: TTL_MS }).token > token);
  assert.ok(machine.command("revoke", { owner: "a" }));
  assert.not(machine.command("revoke", { owner: "a" }));
  assert.is(machine.timers, 1);
  assert.ok(machine.command("grant", { owner: "a", ttlMs: TTL_MS }).token > token);
});

test("a key belongs to the newest lease that has put it, and an older lease can't put it again", () => {
  const machine = createMachine("old", "new");
  machine.command("put", { owner: "old", key: "k", value: "old" });
  machine.command("put", { owner: "new", key: "k", value: "new" });
  assert.throws(() => machine.command("put", { owner: "old", key: "k", value: "late" }), /TAKEN/);
  assert.not(machine.command("delete", { owner: "old", key: "k" }));
  assert.equal(machine.command("renew", { owner: "old" }), { keys: 0 });
  assert.equal(machine.command("renew", { owner: "new" }), { keys: 1 });
  machine.command("revoke", { owner: "old" });
  assert.is(machine.query("get", { key: "k" })?.value, "new");
  assert.ok(machine.command("delete", { owner: "new", key: "k" }));
  assert.is(machine.query("get", { key: "k" }), null);
  assert.not(machine.command("delete", { owner: "new", key: "k" }));
});

test("with ifUnclaimed, only a free key or a key of the same author can be put", () => {
  const machine = createMachine("first", "second", "other");
  const request = { key: "k", value: 1, ifUnclaimed: true };
  assert.ok(machine.command("put", { ...request, owner: "first", author: "a" }));
  assert.ok(machine.command("put", { ...request, owner: "second", author: "a" }));
  assert.throws(() => machine.command("put", { ...request, owner: "other", author: "b" }), /TAKEN/);
  assert.ok(machine.command("put", { ...request, owner: "other", author: "b", ifUnclaimed: false }));
  assert.throws(() => machine.command("put", { ...request, owner: "second", author: "a" }), /TAKEN/);
});

test("keys are listed in order, page by page, for any prefix", () => {
  const machine = createMachine("a");
  const keys = ["w/2", "w/1", "w", "x/1", "wide/1"];
  for (const key of keys) machine.command("put", { owner: "a", key, value: key });
  assert.equal(keysOf(machine, ""), keys.toSorted());
  assert.equal(keysOf(machine, "w"), ["w", "w/1", "w/2", "wide/1"]);
  assert.equal(keysOf(machine, "w/"), ["w/1", "w/2"]);
  assert.equal(keysOf(machine, "w/2"), ["w/2"]);
  const page = machine.query("list", { key: "w", after: "w", limit: 2 });
  assert.equal([page.entries.map(({ key }) => key), page.more, page.revision], [["w/1", "w/2"], true, 5]);
});

test("the state has limits, and invalid arguments are rejected", () => {
  const machine = createMachine("a", "b");
  assert.throws(() => machine.command("grant", { owner: "", ttlMs: TTL_MS }), /INVALID_ARGUMENT/);
  assert.throws(() => machine.command("grant", { owner: "c", ttlMs: 1 }), /INVALID_ARGUMENT/);
  assert.throws(() => machine.command("put", { owner: "a", key: "x".repeat(513), value: 1 }), /INVALID_ARGUMENT/);
  assert.throws(() => machine.command("put", { owner: "a", key: "k", value: "x".repeat(70_000) }), /TOO_LARGE/);
  assert.throws(() => machine.query("list", { key: "", after: "", limit: 0 }), /INVALID_ARGUMENT/);
  for (let i = 0; i < 1_000; i++) machine.command("put", { owner: "a", key: `k/${i}`, value: i });
  assert.throws(() => machine.command("put", { owner: "a", key: "one more", value: 1 }), /BUSY/);
  assert.ok(machine.command("put", { owner: "a", key: "k/0", value: "again" }));
  const value = new Uint8Array(60_000);
  const fill = (): void => {
    machine.command("grant", { owner: "full", ttlMs: TTL_MS });
    for (let i = 0; i < 1_000; i++) machine.command("put", { owner: "full", key: `full/${i}`, value });
  };
  assert.throws(fill, /BUSY/);
  const filled = keysOf(machine, "full/").length;
  for (const owner of ["a", "full"]) machine.command("revoke", { owner });
  machine.command("put", { owner: "b", key: "k", value });
  machine.command("delete", { owner: "b", key: "k" });
  assert.equal(keysOf(machine, ""), []);
  // Deleted keys do not count.
  assert.throws(fill, /BUSY/);
  assert.ok(keysOf(machine, "full/").length >= filled);
});

test.run();
