/** A queue can have a schedule for each tenant, and lists its schedules in pages. */

// @heavy

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { listSchedules } from "../../../src/features/queue/caller/named-lists.ts";
import type { GetSchedulesOptions } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { TestQueues } from "./test-queues.ts";

const test = suite("queue: many schedules");

function declare(machine: TestQueues, count: number): string[] {
  const ids = Array.from({ length: count }, (_, i) => `t${count - i}`);
  for (const id of ids) machine.schedule(machine.timeMs + 60_000, { id, group: id });
  return ids.sort();
}

/** Lists the ids as a client does. @param hasPages false for a node of release 0.1.0 */
async function list(machine: TestQueues, options: GetSchedulesOptions, hasPages = true): Promise<string[]> {
  const client = {
    schedules: async (args: never) => machine.query("schedules", args),
    async schedulePage(args: never) {
      if (!hasPages) throw new ConclaveError("MACHINE_INACTIVE", "The node does not know this query.");
      return machine.query("schedulePage", args);
    },
  };
  return (await listSchedules(client as never, "q", options)).map(({ id }) => id);
}

test("only cluster version 1 limits a queue to 1,000 schedules", () => {
  const machine = new TestQueues();
  machine.version = 1;
  declare(machine, 1_000);
  assert.throws(() => declare(machine, 1_001), /BUSY/);
  machine.version = 2;
  declare(machine, 1_001);
  assert.is(machine.query("summary", { queue: "q" }).schedules, 1_001);
});

for (const hasPages of [true, false]) {
  test(`schedules are listed by id, in pages, ${hasPages ? "also after a restart" : "from release 0.1.0"}`, async () => {
    const machine = new TestQueues();
    const ids = declare(machine, 600);
    await machine.restart();
    assert.equal(await list(machine, {}, hasPages), ids);
    assert.equal(await list(machine, { prefix: "t59", limit: 2 }, hasPages), ["t59", "t590"]);
    machine.command("unschedule", { queue: "q", id: "t598" });
    assert.equal(await list(machine, { prefix: "t59", after: "t596" }, hasPages), ["t597", "t599"]);
  });
}

test("a list without a limit is complete or fails, also for a client of release 0.1.0", async () => {
  const machine = new TestQueues();
  const ids = declare(machine, 10_001);
  assert.is(await codeOf(list(machine, {})), "TOO_LARGE");
  assert.throws(() => machine.query("schedules", { queue: "q" }), /TOO_LARGE/);
  assert.equal(await list(machine, { limit: Number.POSITIVE_INFINITY }), ids);
  machine.command("unschedule", { queue: "q", id: "t1" });
  assert.is((await list(machine, {})).length, 10_000);
  assert.is(machine.query("schedules", { queue: "q" }).length, 10_000);
});

test.run();
