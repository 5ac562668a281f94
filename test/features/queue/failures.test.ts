/** Failures in workers: the stored reason, the reports and the back-off. */

// @heavy

import { runInNewContext } from "node:vm";
import * as assert from "uvu/assert";
import type { Job, JobOptions, Queue, QueueOptions } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";

const test = virtualSuite("queue: failures");

const fail = (): never => {
  throw new Error("declined");
};

async function whenFinished<T>(queue: Queue<T>, id: string) {
  await queue.result(id).catch(() => {});
  return queue.getJob(id);
}

test("the stored reason says what was thrown, and neither it nor the stack has other properties", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const refused = Object.assign(new AggregateError([new Error("connect ::1:80")]), { code: "ECONNREFUSED" });
  const cases: readonly (readonly [thrown: unknown, reason: string])[] = [
    [{ status: 503, headers: { authorization: "secret" }, password: "secret" }, "an object was thrown (status: 503)"],
    [{ message: "no paper", code: 7 }, "no paper (code: 7)"],
    [{ status: 429, error: { message: "slow down" } }, "an object was thrown (status: 429): slow down"],
    [refused, "AggregateError (code: ECONNREFUSED): connect ::1:80"],
    [new TypeError("fetch failed", { cause: new Error("not found") }), "fetch failed: not found"],
    [new Error("not sent: timeout", { cause: new Error("timeout") }), "not sent: timeout"],
    [new Error("invalid", { cause: { password: "secret" } }), "invalid"],
    [runInNewContext('new RangeError("of another realm")'), "of another realm"],
    [new RangeError(), "RangeError"],
    ["text", "text"],
    ["", "an empty string was thrown"],
    [undefined, "undefined was thrown"],
    [null, "null was thrown"],
    [Symbol("s"), "Symbol(s) was thrown"],
    [Object.create(null), "an object was thrown"],
    [new Proxy({}, { get: fail, getPrototypeOf: fail }), "an object was thrown"],
  ];
  const queue = cluster.client.queue<number>("q", { defaultJobOptions: { attempts: 1 } });
  await using _worker = queue.work(({ data }) => Promise.reject(cases[data]?.[0]), { onError() {} });
  for (const [i, [, reason]] of cases.entries()) {
    const job = await whenFinished(queue, await queue.push(i));
    assert.is(job?.failedReason, reason);
    assert.not.match(job?.stacktrace.join() ?? "", /secret|\[object/);
  }
});

test("a final `nack` causes one warning, also with `take`, by disposal, and if the function throws afterwards", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const warnings = collectWarnings("nacked");
  const queue = cluster.client.queue("nacked", { defaultJobOptions: { attempts: 2 } });
  await queue.push(null, { id: "taken" });
  await (await queue.take()).nack();
  const job = await queue.take();
  await Promise.all([job.nack(), job.nack()]);
  await queue.push(null, { id: "disposed", attempts: 1 });
  await (await queue.take())[Symbol.asyncDispose]();
  const worker = queue.work((job) => job.nack({ reason: "declined", unrecoverable: true }).then(fail));
  await whenFinished(queue, await queue.push(null, { id: "worked" }));
  await worker.close();
  assert.equal(warnings, [
    'Queue "nacked": Job "taken" has failed in attempt 2: `nack` was called without a reason',
    'Queue "nacked": Job "disposed" has failed in attempt 1: the job was disposed without a call of `ack`',
    'Queue "nacked": Job "worked" has failed in attempt 1: declined',
  ]);
});

test("a job gets its own `attempts`, or else its worker's default, also if its worker is silent", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const countAttempts = async (name: string, job: JobOptions, options: QueueOptions, isSilent = false) => {
    const queue = cluster.client.queue(name, options);
    const end = new AbortController();
    const result = queue.result(await cluster.client.queue(name).push(null, job)).finally(() => end.abort());
    const take = async (): Promise<void> => {
      const taken = await queue.take({ visibilityTimeoutMs: 1_000, signal: end.signal });
      if (!isSilent) await taken.nack();
      return take();
    };
    await Promise.allSettled([result, take()]);
    return (await queue.getJobs({ state: "failed" }))[0]?.attemptsMade;
  };
  const counts = await Promise.all([
    countAttempts("neither", {}, {}),
    countAttempts("job", { attempts: 7 }, {}),
    countAttempts("worker", {}, { defaultJobOptions: { attempts: 8 } }),
    countAttempts("lower job", { attempts: 2 }, { defaultJobOptions: { attempts: 8 } }),
    countAttempts("lower worker", { attempts: 7 }, { defaultJobOptions: { attempts: 3 } }),
    countAttempts("silent", { attempts: 1 }, {}, true),
    countAttempts("silent twice", { attempts: 2 }, {}, true),
    countAttempts("silent worker", {}, { defaultJobOptions: { attempts: 1 } }, true),
  ]);
  assert.equal(counts, [5, 7, 8, 2, 7, 1, 2, 1]);
});

test("`backoff` of a worker is the default for jobs without that option, and is checked like it", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("backoff");
  await using _worker = queue.work(({ attempt }) => attempt === 1 && fail(), { backoff: 5_000 });
  const secondsOf = async (options: JobOptions): Promise<number> => {
    const startMs = performance.now();
    await queue.result(await queue.push(null, options));
    return Math.round((performance.now() - startMs) / 1_000);
  };
  assert.equal([await secondsOf({}), await secondsOf({ backoff: 2_000 })], [5, 2]);
  for (const backoff of [Number.NaN, { type: "linear", delayMs: 1 }, { type: "fixed", delayMs: 1, jitter: 2 }]) {
    assert.throws(() => queue.work(fail, { backoff } as never), /backoff/);
  }
});

test("a job gets its usual back-off if `backoff` returns undefined, and with a warning if `backoff` fails", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const warnings = collectWarnings("backoff");
  const queue = cluster.client.queue<number>("backoff");
  const responses = [() => 7_000, () => undefined, () => Number.NaN, fail, async () => fail()];
  const startsMs = responses.map((): number[] => []);
  const run = ({ data }: Job<number>): unknown => startsMs[data]?.push(performance.now()) === 1 && fail();
  const backoff = (_: unknown, { data }: Job<number>) => responses[data]?.() as number;
  await using _worker = queue.work(run, { backoff });
  for (const id of await queue.pushBulk(responses.map((_, data) => ({ data, backoff: 2_000 })))) await queue.result(id);
  assert.equal(
    startsMs.map(([first = 0, second = 0]) => Math.round((second - first) / 1_000)),
    [7, 2, 2, 2, 2],
  );
  assert.is(warnings.filter((text) => text.includes("`backoff` of a worker has failed")).length, 3);
});

test("`onCompleted` is called once for each completed job, also after its own `ack`, and its errors become warnings", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const warnings = collectWarnings("done");
  const queue = cluster.client.queue("done");
  await queue.pushBulk(["throw", "ack", "return"].map((id) => ({ id, data: null, attempts: 1 })));
  const completed: string[] = [];
  const worker = queue.work((job) => (job.id === "throw" ? fail() : job.id === "ack" ? job.ack({ result: 1 }) : 2), {
    onCompleted: ({ id }, result) => completed.push(`${id} ${result}`) && fail(),
    onError() {},
  });
  await queue.result("return");
  await worker.close();
  assert.equal(completed, ["ack 1", "return 2"]);
  assert.match(warnings.join(), "onCompleted");
});

test("`nack` in a worker has the worker's back-off, and `updateData` after a timeout names the timeout", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("q");
  await queue.pushBulk([
    { id: "nack", data: null },
    { id: "hang", data: null, maxRunMs: 10, attempts: 1 },
  ]);
  const { promise, resolve } = Promise.withResolvers<unknown>();
  const run = (job: Job<unknown>) =>
    job.id === "nack" ? job.nack() : sleep(5_000).then(() => resolve(codeOf(job.updateData(1))));
  collectWarnings("q");
  await using _worker = queue.work(run, { backoff: 60_000, onError() {} });
  assert.is(await promise, "TIMEOUT");
  const job = await queue.getJob("nack");
  assert.equal([job?.state, job?.attemptsMade], ["delayed", 1]);
});

test.run();
