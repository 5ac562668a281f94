/** Flows of jobs, as programs use them. */

import * as assert from "uvu/assert";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { ChildJob, Client, FlowNode, Job, Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("queue: flows");

/** The jobs of the first two queues have one attempt. */
async function withQueues(body: (top: Queue<unknown>, parts: Queue<unknown>, client: Client) => Promise<void>) {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const options = { defaultJobOptions: { attempts: 1 } };
  await body(client.queue("top", options), client.queue("parts", options), client);
}

const child = (id: string, more: Partial<ChildJob> = {}): ChildJob => ({ id, data: id, ...more });

async function take(queue: Queue<unknown>, id: string): Promise<Job<unknown>> {
  const job = await queue.take({ signal: AbortSignal.timeout(1_000) });
  assert.is(job.id, id);
  return job;
}

const complete = async (queue: Queue<unknown>, id: string) => (await take(queue, id)).ack({ result: id.toUpperCase() });
const fail = async (queue: Queue<unknown>, id: string) => (await take(queue, id)).nack({ reason: `no ${id}` });

const describe = ({ id, state, children }: FlowNode): string =>
  children.length === 0 ? `${id} ${state}` : `${id} ${state} (${children.map(describe).join(", ")})`;
const treeOf = async (queue: Queue<unknown>, id: string): Promise<string> =>
  describe((await queue.getFlow(id)) as FlowNode);

const countOpenJobs = async (...queues: Queue<unknown>[]): Promise<number> =>
  (await Promise.all(queues.map((queue) => queue.getJobCounts())))
    .map((counts) => counts.waiting + counts.delayed + counts["waiting-children"] + counts.active)
    .reduce((a, b) => a + b);

test("a parent runs after its children and its delay, with their results in order, whatever their retention", () =>
  withQueues(async (top, parts) => {
    const children = [
      child("a", { queue: parts, priority: 2, removeOnComplete: { ageMs: 1 } }),
      child("b", { queue: "parts", removeOnComplete: true }),
      child("c", {
        queue: parts,
        children: [child("d", { removeOnComplete: { ageMs: 1 } })],
        removeOnComplete: { ageMs: 1 },
      }),
    ];
    await top.push(0, { id: "p", children, delayMs: 120_000 });
    assert.is(await treeOf(top, "p"), "p waiting-children (a waiting, b waiting, c waiting-children (d waiting))");
    assert.equal((await parts.getJob("d"))?.parent, { queue: "parts", id: "c" });
    assert.equal(await parts.getFlow("d", { fromRoot: true }), await top.getFlow("p"));
    assert.equal(
      [(await top.getJob("p"))?.waitingFor, await top.changeDelay("p", { delayMs: 0 })],
      ["children", false],
    );
    for (const id of ["b", "d", "c", "a"]) await complete(parts, id);
    await sleep(119_000);
    assert.is(await treeOf(top, "p"), "p delayed (a completed, b completed, c completed)");
    await sleep(500);
    const parent = await take(top, "p");
    assert.equal(await parent.getChildrenValues(), ["A", "B", "C"]);
    await parent.ack();
    assert.is(await codeOf(parent.getChildrenValues()), "RELEASED");
  }));

test("getFlow returns the children of a parent that is retried between its reads", () =>
  withQueues(async (top, parts, client) => {
    await top.push(0, { id: "p", children: [child("a", { queue: parts })] });
    await fail(parts, "a");
    // A client sends these requests in order, so the retry comes before the read of the children.
    const retry = client.machine(queues).retry;
    const [tree] = await Promise.all([treeOf(top, "p"), retry({ queue: "top", id: "p", state: "failed" })]);
    assert.is(tree, "p failed (a waiting)");
  }));

test("a failed child fails its ancestors, its siblings go on, and the retry of the last failed one resumes the flow", () =>
  withQueues(async (top, parts) => {
    const children = [child("m", { queue: parts, children: ["a", "b", "c"].map((id) => child(id)) })];
    await top.push(0, { id: "p", children });
    const result = top.result("p").catch(String);
    await fail(parts, "a");
    assert.match(String(await result), /"p" has failed: the child job "a" in the queue "parts" has failed: no a$/);
    await fail(parts, "b");
    await complete(parts, "c");
    await parts.retry("a");
    assert.is(await treeOf(top, "p"), "p failed (m failed (a waiting, b failed, c completed))");
    assert.match((await parts.getJob("m"))?.failedReason ?? "", /no b$/);
    await complete(parts, "a");
    await parts.retry("b");
    assert.is(await treeOf(top, "p"), "p waiting-children (m waiting-children (a completed, b waiting, c completed))");
    await complete(parts, "b");
    await fail(parts, "m");
    await top.retry("p");
    const middle = await take(parts, "m");
    assert.equal(await middle.getChildrenValues(), ["A", "B", "C"]);
    await middle.ack();
    await complete(top, "p");
  }));

test("a parent runs without an optional child that fails or is removed, and does not wait for its retry", () =>
  withQueues(async (top, parts) => {
    const children = ["a", "b", "c"].map((id) => child(id, { queue: parts, optional: true }));
    await top.push(0, { id: "p", children });
    await fail(parts, "a");
    await parts.remove("b");
    await fail(parts, "c");
    for (const id of ["a", "c"]) await parts.retry(id);
    await complete(parts, "a");
    const parent = await take(top, "p");
    assert.equal(await parent.getChildrenValues(), ["A", undefined, undefined]);
    const reasons = (await parent.getChildren()).map(({ failedReason }) => failedReason);
    assert.equal(reasons, [null, "it was removed", "no c"]);
    await parent.ack();
    await complete(parts, "c");
  }));

test("a child that is removed, drained or has lost its workers fails its parent", () =>
  withQueues(async (top, parts, client) => {
    const ends = {
      removed: () => parts.remove("removed"),
      drained: () => parts.drain({ states: UNSTARTED }),
      stalled: () => client.queue("parts", { defaultJobOptions: { attempts: 1 } }).take({ visibilityTimeoutMs: 100 }),
    };
    for (const [id, end] of Object.entries(ends)) {
      await top.push(0, { id, children: [child(id, { queue: "parts" })] });
      await end();
      assert.is(await codeOf(top.result(id, { timeoutMs: 1_000 })), "JOB_FAILED", id);
    }
    assert.is(await codeOf(top.retry("removed")), "JOB_NOT_FOUND");
    await parts.push(0, { id: "stalled" });
    assert.is(await codeOf(top.retry("stalled")), "JOB_NOT_FOUND", "another job has taken the id");
    await complete(parts, "stalled");
    assert.is(await treeOf(top, "stalled"), "stalled failed (stalled failed)");
  }));

test("a child is not retried if an ancestor is no longer kept, unless the flow has gone on without it", () =>
  withQueues(async (top) => {
    const children = [child("m", { children: [child("a")] }), child("b", { optional: true })];
    await top.push(0, { id: "p", children, removeOnFail: true });
    for (const id of ["a", "b"]) await fail(top, id);
    assert.equal([await codeOf(top.retry("a")), await countOpenJobs(top)], ["JOB_NOT_FOUND", 0]);
    assert.ok(await top.retry("b"));
  }));

test("removing a parent removes the descendants that have not started, and drain leaves no parent failed", () =>
  withQueues(async (top, parts) => {
    const children = [child("a", { queue: parts }), child("m", { children: [child("b", { queue: parts })] })];
    for (const remove of [() => top.remove("p"), () => top.drain({ states: UNSTARTED })]) {
      await top.push(0, { id: "p", children });
      const active = await take(parts, "a");
      await remove();
      await top.push(0, { id: "p", children: [child("other", { delayMs: 1e6 })] });
      await active.ack();
      assert.is(await treeOf(top, "p"), "p waiting-children (other delayed)");
      await top.drain({ states: UNSTARTED });
      assert.equal([await countOpenJobs(top, parts), (await top.getJobCounts()).failed], [0, 0]);
    }
  }));

test("a flow that is invalid, too large or over the quota adds nothing, and neither does a duplicate", () =>
  withQueues(async (top, parts, client) => {
    await parts.push(0, { id: "taken" });
    const cycle: ChildJob[] = [];
    cycle.push({ data: 0, children: cycle });
    const rejected: readonly (readonly [RegExp, ChildJob[]])[] = [
      [/INVALID_ARGUMENT.*"taken"/, [child("taken", { queue: parts })]],
      [/INVALID_ARGUMENT.*"twice"/, [child("twice", { children: [child("twice")] })]],
      [/INVALID_ARGUMENT.*"p"/, [child("p")]],
      [
        /INVALID_ARGUMENT children\[1].children\[0].*priority/,
        [child("m", { children: [child("x", { priority: -1 })] })],
      ],
      [/INVALID_ARGUMENT.*"deduplication"/, [{ data: 0, deduplication: { id: "d" } } as ChildJob]],
      [/INVALID_ARGUMENT.*client\.queue/, [child("x", { queue: { name: "parts" } })]],
      [/TOO_LARGE/, cycle],
      [/TOO_LARGE/, [child("x", { data: new Uint8Array(600_000) }), child("y", { data: new Uint8Array(600_000) })]],
      [/BUSY/, [child("x", { queue: client.queue("parts", { maxJobs: 1 }) })]],
    ];
    for (const [expected, children] of rejected) {
      const pushing = top.push(0, { id: "p", children: [child("valid", { queue: "third" }), ...children] });
      assert.match(await pushing.catch(({ code, message }) => `${code} ${message}`), expected);
    }
    assert.is(await countOpenJobs(top, parts, client.queue("third")), 1);
    const flow = { data: 0, deduplication: { id: "once" }, children: [{ data: 0 }] };
    const [first, second] = await top.pushBulk([flow, flow, { data: 0, children: [] }]);
    assert.equal([first, await countOpenJobs(top)], [second, 3]);
  }));

test("a child is in the group of its parent, unless it names another or none", () =>
  withQueues(async (top, parts) => {
    const inner = [child("b"), child("c", { group: 7 }), child("d", { group: null, children: [child("e")] })];
    await top.push(0, { group: "g", children: [child("a", { queue: parts, children: inner })] });
    const groups = await Promise.all([..."abcde"].map(async (id) => (await parts.getJob(id))?.group));
    assert.equal(groups, ["g", "g", "7", null, null]);
    assert.equal(
      (await parts.getJobs({ state: "waiting", group: null })).map(({ id }) => id),
      ["e"],
    );
  }));

test("flows run in an ordered group, and under a concurrency of one", () =>
  withQueues(async (_top, _parts, client) => {
    const queue = client.queue("q", { defaultJobOptions: { group: "g", ordered: true, attempts: 1 } });
    await queue.setLimits({ concurrency: 1 });
    for (const id of ["p", "q"]) await queue.push(0, { id, children: [child(`${id}1`), child(`${id}2`)] });
    await fail(queue, "p1");
    await queue.retry("p1");
    for (const id of ["p2", "q1", "q2", "q", "p1", "p"]) await complete(queue, id);
  }));

test("a parent gets results that fill several responses, and an error for one that could not be stored", () =>
  withQueues(async (top, parts) => {
    await using _parts = parts.work(({ data }) => new Uint8Array(data as number), { onError() {} });
    const sum = async (job: Job<unknown>) => (await job.getChildrenValues<Uint8Array>()).map(({ length }) => length);
    await using _top = top.work(sum, { onError() {} });
    const run = async (sizes: number[]) =>
      top.result(await top.push(0, { children: sizes.map((data) => ({ queue: parts, data })) }));
    assert.equal(await run([600_000, 600_001, 5]), [600_000, 600_001, 5]);
    assert.match(String(await run([5, 2_000_000]).catch(String)), /its result is missing/);
  }));

test("the deepest flow fails, is retried and is removed as a whole, and a deeper one is rejected", () =>
  withQueues(async (top) => {
    let children = [child("leaf")];
    for (let i = 2; i < 100; i++) children = [{ data: 0, children }];
    assert.is(await codeOf(top.push(0, { children: [{ data: 0, children }] })), "TOO_LARGE");
    await top.push(0, { id: "p", children });
    await fail(top, "leaf");
    assert.is((await top.getJobCounts()).failed, 100);
    assert.match(await treeOf(top, "p"), "(leaf failed)");
    await top.retry("p");
    assert.is(await countOpenJobs(top), 100);
    await top.remove("p");
    assert.is(await countOpenJobs(top), 0);
  }));

test("`result` fails after its `timeoutMs`, and the job goes on", () =>
  withQueues(async (top) => {
    await top.push(0, { id: "a" });
    assert.is(await codeOf(top.result("a", { timeoutMs: 60_000 })), "TIMEOUT");
    await complete(top, "a");
    assert.is(await top.result("a", { timeoutMs: 60_000 }), "A");
  }));

test.run();
