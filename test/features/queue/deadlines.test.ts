/** The jobs of one `take` share a timer, and each of them still expires at its own time. */

import * as assert from "uvu/assert";
import { consumerOf } from "../../../src/features/queue/protocol.ts";
import { MAX_FIRED_PER_KIND } from "../../../src/machine/deadlines.ts";
import { openQueue, TAKE } from "../../history/scripts/queues.ts";
import { ScriptedLog, times } from "../../history/scripts/scripted-log.ts";
import { suite } from "../../support/suite.ts";
import { TAKE_OPTIONS, TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = suite("queue: deadlines");

const HALF_MS = VISIBILITY_TIMEOUT_MS / 2;

/** Takes jobs with one command. A second call with the same consumer repeats the request. */
function take(machine: TestQueues, count: number, consumer = "worker") {
  const { jobs } = machine.command("take", { ...TAKE_OPTIONS, queue: "q", consumer, count });
  return jobs.map(({ id, serial, token }, i) => ({ queue: "q", id, serial, token, consumer: consumerOf(consumer, i) }));
}

function withJobs(ids: string, batchSize?: number): TestQueues {
  const machine = new TestQueues(batchSize);
  for (const id of ids) machine.pushWith(id, { attempts: 5 });
  return machine;
}

test("the jobs of a take have one timer, which is cleared with the last of them", () => {
  const machine = withJobs("abc");
  const jobs = take(machine, 3);
  const timers = jobs.map(({ queue, consumer }) => {
    const before = machine.timers;
    machine.command("giveBack", { queue, consumer });
    return before;
  });
  assert.equal([...timers, machine.timers], [1, 1, 1, 0]);
});

test("a shared timer spares the jobs that were extended, or taken again, also after a snapshot", async () => {
  const machine = withJobs("abcde");
  const [, extended, returned, cancelled] = take(machine, 5);
  machine.advance(HALF_MS);
  machine.command("extend", extended);
  machine.command("giveBack", { queue: "q", consumer: returned.consumer });
  take(machine, 1, "other");
  machine.cancel(cancelled.id);
  await machine.restart();
  machine.advance(HALF_MS - 1);
  assert.is(machine.counts().active, 5);
  machine.advance(1);
  assert.equal([machine.ids("active"), machine.ids("waiting"), machine.ids("failed")], [["b", "c"], ["a", "e"], ["d"]]);
  machine.advance(HALF_MS);
  assert.equal(machine.ids("active"), []);
});

test("a repeated take restarts the timeout of its jobs", () => {
  const machine = withJobs("abc");
  take(machine, 2);
  machine.advance(HALF_MS);
  take(machine, 3);
  assert.equal(machine.advance(VISIBILITY_TIMEOUT_MS - 1), []);
  machine.advance(1);
  assert.equal([machine.ids("waiting"), machine.timers], [["a", "b", "c"], 0]);
});

test("a shared timer fires again if its jobs exceed one batch", () => {
  const machine = withJobs("abcdef", 4);
  take(machine, 6);
  machine.advance(VISIBILITY_TIMEOUT_MS, 1);
  assert.ok(machine.counts().active > 0 && machine.counts().waiting > 0);
  machine.advance(0);
  assert.equal([machine.ids("waiting"), machine.timers], [[..."abcdef"], 0]);
});

test("the active jobs of cluster version 1 keep their own timers", () => {
  const machine = withJobs("abc");
  machine.version = 1;
  const [{ queue, consumer }] = take(machine, 3);
  assert.is(machine.timers, 3);
  machine.version = 2;
  machine.command("giveBack", { queue, consumer });
  assert.is(machine.advance(VISIBILITY_TIMEOUT_MS).length, 2);
  assert.is(machine.counts().active, 0);
});

test("one tick expires a bounded number of jobs, although few timers are due", async () => {
  await ScriptedLog.record("ticks", async (log) => {
    const { queue, call, push, take } = openQueue(log, "q");
    log.setQuota(100_000_000);
    times(12, () => {
      push(...times(100, () => ({})));
      take(100);
    });
    const active = [TAKE.visibilityTimeoutMs + 1, 1, 1].map((ms) => {
      log.tick(ms);
      return call("counts", { queue })?.active;
    });
    assert.equal(active, [1_200 - MAX_FIRED_PER_KIND, 1_200 - 2 * MAX_FIRED_PER_KIND, 0]);
  });
});

test("the state does not grow when a job gets a timer of its own, whatever its queue and id are", async () => {
  await ScriptedLog.record("sizes", async (log) => {
    for (const name of ["q", "q".repeat(500), "語", "語".repeat(500)]) {
      const { call, push, take } = openQueue(log, name);
      push({ id: name }, { id: "other" });
      const [job] = take(2);
      const before = log.state.stateBytes;
      assert.is(call("extend", job), "extended");
      assert.ok(log.state.stateBytes <= before, `${log.state.stateBytes - before} bytes more for ${name}`);
    }
  });
});

test.run();
