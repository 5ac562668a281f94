/** A later release changes the version of a built-in machine, and keeps its state. */

// @deno-in-full

import * as assert from "uvu/assert";
import { locks } from "../../../src/features/lock/machine.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { defineMachine } from "../../../src/machine/typed/definition.ts";
import type { Tables } from "../../../src/machine/typed/tables.ts";
import { TestMachine } from "../../features/test-machine.ts";
import { suite } from "../../support/suite.ts";

const test = suite("typed machine: upgrade");

const copy = (state: Tables, old: Tables): void => state.copyFrom(old);

test("upgraded queues have the same jobs, indexes and size as before", async () => {
  const next = defineMachine({ ...queues, version: 2, upgrade: { from: queues, fill: copy } });
  const [old, upgraded] = [new TestMachine(queues), new TestMachine(next, 1)];
  for (const machine of [old, upgraded]) {
    for (const [id, delayMs] of [
      ["late", 100],
      ["first", 0],
      ["second", 0],
    ] as const) {
      machine.command("push", { queue: "mail", jobs: [{ id, data: id, delayMs }], maxItems: 10, maxBytes: 1_000 });
    }
  }
  upgraded.activate(2);
  assert.equal([upgraded.quotaBytes, upgraded.metrics], [old.quotaBytes, old.metrics]);
  await upgraded.restart();
  for (const machine of [old, upgraded]) machine.advance(100);
  assert.equal([upgraded.quotaBytes, upgraded.metrics], [old.quotaBytes, old.metrics]);
});

test("locks keep their order, leases and fencing tokens through the upgrades of two versions at once", () => {
  type State = ReturnType<typeof locks.state>;
  const second = defineMachine({ ...locks, version: 2, upgrade: { from: locks, fill: copy } });
  const convert = (state: State, old: State): void => {
    state.copyFrom(old);
    for (const row of old.waiting.valuesOf("door")) state.waiting.put("door", { ...row, value: [row.value] });
  };
  const machine = new TestMachine(defineMachine({ ...locks, version: 3, upgrade: { from: second, fill: convert } }), 1);
  for (const owner of ["a", "b", "c"]) {
    machine.command("acquire", { name: "door", owner, permits: 1, value: owner, wait: true }, owner);
  }
  machine.activate(3);
  machine.endLease("a");
  const { holders, waiting } = machine.query("inspect", { name: "door" });
  assert.equal([holders, waiting], [[{ token: 2, value: ["b"] }], 1]);
});

test.run();
