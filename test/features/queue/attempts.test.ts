/** A job fails only for its own faults, and its failure leaves a trace. */

// @heavy

import * as assert from "uvu/assert";
import { formatStack, MAX_STACK_LENGTH } from "../../../src/base/stack.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { Client, Job, Queue, QueueWorker } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { delayResponses } from "../../simulator/workloads/features/slow-worker.ts";
import { eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { SECRET } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";
import { whenAborted } from "../clients.ts";
import { LIMITS, TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = virtualSuite("queue: attempts");

const OPTIONS = { visibilityTimeoutMs: 1_000 };
const ONE_ATTEMPT = { defaultJobOptions: { attempts: 1 } };

interface Tools {
  readonly queue: Queue<string>;
  /** The warnings of all clients from `connectAs`, each with its detail. */
  readonly warnings: string[];
  connectAs(process: string, getDelayMs?: () => number): Promise<Client>;
}

const withQueue = (host: VirtualHost, body: (tools: Tools) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const warnings: string[] = [];
    const warn = (_: string, text: string, detail = ""): void => void warnings.push(`${text}\n${detail}`);
    const connectAs = (process: string, getDelayMs = () => 0): Promise<Client> => {
      const network = delayResponses({ ...realEnvironment, network: host.network.at(process) }, getDelayMs);
      return connect({ secret: SECRET, environment: { ...realEnvironment, network, warn } });
    };
    await body({ queue: (await start("n1")).client.queue("q"), warnings, connectAs });
  });

const pushAll = (queue: Queue<string>, ...ids: string[]) => queue.pushBulk(ids.map((id) => ({ id, data: id })));

test("a worker with slow responses uses up no attempt, and warns", (host) =>
  withQueue(host, async ({ queue, warnings, connectAs }) => {
    let delayMs = 0;
    const client = await connectAs("worker", () => delayMs);
    for (const [attempts, slowMs] of [
      [1, 900],
      [1, 1_200],
      [5, 1_200],
      [2, 7_000],
    ] as const) {
      await using _worker = client
        .queue("q", { defaultJobOptions: { attempts } })
        .work((job) => job.attempt, { ...OPTIONS, concurrency: 3 });
      await sleep(2_000);
      delayMs = slowMs;
      const ids = await pushAll(queue, "a", "b");
      await sleep(10_000);
      delayMs = 700;
      assert.equal(await Promise.all(ids.map((id) => queue.result(id))), [1, 1]);
    }
    assert.match(warnings.join(), "too slow");
  }));

test("a job that expires while another one blocks the event loop keeps its attempt", (host) =>
  withQueue(host, async ({ queue, warnings, connectAs }) => {
    await pushAll(queue, "blocks", "waits");
    const run = ({ id, attempt }: Job<unknown>): number => {
      if (id === "blocks" && attempt === 1) host.block(2_000);
      return attempt;
    };
    (await connectAs("worker")).queue("q").work(run, { ...OPTIONS, concurrency: 2 });
    assert.is(await queue.result("waits"), 1);
    assert.match(warnings.join(), 'Job "blocks" was not acknowledged in time');
  }));

test("a worker warns of each job that loses its only attempt while another one blocks the event loop", (host) =>
  withQueue(host, async ({ queue, warnings, connectAs }) => {
    await pushAll(queue, "blocks", "waits");
    const worker = (await connectAs("worker"))
      .queue("q", ONE_ATTEMPT)
      .work(() => host.block(2_000), { ...OPTIONS, concurrency: 2 });
    await queue.result("waits").catch(() => {});
    await worker.close();
    assert.match(warnings.join(), 'Job "waits" has not started');
  }));

test("a job that ends its process fails with a warning, and the jobs that ran beside it do not", (host) =>
  withQueue(host, async ({ queue, warnings, connectAs }) => {
    await pushAll(queue, "before", "poison", "after");
    for (const process of ["1", "2", "3", "4"]) {
      const run = async ({ id }: Job<unknown>): Promise<void> => {
        await sleep(id === "poison" ? 100 : 200);
        if (id === "poison") host.network.cut(process, "host");
      };
      (await connectAs(process))
        .queue("q", { defaultJobOptions: { attempts: 3 } })
        .work(run, { ...OPTIONS, concurrency: 3 });
      await sleep(3_000);
    }
    assert.equal(await queue.getJobCounts(), {
      waiting: 0,
      delayed: 0,
      "waiting-children": 0,
      active: 0,
      completed: 2,
      failed: 1,
    });
    assert.is((await queue.getJob("poison"))?.attemptsMade, 3);
    assert.match(warnings.join(), 'Job "poison" gets its last attempt');
  }));

const STOPS: Readonly<Record<string, (client: Client, worker: QueueWorker, host: VirtualHost) => unknown>> = {
  "is cut off": (_client, _worker, host) => host.network.cut("is cut off", "host"),
  "closes with a timeout": (_client, worker) => worker.close({ timeoutMs: 0 }),
  "has its client closed": (client) => client.close(),
};

test("a job with one attempt starts once if its worker is cut off or closes, and other jobs start again", async (host) => {
  for (const [name, stop] of Object.entries(STOPS)) {
    await withQueue(host, async ({ queue, connectAs }) => {
      await queue.pushBulk([
        { id: "own", data: "", attempts: 1 },
        { id: "default", data: "" },
        { id: "twice", data: "", attempts: 2 },
      ]);
      const starts: string[] = [];
      const hang = ({ id, signal }: Job<unknown>) => starts.push(id) && whenAborted(signal);
      const client = await connectAs(name);
      const worker = client.queue("q", ONE_ATTEMPT).work(hang, { ...OPTIONS, concurrency: 3 });
      await eventually("three starts", () => starts.length === 3);
      await stop(client, worker, host);
      await using _second = (await connectAs("second"))
        .queue("q")
        .work(({ id, attempt }) => starts.push(id) && attempt);
      const isCrash = name === "is cut off";
      assert.is(await queue.result("twice"), isCrash ? 2 : 1);
      for (const id of ["own", "default"]) {
        assert.match(await queue.result<string>(id).catch(String), isCrash ? "has died" : "its worker closed");
        assert.is((await queue.getJob(id))?.failureCause, "stalled");
      }
      assert.equal(starts, ["own", "default", "twice", "twice"], name);
    });
  }
});

test("a job with one attempt fails if the client that has taken it closes", (host) =>
  withQueue(host, async ({ queue, connectAs }) => {
    const id = await queue.push("a", { attempts: 1 });
    const client = await connectAs("taker");
    await client.queue("q").take();
    await client.close();
    assert.is((await queue.getJob(id))?.state, "failed");
  }));

test("a closing client gives back a job with one attempt that still waits for its turn to start", (host) =>
  withQueue(host, async ({ queue, connectAs }) => {
    await pushAll(queue, "started", "unstarted");
    const client = await connectAs("first");
    const close = ({ signal }: Job<unknown>): Promise<unknown> => {
      host.block(100); // The next job waits for another turn of the event loop.
      void client.close();
      return whenAborted(signal);
    };
    client.queue("q", ONE_ATTEMPT).work(close, { concurrency: 2 });
    await queue.result("started").catch(() => {});
    await using _second = queue.work(({ attempt }) => attempt);
    assert.is(await queue.result("unstarted"), 1);
  }));

test("a closing worker gives back a job with one attempt that runs its first step", (host) =>
  withQueue(host, async ({ queue }) => {
    const id = await queue.push("a", { attempts: 1 });
    const started = Promise.withResolvers<void>();
    const hang = (): Promise<void> => {
      started.resolve();
      return sleep(60_000);
    };
    const worker = queue.work((job) => job.step("hang", hang));
    await started.promise;
    await worker.close({ timeoutMs: 0 });
    const job = await queue.getJob(id);
    assert.equal([job?.state, job?.attemptsMade], ["waiting", 0]);
  }));

test("a worker's `defaultJobOptions` supply `backoff` and `maxRunMs` to jobs that lack them", (host) =>
  withQueue(host, async ({ queue, connectAs }) => {
    const defaultJobOptions = { attempts: 2, backoff: 60_000, maxRunMs: 100 };
    const worker = (await connectAs("worker")).queue("q", { defaultJobOptions });
    worker.work(() => sleep(500), { backoff: () => undefined, concurrency: 3, onError() {} });
    await queue.push("", { id: "default" });
    await queue.push("", { id: "own backoff", backoff: 0 });
    await queue.push("", { id: "own limit", maxRunMs: 1_000 });
    await sleep(30_000);
    const jobs = await Promise.all(["default", "own backoff", "own limit"].map((id) => queue.getJob(id)));
    assert.equal(
      jobs.map((job) => `${job?.state} ${job?.attemptsMade}`),
      ["delayed 1", "failed 2", "completed 1"],
    );
  }));

test("consumers that never receive a job cost it one attempt, until the first of them asks again", () => {
  const machine = new TestQueues();
  machine.push("a");
  for (const consumer of ["1", "2", "3"]) {
    machine.takeReady(consumer);
    machine.advance(VISIBILITY_TIMEOUT_MS);
  }
  assert.is(machine.job("a")?.attemptsMade, 1);
  assert.is(machine.takeReady("1").attempt, 1);
});

test("a failed job stores its stack and cause, and its last attempt warns unless there is an `onError`", (host) =>
  withQueue(host, async ({ queue, warnings, connectAs }) => {
    const client = await connectAs("worker");
    const deliver = () => Promise.reject(new TypeError("fetch failed", { cause: new Error("expired") }));
    const expected = /TypeError: fetch failed\n.*attempts\.test.*Caused by: Error: expired/s;
    for (const options of [{}, { onError() {} }]) {
      await using _worker = client.queue("q").work(deliver, options);
      const id = await queue.push("a", { attempts: 2 });
      await queue.result(id).catch(() => {});
      assert.match((await queue.getJob(id))?.stacktrace[0] ?? "", expected);
    }
    assert.equal(
      warnings.map((text) => expected.test(text)),
      [true],
    );
  }));

test("a job with invalid data fails alone, with a warning", (host) =>
  withQueue(host, async ({ queue, warnings, connectAs }) => {
    const client = await connectAs("worker");
    await client.machine(queues).push({ queue: "q", jobs: [{ id: "invalid", data: "{", delayMs: 0 }], ...LIMITS });
    await pushAll(queue, "valid");
    client.queue("q").work(({ attempt }) => attempt, { concurrency: 2 });
    assert.is(await queue.result("valid"), 1);
    assert.match(await queue.result<string>("invalid").catch(String), "has failed: The data");
    assert.match(warnings.join(), `Job "invalid" can't start`);
  }));

test("the stack of any thrown value is bounded, and has its causes but no other properties", () => {
  const long = new Error("x".repeat(10_000), { cause: { message: "refused", code: "E_NO", password: "secret" } });
  assert.match(formatStack(long), /attempts\.test.*Caused by: refused \(E_NO\)$/s);
  assert.match(formatStack(new AggregateError([new Error("one"), "two"])), /Error: one.*Caused by: two/s);
  assert.match(formatStack(new Error(`quoted\n    at ${"x".repeat(5_000)}`)), /attempts\.test/);
  const endless: object = new Proxy({}, { get: (_, key) => (key === "cause" ? Object.create(endless) : long.message) });
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  for (const thrown of [long, endless, proxy, { errors: proxy }, null, undefined, Symbol("a"), "\ud800"]) {
    const stack = formatStack(thrown);
    assert.ok(stack.length > 0 && stack.length <= MAX_STACK_LENGTH && stack.isWellFormed());
  }
});

test.run();
