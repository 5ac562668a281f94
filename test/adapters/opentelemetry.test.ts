/** The spans of commands, queries, locks and jobs, with the SDK of OpenTelemetry. */

// @other-packages
// @own-process: it registers a global tracer.

import { AsyncLocalStorage } from "node:async_hooks";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { type Context, type ContextManager, context, ROOT_CONTEXT, SpanKind, trace } from "@opentelemetry/api";
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace-base";
import * as assert from "uvu/assert";
import { RateLimitStore } from "../../src/adapters/express-rate-limit.ts";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { recordSpans } from "../../src/adapters/opentelemetry.ts";
import { tracing } from "../../src/base/tracing.ts";
import { defineActor, type Job, join, type Queue } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { whenAborted } from "../features/clients.ts";
import { codeOf, eventually } from "../support/network.ts";
import { afterTest, virtualSuite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";
import runSteps from "./steps-job.ts";

const storage = new AsyncLocalStorage<Context>();
const contextManager: ContextManager = {
  active: () => storage.getStore() ?? ROOT_CONTEXT,
  with: (active, run, self, ...args) => storage.run(active, () => run.call(self as never, ...args)),
  bind: (_context, target) => target,
  enable: () => contextManager,
  disable: () => contextManager,
};
const exporter = new InMemorySpanExporter();
const provider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
context.setGlobalContextManager(contextManager);
trace.setGlobalTracerProvider(provider);

/** Runs a function within a span, and returns the finished spans of its trace by their names, once there are `count` of them. */
async function spansOf(count: number, run: () => Promise<unknown>): Promise<Map<string, ReadableSpan[]>> {
  const stop = recordSpans({ context, trace });
  try {
    return await trace.getTracer("test").startActiveSpan("caller", async (caller) => {
      await run();
      caller.end();
      const { traceId } = caller.spanContext();
      const find = (): ReadableSpan[] =>
        exporter.getFinishedSpans().filter((span) => span.spanContext().traceId === traceId);
      await eventually(`${count} spans`, () => find().length >= count);
      return Map.groupBy(find(), ({ name }) => name);
    });
  } finally {
    stop();
  }
}

const only = (spans: Map<string, ReadableSpan[]>, name: string): ReadableSpan => {
  const [span, ...others] = spans.get(name) ?? [];
  assert.ok(span !== undefined && others.length === 0, `there is one span "${name}"`);
  return span;
};

const test = virtualSuite("adapters: OpenTelemetry");

test("a put within a span gives one trace with a span of the client, and one of each node that applied it", async () => {
  await using cluster = await testCluster();
  await cluster.client.put("greeting", "before");
  const spans = await spansOf(5, () => cluster.client.put("greeting", "hello"));
  const put = only(spans, "put");
  assert.is(put.parentSpanContext?.spanId, only(spans, "caller").spanContext().spanId);
  assert.is(put.kind, SpanKind.CLIENT);
  const { "conclave.index": index, ...attributes } = put.attributes;
  assert.equal(attributes, {
    "db.system.name": "conclave",
    "db.operation.name": "put",
    "conclave.keys": ["greeting"],
    "conclave.attempts": 1,
  });
  const applied = spans.get("apply put") ?? [];
  assert.equal(applied.map((span) => span.attributes["conclave.node"]).sort(), ["n1", "n2", "n3"]);
  for (const span of applied) {
    assert.is(span.parentSpanContext?.spanId, put.spanContext().spanId);
    assert.is(span.attributes["conclave.index"], index);
  }
  assert.is(spans.size, 3);
});

test.real("a node in its own thread gives a span with the time at which it applied the command", async () => {
  const dataDir = mkdtempSync(`${tmpdir()}/conclave-spans-`);
  afterTest(() => rmSync(dataDir, { recursive: true }));
  const peers = { a: `ws://127.0.0.1:${await choosePorts(1)}` };
  await using node = await join({ id: "a", peers, dataDir, thread: true });
  let ran = { startedAt: 0, endedAt: 0 };
  afterTest(
    tracing.apply.subscribe("start", (command) => {
      ran = command.ran ?? ran;
    }),
  );
  const spans = await spansOf(3, () => node.client.put("greeting", "hello"));
  const { parentSpanContext, startTime, endTime } = only(spans, "apply put");
  assert.is(parentSpanContext?.spanId, only(spans, "put").spanContext().spanId);
  const toMs = ([seconds, nanoseconds]: readonly [number, number]): number => seconds * 1e3 + nanoseconds / 1e6;
  assert.ok(ran.startedAt < ran.endedAt);
  assert.ok(Math.abs(toMs(startTime) - ran.startedAt) + Math.abs(toMs(endTime) - ran.endedAt) < 0.01);
});

test("a command that is sent again after the failure of the leader has one span of each node that applied it", async () => {
  await using cluster = await testCluster();
  await cluster.client.put("warm", "1");
  const leader = await cluster.leader();
  // The leader fails after it has applied the command, and before it responds.
  const stop = tracing.apply.subscribe("end", ({ node }) => {
    if (node === leader.id) cluster.kill(leader.id);
  });
  const spans = await spansOf(5, () => cluster.client.put("greeting", "hello"));
  stop();
  assert.ok(Number(only(spans, "put").attributes["conclave.attempts"]) > 1, "the command was sent again");
  const applied = spans.get("apply put") ?? [];
  assert.equal(applied.map((span) => span.attributes["conclave.node"]).sort(), ["n1", "n2", "n3"]);
});

test("a restarted node, which applies its log again, adds no spans to earlier traces", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const spans = await spansOf(4, async () => {
    await cluster.client.put("greeting", "hello");
    await cluster.restart("n1");
    assert.is((await cluster.client.get("greeting"))?.value, "hello");
  });
  assert.equal([...spans.keys()].sort(), ["apply put", "caller", "get", "put"]);
  only(spans, "apply put");
});

test("a query has a span, and a failed command has one with the code of its error", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  await client.put("word", "hello");
  const spans = await spansOf(4, async () => {
    await client.get("word", { consistency: "stale" });
    assert.is(await codeOf(client.increment("word")), "NOT_A_NUMBER");
  });
  assert.is(only(spans, "get").attributes["conclave.consistency"], "stale");
  assert.is(only(spans, "increment").attributes["error.type"], "NOT_A_NUMBER");
});

test("a lock has a span for waiting and one for holding it", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const spans = await spansOf(5, async () => (await cluster.client.lock("invoices:7")).release());
  const [caller, wait, hold] = ["caller", "wait lock", "hold lock"].map((name) => only(spans, name));
  for (const span of [wait, hold]) assert.is(span?.parentSpanContext?.spanId, caller?.spanContext().spanId);
  assert.is(hold?.attributes["conclave.lock"], "invoices:7:lock");
});

test("a job has a span from when it is taken until it is acknowledged", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<string>("mails");
  await queue.push("hello", { id: "7" });
  const spans = await spansOf(6, async () => {
    const job = await queue.take();
    await job.ack();
  });
  const job = only(spans, "process mails");
  assert.is(job.kind, SpanKind.CONSUMER);
  assert.is(job.attributes["messaging.message.id"], "7");
  assert.equal([job.status.code, job.attributes["conclave.outcome"]], [0, "completed"]);
});

test("the span of a job has the outcome of its attempt, and an error unless the job has completed or was returned", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  afterTest(recordSpans({ context, trace }));
  const queue = cluster.client.queue("outcomes");
  const ends: Record<string, (job: Job<unknown>) => unknown> = {
    throw: () => Promise.reject(new Error("status 503")),
    undefined: () => Promise.reject(),
    nack: (job) => job.nack({ reason: "declined", unrecoverable: true }),
    postpone: (job) => job.moveToDelayed({ delayMs: 60_000 }),
    timeout: ({ signal }) => whenAborted(signal),
    cancel: ({ id, signal }) => queue.cancel(id).then(() => whenAborted(signal)),
  };
  const find = () => exporter.getFinishedSpans().filter(({ name }) => name === "process outcomes");
  const worker = queue.work((job) => ends[job.id]?.(job), {
    visibilityTimeoutMs: 1_000,
    maxRunMs: 500,
    backoff: 60_000,
    onError() {},
  });
  await queue.pushBulk(Object.keys(ends).map((id) => ({ id, data: null })));
  await eventually("the spans of the worker", () => find().length === 6);
  await worker.close();
  await queue.push(null, { id: "forgotten" });
  await queue.take({ visibilityTimeoutMs: 1_000 });
  await eventually("the span of the lost job", () => find().length === 7);
  assert.equal(
    find().map(({ attributes, status }) => [
      attributes["conclave.outcome"],
      status.code,
      status.message?.split(".")[0],
    ]),
    [
      ["attempt-failed", 2, "status 503"],
      ["attempt-failed", 2, "undefined was thrown"],
      ["failed", 2, "declined"],
      ["returned", 0, undefined],
      ["attempt-failed", 2, 'Job "timeout" was aborted after 500 ms'],
      ["failed", 2, 'Job "cancel" was cancelled by a call of `queue'],
      ["lost", 2, 'Job "forgotten" was not acknowledged in time'],
    ],
  );
});

test("a trace follows a job to its worker, and to what its function writes", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const other = await cluster.connect();
  const worker = other.queue("mails").work(() => other.put("sent", "1"));
  const mails = cluster.client.queue("mails");
  const spans = await spansOf(6, async () => {
    await mails.result(await mails.push("hello"));
    await worker.close();
  });
  assert.is(only(spans, "process mails").parentSpanContext?.spanId, only(spans, "push queues").spanContext().spanId);
  assert.is(only(spans, "put").parentSpanContext?.spanId, only(spans, "process mails").spanContext().spanId);
});

/** Runs the job of `steps-job.ts`, and checks that each attempt of a step has a span within a span of the job. */
async function spansOfSteps(queue: Queue<unknown>, run: typeof runSteps | URL): Promise<Map<string, ReadableSpan[]>> {
  const worker = queue.work(run, { backoff: 0, onError() {} });
  const spans = await spansOf(1, async () => {
    await queue.result(await queue.push(null, { id: "7" }));
    await worker.close();
  });
  const runs = (spans.get("process orders") ?? []).map((span) => span.spanContext().spanId);
  assert.equal(
    spans
      .get("step orders")
      ?.map(({ parentSpanContext, attributes, status }) => [
        attributes["conclave.step"],
        runs.indexOf(parentSpanContext?.spanId ?? ""),
        attributes["messaging.message.id"],
        attributes["conclave.attempt"],
        status.message,
      ]),
    [
      ["charge", 0, "7", 1, undefined],
      ["ship", 0, "7", 1, "status 503"],
      ["ship", 1, "7", 2, undefined],
    ],
  );
  return spans;
}

test("each attempt of a step has a span, which is the parent of the spans that the step starts", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const spans = await spansOfSteps(cluster.client.queue("orders"), runSteps);
  assert.is(only(spans, "bank").parentSpanContext?.spanId, spans.get("step orders")?.[0]?.spanContext().spanId);
  assert.is(only(spans, "between").parentSpanContext?.spanId, spans.get("process orders")?.[0]?.spanContext().spanId);
});

test.real("each attempt of a step in a thread has a span", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await spansOfSteps(cluster.client.queue("orders"), new URL("./steps-job.ts", import.meta.url));
});

test("a method continues a trace that is not sampled, and starts no other one", async () => {
  const look = () => trace.getActiveSpan()?.spanContext();
  const mirror = defineActor({ name: "mirror", state: () => ({}), methods: { look } });
  await using cluster = await testCluster({ nodes: 1, actors: [mirror] });
  afterTest(recordSpans({ context, trace }));
  const caller = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: 0 };
  const seen = await context.with(trace.setSpanContext(ROOT_CONTEXT, caller), () =>
    cluster.client.actor(mirror, "1").look(),
  );
  assert.equal([seen?.traceId, seen?.traceFlags], [caller.traceId, 0]);
});

test("a trace follows the call of an actor to its process, to other actors, and to what its method writes", async () => {
  const counter = defineActor({ name: "counter", state: () => ({}), methods: { add: (_, by: number) => by } });
  const door = defineActor({
    name: "door",
    state: () => ({}),
    methods: {
      async open(context) {
        await cluster.client.put("opened", context.id);
        return context.actor(counter, "doors").add(1);
      },
    },
  });
  await using cluster = await testCluster({ actors: [counter, door] });
  await cluster.client.actor(door, "front").open();
  const spans = await spansOf(9, () => cluster.client.actor(door, "front").open());
  const path = ["caller", "door.open", "run door.open", "counter.add", "run counter.add"];
  for (const [i, name] of path.entries()) {
    if (i > 0)
      assert.is(only(spans, name).parentSpanContext?.spanId, only(spans, path[i - 1] ?? "").spanContext().spanId);
  }
  assert.is(only(spans, "put").parentSpanContext?.spanId, only(spans, "run door.open").spanContext().spanId);
  assert.is(only(spans, "run door.open").attributes["conclave.actor"], "door/front");
  assert.is(spans.get("apply put")?.length, 3);
});

test("a job, a step and a method can annotate their own spans", async () => {
  const annotate = (): void => void trace.getActiveSpan()?.setAttribute("order.id", 7);
  const till = defineActor({ name: "till", state: () => ({}), methods: { annotate } });
  await using cluster = await testCluster({ nodes: 1, actors: [till] });
  const queue = cluster.client.queue("annotated");
  const worker = queue.work(async (job) => {
    annotate();
    await job.step("charge", annotate);
    await cluster.client.actor(till, "1").annotate();
  });
  const spans = await spansOf(1, async () => {
    await queue.result(await queue.push(null));
    await worker.close();
  });
  const annotated = [...spans.values()].flat().filter(({ attributes }) => attributes["order.id"] === 7);
  assert.equal(annotated.map(({ name }) => name).sort(), ["process annotated", "run till.annotate", "step annotated"]);
});

test("no span has a key of Keyv or of a rate limiter", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const store = keyvStore(cluster.client);
  const spans = await spansOf(10, async () => {
    await store.set("secret", "ann");
    await store.setMany([{ key: "secret", value: "ann" }]);
    await store.get("secret");
    await store.delete("secret");
    await new RateLimitStore(cluster.client).increment("secret");
  });
  for (const { name, attributes } of [...spans.values()].flat()) {
    assert.not.match(JSON.stringify([name, attributes]), /secret|conclave\.keys/);
  }
});

test.run();
