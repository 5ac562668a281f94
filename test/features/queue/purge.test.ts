/** `purge` erases one group of a queue. */

import * as assert from "uvu/assert";
import type { PurgePosition } from "../../../src/features/queue/machine/purge.ts";
import type { Job, PurgeOptions, Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { outcomeOf } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { startRelease } from "../one-node.ts";
import { readAll, slowly, tokensOf } from "./stream-sources.ts";
import { TestQueues } from "./test-queues.ts";

const test = virtualSuite("queue: purge");
const ACME = { group: "acme" };
const QUOTA_BYTES = 4 * 1024 * 1024;
const HOUR_MS = 3_600_000;

async function start(options: Parameters<typeof testCluster>[0] = {}) {
  const cluster = await testCluster({ nodes: 1, onEvent() {}, ...options });
  const queue = cluster.client.queue<unknown>("hooks");
  return { cluster, queue, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

const groupsOf = async (queue: Queue<unknown>): Promise<string[]> => (await queue.getGroups()).map(({ id }) => id);

/** Returns a workflow that books something, and then waits for a message. */
const booking = (events: string[]) => async (job: Job<unknown>) => {
  await job.step("book", () => void events.push(`book ${job.id}`), { undo: () => void events.push(`undo ${job.id}`) });
  await job.receive("approval");
};

const whenCancelling = (queue: Queue<unknown>, id: string) =>
  eventually(`the cancellation of job ${id}`, async () => (await queue.getJob(id))?.isCancelling);

const whenSuspended = (queue: Queue<unknown>, id: string) =>
  eventually(`job ${id}`, async () => (await queue.getJob(id))?.waitingFor === "message");

test("a purge erases the jobs in all states, the schedules, the limits and the pause of only its group", async () => {
  await using scene = await start();
  const { queue } = scene;
  for (const group of ["acme", "other"]) {
    const push = (id: string, options = {}) => queue.push(0, { id: `${group} ${id}`, group, ...options });
    await push("completed", { deduplication: { id: group, ttlMs: HOUR_MS } });
    const job = await queue.take();
    await job.log("a line");
    await job.ack();
    await push("not kept", { removeOnComplete: true });
    await (await queue.take()).ack({ result: "a result" });
    await push("failed");
    await (await queue.take()).nack({ unrecoverable: true });
    await queue.pause({ group });
    await Promise.all([
      push("waiting"),
      push("delayed", { delayMs: HOUR_MS }),
      push("parent", { children: [{ data: 0 }] }),
    ]);
    await queue.schedule(group, 0, { everyMs: HOUR_MS, group });
    await queue.setGroupLimits(group, { concurrency: 3 });
  }
  assert.is(await queue.purge(ACME), 6);
  const counts = { waiting: 2, delayed: 1, "waiting-children": 1, active: 0, completed: 1, failed: 1 };
  assert.equal(await queue.getJobCounts(), counts);
  assert.equal([await groupsOf(queue), (await queue.getSchedules()).map(({ id }) => id)], [["other"], ["other"]]);
  assert.is(await codeOf(queue.result("acme not kept")), "JOB_NOT_FOUND");
  assert.is(await queue.result("other not kept"), "a result");
  assert.is(await queue.getDeduplicationJobId("acme"), null);
  assert.is(await queue.getDeduplicationJobId("other"), "other completed");
  assert.is(await queue.purge(ACME), 0);
});

test("a purge waits until an active job has stopped, and starts no job behind it", async () => {
  await using scene = await start();
  const { queue } = scene;
  const events: string[] = [];
  const mayStop = Promise.withResolvers<void>();
  await queue.pushBulk(["1", "2"].map((id) => ({ data: 0, id, ...ACME, orderKey: "k" })));
  const run = async (job: Job<unknown>) => {
    events.push(`start ${job.id}`);
    if (job.group !== "acme") return;
    await mayStop.promise;
    job.signal.throwIfAborted();
  };
  queue.work(run, { concurrency: 2, onError() {} });
  await eventually("the first job", () => events.length > 0);
  const purging = queue.purge(ACME).finally(() => events.push("purged"));
  await whenCancelling(queue, "1");
  await queue.push(0, { id: "late", ...ACME });
  await queue.result(await queue.push(0, { id: "other" }));
  mayStop.resolve();
  assert.is(await purging, 3);
  assert.equal(events, ["start 1", "start other", "purged"]);
});

test("a purge undoes the steps of a paused group, and without a worker it times out and can be repeated", async () => {
  await using scene = await start();
  const { queue } = scene;
  const events: string[] = [];
  const worker = queue.work(booking(events));
  await whenSuspended(queue, await queue.push(0, { id: "1", ...ACME }));
  await worker.close();
  await queue.push(0, { id: "2", ...ACME });
  await Promise.all([queue.pause(ACME), queue.setGroupLimits("acme", { concurrency: 0 })]);
  const error = await queue.purge({ ...ACME, timeoutMs: 5_000 }).catch((thrown) => thrown);
  assert.match(`${error.code} ${error.message}`, /^TIMEOUT .*undos need a worker.*again/);
  assert.is(await codeOf(queue.purge({ ...ACME, signal: AbortSignal.abort() })), "ABORTED");
  const purging = queue.purge(ACME);
  queue.work(booking(events), { onError() {} });
  assert.equal([await purging, events, await groupsOf(queue)], [1, ["book 1", "undo 1"], []]);
});

test("a purge that waits for an undo ends the pause that an aborted purge has left", async () => {
  await using scene = await start();
  const { queue } = scene;
  const events: string[] = [];
  const worker = queue.work(booking(events));
  await whenSuspended(queue, await queue.push(0, { id: "1", ...ACME }));
  await worker.close();
  const purging = queue.purge(ACME);
  await eventually("the wait for the undo", async () => (await queue.getJob("1"))?.waitingFor === "worker");
  const second = new AbortController();
  const aborted = queue.purge({ ...ACME, signal: second.signal }).catch(() => {});
  await sleep(0);
  second.abort();
  await aborted;
  assert.is((await queue.getJob("1"))?.waitingFor, "resume");
  queue.work(booking(events), { onError() {} });
  assert.equal([await purging, events, await groupsOf(queue)], [1, ["book 1", "undo 1"], []]);
});

test("a purge erases the streams of active, finished and removed jobs, and ends their readers", async () => {
  await using scene = await start();
  const { queue } = scene;
  const run = async (job: Job<unknown>) => void (await job.stream("answer", slowly(tokensOf(job.data as number))));
  queue.work(run, { onError() {} });
  await queue.result(await queue.push(3, { id: "finished", ...ACME }));
  await queue.result(await queue.push(3, { id: "removed", removeOnComplete: true, ...ACME }));
  const reader = queue.readStreams(await queue.push(10_000, { id: "active", removeOnFail: true, ...ACME }));
  await reader.next();
  const reading = Array.fromAsync(reader).catch(() => {});
  await queue.purge(ACME);
  await reading;
  for (const id of ["finished", "removed", "active"]) assert.is(await codeOf(readAll(queue, id)), "JOB_NOT_FOUND");
});

test("a purge undoes a job that is cancelled in the middle of a step, and a child of `job.child`", async () => {
  await using scene = await start();
  const { queue } = scene;
  const events: string[] = [];
  const mayFinish = Promise.withResolvers<void>();
  const run = async (job: Job<unknown>) => {
    if (job.id === "child") return booking(events)(job);
    if (job.id === "parent") return job.child("book", { data: 0, id: "child" });
    await job.step("slow", () => mayFinish.promise, { undo: () => void events.push("undo slow") });
    return job.receive("approval");
  };
  queue.work(run, { concurrency: 3, onError() {} });
  await queue.pushBulk(["slow", "parent"].map((id) => ({ data: 0, id, ...ACME })));
  await whenSuspended(queue, "child");
  const purging = queue.purge(ACME);
  await whenCancelling(queue, "slow");
  mayFinish.resolve();
  assert.equal([await purging, events.sort()], [3, ["book child", "undo child", "undo slow"]]);
});

test("a purge cancels the children in other queues, and lets a parent of another group fail", async () => {
  await using scene = await start();
  const { cluster, queue } = scene;
  const mails = cluster.client.queue("mails");
  await queue.push(0, { ...ACME, children: [{ data: 0, id: "mail", queue: mails }] });
  await queue.push(0, { id: "report", group: "admin", children: [{ data: 0, ...ACME }] });
  assert.is(await queue.purge(ACME), 2);
  assert.is((await mails.getJob("mail"))?.failureCause, "cancelled");
  assert.is((await queue.getJob("report"))?.failureCause, "child");
});

test("a purge erases the job of a schedule that has moved to another group, and the schedule continues", async () => {
  await using scene = await start();
  const { cluster, queue } = scene;
  await queue.schedule("s", 0, { everyMs: HOUR_MS, ...ACME });
  await cluster.advanceTime(HOUR_MS);
  await queue.schedule("s", 0, { everyMs: HOUR_MS, group: "other" });
  assert.is(await queue.purge(ACME), 1);
  await cluster.advanceTime(HOUR_MS);
  assert.equal([await groupsOf(queue), (await queue.getJobCounts()).waiting], [["other"], 1]);
});

test("a purge outlasts a dead worker and a change of the leader", async () => {
  await using scene = await start({ nodes: 3 });
  const { cluster, queue } = scene;
  const id = await queue.push(0, ACME);
  await (await cluster.connect()).queue("hooks").take({ visibilityTimeoutMs: 5_000 });
  const purging = queue.purge(ACME);
  await whenCancelling(queue, id);
  cluster.kill((await cluster.leader()).id);
  assert.equal([await purging, await groupsOf(queue)], [1, []]);
});

test("a purge without a proper group erases nothing", async () => {
  await using scene = await start();
  const { queue } = scene;
  await queue.pushBulk([{ data: 0 }, { data: 0, ...ACME }]);
  const wrong = [
    undefined,
    null,
    "acme",
    {},
    { grup: "acme" },
    ...[undefined, null, "", Number.NaN, {}].map((group) => ({ group })),
  ];
  for (const options of wrong) assert.is(await codeOf(queue.purge(options as PurgeOptions)), "INVALID_ARGUMENT");
  assert.is(await queue.purge({ group: "acm" }), 0);
  assert.equal([(await queue.getJobCounts()).waiting, await groupsOf(queue)], [2, ["acme"]]);
});

test("in a full queue, keys keep their order, and a purge frees the capacity", async () => {
  await using scene = await start({ config: { diskQuotaBytes: QUOTA_BYTES } });
  const { cluster, queue } = scene;
  await queue.pushBulk([1, 2].map((data) => ({ data, group: "other", orderKey: "k" })));
  await queue.pause(ACME);
  let count = 0;
  while ((await outcomeOf(queue.push("x".repeat(10_000), { ...ACME, orderKey: count }))) === "done") count++;
  for (let i = 0; i < 5; i++) await cluster.client.put(`filler/${i}`, new Uint8Array(QUOTA_BYTES / 5));
  assert.is(await codeOf(queue.push(3, { group: "other", orderKey: "k" })), "QUOTA_EXCEEDED");
  for (const data of [1, 2]) {
    const job = await queue.take();
    assert.equal([job.data, (await queue.getJobs({ state: "active" })).length], [data, 1]);
    await job.ack();
  }
  assert.is(await queue.purge(ACME), count);
  await cluster.client.deletePrefix("filler/");
  await queue.push(3, { group: "other", orderKey: "k" });
});

test("cluster version 1 rejects a purge, and keeps the group", async () => {
  await using node = await startRelease(1);
  const queue = node.client.queue("hooks");
  await queue.push(0, ACME);
  assert.is(await codeOf(queue.purge(ACME)), "MACHINE_INACTIVE");
  assert.equal(await groupsOf(queue), ["acme"]);
});

test("between the commands of a purge, only the other groups start jobs, also after a restart", async () => {
  const machine = new TestQueues(4);
  for (let i = 0; i < 10; i++) {
    machine.pushWith(`a${i}`, { group: "a", orderKey: "k" });
    machine.schedule(machine.timeMs + 60_000, { id: `s${i}`, group: "a" });
  }
  let after: PurgePosition | null = null;
  for (let commands = 0; ; commands++) {
    const response = machine.command("purge", { queue: "q", group: "a", after });
    after = response.next as PurgePosition | null;
    await machine.restart();
    machine.pushWith("b", { group: "b" });
    assert.equal(machine.runAll(), ["b"]);
    if (!response.isDone) continue;
    assert.ok(commands > 5);
    break;
  }
  assert.equal([machine.counts().waiting, machine.query("schedules", { queue: "q" })], [0, []]);
});

test.run();
