/** The recipes of the guides that combine features keep their promises under failures. */

// @heavy

import * as assert from "uvu/assert";
import { type ChildResult, defineActor, type Job, type Queue } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { DAY, decline } from "./workflows.ts";

const test = virtualSuite("queue: recipes");

/** The actor of the guide "Call one actor from another". */
function defineTicket(push: Queue<string>["push"]) {
  const ticket = defineActor({
    name: "ticket",
    state: () => ({ count: 0 }),
    private: ["flush"],
    methods: {
      say({ state, rows, send, id }, text) {
        rows.set(`out/${1e15 + ++state.count}`, { key: crypto.randomUUID(), text });
        send(ticket, id).flush();
        if (text === "throw") decline();
      },
      async flush({ rows, send, id }) {
        const [oldest, next] = rows.list("out/", { limit: 2 });
        if (oldest === undefined) return;
        const [row, { key, text }] = oldest;
        await push(text, { deduplication: { id: key, ttlMs: DAY } });
        rows.delete(row);
        if (next !== undefined) send(ticket, id).flush();
      },
      unsent: ({ rows }) => rows.size,
    },
  });
  return ticket;
}

/** @param afterPush runs between the `push` of a job and the deletion of its row */
async function startTickets(nodes: number, maxJobs: number, afterPush?: (cluster: TestCluster) => unknown) {
  collectWarningsStartingWith("");
  const ticket = defineTicket(async (...args) => {
    const id = await hooks.push(...args);
    await afterPush?.(cluster);
    return id;
  });
  const cluster = await testCluster({ nodes, actors: [ticket] });
  const hooks = cluster.client.queue<string>("hooks", { maxJobs });
  const actor = cluster.client.actor(ticket, "7");
  const ran: string[] = [];
  return {
    cluster,
    hooks,
    actor,
    ran,
    work: () => hooks.work(({ data }) => ran.push(data)),
    isDone: async () => (await actor.unsent()) === 0 && (await hooks.getJobCounts()).waiting === 0,
    [Symbol.asyncDispose]: () => cluster.close(),
  };
}

test("an actor adds each job once and in order, although its processes die after `push`", async () => {
  let pushCount = 0;
  await using tickets = await startTickets(3, 100, async (cluster) => {
    if (++pushCount === 2) decline();
    if (pushCount !== 4 && pushCount !== 8) return;
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  });
  tickets.work();
  const texts = [..."abcdefghijkl"];
  await tickets.actor.say("throw").catch(() => {});
  await Promise.all(texts.map((text) => tickets.actor.say(text)));
  await eventually("the last job", () => tickets.ran.includes("l"));
  await eventually("all jobs", tickets.isDone);
  assert.equal(tickets.ran, texts);
  assert.ok(pushCount >= texts.length + 3, "the failures have repeated calls of `push`");
});

test("a queue that is full for longer than `ttlMs` delays the jobs of an actor, and doubles none", async () => {
  await using tickets = await startTickets(1, 2);
  const texts = [..."abcde"];
  await Promise.all(texts.map((text) => tickets.actor.say(text)));
  await tickets.cluster.advanceTime(2 * DAY);
  assert.is((await tickets.hooks.getJobCounts()).waiting, 2);
  tickets.work();
  await eventually("the first jobs", () => tickets.ran.length >= 2);
  await tickets.cluster.advanceTime(DAY / 4);
  await eventually("all jobs", tickets.isDone);
  assert.equal(tickets.ran, texts);
});

/** The flow of the guide "Handle jobs that fail or hang". */
async function startEndings() {
  const cluster = await testCluster({ nodes: 1 });
  collectWarningsStartingWith("");
  const [agents, endings] = [cluster.client.queue("agents"), cluster.client.queue("endings")];
  const seen: ChildResult<unknown>[] = [];
  const run = async (job: Job<unknown>) => {
    const children = await job.getChildren();
    if (job.attempt === 1) decline();
    seen.push(...children);
  };
  endings.work(run, { backoff: 0 });
  const child = { queue: agents, id: "a", data: null, optional: true, attempts: 2, backoff: 0, removeOnFail: true };
  const push = (id = "ending") => endings.push("acme", { id, children: [child] });
  await push();
  return { cluster, agents, endings, seen, push, [Symbol.asyncDispose]: () => cluster.close() };
}

type Endings = Awaited<ReturnType<typeof startEndings>>;

const FAILURES: Record<string, [reason: RegExp, cause: (endings: Endings) => unknown]> = {
  "throws in its final attempt": [/declined/, ({ agents }) => agents.work(decline)],
  "is cancelled": [/cancelled/, ({ agents }) => agents.cancel("a")],
  "is removed": [/removed/, ({ agents }) => agents.remove("a")],
  "is drained": [/removed/, ({ agents }) => agents.drain({ states: ["waiting"] })],
  "loses its worker in each attempt": [
    /its worker has died/,
    async ({ agents }) => {
      for (const _attempt of [1, 2]) await agents.take({ visibilityTimeoutMs: 100 });
    },
  ],
};

for (const [failure, [reason, cause]] of Object.entries(FAILURES)) {
  test(`a parent runs with its own retries, and gets the reason, after its optional child ${failure}`, async () => {
    await using flow = await startEndings();
    await cause(flow);
    await flow.endings.result("ending");
    assert.equal(
      flow.seen.map(({ state }) => state),
      ["failed"],
    );
    assert.match(flow.seen[0]?.failedReason ?? "", reason);
  });
}

test("a parent runs only after the undos of its failed child", async () => {
  await using flow = await startEndings();
  let seenAtUndo: number | undefined;
  flow.agents.work(async (job) => {
    await job.step("charge", () => {}, {
      undo: () => flow.cluster.client.get("key").then(() => (seenAtUndo = flow.seen.length)),
    });
    await job.step("ship", decline);
  });
  await flow.endings.result("ending");
  assert.equal([seenAtUndo, flow.seen[0]?.state], [0, "failed"]);
});

test("cancelling the parent stops the child, and skips the parent's work", async () => {
  await using flow = await startEndings();
  await flow.endings.cancel("ending");
  const { waiting } = await flow.agents.getJobCounts();
  assert.equal([(await flow.endings.getJob("ending"))?.state, waiting, flow.seen], ["failed", 0, []]);
});

test("a flow with the id of an unfinished child is rejected, unless its parent is a duplicate too", async () => {
  await using flow = await startEndings();
  assert.is(await flow.push(), "ending");
  assert.is(await flow.push("other").catch((error) => error.code), "INVALID_ARGUMENT");
});

test("a child that is retried after its parent has completed does not run the parent again", async () => {
  await using flow = await startEndings();
  await flow.agents.cancel("a");
  const child = { queue: flow.agents, id: "b", data: null, optional: true, attempts: 1 };
  flow.agents.work(decline);
  await flow.endings.result(await flow.endings.push("acme", { children: [child] }));
  assert.ok(await flow.agents.retry("b"));
  await flow.agents.result("b").catch(() => {});
  await flow.cluster.advanceTime(DAY / 2);
  assert.equal(flow.seen.map(({ id }) => id).sort(), ["a", "b"]);
});

test.run();
