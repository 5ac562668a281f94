/** Nothing that waits for etcd or holds something in it ends for good because of a failure that passes. */

// @full-tier

import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../../scripts/bench/etcd-cluster.ts";
import { connect, type EtcdClient, type LeaderContext } from "../../../src/backends/etcd/index.ts";
import { lockKey } from "../../../src/features/lock/client.ts";
import { ScheduledJob } from "../../../src/features/schedule/client.ts";
import { nextOf, whenAborted } from "../../features/clients.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { type Fault, FaultyProxy, isWrite } from "./proxy.ts";

const test = suite("etcd: recovery");

function add(name: string, size: number, body: (cluster: EtcdCluster, proxy: FaultyProxy) => Promise<void>): void {
  if (NO_ETCD !== null) return void test.skipSlow(name, NO_ETCD);
  const run = async (): Promise<void> => {
    await using cluster = await EtcdCluster.start(size);
    using proxy = await FaultyProxy.start(cluster.urls[0] ?? "");
    await body(cluster, proxy);
  };
  test.slow(name, run, { timeoutMs: size * 60_000 });
}

const FAULTS: readonly Fault[] = [
  "lose-response",
  "deliver-late",
  { code: 5, message: "Not Found" }, // From a member that is starting, or from a proxy.
  { code: 14, message: "etcdserver: leader changed" },
];

add("locks and leases begin and end, whichever request fails", 1, async (cluster, proxy) => {
  await using client = await connect({ nodes: [proxy.url], timeoutMs: 30_000 });
  await using other = await connect({ nodes: cluster.urls, timeoutMs: 30_000 });
  const uses: Record<string, (one: EtcdClient, name: string) => Promise<unknown>> = {
    runSingleton: async (one, name) => assert.is(await one.runSingleton(name, () => 7), 7),
    elect: async (one, name) => (await one.elect(name)).release(),
    semaphore: async (one, name) => (await one.semaphore(name, { permits: 2 })).release(),
    lease: async (one) => (await one.lease()).release(),
    tryLock: async (one, name) => (await one.tryLock(name))?.release() ?? assert.unreachable(name),
  };
  for (const [kind, use] of Object.entries(uses)) {
    for (const fault of FAULTS) {
      for (let failing = 0, count = 1; failing < count; failing++) {
        count = 0;
        proxy.faultOf = () => (count++ === failing ? fault : null);
        const name = `${kind} ${JSON.stringify(fault)} ${failing}`;
        await use(client, name);
        await proxy.deliverLate();
        await use(other, name);
      }
    }
  }
});

add("the record of an attempt that has failed does not make the next tryLock fail", 1, async (_, proxy) => {
  await using client = await connect({ nodes: [proxy.url], timeoutMs: 30_000 });
  const ended = new AbortController();
  void proxy.failNext(isWrite, "hold-response");
  const first = codeOf(client.tryLock("door", { signal: ended.signal }));
  for await (const holder of client.lockBackend.watchHolder(lockKey("door"), ended.signal)) if (holder !== null) break;
  void proxy.failNext(({ path }) => path === "lease/revoke", "hold-request");
  ended.abort();
  assert.is(await first, "ABORTED");
  assert.ok(await client.tryLock("door"));
});

add("a leader can proclaim a value while an earlier one is on its way", 1, async (_, proxy) => {
  await using client = await connect({ nodes: [proxy.url], timeoutMs: 30_000 });
  await using leadership = await client.elect("chief");
  await Promise.all([1, 2, 3, 4].map((value) => leadership.proclaim(value)));
});

add("a client that waits for a lock gets it, although its watch receives nothing", 1, async (cluster, proxy) => {
  await using client = await connect({ nodes: [proxy.url] });
  await using other = await connect({ nodes: cluster.urls });
  const held = await other.lock("door");
  const watching = proxy.failNext(({ path }) => path === "watch", "hold-changes");
  const next = client.lock("door");
  await watching;
  await held.release();
  assert.ok((await next).fencingToken > held.fencingToken);
});

add("a lock is renewed while other calls take all connections, and reach maxCalls", 1, async (_, proxy) => {
  const maxCalls = 100;
  await using client = await connect({ nodes: [proxy.url], maxCalls, timeoutMs: 50_000 });
  const lock = await client.lock("door", { ttlMs: 5_000 });
  const paths = new Set<string>();
  const renewed = new Promise<void>((resolve) => {
    proxy.faultOf = ({ path }) => {
      if (path === "kv/put") return "hold-request";
      if (paths.add(path).size === 2) resolve();
      return null;
    };
  });
  for (let i = 0; i < maxCalls; i++) client.put("k", "v").catch(() => {});
  await Promise.race([renewed, whenAborted(lock.signal)]);
  assert.equal([...paths].sort(), ["kv/range", "lease/keepalive"]);
});

add("a watch starts again if its request gets no response", 1, async (_, proxy) => {
  await using client = await connect({ nodes: [proxy.url] });
  await client.put("k", "v");
  void proxy.failNext(({ path }) => path === "watch", "hold-response");
  assert.is((await nextOf(client.watchPrefix("k", { fromRevision: 1 }))).key, "k");
});

add(
  "all features keep working while responses are lost or late, and leaders are killed and paused",
  3,
  async (cluster) => {
    const proxies = await Promise.all(cluster.urls.map((url) => FaultyProxy.start(url)));
    const faults: readonly Fault[] = ["lose-response", "lose-response", "deliver-late", 1_700, "hold-response"];
    let requests = 0;
    for (const proxy of proxies) proxy.faultOf = () => (++requests % 11 === 0 ? (faults[requests % 5] ?? null) : null);
    const nodes = proxies.map(({ url }) => url);
    const clients = await Promise.all([1, 2].map(() => connect({ nodes, ttlMs: 3_000, timeoutMs: 2_000 })));
    const ended = new AbortController();
    const counts = { runSingleton: 0, lock: 0, once: 0, cron: 0, watch: 0 };
    const live = new Map<string, AbortSignal>();
    const hold = (kind: "runSingleton" | "lock", signal: AbortSignal): void => {
      if (signal.aborted) return;
      assert.is(live.get(kind)?.aborted ?? true, true, `two holders: ${kind}`);
      live.set(kind, signal);
      counts[kind]++;
    };
    const done = new Set<string>();
    const record = (kind: "once" | "cron", id: number): void => {
      assert.is(done.size + 1, done.add(`${kind} ${id}`).size, `${kind} ${id} is done twice`);
      counts[kind]++;
    };
    const repeat = async (step: (i: number) => Promise<unknown>): Promise<void> => {
      for (let i = 1; !ended.signal.aborted; i++) await step(i);
    };
    const work = (client: EtcdClient): Promise<unknown>[] => {
      const run = ({ scheduledAt: timeMs }: { readonly scheduledAt: number }): void => record("cron", timeMs);
      const job = new ScheduledJob({ client, name: "cron", next: (afterMs) => afterMs + 1, run, mayOverlap: false });
      const lead = ({ signal }: LeaderContext): boolean => {
        hold("runSingleton", signal);
        return true;
      };
      const watch = client.watchElection("leader");
      return [
        repeat(() => client.runSingleton("leader", lead)),
        repeat(async () => {
          await using lock = await client.lock("door");
          hold("lock", lock.signal);
        }),
        repeat(
          async (i) => (await client.runOnce(`job ${i}`, () => {}, { rememberMs: 86_400_000 })) && record("once", i),
        ),
        repeat((i) => job.runDue(i)),
        repeat(async () => (await nextOf(watch)) && counts.watch++),
      ];
    };
    const failed = Promise.all(clients.flatMap(work));
    const progress = async (): Promise<void> => {
      const before = { ...counts };
      const isBehind = (): boolean =>
        Object.entries(counts).some(([kind, count]) => count < Reflect.get(before, kind) + 3);
      while (isBehind()) {
        await Promise.race([failed, new Promise((resolve) => setTimeout(resolve, 50))]);
        for (const proxy of proxies) void proxy.deliverLate();
      }
    };
    try {
      await progress();
      for (const fail of ["kill", "pause"] as const) {
        const leader = await cluster.leader();
        await cluster[fail](leader);
        await progress();
        await cluster.restart(leader);
      }
    } finally {
      ended.abort();
      await Promise.all(clients.map((client) => client.close()));
      for (const proxy of proxies) proxy[Symbol.dispose]();
    }
  },
);

test.run();
