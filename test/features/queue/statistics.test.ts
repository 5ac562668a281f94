/** The statistics of queues, and the metrics and the overview that follow from them. */

import * as assert from "uvu/assert";
import { sumOf } from "../../../src/features/queue/machine/overview.ts";
import type { NewJob } from "../../../src/features/queue/machine/producers.ts";
import { patternOf } from "../../../src/features/queue/machine/reasons.ts";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import { JOB_STATES, type JobLimits } from "../../../src/features/queue/records.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { suite } from "../../support/suite.ts";
import { quotaForHistory } from "../test-machine.ts";
import { TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = suite("queue: statistics");
const HOUR_MS = 3_600_000;
const REMOVED = { removeOnComplete: { count: 0 }, removeOnFail: { count: 0 } };

const metricsOf = (machine: TestQueues, name: string): unknown[] =>
  Object.entries(machine.metrics).flatMap(([key, value]) => (key.startsWith(`conclave_queue_${name}`) ? [value] : []));

function complete(machine: TestQueues, count: number): void {
  for (let i = 0; i < count; i++) machine.pushWith(`${machine.nowMs} ${i}`, REMOVED);
  machine.runAll();
}

test("the metrics count the jobs of each queue by state, and say since when the oldest one waits", () => {
  const machine = new TestQueues();
  const metrics = (queue = "q") => ({
    oldest: machine.metrics[`conclave_queue_oldest_waiting_job_timestamp_seconds ${queue}`],
    counts: JOB_STATES.map((state) => machine.metrics[`conclave_queue_jobs ${queue} ${state}`]),
  });
  assert.equal(machine.metrics, {});
  machine.timeMs = 1_000;
  machine.push("a", 0, "other");
  machine.push("a");
  machine.timeMs = 2_000;
  machine.push("b");
  machine.push("c", 500);
  assert.equal(metrics(), { oldest: 1, counts: [2, 1, 0, 0, 0, 0] });
  machine.take("t1");
  assert.equal(metrics(), { oldest: 2, counts: [1, 1, 0, 1, 0, 0] });
  assert.equal(metrics("other"), { oldest: 1, counts: [1, 0, 0, 0, 0, 0] });
  machine.timeMs = 3_000;
  machine.giveBack("t1");
  assert.is(metrics().oldest, 1, "a job that was returned has waited before");
  machine.nack(machine.takeReady("t3"));
  assert.is(metrics().oldest, 2, "a job that has failed waits from then on");
  machine.takeReady("t4");
  machine.nack(machine.takeReady("t5"));
  assert.equal(metrics(), { oldest: undefined, counts: [0, 1, 0, 1, 0, 1] });
  machine.command("pause", { queue: "q" });
  assert.equal(metricsOf(machine, "paused"), [0, 1]);
});

test("the counters have each end by its cause, also of jobs that are not kept, and survive a restart", async () => {
  const machine = new TestQueues();
  complete(machine, 3);
  machine.pushWith("fails", REMOVED);
  for (const consumer of ["1", "2"]) machine.nack(machine.takeReady(consumer));
  machine.pushWith("stalls", REMOVED);
  for (const consumer of ["3", "4"]) {
    machine.extend(machine.takeReady(consumer));
    machine.advance(VISIBILITY_TIMEOUT_MS);
  }
  machine.push("cancelled");
  machine.command("cancel", { queue: "q", id: "cancelled" });
  await machine.restart();
  assert.equal(
    ["completed_jobs", "failed_jobs", "retried_attempts"].map((name) => metricsOf(machine, name)),
    [[3], [1, 0, 1, 0, 1], [2]],
  );
  assert.equal(machine.query("overview", { limit: 1 }).recent, [{ name: "q", ends: [3, 2, 2] }]);
});

test("failed jobs that are evicted between two commands are counted for their queue", () => {
  const machine = new TestQueues();
  machine.pushWith("a", { attempts: 1 });
  machine.nack(machine.takeReady("1"));
  machine.quota = quotaForHistory(0);
  machine.trim();
  assert.equal(metricsOf(machine, "evicted"), [1]);
});

test("the series have each job in the step in which it has ended, and move on without commands", () => {
  const machine = new TestQueues();
  const completed = (scale: "recent" | "hour") =>
    machine.query("overview", { limit: 1 }).queues[0]?.activity?.[scale].map(([count]) => count) ?? [];
  complete(machine, 2);
  machine.advance(20_000);
  complete(machine, 3);
  complete(machine, 1);
  assert.equal(completed("recent"), [...new Array(27).fill(0), 2, 0, 4]);
  machine.advance(280_000);
  assert.equal(completed("recent"), [0, 4, ...new Array(28).fill(0)]);
  complete(machine, 1);
  assert.equal(completed("hour"), [...new Array(54).fill(0), 6, 0, 0, 0, 0, 1]);
  machine.advance(1_000 * HOUR_MS);
  assert.equal(completed("hour"), [], "the queue is no longer listed");
  complete(machine, 1);
  assert.equal(completed("hour"), [...new Array(59).fill(0), 1]);
});

test("100 queues have a label, the others share one, and only an empty and idle queue gives its label up", () => {
  const machine = new TestQueues();
  for (let i = 0; i < 150; i++) machine.push("a", 0, `q${i}`);
  machine.push("a", 0, "(other)");
  machine.pushWith("a", { attempts: 1 });
  machine.nack(machine.takeReady("1"));
  const waiting = (queue: string) => machine.metrics[`conclave_queue_jobs ${queue} waiting`];
  assert.equal([metricsOf(machine, "paused").length, waiting("q99"), waiting("(other)")], [101, 1, 51]);
  const { queues, queueCount, others } = machine.query("overview", { limit: 3 });
  assert.equal([queues.map(({ name }) => name), queueCount], [["q", "(other)", "q0"], 152]);
  assert.equal([queues[0]?.activity, sumOf(others?.recent ?? [])], [null, [0, 1, 0]]);

  machine.command("remove", { queue: "q7", id: "a", scope: "job" });
  machine.advance(HOUR_MS / 2);
  machine.push("b", 0, "q120");
  assert.equal([waiting("q7"), waiting("q120")], [0, undefined]);
  machine.advance(HOUR_MS / 2);
  for (const queue of ["q120", "q121"]) machine.push("c", 0, queue);
  assert.equal([waiting("q7"), waiting("q8"), waiting("q120"), waiting("q121")], [undefined, 1, 3, undefined]);
});

test.virtual("a client reads the metrics of queues from the leader, also after the leader has changed", async () => {
  await using cluster = await testCluster();
  await cluster.client.queue("mails").push(1);
  await cluster.kill((await cluster.leader()).id);
  await cluster.client.queue("mails").push(2);
  const text = await cluster.client.cluster.metrics();
  assert.match(text, /^conclave_server_is_leader 1$/m);
  assert.match(text, /^conclave_queue_jobs\{queue="mails",state="waiting"\} 2$/m);
});

test("a delayed job does not count as waiting, and its wait starts when its delay ends", () => {
  const machine = new TestQueues();
  machine.timeMs = 0;
  machine.push("a", HOUR_MS);
  assert.equal(metricsOf(machine, "oldest"), []);
  machine.timeMs = HOUR_MS;
  machine.advance(HOUR_MS);
  assert.equal(metricsOf(machine, "oldest"), [HOUR_MS / 1_000]);
});

const OF_GROUP = { queue: "q", group: "g" };
const limitGroup = (machine: TestQueues, limits: JobLimits) =>
  machine.command("setGroupLimits", { ...OF_GROUP, limits });

/** Each function keeps the second of two jobs from starting, and returns a function that lets it start. */
const OBSTACLES: Record<
  string,
  readonly [Partial<NewJob>, (machine: TestQueues, first: AssignedJob) => () => unknown]
> = {
  "an earlier ordered job": [{ ordered: true }, (machine, first) => () => machine.ack(first)],
  "a pause of its queue": [
    {},
    (machine) => {
      machine.command("pause", { queue: "q", durationMs: 2 * HOUR_MS });
      return () => machine.advance(HOUR_MS);
    },
  ],
  "a concurrency of 0 for its queue": [
    {},
    (machine) => {
      machine.command("setLimits", { queue: "q", limits: { concurrency: 0 } });
      return () => machine.command("setLimits", { queue: "q", limits: { concurrency: 5 } });
    },
  ],
  "a pause of its group": [
    {},
    (machine) => {
      machine.command("pause", OF_GROUP);
      return () => machine.command("resume", OF_GROUP);
    },
  ],
  "the concurrency of its group": [
    {},
    (machine, first) => {
      limitGroup(machine, { concurrency: 1 });
      return () => machine.ack(first);
    },
  ],
  "the rate limit of its group": [
    {},
    (machine) => {
      limitGroup(machine, { rateLimit: { limit: 1, windowMs: 1.5 * HOUR_MS } });
      machine.pushWith("next", { group: "g" });
      machine.ack(machine.takeReady("2"));
      return () => machine.advance(HOUR_MS);
    },
  ],
};

/** Adds two jobs of a group at the time 0, and takes the first for a long time. */
function startFirstOfTwo(machine: TestQueues, options: Partial<NewJob>): AssignedJob {
  machine.timeMs = 0;
  for (const id of ["first", "second"]) machine.pushWith(id, { group: "g", ...options });
  const first = machine.takeReady("1");
  machine.command("extend", { ...machine.taken(first), durationMs: 24 * HOUR_MS });
  return first;
}

for (const [obstacle, [options, block]] of Object.entries(OBSTACLES)) {
  test(`the longest wait leaves out the time in which a job is held up by ${obstacle}`, async () => {
    const machine = new TestQueues();
    const release = block(machine, startFirstOfTwo(machine, options));
    machine.pass(HOUR_MS, HOUR_MS);
    assert.equal(metricsOf(machine, "oldest"), []);
    release();
    machine.pass(HOUR_MS, HOUR_MS);
    machine.pushWith("third", { group: "g" });
    await machine.restart();
    assert.equal(metricsOf(machine, "oldest"), [HOUR_MS / 1_000]);
  });
}

test("a job that was behind an ordered job waits from its release, although other jobs of its group could start", () => {
  const machine = new TestQueues();
  const first = startFirstOfTwo(machine, { ordered: true });
  machine.timeMs = 1_000;
  machine.pushWith("unordered", { group: "g" });
  machine.timeMs = 2_000;
  machine.pushWith("urgent", { group: "g", priority: 1 });
  assert.equal(metricsOf(machine, "oldest"), [1]);
  machine.timeMs = 3_000;
  machine.remove("unordered");
  machine.ack(first);
  assert.equal(metricsOf(machine, "oldest"), [2]);
});

test("the longest wait counts a backlog behind the queue's own limit, and is not hidden by many paused groups", () => {
  const machine = new TestQueues();
  for (let i = 0; i < 1_100; i++) {
    machine.command("pause", { queue: "q", group: `${i}` });
    machine.pushWith(`${i}`, { group: `${i}`, maxJobs: 2_000 });
  }
  machine.command("setLimits", { queue: "q", limits: { concurrency: 1 } });
  startFirstOfTwo(machine, { maxJobs: 2_000 } as Partial<NewJob>);
  assert.equal(metricsOf(machine, "oldest"), [0]);
});

test("the pattern of a reason has neither ids nor numbers, but keeps a status of HTTP and the name of a property", () => {
  const kept = ["Request failed with status code 503", "HTTP 404", "undefined (reading 'name')", "Größe 太大"];
  assert.equal(kept.map(patternOf), kept);
  const patterns = {
    "Order 4ed322cb-6634-406b not found after 1.5 s.": "Order * not found after * s.",
    "no mailbox for <ann@example.org>": "no mailbox for <*>",
    "connect ECONNREFUSED 10.0.0.7:5432": "connect ECONNREFUSED *:*",
    "invalid code 50312\n\tat line 3\n": "invalid code * at line *",
    'the child job "abc" in the queue "q" has failed': 'the child job "*" in the queue "q" has failed',
  };
  assert.equal(Object.keys(patterns).map(patternOf), Object.values(patterns));
});

test.run();
