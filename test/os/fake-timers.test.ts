/** Clusters and clients work under the fake timers of a test runner, which stand still until the test advances them. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { connect } from "../../src/client.ts";
import { defineActor, join } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { suite } from "../support/suite.ts";

const test = suite("os: fake-timers");

const RealDate = Date;
const { setTimeout, clearTimeout } = globalThis;
const LIMIT_MS = 60_000;

/** As in vitest and jest: its instances have the real constructor and another prototype. */
class FakeDate extends RealDate {
  constructor(time = 0) {
    super(time);
    Object.defineProperty(this, "constructor", { value: RealDate });
  }
  static override now = (): number => 0;
}

const never = (): number => 0;
const FAKES: Readonly<Record<string, unknown>> = {
  setTimeout: never,
  clearTimeout: never,
  setInterval: never,
  clearInterval: never,
  setImmediate: never,
  clearImmediate: never,
  queueMicrotask: never,
  performance: { now: never, timeOrigin: 0 },
  Date: FakeDate,
};

/** Replaces the global timers and clocks while a function runs. */
async function withFakeTimers(run: () => Promise<void>): Promise<void> {
  const before = Object.keys(FAKES).map((name) => [name, Object.getOwnPropertyDescriptor(globalThis, name)] as const);
  for (const [name, value] of Object.entries(FAKES)) {
    Object.defineProperty(globalThis, name, { value, configurable: true, writable: true });
  }
  let timer: ReturnType<typeof setTimeout> | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error("a call waits for fake timers")), LIMIT_MS);
  });
  try {
    await Promise.race([run(), late]);
  } finally {
    clearTimeout(timer);
    for (const [name, descriptor] of before) if (descriptor) Object.defineProperty(globalThis, name, descriptor);
  }
}

test("a node and its clients work, and can be closed, after the timers were replaced by fake ones", async () => {
  const dataDir = mkdtempSync(path.join(tmpdir(), "conclave-fake-timers-"));
  const [port] = await freePorts(1);
  const url = `ws://127.0.0.1:${port}`;
  const node = await join({ id: "n1", peers: { n1: url }, dataDir });
  const client = await connect({ nodes: [url] });
  await client.put("a", "before");
  await withFakeTimers(async () => {
    await client.put("a", "after");
    assert.is((await node.client.get("a"))?.value, "after");
    await (await client.lock("door")).release();
    await client.close();
    await node.close();
  });
  rmSync(dataDir, { recursive: true });
});

test("a test cluster starts, replaces its leader and stores dates under fake timers", async () => {
  const diary = defineActor({
    name: "diary",
    state: () => ({ last: new Date(0) }),
    methods: {
      write({ state }, at: Date) {
        const before = state.last;
        state.last = at;
        return before;
      },
    },
  });
  const fake = new FakeDate(5);
  await withFakeTimers(async () => {
    await using cluster = await testCluster();
    const { write } = (await cluster.connect({ actors: [diary] })).actor(diary, "a");
    assert.is((await write(new Date(1))).getTime(), 0);
    cluster.kill((await cluster.leader()).id);
    assert.is((await write(new RealDate(2))).getTime(), 1);
  });
  await using cluster = await testCluster({ nodes: 1, actors: [diary] });
  await cluster.client.actor(diary, "a").write(fake);
  assert.equal(await cluster.client.actor(diary, "a").write(new Date(3)), new Date(5));
});

test.run();
