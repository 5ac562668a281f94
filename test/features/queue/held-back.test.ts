/** A queue that is held back says so, costs nothing while it waits, and continues when there is capacity. */

import * as assert from "uvu/assert";
import type { Client, Job, Queue } from "../../../src/index.ts";
import { optionsOf, range } from "../../server/payload-hosts.ts";
import { eventually } from "../../support/network.ts";
import { type Nodes, withNodes } from "../../support/nodes.ts";
import { outcomeOf } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings, collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("queue: held back");

const QUOTA_BYTES = 4 * 1024 * 1024;
const LARGE = "x".repeat(100_000);
const REMEDY = /held back.* restart the nodes with more disk space or a higher `diskQuotaBytes`/;

const withQuota = (diskQuotaBytes: number) => optionsOf(["n1"], { diskQuotaBytes, limits: {} });

async function start(hosts: Nodes): Promise<Client> {
  await hosts.found(["n1"], withQuota(QUOTA_BYTES));
  return hosts.connectTo("n1");
}

async function raiseQuota(hosts: Nodes): Promise<void> {
  await hosts.stop("n1");
  await hosts.start("n1", withQuota(20 * QUOTA_BYTES));
}

test("held-back workers warn once, write no entries, and continue when other data is deleted", () =>
  withNodes({}, async (hosts) => {
    const [client, warnings] = [await start(hosts), collectWarnings("sleepers")];
    const queue = client.queue("sleepers");
    const run = (job: Job<unknown>) => job.id === "new" || job.step("s", () => LARGE).then(() => job.receive("never"));
    await using _worker = queue.work(run, { concurrency: 3 });
    await queue.pushBulk(range(15).map((data) => ({ data })));
    await eventually("the sleepers", async () => (await queue.getJobCounts()).delayed === 15);
    for (const key of ["a", "b"]) await client.put(`filler/${key}`, LARGE.repeat(7));
    await queue.push(0, { id: "new" });
    await eventually("the warning", () => warnings.length > 0);
    const { lastIndex } = hosts.node("n1").status();
    await sleep(20_000);
    assert.equal(
      [hosts.node("n1").status().lastIndex, (await queue.getJob("new"))?.waitingFor],
      [lastIndex, "capacity"],
    );
    await client.deletePrefix("filler/");
    assert.equal([await queue.result("new"), (await queue.status()).heldBackBy, warnings.length], [true, null, 1]);
    assert.match(warnings.join(), REMEDY);
  }));

test.virtual.slow("a job that is added with `from` to a held-back queue starts before the backlog", () =>
  withNodes({}, async (hosts) => {
    collectWarnings("asks");
    const queue = (await start(hosts)).queue("asks");
    const ids = await queue.pushBulk(range(50).map((data) => ({ data })));
    await using _worker = queue.work(async (job) => {
      if (job.name === "helper") return queue.send(`${job.data}`, "answer", true);
      await job.step("ask", () => queue.push(job.id, { name: "helper", from: job }).then(() => LARGE));
      return job.receive("answer");
    });
    assert.ok(await queue.result(`${ids.at(-1)}`));
  }),
);

test.virtual.slow("a restart with a higher memory quota lets a queue that this quota holds back begin more jobs", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(["n1"], optionsOf(["n1"], { quotaBytes: QUOTA_BYTES, limits: {} }));
    const [client, warnings] = [await hosts.connectTo("n1"), collectWarnings("memory")];
    for (const key of range(3)) await client.put(`filler/${key}`, LARGE.repeat(10));
    const queue = client.queue("memory");
    const ids = await queue.pushBulk(range(800).map((data) => ({ data })));
    await using _worker = queue.work((job) => job.receive("never"), { concurrency: 50 });
    await eventually("the warning", () => warnings.length > 0);
    assert.match(warnings.join(), "more memory or a higher `quotaBytes`");
    await hosts.stop("n1");
    await hosts.start("n1", optionsOf(["n1"], { quotaBytes: 2 * QUOTA_BYTES, limits: {} }));
    while ((await queue.getJobCounts()).delayed < ids.length) await sleep(1_000);
  }),
);

interface Tools {
  readonly own: Queue<unknown>;
  readonly other: Queue<unknown>;
  /** Runs a step with a large result. */
  grow(): Promise<unknown>;
}

/** The functions of the jobs in a full queue, for the loads that the rule does not save. */
const STOPS: Record<string, (job: Job<unknown>, tools: Tools) => Promise<unknown>> = {
  "steps that more than double": async (job, { grow }) => {
    await grow();
    await job.sleep("pause", 1_000);
    for (const _ of range(4)) await grow();
    await job.sleep("pause", 1_000);
  },
  "phases of children": async (job, { other }) =>
    (await job.getChildren()).length === 12 || job.waitForChildren(range(4).map((data) => ({ queue: other, data }))),
  "a wait for a job of the own queue without `from`": async (job, { own, grow }) => {
    await job.step("ask", () => own.push(job.id, { name: "helper" }));
    for (const _ of range(2)) await grow();
    await job.receive("answer");
  },
  "two queues that wait for children in each other": async (job, { other }) =>
    (await job.getChildren()).length > 0 || job.waitForChildren([{ queue: other, data: LARGE }]),
};

for (const [i, [name, runRoot]] of Object.entries(STOPS).entries()) {
  test.virtual.slow(
    `a stop by ${name} is reported, and a restart with a higher quota continues it without a loss`,
    () =>
      withNodes({}, async (hosts) => {
        const [client, warnings] = [await start(hosts), collectWarningsStartingWith(`Queue "stop ${i}`)];
        const open = (side: string) => client.queue(`stop ${i}${side}`, { defaultJobOptions: { attempts: 1 } });
        const [a, b] = [open("a"), open("b")];
        const data = name.startsWith("a wait") ? 0 : LARGE;
        let roots = 0;
        for (const queue of name.startsWith("two") ? [a, b] : [a])
          while (roots < 40 && (await outcomeOf(queue.push(data, { name: "root" }))) === "done") roots++;
        const [completed, steps, errors]: [string[], string[], unknown[]] = [[], [], []];
        const work = (own: Queue<unknown>, other: Queue<unknown>) => {
          const run = (job: Job<unknown>) => {
            const grow = () => job.step("grow", ({ idempotencyKey }) => steps.push(idempotencyKey) && LARGE);
            if (job.name === "helper") return own.send(`${job.data}`, "answer", true);
            return job.name === "root" ? runRoot(job, { own, other, grow }) : LARGE;
          };
          const onCompleted = (job: Job<unknown>) => void (job.name === "root" && completed.push(job.id));
          return own.work(run, { concurrency: 3, onCompleted, onError: (error) => void errors.push(error) });
        };
        await using _a = work(a, b);
        await using _b = work(b, a);
        await sleep(60_000);
        assert.ok(completed.length < roots);
        assert.match(warnings.join(), "`diskQuotaBytes`");
        assert.is((await a.status()).heldBackBy?.quota, "disk");
        await raiseQuota(hosts);
        while (completed.length + errors.length < roots) await sleep(1_000);
        assert.equal([errors, new Set(completed).size, new Set(steps).size], [[], roots, steps.length]);
      }),
  );
}

test.virtual.slow(
  "a job that adds too much to its own queue fails with the remedy, and can be retried with a higher quota",
  () =>
    withNodes({}, async (hosts) => {
      collectWarnings("greedy");
      const queue = (await start(hosts)).queue("greedy", { defaultJobOptions: { attempts: 1, removeOnFail: false } });
      await queue.push(0, { id: "parent" });
      while ((await outcomeOf(queue.push(LARGE, { delayMs: 1e9 }))) === "done");
      const children = range(9).map(() => ({ data: LARGE }));
      await using _worker = queue.work(
        async (job) => job.id === "parent" && ((await job.getChildren()).length || job.waitForChildren(children)),
      );
      assert.match(await queue.result("parent").then(String, String), "raise `diskQuotaBytes`");
      await raiseQuota(hosts);
      await eventually("the new quota", () => hosts.node("n1").status().diskQuotaBytes > QUOTA_BYTES);
      await queue.retry("parent");
      assert.is(await queue.result("parent"), children.length);
    }),
);

test.run();
