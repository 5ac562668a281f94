/** Groups of jobs: their turns, their limits, and ordered jobs. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import type { JobLimits, QueueLimits } from "../../../src/features/queue/records.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { EMPTY, TestQueues, VISIBILITY_TIMEOUT_MS, WITHOUT_LIMITS } from "./test-queues.ts";

const test = suite("queue: groups");

/** The first letter of an id is the group of its job, and "-" stands for none. */
class Groups extends TestQueues {
  add(ids: string, options: Parameters<TestQueues["pushWith"]>[1] = {}): void {
    for (const id of ids.split(" ")) this.pushWith(id, { ...(id[0] !== "-" && { group: id[0] }), ...options });
  }

  setLimits(limits: QueueLimits): void {
    this.command("setLimits", { queue: "q", limits });
  }

  setGroupLimits(group: string, limits: JobLimits | null): void {
    this.command("setGroupLimits", { queue: "q", group, limits });
  }
}

const idsOf = (jobs: readonly AssignedJob[]): string => jobs.map(({ id }) => id).join(" ");
const ORDERED = { ordered: true };

test("groups and the jobs without one take turns, and a priority counts only within a group", () => {
  const machine = new Groups();
  machine.add("a1 a2 a3 -1 -2", { priority: 9 });
  machine.add("b1 b2 b3 b4 a0");
  assert.is(machine.runAll().join(" "), "a0 -1 b1 a1 -2 b2 a2 b3 a3 b4");
});

test("a group that has emptied gets its next turn after the others", () => {
  const machine = new Groups();
  machine.add("a1 b1 b2 c1");
  machine.ack(machine.takeReady("t"));
  machine.add("a2");
  assert.is(machine.runAll().join(" "), "b1 c1 a2 b2");
});

test("a group at its concurrency holds up no other, and goes on however its attempt ends", () => {
  const ends: Record<string, (machine: Groups, job: AssignedJob) => unknown> = {
    completed: (machine, job) => machine.ack(job),
    "back-off": (machine, job) => machine.nack(job, 5_000),
    postponed: (machine, job) => machine.moveToDelayed(job, 5_000),
    failed: (machine, job) => machine.command("nack", { ...machine.taken(job), delayMs: 0, isUnrecoverable: true }),
    stalled: (machine) => machine.advance(VISIBILITY_TIMEOUT_MS),
  };
  for (const [name, end] of Object.entries(ends)) {
    for (const limits of [{ group: { concurrency: 1 } }, { concurrency: 1 }]) {
      const machine = new Groups();
      machine.setLimits(limits);
      machine.add("a1 a2");
      const first = machine.takeReady("1");
      assert.equal([machine.take("idle"), machine.offeredJobs()], [null, 0]);
      assert.is(machine.job("a2")?.waitingFor, "group" in limits ? "group-concurrency" : "queue-concurrency");
      end(machine, first);
      assert.is(machine.offeredJobs(), 1, name);
      const { id, attempt } = machine.takeReady("idle");
      assert.equal([id, attempt], ["a2", 1], name);
    }
  }
});

test("a group has the default limits except for its own, and jobs without a group have only those of the queue", () => {
  const machine = new Groups();
  machine.setLimits({ concurrency: 9, group: { concurrency: 1, rateLimit: { limit: 2, windowMs: 1_000 } } });
  machine.setGroupLimits("b", { concurrency: 5 });
  machine.setGroupLimits("c", { concurrency: null, rateLimit: null });
  machine.setGroupLimits("d", { concurrency: 0 });
  machine.add("a1 a2 b1 b2 b3 c1 c2 c3 d1 -1 -2 -3 -4");
  assert.is(idsOf(machine.takeAll()), "a1 b1 c1 -1 b2 c2 -2 c3 -3");
  assert.equal(
    ["a2", "b3", "d1", "-4"].map((id) => machine.job(id)?.waitingFor),
    ["group-concurrency", "group-rate-limit", "group-concurrency", "queue-concurrency"],
  );
  machine.setGroupLimits("d", null);
  machine.setLimits(WITHOUT_LIMITS);
  assert.is(idsOf(machine.takeAll()), "-4 d1 a2 b3");
});

for (const owner of ["queue", "group"] as const) {
  const limited = (limit: number, windowMs: number): Groups => {
    const machine = new Groups();
    machine.setLimits(
      owner === "queue" ? { rateLimit: { limit, windowMs } } : { group: { rateLimit: { limit, windowMs } } },
    );
    return machine;
  };

  test(`no period has more starts than the rate limit of a ${owner}, and a backlog uses nine tenths of it`, () => {
    const machine = limited(50, 1_000);
    const starts: number[] = [];
    for (let i = 0; machine.nowMs < 5_000; i++) {
      machine.add(`a${i}`);
      starts.push(...machine.runAll().map(() => machine.nowMs));
      machine.advance(7);
    }
    assert.ok(starts.every((atMs, i) => atMs - (starts[i - 50] ?? -2_000) > 1_000));
    assert.ok(starts.length >= 0.9 * 250, `${starts.length} starts`);
  });

  test(`the rate limit of a ${owner} outlasts its last job, wakes an idle consumer, and counts each attempt`, () => {
    const machine = limited(2, 500);
    machine.add("a1");
    machine.nack(machine.takeReady("1"));
    machine.runAll();
    machine.add("a2");
    machine.advance(500);
    assert.equal([machine.take("idle"), machine.job("a2")?.waitingFor], [null, `${owner}-rate-limit`]);
    assert.is(machine.offeredJobs(), 0);
    machine.advance(1);
    assert.equal([machine.offeredJobs(), machine.job("a2")?.waitingFor], [1, "worker"]);
    assert.is(machine.takeReady("idle").attempt, 1);
  });
}

test("limits that change apply at once to more groups than one command updates", () => {
  const machine = new Groups();
  const groups = Array.from({ length: 2_500 }, (_, i) => `${9_999 - i}`);
  for (const group of groups) machine.pushWith(group, { group, maxJobs: 9_999 });
  machine.setLimits({ group: { concurrency: 0 } });
  assert.is(machine.take("idle"), null);
  machine.advance(0);
  assert.is(machine.take("idle"), null);
  assert.is(machine.offeredJobs(), 0);
  machine.setLimits(WITHOUT_LIMITS);
  machine.advance(0);
  assert.equal([machine.offeredJobs(), machine.runAll().length], [groups.length, groups.length]);
});

test("an empty group takes no memory once its starts have expired, and all delayed jobs have one timer", () => {
  const machine = new Groups();
  machine.setLimits({ group: { rateLimit: { limit: 5, windowMs: 500 } } });
  for (const [i, id] of ["a1", "b1", "c1"].entries()) machine.add(id, { delayMs: 300 - 100 * i });
  assert.equal([machine.timers, machine.ids("delayed", 1)], [1, ["c1", "b1", "a1"]]);
  machine.advance(300);
  assert.equal(machine.runAll(), ["c1", "b1", "a1"]);
  machine.advance(25 * 3_600_000);
  assert.equal([machine.query("groups", { queue: "q", after: "", limit: 9 }), machine.timers], [[], 0]);
});

test("an ordered job holds up its group through a back-off, a stall and a return, and no other group", () => {
  const machine = new Groups();
  machine.add("a1 a2 a3 b1", { ...ORDERED, attempts: 9 });
  const [first, other] = machine.takeAll() as [AssignedJob, AssignedJob];
  assert.equal([first.id, other.id, machine.job("a2")?.waitingFor], ["a1", "b1", "earlier-job"]);
  machine.ack(other);
  machine.nack(first, 100);
  assert.equal(machine.takeAll(), []);
  machine.advance(100);
  assert.is(idsOf(machine.takeAll()), "a1");
  machine.advance(VISIBILITY_TIMEOUT_MS);
  assert.is(machine.takeReady("leaves").id, "a1");
  machine.giveBack("leaves");
  assert.equal(machine.runAll(), ["a1", "a2", "a3"]);
});

test("an ordered group goes on after a job has failed for good or is removed, and a retry goes to its end", () => {
  const machine = new Groups();
  machine.add("-1 -2 -3", { ...ORDERED, attempts: 1 });
  machine.add("-4", { ...ORDERED, delayMs: 100 });
  machine.add("-5", { ...ORDERED, priority: 0 });
  machine.nack(machine.takeReady("1"));
  machine.remove("-2");
  machine.retry("-1");
  assert.equal(machine.runAll(), ["-3"]);
  machine.advance(100);
  assert.equal([machine.runAll(), machine.counts()], [["-4", "-5", "-1"], EMPTY]);
});

test("debouncing does not move a job in front of an ordered job that runs", () => {
  const machine = new Groups();
  const deduplication = { id: "d", replace: true };
  machine.add("a1", { deduplication, delayMs: 100 });
  machine.add("b1", ORDERED);
  machine.takeReady("1");
  machine.add("b2", { ...ORDERED, deduplication });
  assert.equal([machine.takeReady("2").group, machine.job("b2")], ["a", null]);
});

test("a group is listed for as long as a job of it is kept, also after a restart", async () => {
  const machine = new Groups();
  const listed = (prefix = "", after = "") =>
    machine.query("groups", { queue: "q", prefix, after, limit: 9 }).map(({ id }) => id);
  for (const id of ["a1", "a2", "c1"]) machine.add(id);
  machine.add("d1", { removeOnComplete: { count: 0 } });
  machine.runAll();
  machine.add("b1", { attempts: 1 });
  machine.nack(machine.takeReady("1"));
  await machine.restart();
  assert.equal([listed(), listed("b"), listed("", "a")], [["a", "b", "c"], ["b"], ["b", "c"]]);
  machine.add("c2");
  machine.remove("a1");
  assert.equal([listed(), machine.query("summary", { queue: "q" }).groups], [["a", "b", "c"], 3]);
  for (const id of ["a2", "b1", "c1"]) machine.remove(id);
  assert.equal(listed(), ["c"]);
});

test.virtual("groups and their jobs are listed in pages, and drain removes only what was asked for", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("q");
  await queue.setLimits({ group: { concurrency: 1 } });
  await queue.pushBulk(
    Array.from({ length: 3_000 }, (_, data) => ({ data, group: data % 3, ordered: data % 2 === 0 })),
  );
  await queue.push(-1, { group: "0_\n", delayMs: 60_000 });
  await queue.schedule("often", 0, { everyMs: 1e12, group: 1 });
  const active = await queue.take();
  const [first, second] = await queue.getGroups({ limit: 2 });
  const counts = { waiting: 999, delayed: 0, "waiting-children": 0, active: 1 };
  const limits = { concurrency: 1, rateLimit: null };
  assert.equal(first, {
    id: "0",
    counts,
    limits,
    ownLimits: {},
    limitedBy: "concurrency",
    isPaused: false,
    resumesAt: null,
  });
  assert.equal(
    (await queue.getGroups({ after: `${second?.id}` })).map(({ id }) => id),
    ["1", "2"],
  );
  assert.equal(
    (await queue.getGroups({ prefix: "0" })).map(({ id }) => id),
    ["0", "0_\n"],
  );
  const [delayed] = await queue.getJobs({ state: "delayed" });
  assert.equal(await queue.getJobs({ state: "delayed", after: `${delayed?.cursor}` }), []);
  assert.is((await queue.getJobs({ state: "waiting", group: 1, limit: Number.POSITIVE_INFINITY })).length, 1_000);
  assert.is(await queue.drain({ group: 1, states: UNSTARTED }), 1_000);
  const [removed, late] = await Promise.all([queue.drain({ states: UNSTARTED }), queue.push(5)]);
  assert.equal(
    [removed, (await queue.getJob(late))?.state, (await queue.getSchedules()).length],
    [2_000, "waiting", 1],
  );
  await active.ack();
  assert.equal([await queue.drain({ states: ["completed"] }), await queue.getJob(active.id)], [1, null]);
  assert.equal(await queue.getLimits(), { group: { concurrency: 1 } });
  const invalid = [
    queue.drain({ states: ["active" as never] }),
    queue.drain({ group: undefined as never, states: UNSTARTED }),
    queue.setLimits({ concurrency: -1 }),
    queue.setLimits({ rateLimit: { max: 5, duration: 1_000 } as never }),
    queue.setGroupLimits("", null),
    queue.push(0, { group: "" }),
  ];
  assert.equal(await Promise.all(invalid.map(codeOf)), Array(6).fill("INVALID_ARGUMENT"));
});

test.virtual("a call changes only the limits that it names, also if two clients call at the same time", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const [web, worker] = [cluster.client.queue("mails"), (await cluster.connect()).queue("mails")];
  const rateLimit = { limit: 10, windowMs: 60_000 };
  const ownLimits = async () => (await web.getGroups()).map((group) => group.ownLimits);
  await Promise.all([
    web.setLimits({ rateLimit, group: { concurrency: 2 } }),
    worker.setLimits({ concurrency: 5, group: { rateLimit } }),
    web.setGroupLimits("a", { rateLimit: null }),
    worker.setGroupLimits("a", { concurrency: 7 }),
  ]);
  assert.equal(await web.getLimits(), { concurrency: 5, rateLimit, group: { concurrency: 2, rateLimit } });
  assert.equal(await ownLimits(), [{ concurrency: 7, rateLimit: null }]);
  await web.setLimits({ concurrency: undefined, rateLimit: null, group: { concurrency: null } });
  assert.equal(await web.getLimits(), { concurrency: 5, group: { rateLimit } });
  await web.setGroupLimits("a", null);
  assert.equal(await ownLimits(), []);
});

test.virtual("a call that does not name what it changes is rejected with a remedy", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("mails");
  for (const [call, message] of [
    [() => queue.setLimits({}), /names no limit.*concurrency: null/],
    [() => queue.setLimits({ concurrency: undefined, group: {} }), /names no limit/],
    [() => queue.setLimits({ group: { rateLimit: { max: 1, windowMs: 1 } as never } }), /Did you mean "limit"/],
    [() => queue.setGroupLimits("a", {}), /setGroupLimits\(group, null\)/],
    [() => queue.setGroupLimits("a", undefined as never), /must be an object/],
    [() => queue.drain(undefined as never), /needs their states/],
    [() => queue.drain({ group: "a" } as never), /needs their states/],
    [() => queue.drain({ states: [] }), /needs their states/],
    [() => queue.retryAll({ name: undefined as never }), /To select all names, leave it out/],
  ] as const) {
    assert.match(await call().then(String, String), message);
  }
});

test.run();
