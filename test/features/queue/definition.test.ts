/** Queues with schemas. These tests use valibot, and `zod.test.ts` has what differs with zod. */

import * as assert from "uvu/assert";
import * as v from "valibot";
import { type Client, defineQueue, type Job, type StandardSchema } from "../../../src/client.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { DAY } from "./workflows.ts";

const test = virtualSuite("queue: definitions");

/** Applying it twice would show. */
const doubled = v.pipe(
  v.number(),
  v.transform((count) => 2 * count),
);
const small = v.pipe(v.number(), v.maxValue(10, "too large"));

const refunds = defineQueue({
  name: "refunds",
  data: v.object({ euros: doubled, currency: v.optional(v.string(), "EUR") }),
  result: doubled,
  messages: { approval: v.object({ level: doubled }) },
});
const mails = defineQueue({ name: "mails", data: v.object({ to: v.string() }), result: doubled });

let queueCount = 0;

interface Tools {
  readonly cluster: TestCluster;
  readonly client: Client;
  /** A queue name for this test alone, because warnings are rate-limited for each queue. */
  readonly name: string;
  readonly warnings: string[];
}

async function withCluster(body: (tools: Tools) => Promise<void>): Promise<void> {
  await using cluster = await testCluster({ nodes: 1 });
  const name = `defined ${++queueCount}`;
  await body({ cluster, client: cluster.client, name, warnings: collectWarnings(name) });
}

const errorOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "no error",
    (error) => `${error.code}: ${error.message}`,
  );

const isBlocked = (client: Client, name: string): Promise<unknown> =>
  eventually("the block", async () => (await client.queue(name).getJob("a"))?.waitingFor === "blocked");

const isSuspended = (client: Client, name: string): Promise<unknown> =>
  eventually("the wait", async () => (await client.queue(name).getJob("a"))?.state === "delayed");

test("the cluster stores the input of each schema, and workers and readers get its output", () =>
  withCluster(async ({ client }) => {
    const queue = client.queue(refunds);
    const seen: unknown[] = [];
    queue.work(
      async (job) => {
        const approval = await job.receive("approval 17");
        seen.push(job.data, approval, await job.receive("approval", { timeoutMs: 0 }).then((none) => [none]));
        return 5;
      },
      { onCompleted: (_job, result) => void seen.push(result) },
    );
    const id = await queue.push({ euros: 1 });
    await queue.send(id, "approval 17", { level: 2 });
    assert.is(await queue.result(id), 10);
    await eventually("onCompleted", () => seen.length === 4);
    assert.equal(seen, [{ euros: 2, currency: "EUR" }, { level: 4 }, [null], 10]);
    const [listed] = await queue.getJobs({ state: "completed" });
    const [watched] = await Array.fromAsync(queue.watchJob(id));
    for (const job of [await queue.getJob(id), listed, watched])
      assert.equal([job.data, job.result], [{ euros: 1 }, 10]);
    assert.is(await client.queue("refunds").result(id), 5);
  }));

test("each call that adds or changes data rejects wrong data, names the field, and changes nothing", () =>
  withCluster(async ({ client }) => {
    const queue = client.queue(refunds);
    const [good, bad] = [{ euros: 1 }, { euros: "1" }];
    await queue.push(good, { id: "a", deduplication: { id: "d" } });
    const job = await queue.take();
    const calls = [
      () => queue.push(bad),
      () => queue.push(bad, { deduplication: { id: "d", replace: true } }),
      () => queue.push(bad, { transaction: {} }),
      () => queue.pushBulk([{ data: good }, { data: bad }]),
      () => queue.schedule("nightly", bad, { everyMs: DAY }),
      () => queue.updateData("a", bad),
      () => queue.push(good, { children: [{ data: bad }] }),
      () => queue.push(good, { children: [{ queue: "refunds", data: bad }] }),
      () => client.queue("other").push(1, { children: [{ queue, data: bad }] }),
      () => client.queue("other").push(1, { children: [{ queue: refunds, data: good, children: [{ data: bad }] }] }),
      () => client.queue("refunds").push(1, { children: [{ queue: refunds, data: bad }] }),
      () => job.updateData(bad),
      () => job.waitForChildren([{ data: bad }]),
    ];
    for (const call of calls) {
      const expected =
        /^INVALID_ARGUMENT: .*The data does not match the schema of the queue "refunds": euros: Invalid type/;
      assert.match(await errorOf(call()), expected, String(call));
    }
    const counts = { waiting: 0, delayed: 0, "waiting-children": 0, active: 1, completed: 0, failed: 0 };
    assert.equal([await queue.getJobCounts(), await queue.getSchedules()], [counts, []]);
    assert.equal([(await queue.getJob("a"))?.data, job.data], [good, { euros: 2, currency: "EUR" }]);
    await job.updateData({ euros: 3 });
    assert.equal([(await queue.getJob("a"))?.data, job.data], [{ euros: 3 }, { euros: 6, currency: "EUR" }]);
    await job.ack({ result: 1 });
  }));

test("a child in another queue is not checked with the schema of its parent", () =>
  withCluster(async ({ client }) => {
    const children = [
      { queue: "other", data: 1, children: [{ data: 2 }] },
      { queue: mails, data: { to: "ann" } },
    ];
    await client.queue(refunds).push({ euros: 1 }, { children });
    assert.equal((await client.queue(mails).getJobs({ state: "waiting" }))[0]?.data, { to: "ann" });
  }));

test("`send` rejects a wrong value and an unknown name, and `receive` of an unknown name fails its job", () =>
  withCluster(async ({ client }) => {
    const queue = client.queue(refunds);
    const id = await queue.push({ euros: 1 });
    assert.match(await errorOf(queue.send(id, "approval 7", {})), /message "approval 7" does not match .*: level: /);
    assert.match(await errorOf(queue.send(id, "aproval 7", {})), 'has no message "aproval". Did you mean "approval"?');
    assert.match(await errorOf(queue.send(id, "toString", {})), "Add it to `messages`");
    assert.equal(await queue.getJobSteps(id), []);
    queue.work((job) => job.receive("aproval"), { onError() {} });
    assert.match(await errorOf(queue.result(id)), /^JOB_FAILED: .*Did you mean "approval"/);
  }));

test("a definition checks only the values for which it has a schema", () =>
  withCluster(async ({ client, name }) => {
    const queue = client.queue(defineQueue({ name }));
    queue.work(async (job) => [job.data, await job.receive("anything")]);
    await queue.push("data", { id: "a" });
    await queue.send("a", "anything", 1);
    assert.equal(await queue.result("a"), ["data", 1]);
  }));

test("`job.child` checks the data of its child, and returns the output of the child's result", () =>
  withCluster(async ({ client }) => {
    const queue = client.queue(refunds);
    client.queue(mails).work(() => 1);
    queue.work(
      async (job) => {
        if (job.id === "wrong") return job.child("mail", { queue: mails, data: {} });
        if (job.id !== "a") return 3;
        const byDefinition = await job.child("mail", { queue: mails, data: { to: "ann" } });
        const byQueue = await job.child("mail", { queue: client.queue(mails), data: { to: "bob" } });
        const byName = await job.child("mail", { queue: "mails", data: { to: "eve" } });
        const own = await job.child("again", { data: { euros: 1 } });
        return Number([byDefinition, byQueue, byName, own].join(""));
      },
      { onError() {} },
    );
    assert.is(await queue.result(await queue.push({ euros: 1 }, { id: "a" })), 2 * 2216);
    await queue.push({ euros: 1 }, { id: "wrong", attempts: 1 });
    assert.match(await errorOf(queue.result("wrong")), /the queue "mails": to: /);
  }));

test("a job with wrong data fails its attempts with their back-off, and runs after `updateData` and `retry`", () =>
  withCluster(async ({ cluster, client, name }) => {
    const queue = client.queue(defineQueue({ name, data: small }));
    const [ran, errors]: unknown[][] = [[], []];
    await client.queue(name).push(11, { id: "a", attempts: 2, backoff: DAY });
    queue.work(({ data }) => ran.push(data), { onError: (error, job) => void errors.push([error.code, job.data]) });
    await queue.result(await queue.push(1));
    await cluster.advanceTime(DAY / 2);
    assert.equal([(await queue.getJob("a"))?.state, errors], ["delayed", [["INVALID_ARGUMENT", 11]]]);
    await cluster.advanceTime(DAY);
    assert.match(await errorOf(queue.result("a")), /^JOB_FAILED: .*too large/);
    await queue.updateData("a", 2);
    await queue.retry("a");
    await queue.result("a");
    assert.equal(ran, [1, 2]);
  }));

test("`take` skips a job with wrong data, which waits for its next attempt, and warns when it has failed", () =>
  withCluster(async ({ client, name, warnings }) => {
    const queue = client.queue(defineQueue({ name, data: small }));
    await client.queue(name).pushBulk([{ data: 11, id: "a" }, { data: 12, id: "b", attempts: 1 }, { data: 1 }]);
    await using job = await queue.take();
    const [a, b] = [await queue.getJob("a"), await queue.getJob("b")];
    assert.equal([job.data, a?.state, a?.attemptsMade, b?.state], [1, "delayed", 1, "failed"]);
    assert.match(warnings.join(), /Job "b" has failed .*too large/);
  }));

test("a batch gets the outputs of its valid jobs, and a job with wrong data or a wrong result is alone in its error", () =>
  withCluster(async ({ client, name }) => {
    const queue = client.queue(defineQueue({ name, data: v.pipe(small, doubled), result: small }));
    const ids = await client.queue(name).pushBulk([1, 11, 6, 2].map((data) => ({ data, attempts: 1 })));
    const batches: unknown[] = [];
    queue.workBatch(async (jobs) => {
      batches.push(jobs.map(({ data }) => data));
      for (const job of jobs) await job.ack({ result: job.data });
    });
    const outcomes = await Promise.all(ids.map((id) => queue.result(id).catch((error) => error.code)));
    assert.equal([batches, outcomes], [[[2, 12, 4]], [2, "JOB_FAILED", "RESULT_NOT_STORED", 4]]);
  }));

for (const [way, finish] of Object.entries({
  returns: () => 11,
  "passes to `ack`": (job: Job<unknown>) => job.ack({ result: 11 }),
  "leaves out": () => {},
})) {
  test(`a wrong result that a function ${way} is not stored, and the job does not run again`, () =>
    withCluster(async ({ client, name, warnings }) => {
      const queue = client.queue(defineQueue({ name, result: small }));
      const completed: unknown[] = [];
      queue.work(finish, { onCompleted: (_job, result) => void completed.push(result) });
      await queue.push(null, { id: "a" });
      for (const reader of [queue, client.queue(name)])
        assert.match(await errorOf(reader.result("a")), /^RESULT_NOT_STORED: .*The result does not match the schema/);
      await eventually("onCompleted", () => completed.length > 0);
      const job = await queue.getJob("a");
      assert.equal([job?.state, job?.attemptsMade, job?.result, completed], ["completed", 1, undefined, [undefined]]);
      assert.match(warnings.join(), 'Job "a" completes without its result');
    }));
}

test("a function that gives its job back needs no result, and causes no warning", () =>
  withCluster(async ({ client, name, warnings }) => {
    const queue = client.queue(defineQueue({ name, result: small }));
    let runs = 0;
    queue.work((job) => (++runs === 1 ? job.moveToDelayed({ delayMs: 1 }) : job.sleep("nap", 1).then(() => 1)));
    assert.equal([await queue.result(await queue.push(null)), warnings], [1, []]);
  }));

test("a reader with a stricter schema gets an error in place of a stored result, and still sees the data", () =>
  withCluster(async ({ client, name }) => {
    const queue = client.queue(defineQueue({ name, data: small, result: small }));
    await client.queue(name).push(11, { id: "a" });
    assert.is((await queue.getJob("a"))?.resultError, null);
    client.queue(name).work(() => 11);
    assert.match(await errorOf(queue.result("a")), /^RESULT_NOT_STORED: .*too large/);
    const job = await queue.getJob("a");
    assert.equal([job?.data, job?.result], [11, undefined]);
    assert.match(job?.resultError ?? "", "too large");
  }));

/** Each function has stored the value 11 when it sleeps, which `stricter` rejects. */
const STORED_VALUES = {
  data: { stricter: { data: small }, data: 11, use: async () => {} },
  "earlier data": { stricter: { data: small }, data: 11, use: (job: Job<unknown>) => job.updateData(1) },
  "data of a step": {
    stricter: { data: small },
    data: 1,
    async use(job: Job<unknown>) {
      for (const data of [11, 1]) await job.step("update", () => job.updateData(data));
    },
  },
  message: { stricter: { messages: { count: small } }, data: 1, use: (job: Job<unknown>) => job.receive("count") },
  "name of a message": { stricter: { messages: {} }, data: 1, use: (job: Job<unknown>) => job.receive("count") },
  "result of a child": {
    stricter: { result: small },
    data: 1,
    use: (job: Job<unknown>) => job.child("count", { name: "child", data: 1 }),
  },
};

/** Runs a job with an undo until it sleeps, and then until a worker with a stricter schema has blocked it. */
async function blockJob({ cluster, client, name }: Tools, { stricter, data, use }: typeof STORED_VALUES.data) {
  const ran: string[] = [];
  const errors: unknown[] = [];
  const run = async (job: Job<unknown>) => {
    if (job.name === "child") return 11;
    await job.step("charge", () => ran.push("charge"), { undo: () => ran.push("refund") });
    await use(job);
    await job.sleep("a day", DAY);
    return job.step("ship", () => ran.push("ship"));
  };
  const queue = client.queue(name);
  await queue.push(data, { id: "a", attempts: 1 });
  await queue.send("a", "count", 11);
  const old = queue.work(run);
  await eventually("the sleep", async () => (await queue.getJobSteps("a"))?.some((step) => step.name === "a day"));
  await isSuspended(client, name);
  await old.close();
  const worker = client
    .queue(defineQueue({ name, ...stricter }))
    .work(run, { onError: (error) => errors.push(error.code) });
  await cluster.advanceTime(3 * DAY);
  await isBlocked(client, name);
  assert.equal([ran, [...new Set(errors)]], [["charge"], ["JOB_BLOCKED"]]);
  return { queue, worker, ran, run };
}

for (const [subject, stored] of Object.entries(STORED_VALUES)) {
  test(`a stricter schema for the ${subject} blocks a job with steps, which continues after a rollback`, () =>
    withCluster(async (tools) => {
      const { queue, worker, ran, run } = await blockJob(tools, stored);
      assert.match((await queue.getJob("a"))?.failedReason ?? "", /too large|has no message "count"/);
      await worker.close();
      queue.work(run);
      await queue.result("a");
      assert.equal(ran, ["charge", "ship"]);
    }));
}

for (const [kind, depth] of [
  ["child", 1],
  ["grandchild", 2],
] as const) {
  test(`a stricter schema for its ${kind} does not undo a job with steps, which continues after a rollback`, () =>
    withCluster(async ({ cluster, client, name }) => {
      const [orders, counts] = [client.queue("orders"), client.queue(name)];
      const [ran, errors]: unknown[][] = [[], []];
      const wrong = { queue: name, id: "a", data: 11, attempts: 1 };
      orders.work(async (job) => {
        if (job.name === "middle") return (await job.getChildren()).length > 0 || job.waitForChildren([wrong]);
        await job.step("charge", () => ran.push("charge"), { undo: () => ran.push("refund") });
        await job.child("count", depth === 1 ? wrong : { name: "middle", data: null });
      });
      const stricter = client.queue(defineQueue({ name, data: small }));
      const worker = stricter.work(() => {}, { backoff: () => 0, onError: (error) => errors.push(error.code) });
      const id = await orders.push(null);
      await eventually("the error", () => errors.length > 0);
      await cluster.advanceTime(DAY / 24);
      assert.equal([ran, [...new Set(errors)]], [["charge"], ["JOB_BLOCKED"]]);
      assert.ok(errors.length < 20, "the delay grows");
      assert.match((await counts.getJob("a"))?.failedReason ?? "", "too large");
      await worker.close();
      counts.work(() => {});
      await cluster.advanceTime(600_000);
      await orders.result(id);
      assert.equal(ran, ["charge"]);
    }));
}

test("a job that its data has blocked continues after `updateData` and `retry`", () =>
  withCluster(async (tools) => {
    const { queue, ran } = await blockJob(tools, STORED_VALUES.data);
    await queue.updateData("a", 1);
    await queue.retry("a");
    await queue.result("a");
    assert.equal(ran, ["charge", "ship"]);
  }));

test("`cancel` undoes a job that a message after its last undo has blocked", () =>
  withCluster(async (tools) => {
    const { queue, ran } = await blockJob(tools, STORED_VALUES.message);
    await queue.cancel("a");
    assert.match(await errorOf(queue.result("a")), "JOB_FAILED");
    assert.equal(ran, ["charge", "refund"]);
  }));

test("a cancelled job with wrong data keeps its steps, and is undone once its data is valid", () =>
  withCluster(async (tools) => {
    const { queue, ran } = await blockJob(tools, STORED_VALUES.data);
    await queue.cancel("a");
    await tools.cluster.advanceTime(DAY);
    await isBlocked(tools.client, tools.name);
    await queue.updateData("a", 1);
    await queue.retry("a");
    assert.match(await errorOf(queue.result("a")), "JOB_FAILED");
    assert.equal(ran, ["charge", "refund"]);
  }));

test("each replay sees the same outputs of the first data, of updates and of checkpoints", () =>
  withCluster(async ({ client, name }) => {
    const queue = client.queue(defineQueue({ name, data: doubled }));
    queue.work(async (job) => {
      const seen = [job.data];
      await job.sleep("nap", 1);
      await job.updateData(2);
      seen.push(job.data);
      await job.step("checkpoint", () => job.updateData(3));
      await job.sleep("nap", 1);
      return [...seen, job.data];
    });
    assert.equal(await queue.result(await queue.push(1, { id: "a" })), [2, 4, 6]);
    assert.is((await queue.getJob("a"))?.data, 3);
  }));

const toSchema = (validate: StandardSchema["~standard"]["validate"]): StandardSchema => ({
  "~standard": { version: 1, vendor: "test", validate },
});

for (const [kind, schema, expected] of [
  [
    "is asynchronous",
    v.pipeAsync(
      v.number(),
      v.checkAsync(async () => true),
    ),
    "must be synchronous",
  ],
  ["rejects", toSchema(() => Promise.reject(new Error("bug"))), "must be synchronous"],
  [
    "throws",
    v.pipe(
      v.number(),
      v.transform(() => JSON.parse("{")),
    ),
    "The schema has thrown",
  ],
] as const) {
  test(`a schema that ${kind} fails the call or the job, and not the worker`, () =>
    withCluster(async ({ client, name }) => {
      const queue = client.queue(defineQueue({ name, data: schema }));
      assert.match(await errorOf(queue.push(1)), new RegExp(`^INVALID_ARGUMENT: .*${expected}`));
      queue.work(() => {});
      for (const data of [1, 2])
        assert.match(await errorOf(queue.result(await client.queue(name).push(data, { attempts: 1 }))), expected);
    }));
}

test("a wrong definition is rejected with its remedy", () =>
  withCluster(async ({ client }) => {
    assert.throws(() => defineQueue({ name: "" }), /The `name` of defineQueue must be/);
    assert.throws(() => defineQueue({ name: "a", mesages: {} }), /Did you mean "messages"/);
    assert.throws(() => defineQueue({ name: "a", data: { euros: small } }), /`data` .* must be a Standard Schema/);
    assert.throws(() => defineQueue({ name: "a", result: Number }), /`result` .* must be a Standard Schema/);
    assert.throws(
      () => defineQueue({ name: "a", messages: { ok: null } }),
      /`messages.ok` .* must be a Standard Schema/,
    );
    assert.throws(() => defineQueue({ name: "a", messages: v.object({}) }), /needs a schema for each name/);
    assert.throws(() => defineQueue({ name: "a", messages: { "is ok": small } }), /must be one word/);
    assert.throws(() => client.queue({ name: "a", data: small }), /or the result of `defineQueue`/);
  }));

test.run();
