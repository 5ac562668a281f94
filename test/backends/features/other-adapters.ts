/** The adapters for BullMQ, Keyv, redlock and OpenTelemetry. */

import { context, trace } from "@opentelemetry/api";
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace-base";
import Keyv from "keyv";
import * as assert from "uvu/assert";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { recordSpans } from "../../../src/adapters/opentelemetry.ts";
import { ExecutionError, Redlock } from "../../../src/adapters/redlock.ts";
import { eventually } from "../../support/network.ts";
import { afterTest } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import type { Feature } from "../feature.ts";

export const keyv: Feature = {
  title: "[Keyv](replace-redis.md#keyv)",
  addTests(test) {
    test("instances of Keyv with the same namespace share their values, also after a change of leader", async ([
      one,
      other,
    ], { killLeader }) => {
      const keyv = new Keyv({ store: keyvStore(one), namespace: "a", throwOnErrors: true });
      const same = new Keyv({ store: keyvStore(other), namespace: "a", throwOnErrors: true });
      const different = new Keyv({ store: keyvStore(other), namespace: "b", throwOnErrors: true });
      await keyv.set("key", { deep: [1, null, "text"] });
      assert.equal(await same.get("key"), { deep: [1, null, "text"] });
      assert.is(await different.get("key"), undefined);
      await different.set("key", 1);
      await killLeader();
      assert.ok(await same.has("key"));
      assert.equal(await same.getMany(["key", "none"]), [{ deep: [1, null, "text"] }, undefined]);
      await keyv.setMany([
        { key: "x", value: 0 },
        { key: "x", value: 1 },
        { key: "y", value: 2 },
      ]);
      const seen: unknown[] = [];
      for await (const [key] of same.iterator?.(undefined) ?? []) seen.push(key);
      assert.equal(seen, ["key", "x", "y"]);
      assert.is(await same.get("x"), 1);
      assert.is(await keyv.delete("x"), true);
      assert.is(await keyv.delete("x"), false);
      await keyv.clear();
      assert.is(await same.get("y"), undefined);
      assert.is(await different.get("key"), 1);
    });

    test("values of Keyv that have expired are deleted from the cluster", async ([client]) => {
      const store = keyvStore(client);
      const keyv = new Keyv({ store, throwOnErrors: true });
      await keyv.set("short", "lived", 20);
      await keyv.set("long", "lived", 60_000);
      await keyv.set("renewed", "lived", 20);
      await keyv.set("renewed", "lived", 60_000);
      for (;;) {
        const keys: unknown[] = [];
        for await (const [key] of store.iterator()) keys.push(key.replace("keyv:", "")); // Keyv 5 adds this prefix.
        if (!keys.includes("short")) {
          assert.equal(keys, ["long", "renewed"]);
          return;
        }
        await sleep(10);
      }
    });
  },
};

export const redlock: Feature = {
  title: "[`redlock`](replace-redis.md#redlock)",
  addTests(test) {
    test("a lock is held after a change of leader, and the next one has a larger fencing token", async ([a, b], {
      killLeader,
    }) => {
      const [one, other] = [new Redlock(a), new Redlock(b)];
      const lock = await one.acquire(["a", "b"], 60_000);
      await killLeader();
      assert.instance(
        await other.acquire(["b", "c"], 60_000, { retryCount: 0 }).catch((error) => error),
        ExecutionError,
      );
      await lock.extend(60_000);
      await lock.release();
      const next = await other.using(["b", "c"], 60_000, async (_signal, { lock }) => lock.fencingToken);
      assert.ok(next > lock.fencingToken);
    });
  },
};

/** Records spans until the end of the test, without a global tracer. Returns a function that finds one by its name. */
function record(): (name: string) => ReadableSpan | undefined {
  const exporter = new InMemorySpanExporter();
  const provider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
  const getTracer = (name: string) => provider.getTracer(name);
  afterTest(
    recordSpans({ context, trace: { getTracer, setSpan: trace.setSpan, setSpanContext: trace.setSpanContext } }),
  );
  return (name) => exporter.getFinishedSpans().find((span) => span.name === name);
}

const TRACING = "monitor-a-cluster.md#trace-commands-with-opentelemetry";

export const lockSpans: Feature = {
  title: `[OpenTelemetry](${TRACING}): spans of locks`,
  addTests(test) {
    test("a lock has a span for waiting and one for holding it", async ([a]) => {
      const find = record();
      await (await a.lock("invoices")).release();
      await eventually("both spans", () => ["wait lock", "hold lock"].every(find));
    });
  },
};

export const commandSpans: Feature = {
  title: `[OpenTelemetry](${TRACING}): spans of commands and queries`,
  // The adapter gets no client, so it can't fail.
  async ifMissing([a]) {
    const find = record();
    await a.put("greeting", "hello");
    await a.get("greeting");
    assert.equal([find("put"), find("get")], [undefined, undefined]);
  },
  addTests(test) {
    test("a command has a span of the client, and within it one of the node that applied it", async ([a]) => {
      const find = record();
      await a.put("greeting", "hello");
      await a.get("greeting");
      await eventually("three spans", () => ["put", "apply put", "get"].every(find));
      assert.is(find("apply put")?.parentSpanContext?.spanId, find("put")?.spanContext().spanId);
    });
  },
};
