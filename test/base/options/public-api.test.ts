/** Every public function rejects unknown options. The compiler lists the functions, so that none can be forgotten. */

import { readFileSync } from "node:fs";
import * as assert from "uvu/assert";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { runInOneProcess } from "../../../src/adapters/croner.ts";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { InOneProcess, oneProcessModule } from "../../../src/adapters/nestjs-schedule.ts";
import { cronCoordinator } from "../../../src/adapters/node-cron.ts";
import { Redlock } from "../../../src/adapters/redlock.ts";
import { createAdapter } from "../../../src/adapters/socket.io.ts";
import * as etcd from "../../../src/backends/etcd/index.ts";
import { postgres } from "../../../src/backends/postgres/index.ts";
import * as conclave from "../../../src/index.ts";
import * as testing from "../../../src/tools/testing/index.ts";
import { suite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = suite("options: the public API");

/** Calls of the functions with the given object, by the name of its parameter. */
type Calls = Readonly<Record<string, (options: never) => unknown>>;

/** Stands for arguments that are not looked at before the options. */
const UNUSED = undefined as never;

const relay: conclave.Actor<
  object,
  Record<"pass" | "plan" | "list" | "tell", (context: conclave.ActorContext<object>, options: never) => undefined>
> = conclave.defineActor({
  name: "relay",
  state: () => ({}),
  methods: {
    pass: (context, options: never) => void context.actor(relay, "other", options),
    plan: ({ schedule }, when: never) => void schedule(when, "pass"),
    tell: ({ broadcast }, options: never) => void broadcast(1, options),
    list: ({ rows }, options: never) => void rows.list("", options),
  },
});

/** Returns the functions that reject, and those that throw. */
async function createCalls(cluster: testing.TestCluster): Promise<{ rejecting: Calls; throwing: Calls }> {
  const { client } = cluster;
  const [counter, queue] = [client.counter("a"), client.queue("a")];
  await queue.push(1);
  const job = await queue.take();
  const worker = client.queue("b").work(() => {});
  await client.queue("c").push(1);
  const workflow = await new Promise<typeof job>((resolve) =>
    client.queue("c").work((job) => job.step("a", () => resolve(job))),
  );
  const redlock = new Redlock(client);
  const lock = await redlock.acquire(["a"], 60_000);
  const page = await cluster.connectBrowser({ accessToken: client.accessToken({ expiresInMs: 60_000 }) });
  const run = (): undefined => {};
  const rejecting: Calls = {
    "join(options)": conclave.join,
    "bootstrap(options)": conclave.bootstrap,
    "connect(options)": conclave.connect,
    "etcd.connect(options)": etcd.connect,
    "saveBackup(given)": (o) => conclave.saveBackup(client, "/backup", o),
    "testCluster(options)": testing.testCluster,
    "TestCluster.connect(options)": cluster.connect,
    "TestCluster.advanceTime(options)": (o) => cluster.advanceTime(1, o),
    "TestCluster.restart(options)": (o) => cluster.restart("n1", o),
    "TestCluster.connectBrowser(options)": cluster.connectBrowser,
    "createGateway(options)": (o) => conclave.createGateway(client, o),
    "BrowserClient.get(options)": (o) => page.get("a", o),
    "BrowserClient.list(options)": (o) => page.list("a", o),
    "BrowserClient.watch(options)": (o) => page.watch("a", o).next(),
    "BrowserClient.watchPrefix(options)": (o) => page.watchPrefix("a", o).next(),
    "BrowserClient.subscribe(options)": (o) => page.subscribe("a", run, o),
    "BrowserActor.subscribe(options)": (o) => page.actor<typeof relay>(relay.name, "a").subscribe(run, o),
    "Client.get(options)": (o) => client.get("a", o),
    "Client.put(options)": (o) => client.put("a", "1", o),
    "Client.delete(options)": (o) => client.delete("a", o),
    "Client.cas(expected)": (o) => client.cas("a", o, "1"),
    "Client.cas(options)": (o) => client.cas("a", { revision: 0 }, "1", o),
    "Client.increment(options)": (o) => client.increment("a", 1, o),
    "Client.append(options)": (o) => client.append("a", "1", o),
    "Client.transaction(transaction)": (o) => client.transaction(o),
    "Client.transaction(options)": (o) => client.transaction({}, o),
    "Client.list(options)": (o) => client.list("a", o),
    "Client.deletePrefix(options)": (o) => client.deletePrefix("a/", o),
    "Client.lock(options)": (o) => client.lock("b", o),
    "Client.withLock(options)": (o) => client.withLock("c", () => {}, o),
    "Client.tryLock(options)": (o) => client.tryLock("b", o),
    "Client.semaphore(options)": (o) => client.semaphore("a", o),
    "Client.elect(options)": (o) => client.elect("a", o),
    "Client.runSingleton(options)": (o) => client.runSingleton("b", run, o),
    "Client.lease(options)": (o) => client.lease(o),
    "Client.runOnce(options)": (o) => client.runOnce("a", run, o),
    "Client.publish(options)": (o) => client.publish("a", 1, o),
    "Client.subscribe(options)": (o) => client.subscribe("a", run, o),
    "Client.presence(options)": (o) => client.presence("a", o),
    "Client.command(options)": (o) => client.command(Uint8Array.of(1), o),
    "Client.query(options)": (o) => client.query(Uint8Array.of(1), o),
    "ClusterAdmin.members(options)": (o) => client.cluster.members(o),
    "ClusterAdmin.change(options)": (o) => client.cluster.change([], o),
    "ClusterAdmin.transferLeadership(options)": (o) => client.cluster.transferLeadership(null, o),
    "ClusterAdmin.metrics(options)": (o) => client.cluster.metrics(o),
    "ClusterAdmin.compareStates(options)": (o) => client.cluster.compareStates(o),
    "ClusterAdmin.recordBackup(options)": (o) => client.cluster.recordBackup(o),
    "ClusterAdmin.revokeSecret(options)": (o) => client.cluster.revokeSecret("a", o),
    "Counter.add(options)": (o) => counter.add(1, o),
    "Counter.get(options)": (o) => counter.get(o),
    "Counter.reset(options)": (o) => counter.reset(0, o),
    "RateLimiter.take(options)": (o) => client.rateLimiter("a", { limit: 1, windowMs: 1_000 }).take("a", 1, o),
    "Queue.push(options)": (o) => queue.push(1, o),
    "Queue.take(options)": (o) => queue.take(o),
    "Queue.result(options)": (o) => queue.result("a", o),
    "Queue.subscribe(options)": (o) => queue.subscribe(run, o),
    "Queue.schedule(options)": (o) => queue.schedule("a", 1, o),
    "Queue.unschedule(options)": (o) => queue.unschedule("a", o),
    "Queue.getSchedules(options)": (o) => queue.getSchedules(o),
    "Queue.pushBulk(options)": (o) => queue.pushBulk([], o),
    "Queue.getJob(options)": (o) => queue.getJob("a", o),
    "Queue.getJobs(options)": (o) => queue.getJobs(o),
    "Queue.getJobCounts(options)": (o) => queue.getJobCounts(o),
    "Queue.retry(options)": (o) => queue.retry("a", o),
    "Queue.retryAll(options)": (o) => queue.retryAll(o),
    "Queue.cancel(options)": (o) => queue.cancel("a", o),
    "Queue.updateData(options)": (o) => queue.updateData("a", 1, o),
    "Queue.changeDelay(when)": (o) => queue.changeDelay("a", o),
    "Queue.changePriority(options)": (o) => queue.changePriority("a", 1, o),
    "Queue.getJobLogs(options)": (o) => queue.getJobLogs("a", o),
    "Queue.getJobSteps(options)": (o) => queue.getJobSteps("a", o),
    "Queue.send(options)": (o) => queue.send("a", "a", 1, o),
    "Queue.getDeduplicationJobId(options)": (o) => queue.getDeduplicationJobId("a", o),
    "Queue.removeDeduplicationId(options)": (o) => queue.removeDeduplicationId("a", o),
    "Queue.remove(options)": (o) => queue.remove("a", o),
    "Queue.getFlow(options)": (o) => queue.getFlow("a", o),
    "Queue.getGroups(options)": (o) => queue.getGroups(o),
    "Queue.drain(options)": (o) => queue.drain(o),
    "Queue.purge(options)": (o) => queue.purge(o),
    "Queue.setLimits(limits)": (o) => queue.setLimits(o),
    "Queue.setLimits(options)": (o) => queue.setLimits({ concurrency: 1 }, o),
    "Queue.setGroupLimits(limits)": (o) => queue.setGroupLimits("a", o ?? 1), // Null is valid here.
    "Queue.setGroupLimits(options)": (o) => queue.setGroupLimits("a", null, o),
    "Queue.getLimits(options)": (o) => queue.getLimits(o),
    "Queue.pause(options)": (o) => queue.pause(o),
    "Queue.resume(options)": (o) => queue.resume(o),
    "Queue.status(options)": (o) => queue.status(o),
    "Job.ack(options)": (o) => job.ack(o),
    "Job.nack(options)": (o) => job.nack(o),
    "Leadership.proclaim(options)": async (o) => (await client.elect("proclaimed")).proclaim(1, o),
    "Job.updateData(options)": (o) => job.updateData(1, o),
    "Job.receive(options)": (o) => workflow.receive("a", o),
    "Job.step(options)": (o) => workflow.step("a", run, o),
    "Job.child(child)": (o) => workflow.child("a", o),
    "Job.extend(options)": (o) => job.extend(o),
    "Job.moveToDelayed(when)": (o) => job.moveToDelayed(o),
    "QueueWorker.close(options)": (o) => worker.close(o),
    "ActorClient.subscribe(options)": (o) => client.actor(relay, "a").subscribe(run, o),
    "ActorContext.actor(options)": (o) => client.actor(relay, "a").pass(o),
    "ActorContext.broadcast(options)": (o) => client.actor(relay, "a").tell(o),
    "ActorContext.schedule(when)": (o) => client.actor(relay, "a").plan(o),
    "Rows.list(options)": (o) => client.actor(relay, "a").list(o),
    "ActorsStatus.abort(options)": (o) => client.actors.abort(relay, "a", o),
    "ActorsStatus.list(options)": (o) => client.actors.list(relay, o).next(),
    "ActorsStatus.listFailing(options)": (o) => client.actors.listFailing(o).next(),
    "ActorsStatus.listSetAside(options)": (o) => client.actors.listSetAside(o).next(),
    "ActorsStatus.retry(options)": (o) => client.actors.retry("a", o),
    "ActorsStatus.remove(options)": (o) => client.actors.remove("a", o),
    "ActorsStatus.status(options)": (o) => client.actors.status(o),
    "Redlock.acquire(settings)": (o) => redlock.acquire(["b"], 1_000, o),
    "Redlock.extend(settings)": (o) => redlock.extend(lock, 1_000, o),
    "Redlock.release(settings)": (o) => redlock.release(lock, o),
    "Redlock.using(settings)": (o) => redlock.using(["c"], 1_000, o, async () => {}),
  };
  const throwing: Calls = {
    "postgres(options)": (o) => postgres("postgres://db/shop", o),
    "defineActor(options)": conclave.defineActor,
    "defineQueue(options)": conclave.defineQueue,
    "Client.watch(options)": (o) => client.watch("a", o),
    "Client.watchPrefix(options)": (o) => client.watchPrefix("a", o),
    "Client.watchElection(options)": (o) => client.watchElection("a", o),
    "Client.accessToken(options)": (o) => client.accessToken(o),
    "Client.actor(options)": (o) => client.actor(relay, "a", o),
    "BrowserClient.actor(options)": (o) => page.actor<typeof relay>(relay.name, "a", o),
    "Client.queue(options)": (o) => client.queue("a", o),
    "Client.rateLimiter(limit)": (o) => client.rateLimiter("a", o),
    "ClusterAdmin.backup(options)": (o) => client.cluster.backup(o),
    "Queue.readStreams(options)": (o) => queue.readStreams("a", o),
    "Queue.watchJob(options)": (o) => queue.watchJob("a", o),
    "Queue.work(options)": (o) => queue.work(run, o),
    "Queue.workBatch(options)": (o) => queue.workBatch(run, o),
    "runInOneProcess(options)": (o) => runInOneProcess(client, UNUSED, run, o),
    "InOneProcess(options)": InOneProcess,
    "oneProcessModule(options)": oneProcessModule,
    "cronCoordinator(options)": (o) => cronCoordinator(client, o),
    "RateLimitStore(options)": (o) => new RateLimitStore(client, o),
    "createBackend(options)": (o) => createBackend(client, o),
    "keyvStore(options)": (o) => keyvStore(client, o),
    "createAdapter(options)": (o) => createAdapter(client, o),
    "Redlock(settings)": (o) => new Redlock(client, o),
  };
  return { rejecting, throwing };
}

/** Objects that may have any fields. */
const NOT_OPTIONS = [
  // Conclave calls these functions, or uses them only internally.
  /^(\w+Options|Authenticator|Verifier|Security|Network|Timers|\w*Machines?)\./,
  /^(BatchFunction|Client|BrowserClient|ClusterAdmin|etcd\.EtcdClient|KeyvStore|ConclaveError)\(/,
  // Other packages call these functions, or define them.
  /^(RateLimitStore\.init|rateLimitStore\(\)|NestModule|OpenTelemetryApi|Span\.|Transaction\.set|StoreClient\.|recordSpans)/,
  // A time, and no options.
  /^Job\.sleep\(duration\)$/,
  // Implementations of interfaces, results of other functions.
  /\((client|database|root|job|task|definition|machine|failing|socket|type|request|response)\)$/,
];

function assertInvalid(name: string, error: unknown, message: RegExp): void {
  assert.ok(conclave.hasCode(error, "INVALID_ARGUMENT"), `${name}: ${error}`);
  assert.match(error.message, message, `${name}: ${error.message}`);
}

function thrownBy(call: () => unknown): unknown {
  try {
    call();
    return "nothing was thrown";
  } catch (error) {
    return error;
  }
}

const startCluster = (): Promise<testing.TestCluster> =>
  testing.testCluster({ nodes: 1, actors: [relay], secret: conclave.createSecret() });

for (const [mistake, options, message] of [
  ["an unknown option", { misspelt: 1 }, /"misspelt"/],
  ["a number in place of the options", 5_000, /must be/],
  ["null in place of the options", null, /must be/],
] as const) {
  test.virtual(`every public function rejects ${mistake}`, async () => {
    await using cluster = await startCluster();
    const { rejecting, throwing } = await createCalls(cluster);
    // The package `redlock` accepts null.
    const isChecked = ([name]: readonly [string, unknown]): boolean => options !== null || !name.startsWith("Redlock");
    for (const [name, call] of Object.entries(rejecting).filter(isChecked)) {
      const error = await Promise.resolve(call(options as never)).then(
        () => "it was not rejected",
        (reason: unknown) => reason,
      );
      assertInvalid(name, error, message);
    }
    for (const [name, call] of Object.entries(throwing).filter(isChecked)) {
      assertInvalid(
        name,
        thrownBy(() => call(options as never)),
        message,
      );
    }
  });
}

/** Returns the error of a call, whether the function throws or rejects. */
const errorOf = async (call: () => unknown): Promise<unknown> => {
  try {
    await call();
    return "the call succeeded";
  } catch (error) {
    return error;
  }
};

/** Returns the names of the options that a function's error lists. */
async function getKnownNames(call: Calls[string]): Promise<string[]> {
  const error = await errorOf(() => call({ zzzzzzzz: 1 } as never));
  return /(?:known names are|options are:) (.*)\./.exec(String(error))?.[1]?.split(", ") ?? [];
}

test.virtual("errors list no internal options", async () => {
  await using cluster = await startCluster();
  const { rejecting, throwing } = await createCalls(cluster);
  const api = readFileSync(new URL("../../../src/guides/reference/api.md", import.meta.url), "utf8");
  for (const [name, call] of Object.entries({ ...rejecting, ...throwing })) {
    const unlisted = (await getKnownNames(call)).filter((option) => !new RegExp(`\\b${option}\\??[:(]`).test(api));
    assert.equal(unlisted, [], name);
  }
  assert.ok((await getKnownNames(conclave.connect)).includes("nodes"));
  const error = await errorOf(() => conclave.join({ environment: "production" } as never));
  assertInvalid("join", error, /^Unknown option "environment"/);
});

/** The options that a function requires. */
const REQUIRED: Readonly<Record<string, object>> = {
  "Client.semaphore(options)": { permits: 1 },
  "Client.runOnce(options)": { rememberMs: 1_000 },
  "Queue.schedule(options)": { everyMs: 1_000 },
  "Queue.getJobs(options)": { state: "waiting" },
  "Queue.drain(options)": { states: ["waiting"] },
  "Queue.purge(options)": { group: "a" },
  "Queue.changeDelay(when)": { delayMs: 1 },
  "Job.moveToDelayed(when)": { delayMs: 1 },
};

/** Starts the work of a result that does nothing until it is used. */
const start = (result: unknown): unknown => Object(result)[Symbol.asyncIterator]?.().next() ?? result;

for (const state of ["up", "down"]) {
  test.virtual(`every call with an aborted signal fails with ABORTED, while the cluster is ${state}`, async () => {
    await using cluster = await startCluster();
    const { rejecting, throwing } = await createCalls(cluster);
    const { client } = cluster;
    const page = await cluster.connectBrowser({ accessToken: client.accessToken({ expiresInMs: 60_000 }) });
    const leadership = await client.elect("leader");
    const calls: Calls = {
      ...rejecting,
      ...throwing,
      "Client.actor(options)": (o) => client.actor(relay, "a", o).list(undefined as never),
      "BrowserClient.actor(options)": (o) => page.actor(relay.name, "a", o)["list"]?.(),
      "Leadership.proclaim(options)": (o) => leadership.proclaim(1, o),
      "ClusterAdmin.change(options)": (o) => client.cluster.change([{ type: "promote", id: "n1" }], o),
      "Queue.setLimits(options)": (o) => client.queue("a").setLimits({ concurrency: 1 }, o),
      "Queue.setGroupLimits(options)": (o) => client.queue("a").setGroupLimits("a", { concurrency: 1 }, o),
    };
    const takingSignals: string[] = [];
    for (const [name, call] of Object.entries(calls)) {
      if (name !== "ActorContext.actor(options)" && (await getKnownNames(call)).includes("signal")) {
        takingSignals.push(name);
      }
    }
    assert.ok(takingSignals.length > 80, `${takingSignals.length}`);
    await sleep(1_000);
    const { lastIndex } = cluster.node("n1").status();
    if (state === "down") {
      cluster.kill("n1");
      // Calls about this job wait for it.
      void errorOf(() => client.queue("a").push(1, { id: "a" }));
    }
    const wrong: string[] = [];
    for (const name of takingSignals) {
      const options = { ...REQUIRED[name], signal: AbortSignal.abort() };
      const error = await Promise.race([errorOf(() => start(calls[name]?.(options as never))), sleep(1)]);
      if (!conclave.hasCode(error, "ABORTED")) wrong.push(`${name}: ${error ?? "it waits"}`);
    }
    assert.equal(wrong, []);
    await sleep(100);
    if (state === "up") assert.is(cluster.node("n1").status().lastIndex, lastIndex, "nothing was written");
  });
}

if (!("Deno" in globalThis || "Bun" in globalThis)) {
  test.slow(
    "this file calls every public function that takes options",
    async () => {
      const { findParameters } = await import("./parameters.ts");
      const parameters = [...findParameters().objects].filter(([name]) => !NOT_OPTIONS.some((one) => one.test(name)));
      await using cluster = await startCluster();
      const { rejecting, throwing } = await createCalls(cluster);
      const names = parameters.map(([name]) => name);
      const isCalled = (name: string, returnsPromise: boolean): boolean =>
        name in rejecting || (!returnsPromise && name in throwing);
      assert.equal(
        parameters.filter((parameter) => !isCalled(...parameter)).map(([name]) => name),
        [],
      );
      const notFound = Object.keys({ ...rejecting, ...throwing }).filter((name) => !names.includes(name));
      assert.equal(notFound, []);
    },
    { timeoutMs: 120_000 },
  );
}

test.run();
