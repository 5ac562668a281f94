/** `advanceTime` of a test cluster runs all that falls due, and takes nothing from holders that live. */

// @heavy @every-runtime

import { Cron } from "croner";
import * as assert from "uvu/assert";
import { runInOneProcess } from "../../../src/adapters/croner.ts";
import { cronCoordinator } from "../../../src/adapters/node-cron.ts";
import { type Client, createSecret, defineActor } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { SECRET, secretFor } from "../../support/secrets.ts";
import { afterTest, virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("testing: advanceTime");

const SECOND = 1_000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;
const START = Date.UTC(2030, 0, 1, 8);

const cart = defineActor({
  name: "cart",
  state: () => ({ items: 0, expiredAt: 0 }),
  methods: {
    add({ state, schedule }) {
      state.items++;
      schedule({ delayMs: HOUR }, "expire");
    },
    async expire({ state, now }) {
      await sleep(20); // As a database does.
      Object.assign(state, { items: 0, expiredAt: now });
    },
    get: ({ state }) => state,
  },
});

/** Rounds to whole seconds, because the clock also runs between the calls of `advanceTime`. */
const toSeconds = (ms: number): number => Math.round(ms / SECOND);

const never = (): Promise<never> => new Promise(() => {});

async function findFollower(cluster: TestCluster): Promise<string> {
  const { id } = await cluster.leader();
  return cluster.ids.find((other) => other !== id) ?? "";
}

for (const nodes of [1, 3]) {
  test(`with ${nodes} nodes, all that is due after an hour happens then, and not a second earlier`, async () => {
    await using cluster = await testCluster({ nodes, actors: [cart] });
    const { client } = cluster;
    const limiter = client.rateLimiter("api", { limit: 1, windowMs: HOUR });
    const jobs: unknown[] = [];
    client.queue("mails").work(({ data }) => void jobs.push(data));
    const observe = async () => ({
      jobs: jobs.length,
      items: (await client.actor(cart, "ann").get()).items,
      hasKey: (await client.get("code")) !== null,
      isAllowed: (await limiter.take()).allowed,
    });
    // The second round starts with a clock that is ahead of the real one.
    for (const round of [0, 1]) {
      await client.actor(cart, "ann").add();
      await client.queue("mails").push("reminder", { delayMs: HOUR });
      await client.put("code", "1234", { ttlMs: HOUR });
      await limiter.take();
      await cluster.advanceTime(HOUR - SECOND);
      assert.equal(await observe(), { jobs: round, items: 1, hasKey: true, isAllowed: false });
      await cluster.advanceTime(SECOND);
      assert.equal(await observe(), { jobs: round + 1, items: 0, hasKey: false, isAllowed: true });
    }
  });
}

test("what is due at the very end of an advance has run when the advance resolves", async () => {
  await using cluster = await testCluster({ nodes: 1, actors: [cart] });
  await cluster.client.actor(cart, "ann").add();
  await cluster.advanceTime(HOUR);
  assert.is((await cluster.client.actor(cart, "ann").get()).items, 0);
});

test("things happen in their order, and see the time at which they were due", async () => {
  await using cluster = await testCluster({ actors: [cart], startAt: new Date(START) });
  const { client } = cluster;
  const startMs = cluster.now();
  assert.ok(startMs >= START && startMs < START + 5 * SECOND);
  const runs: number[][] = [];
  const queue = client.queue<number>("mails");
  queue.work(({ data }) => void runs.push([data, toSeconds(cluster.now() - startMs)]));
  for (const seconds of [86_400, 1, 7_200, 30]) await queue.push(seconds, { delayMs: seconds * SECOND });
  await client.actor(cart, "ann").add();
  await cluster.advanceTime(30 * DAY);
  assert.equal(
    runs,
    [1, 30, 7_200, 86_400].map((seconds) => [seconds, seconds]),
  );
  assert.is(toSeconds((await client.actor(cart, "ann").get()).expiredAt - startMs), 3_600);
  assert.is(toSeconds(cluster.now() - startMs), toSeconds(30 * DAY));
});

test("a schedule adds its job on each day, and a failed job is repeated after its back-off", async () => {
  await using cluster = await testCluster({ startAt: START });
  const runs: string[] = [];
  const queue = cluster.client.queue("reports");
  const run = ({ attempt }: { attempt: number }): void => {
    runs.push(new Date(cluster.now()).toISOString().slice(5, 16));
    if (attempt < 3) throw new Error("not yet");
  };
  queue.work(run, { backoff: { type: "exponential", delayMs: 10 * MINUTE } });
  await queue.schedule("daily", null, { cron: "0 9 * * *", timeZone: "UTC" });
  await cluster.advanceTime(2 * DAY);
  assert.equal(runs, ["01-01T09:00", "01-01T09:10", "01-01T09:30", "01-02T09:00", "01-02T09:10", "01-02T09:30"]);
});

test.virtual.slow("a job of croner or node-cron runs once for each time, until it is stopped", async () => {
  const cron = await import("node-cron");
  await using cluster = await testCluster({ startAt: START });
  const runs: string[] = [];
  const onError = (error: Error): void => void runs.push(error.message);
  const jobs = cluster.ids.map((id) =>
    runInOneProcess(
      cluster.node(id).client,
      Object.assign(new Cron("0 9 * * *", { timezone: "UTC" }), { name: "report" }), // croner allows a name once.
      (_job, _context, { scheduledAt }) => sleep(50).then(() => runs.push(new Date(scheduledAt).toISOString())),
      { onError, missed: "last" },
    ),
  );
  const runCoordinator = cronCoordinator(cluster.client, { onError });
  const options = { name: "clean-up", timezone: "UTC", distributed: true, runCoordinator };
  const task = cron.schedule("0 3 * * *", () => void runs.push("clean-up"), options);
  await runCoordinator.runMissed(task);
  await cluster.advanceTime(DAY);
  cluster.kill("n1");
  await cluster.advanceTime(2 * HOUR);
  for (const job of jobs) job.stop();
  await task.destroy();
  await cluster.advanceTime(2 * DAY);
  assert.equal(runs, ["2030-01-01T09:00:00.000Z", "clean-up", "2030-01-02T09:00:00.000Z"]);
});

test("reads show the advanced time, also if nothing was due", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await cluster.client.put("code", "1234", { ttlMs: HOUR });
  for (const leftSeconds of [3_597, 3_594, 3_591]) {
    await cluster.advanceTime(3 * SECOND);
    assert.is(toSeconds((await cluster.client.get("code"))?.ttlMs ?? 0), leftSeconds);
  }
});

test("living holders keep their locks, leases, singletons and jobs for 30 days, under the same leader", async () => {
  const events: string[] = [];
  await using cluster = await testCluster({ onEvent: (_id, { type }) => void events.push(type) });
  const { client } = cluster;
  const signals = [(await client.lock("door")).signal, (await cluster.node("n2").client.lease({ ttlMs: DAY })).signal];
  const hold = (signal: AbortSignal): Promise<void> => {
    signals.push(signal);
    return new Promise((resolve) => signal.addEventListener("abort", () => resolve()));
  };
  client.runSingleton("poller", ({ signal }) => hold(signal)).catch(() => {});
  client.queue("videos").work(({ signal }) => hold(signal));
  await client.queue("videos").push("long");
  events.length = 0;
  await cluster.advanceTime(30 * DAY);
  assert.equal(
    signals.map(({ aborted }) => aborted),
    [false, false, false, false],
  );
  assert.is(await cluster.node("n1").client.tryLock("door"), null);
  assert.equal(
    events.filter((type) => /elect|stalled|expired|diverged|link/.test(type)),
    [],
  );
});

for (const fault of ["kill", "partition"] as const) {
  test.virtual.slow(
    `after a ${fault}, the lock and the job of the leader's process expire as in production`,
    async () => {
      await using cluster = await testCluster();
      const { id, client } = await cluster.leader();
      const lock = await client.lock("door");
      await client.lock("gate", { ttlMs: 45 * SECOND });
      await client.queue("videos").push("long");
      await client.queue("videos").take();
      await cluster.client.queue("videos").push("later", { delayMs: HOUR });
      const runs: unknown[] = [];
      cluster.client.queue("videos").work(({ data }) => void runs.push(data));
      if (fault === "kill") cluster.kill(id);
      else cluster.partition([id], [...cluster.ids.filter((other) => other !== id), "client"]);
      await cluster.advanceTime(7 * SECOND);
      assert.is(await cluster.client.tryLock("door"), null);
      await cluster.advanceTime(HOUR);
      assert.ok(lock.signal.aborted);
      for (const name of ["door", "gate"]) assert.ok(await cluster.client.tryLock(name), name);
      assert.equal(runs, ["long", "later"]);
    },
  );
}

test.virtual.slow("the scheduled calls of actors run on time after their executor is killed", async () => {
  await using cluster = await testCluster({ actors: [cart] });
  const carts = ["a", "b", "c", "d", "e", "f"].map((id) => cluster.client.actor(cart, id));
  for (const one of carts) await one.add();
  const startMs = cluster.now();
  cluster.kill((await cluster.leader()).id);
  await cluster.advanceTime(DAY);
  for (const one of carts) assert.is(toSeconds((await one.get()).expiredAt - startMs), 3_600);
});

test("a scheduled method that is slower than maxWaitMs runs once, and its state is saved", async () => {
  let starts = 0;
  const slow = defineActor({
    name: "slow",
    state: () => ({ count: 0 }),
    methods: {
      later: ({ schedule }) => void schedule({ delayMs: HOUR }, "add"),
      async add({ state }) {
        starts++;
        await sleep(5 * SECOND);
        return ++state.count;
      },
      count: ({ state }) => state.count,
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [slow] });
  await cluster.client.actor(slow, "scheduled").later();
  await cluster.advanceTime(DAY);
  assert.equal([await cluster.client.actor(slow, "scheduled").count(), starts], [1, 1]);
});

test("a job that is taken and not acknowledged comes back, and a wait for a lock times out", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("videos");
  await queue.push("long");
  const job = await queue.take();
  await cluster.client.lock("door");
  const waiting = codeOf(cluster.client.lock("door", { timeoutMs: 10 * MINUTE }));
  await cluster.advanceTime(HOUR);
  assert.ok(job.signal.aborted);
  assert.is((await queue.take()).attempt, 2);
  assert.is(await Promise.race([waiting, "waiting"]), "TIMEOUT");
});

test.virtual.slow(
  "a restarted node replays the advanced time, and timers fire that fell due without a majority",
  async () => {
    const events: string[] = [];
    await using cluster = await testCluster({ onEvent: (_id, { type }) => void events.push(type) });
    for (const days of [1, 3, 5]) await cluster.client.queue("alarms").push(days, { delayMs: days * DAY });
    const countDue = async ({ client }: { client: Client }): Promise<number> =>
      (await client.queue("alarms").getJobCounts()).waiting;
    const follower = await findFollower(cluster);
    cluster.kill(follower);
    await cluster.advanceTime(2 * DAY);
    const restarted = await cluster.restart(follower);
    assert.is(await countDue(restarted), 1);
    const lock = await cluster.client.lock("door");
    for (const id of ["n1", "n2"]) cluster.kill(id);
    await cluster.advanceTime(2 * DAY);
    assert.ok(lock.signal.aborted);
    await Promise.all(["n1", "n2"].map((id) => cluster.restart(id)));
    assert.is(await countDue(cluster), 2);
    for (const id of cluster.ids) cluster.kill(id);
    await cluster.advanceTime(2 * DAY);
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    assert.is(await countDue(cluster), 3);
    assert.not.match(events.join(), /diverged/);
  },
);

test("an advance waits for a handler up to maxWaitMs, and then warns; a slower handler keeps its job", async () => {
  const warnings: string[] = [];
  const { emitWarning } = process;
  process.emitWarning = (text) => void warnings.push(String(text));
  afterTest(() => void Object.assign(process, { emitWarning }));
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("videos");
  const ended: number[][] = [];
  const worker = queue.work(async ({ data, attempt }) => {
    await sleep(data);
    ended.push([data, attempt]);
  });
  await queue.push(900, { delayMs: HOUR });
  await cluster.advanceTime(HOUR);
  await queue.push(3_000, { delayMs: HOUR });
  await cluster.advanceTime(HOUR, { maxWaitMs: 4_000 });
  await queue.push(5_000, { delayMs: HOUR });
  assert.equal(warnings, []);
  await cluster.advanceTime(DAY, { maxWaitMs: 2_000 });
  assert.is(ended.length, 2);
  assert.equal(warnings, ["advanceTime has stopped waiting for a job or a method of an actor after 2000 ms."]);
  await worker.close();
  assert.equal(
    ended,
    [900, 3_000, 5_000].map((ms) => [ms, 1]),
  );
});

test("a token expires, also for a new connection", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: createSecret(), startAt: Date.UTC(2021, 0, 1) });
  const accessToken = cluster.client.accessToken({ allow: { keys: ["a"] }, expiresInMs: HOUR });
  const ann = await cluster.connectBrowser({ accessToken });
  await cluster.advanceTime(HOUR - SECOND);
  await ann.get("a");
  await cluster.advanceTime(HOUR);
  assert.is(await codeOf(ann.get("a")), "SECRET_EXPIRED");
  assert.is(await codeOf((await cluster.connectBrowser({ accessToken })).get("a")), "SECRET_EXPIRED");
});

test("a derived secret expires, and its client loses its lock", async () => {
  const startAt = Date.UTC(2021, 0, 1);
  await using cluster = await testCluster({ nodes: 1, secret: SECRET, startAt });
  const worker = await cluster.connect({ secret: secretFor({ right: "write", expiresAt: startAt + HOUR }) });
  await worker.lock("door");
  await cluster.advanceTime(HOUR / 2);
  await worker.put("a", "1");
  await cluster.advanceTime(HOUR);
  assert.ok(await cluster.client.tryLock("door"));
  assert.is(await codeOf(worker.put("a", "2")), "SECRET_EXPIRED");
});

test("wrong arguments, overlapping calls and a closed cluster are errors", async () => {
  for (const startAt of [new Date(Number.NaN), -1, 1e16, "2030-01-01", {}]) {
    assert.is(await codeOf(testCluster({ startAt } as never)), "INVALID_ARGUMENT");
  }
  await using cluster = await testCluster({ nodes: 1 });
  for (const ms of [-1, Number.NaN, Number.POSITIVE_INFINITY, Date.now() * 10, "1000", new Date(), undefined]) {
    assert.is(await codeOf(cluster.advanceTime(ms as never)), "INVALID_ARGUMENT");
  }
  assert.is(await codeOf(cluster.advanceTime(1, { maxWaitMs: -1 })), "INVALID_ARGUMENT");
  cluster.client.queue("videos").work(never);
  await cluster.client.queue("videos").push("long");
  const first = codeOf(cluster.advanceTime(HOUR));
  assert.is(await codeOf(cluster.advanceTime(HOUR)), "INVALID_ARGUMENT");
  await cluster.close();
  assert.is(await first, "CLOSED");
  assert.is(await codeOf(cluster.advanceTime(HOUR)), "CLOSED");
});

test("an advance fails if a loop never lets the cluster get idle, and the cluster works on", async (host) => {
  await using cluster = await testCluster({ nodes: 1 });
  let isLooping = true;
  const loop = (async () => {
    for (; isLooping; host.block(100)) await cluster.client.get("a");
  })();
  assert.is(await codeOf(cluster.advanceTime(HOUR)), "TIMEOUT");
  isLooping = false;
  await loop;
  await cluster.advanceTime(HOUR);
});

test.real("an advance moves neither the real clock nor another cluster, and waits for real timers", async () => {
  await using one = await testCluster({ nodes: 1 });
  await using other = await testCluster({ nodes: 1 });
  for (const { client } of [one, other]) await client.put("code", "1234", { ttlMs: HOUR });
  one.client.queue("mails").work(async () => {
    await new Promise((resolve) => setTimeout(resolve, 20));
    await one.client.put("sent", "yes");
  });
  await one.client.queue("mails").push("reminder", { delayMs: DAY });
  await one.advanceTime(DAY, { maxWaitMs: MINUTE });
  assert.is((await one.client.get("sent"))?.value, "yes");
  assert.is(await one.client.get("code"), null);
  assert.ok(await other.client.get("code"));
  assert.ok(one.now() - Date.now() > 23 * HOUR && Math.abs(other.now() - Date.now()) < HOUR);
});

test.run();
