/** Children that a running job adds with `waitForChildren`. */

// @heavy

import * as assert from "uvu/assert";
import type { ChildJob, Client, Job, Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { whenAborted, withClients } from "../clients.ts";
import { LIMITS, TestQueues } from "./test-queues.ts";

const test = virtualSuite("queue: late children");

/** The jobs of the queue have one attempt. */
async function withQueue(body: (queue: Queue<unknown>, client: Client) => Promise<void>, name = "q"): Promise<void> {
  await using cluster = await testCluster({ nodes: 1, config: { quotaBytes: 4 * 2 ** 20 } });
  await body(cluster.client.queue(name, { defaultJobOptions: { attempts: 1 } }), cluster.client);
}

const child = (id: string, more: Partial<ChildJob> = {}): ChildJob => ({ id, data: id, ...more });

async function take(queue: Queue<unknown>, id: string): Promise<Job<unknown>> {
  const job = await queue.take({ signal: AbortSignal.timeout(1_000) });
  assert.is(job.id, id);
  return job;
}

const complete = async (queue: Queue<unknown>, id: string) => (await take(queue, id)).ack({ result: id.toUpperCase() });
const fail = async (queue: Queue<unknown>, id: string) => (await take(queue, id)).nack({ reason: `no ${id}` });
const statesOf = async (queue: Queue<unknown>, ids: string): Promise<string> =>
  (await Promise.all([...ids].map(async (id) => (await queue.getJob(id))?.state ?? "none"))).join(" ");

/** Adds the job "p", which adds the children when it runs. */
async function grow(queue: Queue<unknown>, children: readonly ChildJob[]): Promise<void> {
  await queue.push(0, { id: "p" });
  await (await take(queue, "p")).waitForChildren(children);
}

test("a job waits for children in several steps, sees all children so far, and uses only one attempt", () =>
  withQueue(async (queue) => {
    const events: string[] = [];
    await queue.subscribe(({ id, type, state }) => id === "p" && type === "returned" && events.push(`${state}`));
    const runs: unknown[] = [];
    await using _worker = queue.work(async (job) => {
      if (job.id !== "p") return job.id.toUpperCase();
      const values = await job.getChildrenValues();
      runs.push([values.join(""), job.attempt]);
      await job.progress(values.length);
      if (values.length === 1) return job.waitForChildren([child("b"), child("c", { children: [child("d")] })]);
      return values.length === 3 ? job.waitForChildren([child("e")]) : "done";
    });
    assert.is(await queue.result(await queue.push(0, { id: "p", children: [child("a")], delayMs: 50 })), "done");
    assert.equal(runs, [
      ["A", 1],
      ["ABC", 1],
      ["ABCE", 1],
    ]);
    assert.equal(events, ["waiting-children", "waiting-children"]);
  }));

test("children inherit the group, the priority and the defaults, and run under a concurrency of one", () =>
  withQueue(async (queue, client) => {
    await queue.setLimits({ concurrency: 1, group: { concurrency: 1 } });
    await queue.push(0, { id: "p", group: "g", priority: 1 });
    await queue.changePriority("p", 3);
    const other = client.queue("other", { defaultJobOptions: { name: "of other" } });
    await (await take(queue, "p")).waitForChildren([child("a"), child("b", { queue: other })]);
    const [a, b] = [await queue.getJob("a"), await other.getJob("b")];
    assert.equal([a?.group, a?.priority, a?.maxAttempts], ["g", 3, 1]);
    assert.equal([b?.group, b?.priority, b?.name], ["g", 0, "of other"]);
    await complete(queue, "a");
    await complete(other, "b");
    await complete(queue, "p");
  }));

test("an ordered parent keeps the next ordered job waiting, and its children run", () =>
  withQueue(async (_, client) => {
    const queue = client.queue("ordered", { defaultJobOptions: { ordered: true } });
    await queue.pushBulk([child("p"), child("q")]);
    const parent = await take(queue, "p");
    assert.match(String(await parent.waitForChildren([child("a")]).catch(String)), "Pass `ordered: false`");
    await parent.waitForChildren([child("a", { ordered: false })]);
    for (const id of "apq") await complete(queue, id);
  }));

test("a failed child fails its parent unless it is optional, and `retry` keeps the children", () =>
  withQueue(async (queue) => {
    await grow(queue, [child("a", { optional: true }), child("b"), child("c")]);
    for (const id of "ab") await fail(queue, id);
    await complete(queue, "c");
    assert.is((await queue.getJob("p"))?.failureCause, "child");
    await queue.retry("p");
    await complete(queue, "b");
    await fail(queue, "p");
    await queue.retry("p");
    assert.equal(await (await take(queue, "p")).getChildrenValues(), [undefined, "B", "C"]);
  }));

test("a child adds children after its parent has failed, and the flow resumes", () =>
  withQueue(async (queue) => {
    await grow(queue, [child("a"), child("b")]);
    await fail(queue, "a");
    await (await take(queue, "b")).waitForChildren([child("c")]);
    await queue.retry("p");
    for (const id of "cbap") await complete(queue, id);
  }));

test("`cancel`, `remove` and `drain` of a parent reach the children that it has added", () =>
  withQueue(async (queue, client) => {
    const other = client.queue("other");
    for (const [end, state] of [
      [() => queue.cancel("p"), "failed"],
      [() => queue.remove("p"), "none"],
      [() => queue.drain({ states: UNSTARTED }), "none"],
    ] as const) {
      await grow(queue, [child("a", { queue: other })]);
      await (await take(other, "a")).waitForChildren([child("b")]);
      await end();
      assert.equal([await statesOf(queue, "p"), await statesOf(other, "ab")], [state, `${state} ${state}`]);
    }
  }));

test("a cancelled job adds no children, whether or not its worker knows of the cancellation", () =>
  withQueue(async (queue) => {
    const warnings = collectWarnings("cancelled");
    const codes: unknown[] = [];
    const worker = queue.work(async (job) => {
      void queue.cancel(job.id);
      if (job.id === "k") await whenAborted(job.signal);
      codes.push(await codeOf(job.waitForChildren([child("a")])), job.signal.reason?.code);
    });
    for (const id of "ku") assert.is(await codeOf(queue.result(await queue.push(0, { id }))), "JOB_FAILED");
    await worker.close();
    assert.equal([codes, await statesOf(queue, "a"), warnings], [Array(4).fill("ABORTED"), "none", []]);
  }, "cancelled"));

test("a call that is rejected adds nothing, and leaves the attempt running", () =>
  withQueue(async (queue, client) => {
    await queue.push(0, { id: "p" });
    const job = await take(queue, "p");
    const large = (first: number) =>
      Array.from({ length: 900 }, (_, i) => ({ data: 0, name: `${first + i}`.padEnd(500) }));
    await queue.pushBulk([...large(1_000), ...large(2_000)].map((one) => ({ ...one, delayMs: 1e9 })));
    const rejected: readonly (readonly [string, ChildJob[]])[] = [
      ["INVALID_ARGUMENT", [child("p")]],
      ["INVALID_ARGUMENT", [child("b", { priority: -1 })]],
      ["TOO_LARGE", [child("b", { data: new Uint8Array(600_000) }), child("y", { data: new Uint8Array(600_000) })]],
      ["BUSY", [child("b", { queue: client.queue("q", { maxJobs: 1 }) })]],
      ["QUOTA_EXCEEDED", large(3_000)],
    ];
    for (const [code, children] of rejected)
      assert.is(await codeOf(job.waitForChildren([child("a"), ...children])), code);
    assert.is(await codeOf(job.waitForChildren([])), "INVALID_ARGUMENT");
    assert.equal([await statesOf(queue, "pa"), job.signal.aborted], ["active none", false]);
    await job.waitForChildren([child("a")]);
    assert.equal([await codeOf(job.waitForChildren([child("b")])), job.signal.aborted], ["LOST", false]);
    assert.is(await statesOf(queue, "pab"), "waiting-children waiting none");
  }));

test("a function that does not await the call neither completes without its children nor loses its job", () =>
  withQueue(async (queue) => {
    const errors: unknown[] = [];
    const run = async (job: Job<unknown>): Promise<void> => {
      if (job.id !== "a" && (await job.getChildren()).length === 0)
        job.waitForChildren([child(`${job.data}`)]).catch(() => {});
    };
    await using _worker = queue.work(run, { onError: (error) => errors.push(error) });
    await queue.result(await queue.push("a", { id: "p" }));
    assert.equal([await statesOf(queue, "a"), errors], ["completed", []]);
    assert.match(
      String(await queue.result(await queue.push("q", { id: "q" })).catch(String)),
      "another job with the id",
    );
  }));

test.virtual.slow("a flow grows to 100 levels, and no further", () =>
  withQueue(async (queue) => {
    await using _worker = queue.work(async (job) => {
      const [deepest] = await job.getChildrenValues();
      return (
        deepest ?? job.waitForChildren([{ data: Number(job.data) + 1 }]).catch(({ code }) => `${code} at ${job.data}`)
      );
    });
    assert.is(await queue.result(await queue.push(1)), "TOO_LARGE at 100");
  }),
);

test.slow("a flow grows beyond 10,000 jobs, and its parent reads its children in pages of a bounded size", () => {
  const machine = new TestQueues();
  machine.push("p");
  const options = { ...LIMITS, queue: "q", data: "0", delayMs: 0, parent: -1, isOptional: false };
  const wait = (job: ReturnType<TestQueues["takeReady"]>, step: number) => {
    const descendants = Array.from({ length: 999 }, (_, i) => ({ ...options, id: `${step} ${i}`.padEnd(500) }));
    return machine.command("waitForChildren", { ...machine.taken(job), descendants });
  };
  for (let step = 0; step < 11; step++) {
    wait(machine.takeReady("parent"), step);
    for (let i = 0; i < 999; i++) machine.ack(machine.takeReady("child"));
  }
  const parent = machine.takeReady("parent");
  const response = machine.query("children", {
    queue: "q",
    id: "p",
    serial: parent.serial,
    first: 0,
    withResults: true,
  });
  assert.equal([response?.count, Number(response?.page.length) < 2_500], [10_989, true]);
});

test.virtual.slow("children are added once, wherever the connection or the leader fails", () =>
  withClients({ nodes: 3 }, async ([client], cluster) => {
    const queue = client.queue("faults");
    const outcomes = new Set<string>();
    const cutOff = async (ms: number): Promise<void> => {
      cluster.partition(cluster.ids, ["client"]);
      await sleep(ms);
      cluster.heal();
    };
    const killLeader = async (id: string): Promise<void> => {
      cluster.kill(id);
      await sleep(3_000);
      await cluster.restart(id);
    };
    for (const fault of [() => cutOff(12_000), () => cutOff(30_000), killLeader]) {
      for (const ticks of [0, 1, 2, 4]) {
        const id = await queue.push(0);
        const [job, leader] = [await queue.take({ visibilityTimeoutMs: 20_000 }), await cluster.leader()];
        const waiting = job.waitForChildren([{ data: 0, queue: "parts" }]).then(
          () => "waiting",
          ({ code }) => code,
        );
        for (let i = 0; i < ticks; i++) await sleep(0);
        await fault(leader.id);
        const outcome = await waiting;
        const count = (await queue.getJob(id))?.children?.count ?? 0;
        outcomes.add(`${outcome} ${count}`);
        assert.is((await client.queue("parts").getJobCounts()).waiting, count);
        await queue.cancel(id);
      }
    }
    assert.equal([...outcomes].sort(), ["LOST 0", "LOST 1", "waiting 1"]);
  }),
);

test.run();
