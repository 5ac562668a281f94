/** The times and limits that the guides of the features state, with default options. All in virtual time. */

// @heavy

import * as assert from "uvu/assert";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { ServerGroup } from "../../src/adapters/socket.io/server-group.ts";
import { RATE_LIMITS } from "../../src/features/key-value/spaces.ts";
import { Windows } from "../../src/features/rate-limit/windows.ts";
import { ScheduledJob } from "../../src/features/schedule/client.ts";
import { type Client, defineActor } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { Programs } from "../join/simulated-programs.ts";
import { codeOf } from "../support/network.ts";
import { type Nodes, peersOf, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep, virtualHost } from "../support/virtual-time.ts";
import { isolate, whenAborted } from "./clients.ts";

const REMEMBER = { rememberMs: 86_400_000 };

const test = virtualSuite("features: guarantees");

const MiB = 1024 * 1024;
const withSmallQuota = async (hosts: Nodes): Promise<Client> =>
  (await hosts.start("n1", { peers: peersOf("n1"), quotaBytes: 4 * MiB })).client;
const times = <T>(length: number, call: (i: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, (_, i) => call(i)));

/** Returns the virtual time until a promise resolves, in whole seconds. */
async function secondsUntil(promise: Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  await promise;
  return Math.round((performance.now() - startedAt) / 1_000);
}

test("the time in which all nodes are down does not count for the lease of a dead process", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await cluster.node("n1").client.lock("invoices");
  cluster.kill("n1");
  await sleep(15_000);
  await cluster.restart("n1");
  assert.ok((await secondsUntil(cluster.client.lock("invoices"))) >= 8);
});

test("a release resolves after five seconds if the cluster can't be reached", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const lock = await cluster.client.lock("invoices", { ttlMs: 60_000 });
  cluster.kill("n1");
  assert.is(await secondsUntil(lock.release()), 5);
});

test("an error of a singleton ends its call, and another process takes over at once", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const failing = cluster.client.runSingleton("mailer", () => Promise.reject(new Error("no mail server")));
  assert.is(await failing.catch(({ message }) => message), "no mail server");
  assert.is(await secondsUntil((await cluster.connect()).runSingleton("mailer", () => true)), 0);
});

test("a job that runs once is aborted when its client is closed, and another caller runs it again", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const closing = await cluster.connect();
  const aborted = closing.runOnce(
    "report",
    ({ signal }) => Promise.all([closing.close(), whenAborted(signal)]),
    REMEMBER,
  );
  assert.is(await codeOf(aborted), "CLOSED");
  assert.is(await cluster.client.runOnce("report", () => {}, REMEMBER), true);
});

test.virtual.slow(
  "the mark of a job that runs once takes about 600 bytes, and the job does not start if the quota is full",
  () =>
    withNodes({}, async (hosts) => {
      const client = await withSmallQuota(hosts);
      let [names, runs, marks] = [0, 0, 0];
      const run = async (): Promise<void> => {
        while (await client.runOnce(`order ${++names}`, () => runs++, REMEMBER)) marks++;
      };
      assert.equal(new Set(await times(100, () => codeOf(run()))), new Set(["QUOTA_EXCEEDED"]));
      assert.is(runs, marks);
      const bytes = hosts.node("n1").status().stateBytes / marks;
      assert.ok(bytes > 500 && bytes < 700, `${bytes} bytes`);
    }),
);

test("a job has five attempts by default, with delays of 1, 2, 4 and 8 seconds", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("mails");
  const startedAt = performance.now();
  const seconds: number[] = [];
  await using _worker = queue.work(() => {
    seconds.push(Math.round((performance.now() - startedAt) / 1_000));
    throw new Error("no mail server");
  });
  assert.is(await codeOf(queue.result(await queue.push("ann"))), "JOB_FAILED");
  assert.equal(seconds, [0, 1, 3, 7, 15]);
});

test("by default, the job of a worker that is cut off goes to another one after 30 seconds", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await cluster.client.queue("mails").push("ann");
  await cluster.client.queue("mails").take();
  isolate(cluster, "n1");
  assert.is(await secondsUntil(cluster.node("n1").client.queue("mails").take()), 30);
});

test("a worker keeps its job if it is blocked for almost two thirds of the visibility timeout", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("mails");
  await using _worker = queue.work(async ({ attempt }) => {
    await sleep(9_500); // Shortly before the first extension.
    virtualHost?.block(19_500);
    await sleep(5_000);
    return attempt;
  });
  assert.is(await queue.result(await queue.push("ann")), 1);
});

for (const fault of ["blocked", "cut off"]) {
  test.slow(`a process keeps its locks and actors if it is ${fault} for 7 seconds`, async () => {
    // The fault begins at any time between two renewals.
    for (let delayMs = 100; delayMs < 2_000; delayMs += 600) {
      const programs = await Programs.start(3, delayMs);
      const follower = programs.all.find((program) => program !== programs.leader);
      assert.ok(follower);
      const lost = await programs.holdEverything(follower, follower);
      await programs.run(delayMs);
      const { name } = follower.process;
      const others = ["n1", "n2", "n3"].filter((id) => id !== name);
      const heal = fault === "blocked" ? follower.process.pause(7_000) : programs.network.partition([name], others);
      await programs.run(7_000);
      heal?.();
      await programs.run(4_000);
      lost.delete("presence"); // It lasts only as long as the connection.
      assert.equal([...lost], [], `after ${delayMs} ms`);
    }
  });
}

test.real("a member whose host loses its power leaves within 8 seconds", async () => {
  const programs = await Programs.start(1, 1);
  const member = await programs.wait(programs.connect("member"));
  const observer = await programs.wait(programs.connect("observer"));
  await programs.wait(member.client.presence("lobby", { value: "ann" }));
  const lobby = await programs.wait(observer.client.presence("lobby"));
  programs.network.hostDown("member");
  member.process.kill(false);
  assert.ok((await programs.until(() => lobby.members.length === 0)) <= 8_100);
});

test("a message has at most 1 MiB, and 16,384 numbers as keys", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const numbers = (length: number): Set<number> => new Set(Array.from({ length }, (_, i) => i));
  await client.publish("lobby", "x".repeat(MiB - 16));
  assert.is(await codeOf(client.publish("lobby", "x".repeat(MiB))), "TOO_LARGE");
  await client.publish("lobby", numbers(16_384));
  assert.is(await codeOf(client.publish("lobby", numbers(16_385))), "INVALID_ARGUMENT");
});

test("every feature accepts a name of 512 characters, and none of 513", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const cronJob = (name: string): ScheduledJob =>
    new ScheduledJob({ client, name, next: () => null, run() {}, onError() {}, mayOverlap: false });
  const uses: ((name: string) => Promise<unknown>)[] = [
    (name) => client.lock(name),
    (name) => client.semaphore(name, { permits: 2 }),
    (name) => client.elect(name),
    (name) => client.watchElection(name).next(),
    (name) => client.runOnce(name, () => {}, REMEMBER),
    (name) => client.rateLimiter(name, { limit: 1, windowMs: 1_000 }).take(),
    (name) => client.queue(name).push("job", { id: name }),
    (name) => client.queue(name).take(),
    (name) => client.queue(name).subscribe(() => {}),
    (name) => client.queue(name).schedule(name, "job", { everyMs: 3_600_000 }),
    (name) => client.publish(name, "hello"),
    (name) => client.presence(name, { value: 1 }),
    (name) => cronJob(name).runDue(1),
    (name) => cronJob(name).runInterval(1_000),
    async (name) => keyvStore(client, { space: name }).set(name, "value"),
    async (name) => new Windows(client.space(RATE_LIMITS), name).child(name).add(name, 1, 1_000),
  ];
  const servers = [1, 2].map(() => new ServerGroup(client, { name: "€".repeat(512), timeoutMs: 1_000, history: null }));
  await sleep(100);
  assert.equal(await Promise.all(servers.map((server) => server.count())), [2, 2], "servers of Socket.IO");
  for (const server of servers) await server.removeNamespace("/");
  for (const use of uses) {
    await use("€".repeat(512));
    assert.is(await codeOf(use("x".repeat(513))), "INVALID_ARGUMENT", `${use}`);
  }
});

test("an actor has at most 100 scheduled calls, and one that throws is repeated after 1, 2 and 4 seconds", async () => {
  const seconds: number[] = [];
  const alarm = defineActor({
    name: "alarm",
    state: () => ({}),
    methods: {
      set({ schedule }, count: number, delayMs: number) {
        for (let i = 0; i < count; i++) schedule({ delayMs }, "ring");
      },
      ring() {
        if (seconds.push(Math.round((performance.now() - startedAt) / 1_000)) < 4) throw new Error("no bell");
      },
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [alarm] });
  await cluster.client.actor(alarm, "full").set(100, 3_600_000);
  assert.is(await codeOf(cluster.client.actor(alarm, "full").set(1, 3_600_000)), "BUSY");
  const startedAt = performance.now();
  await cluster.client.actor(alarm, "broken").set(1, 0);
  await sleep(8_000);
  assert.equal(seconds, [0, 1, 3, 7]);
});

test("by default, a method is aborted after 30 seconds, or after the timeout of its call if that is longer", async () => {
  const ends: Promise<number>[] = [];
  const stuck = defineActor({
    name: "stuck",
    state: () => ({}),
    methods: {
      start: ({ schedule }) => void schedule({ delayMs: 0 }, "wait"),
      wait: ({ signal }) => ends[ends.push(secondsUntil(whenAborted(signal))) - 1],
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [stuck] });
  await cluster.client.actor(stuck, "scheduled").start();
  await codeOf(cluster.client.actor(stuck, "called", { timeoutMs: 40_000 }).wait());
  assert.equal((await Promise.all(ends.slice(0, 2))).sort(), [30, 40]);
});

test.virtual.slow("a rate limiter is exact up to about 160 keys for each MiB of the quota", () =>
  withNodes({}, async (hosts) => {
    const client = await withSmallQuota(hosts);
    const limiter = client.rateLimiter("api", { limit: 2, windowMs: 3_600_000 });
    await times(680, (i) => limiter.take(i));
    assert.is((await client.space(RATE_LIMITS).list("", { limit: 1_000 })).entries.length, 680);
  }),
);

test("a test cluster replaces a leader that is cut off within 3 seconds", async () => {
  await using cluster = await testCluster();
  const { id } = await cluster.leader();
  isolate(cluster, id);
  assert.ok((await secondsUntil(cluster.client.put("greeting", "hello"))) <= 3);
});

test.run();
