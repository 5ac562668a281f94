/** The transitions of jobs, as subscribers and the calls that wait for a job get them. */

import { readFileSync } from "node:fs";
import * as assert from "uvu/assert";
import { MIN_QUOTA_BYTES } from "../../../src/base/limits.ts";
import { MAX_PROGRESS_BYTES } from "../../../src/features/queue/bounds.ts";
import { MAX_TAKE_COUNT } from "../../../src/features/queue/machine/arguments.ts";
import { type QueueChange, TRANSITIONS } from "../../../src/features/queue/transitions.ts";
import type { Queue, QueueEvent } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { countEntries } from "../clients.ts";
import { LIMITS, TestQueues } from "./test-queues.ts";

const test = virtualSuite("queue: events");

const numbers = (length: number) => Array.from({ length }, (_, data) => ({ data }));

test("the reference has the table of transitions", () => {
  const guide = readFileSync(new URL("../../../src/guides/reference/queues.md", import.meta.url), "utf8");
  const cell = (states: readonly (string | null)[] | string): string =>
    typeof states === "string" ? states : states.map((state) => (state === null ? "none" : `\`${state}\``)).join(", ");
  for (const [type, { from, to }] of Object.entries(TRANSITIONS)) {
    assert.match(guide, `| \`${type}\` | ${cell(from)} | ${cell(to)} |`);
  }
});

test("a command that is rejected emits no event, neither at once nor with a later command", () => {
  const machine = new TestQueues();
  machine.push("a");
  const jobs = ["b", "c"].map((id) => ({ id, data: "0", delayMs: 0 }));
  assert.throws(() => machine.command("push", { queue: "q", ...LIMITS, maxJobs: 2, jobs }), /BUSY/);
  machine.push("d");
  assert.equal(machine.events(), ["added a", "added d"]);
});

test("each event has its own progress of the largest size, in changes of a bounded size", () => {
  const machine = new TestQueues();
  for (let i = 0; i < MAX_TAKE_COUNT; i++) machine.push(`${i}`.padEnd(512, "€"));
  const acks = machine.takeAll().map((job, i) => {
    const { queue: _, ...attempt } = machine.taken(job);
    return { ...attempt, progress: new Uint8Array(MAX_PROGRESS_BYTES).fill(i) };
  });
  machine.command("ack", { queue: "q", acks });
  const values = (machine.changes("q") as QueueChange[]).map((change) =>
    change.type === "transitions"
      ? change.transitions.flatMap((one) => (one[7]?.value as Uint8Array | undefined)?.[0] ?? [])
      : [],
  );
  assert.equal(
    values.filter(({ length }) => length > 0),
    acks.map((_, i) => [i]),
  );
});

test("a subscriber gets large results and progress in their order, beside small ones", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("q");
  const lengthOf = (data: number): number => (data % 2 === 0 ? 5_000 + data : data);
  const [results, progress]: [unknown[], unknown[]] = [[], []];
  await queue.subscribe((event) => {
    if (event.type === "completed") results.push(event.hasResult && String(event.result).length);
    if (event.type === "progress") progress.push(String(event.progress).length);
  });
  await queue.pushBulk(numbers(80), {});
  await using _worker = queue.work(async (job) => {
    if (job.data === 0) await job.progress("x".repeat(3_000));
    return "x".repeat(lengthOf(job.data));
  });
  await eventually("all events", () => results.length === 80);
  assert.equal([results, progress], [numbers(80).map(({ data }) => lengthOf(data)), [3_000]]);
});

test("a subscriber whose client closes while it reads large results gets no event without its result", async () => {
  await using cluster = await testCluster({ nodes: 1, onEvent() {} });
  const [queue, far] = [cluster.node("n1").client.queue("q"), await cluster.connect()];
  const hasResults: boolean[] = [];
  await far.queue("q").subscribe((event) => {
    if (event.type !== "completed") return;
    hasResults.push(event.hasResult);
    void far.close();
  });
  cluster.partition(["n1"], ["client"]); // So that the events arrive together.
  await queue.pushBulk(numbers(80));
  for (const _ of numbers(80)) await (await queue.take()).ack({ result: "x".repeat(5_000) });
  cluster.heal();
  await eventually("the first result", () => hasResults.length > 0);
  await far.close();
  await sleep(1_000);
  assert.equal([...new Set(hasResults)], [true]);
});

test("a subscriber that was away for too long learns of the gap before its next event, and so do waiting calls", async () => {
  await using cluster = await testCluster({ nodes: 1, config: { quotaBytes: MIN_QUOTA_BYTES }, onEvent() {} });
  const [near, far] = [cluster.node("n1").client, await cluster.connect()];
  const seen: string[] = [];
  await near.queue("q").push(0, { id: "old" });
  await far.queue("q").subscribe(({ type, id }) => seen.push(`${type} ${id}`), { onGap: () => seen.push("gap") });
  const result = far.queue("q").result("old");
  await sleep(100);
  cluster.partition(["n1"], ["client"]);
  await (await near.queue("q").take()).ack({ result: 7 });
  for (let round = 0; round < 2; round++) {
    await near.queue("busy").pushBulk(numbers(500).map(({ data }) => ({ data, id: `${data}`.padEnd(400) })));
    await near.queue("busy").drain({ states: UNSTARTED });
  }
  cluster.heal();
  assert.is(await result, 7);
  await eventually("the gap", () => seen.includes("gap"));
  await near.queue("q").push(0, { id: "new" });
  await eventually("the event", () => seen.includes("added new"));
  // The request that was open during the partition has received the first event.
  assert.equal(seen, ["started old", "gap", "added new"]);
});

test("calls of result and watchJob write nothing, and leave watches for the workers, also in many queues", async () => {
  await using cluster = await testCluster({ nodes: 1, config: { limits: { maxWatches: 64 } } });
  const { client } = cluster;
  const queues: Queue<number>[] = Array.from({ length: 70 }, (_, i) => client.queue(`${i}`));
  const ids = await Promise.all(queues.map((queue) => queue.pushBulk(numbers(2))));
  const waits: Promise<unknown>[] = [];
  const follow = async (queue: Queue<number>, id: string): Promise<unknown> => {
    for await (const { state, result } of queue.watchJob(id)) if (state === "completed") return result;
    return null;
  };
  const entries = await countEntries(cluster, () => {
    for (const [i, queue] of queues.entries())
      waits.push(queue.result(ids[i]?.[0] ?? ""), follow(queue, ids[i]?.[1] ?? ""));
    return sleep(100);
  });
  assert.is(entries, 0);
  const mails = client.queue("mails");
  await using _worker = mails.work(() => "sent");
  await sleep(100);
  assert.is(await mails.result(await mails.push(0), { timeoutMs: 100 }), "sent");
  for (const queue of queues) for (const result of [0, 1]) await (await queue.take()).ack({ result });
  assert.equal(
    await Promise.all(waits),
    queues.flatMap(() => [0, 1]),
  );
});

test("result finds a job whose push is not awaited, follows no later job with its id, and names the cause", async () => {
  await using cluster = await testCluster();
  const queue = cluster.client.queue("q");
  const [, removed] = [queue.push(0, { id: "a" }), codeOf(queue.result("a"))];
  const [, cancelled] = [queue.pushBulk([{ data: 0, id: "b" }]), queue.result("b").catch((error) => error.details)];
  await sleep(100);
  await Promise.all([queue.remove("a"), queue.push(1, { id: "a" }), queue.cancel("a"), queue.cancel("b")]);
  assert.equal([await removed, await cancelled], ["JOB_NOT_FOUND", { failureCause: "cancelled" }]);
});

test("a subscriber gets no event after it is closed, even in the middle of one command's events", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("q");
  const [all, first]: [QueueEvent[], QueueEvent[]] = [[], []];
  const ended = new AbortController();
  await queue.subscribe((event) => first.push(event) && ended.abort(), { signal: ended.signal });
  await queue.subscribe((event) => all.push(event));
  await queue.pushBulk(numbers(200));
  await eventually("all events", () => all.length === 200);
  assert.is(first.length, 1);
});

test.run();
