/** The stack of a rejected call names the function that has awaited it. */

// @every-runtime: each runtime has its own async stacks.

import { types } from "node:util";
import * as assert from "uvu/assert";
import { RateLimitStore } from "../../src/adapters/express-rate-limit.ts";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { withAsyncStack, withAsyncStackIfAwaited } from "../../src/base/api/async-stacks.ts";
import * as conclave from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { suite } from "../support/suite.ts";

const { ConclaveError, Rejection } = conclave;
const test = suite("the callers of rejected calls");

/**
 * Takes a call that has already started, so that this function is not in the stack of an error that it throws at once.
 */
async function checkOut(call: unknown): Promise<void> {
  await call;
}

async function logIn(call: unknown): Promise<void> {
  await call;
}

async function errorOf(awaiting: Promise<void>): Promise<Error> {
  try {
    await awaiting;
  } catch (error) {
    return error as Error;
  }
  return new Error("The call has not failed.");
}

/** Returns the names of the calls whose errors lack their caller. Starts all calls before it waits for one. */
async function findUnnamed(calls: Readonly<Record<string, () => unknown>>): Promise<string[]> {
  const unnamed = Object.entries(calls).map(async ([name, call]) => {
    const { stack = "", message } = await errorOf(checkOut(call()));
    return stack.includes("checkOut") ? [] : [`${name}: ${message}`];
  });
  return (await Promise.all(unnamed)).flat();
}

const cart = conclave.defineActor({
  name: "cart",
  state: () => ({}),
  methods: {
    refuse() {
      throw new Rejection("EMPTY", { items: 0 });
    },
    crash() {
      throw new ConclaveError("BUSY", "The shop is busy.");
    },
    async *stream() {
      yield 1;
      throw new Rejection("EMPTY");
    },
  },
});

const shop = conclave.defineActor({
  name: "shop",
  state: () => ({}),
  methods: { getStack: async (context) => (await errorOf(checkOut(context.actor(cart, "2").refuse()))).stack ?? "" },
});

const startCluster = (): Promise<TestCluster> => testCluster({ nodes: 1, actors: [cart, shop] });
const firstOf = (items: AsyncIterable<unknown>): Promise<unknown> => items[Symbol.asyncIterator]().next();

test("calls that share an error each get a copy that names only their own caller", async () => {
  const shared = Object.freeze(new ConclaveError("BUSY", "Full.", { cause: "load", details: { retryAfterMs: 5 } }));
  const { stack } = shared;
  const failing = Promise.reject(shared);
  const first = await errorOf(checkOut(withAsyncStack(failing)));
  // The second call fails with the error of the first call.
  const second = await errorOf(logIn(withAsyncStack(Promise.reject(first))));
  assert.match(first.stack ?? "", /^\w*Error: Full\.\n.*async-stacks\.test\.ts.*checkOut/s);
  assert.match(second.stack ?? "", "logIn");
  assert.not.match(second.stack ?? "", "checkOut");
  assert.not.match(first.stack ?? "", "logIn");
  assert.is(shared.stack, stack);
  assert.ok(second instanceof ConclaveError && types.isNativeError(second));
  assert.equal([second.message, second.cause, { ...second }], ["Full.", "load", { ...shared }]);
});

test("a rejection with a value that is not an error of Conclave is passed on as it is", async () => {
  for (const thrown of [new TypeError("own"), "text", null, undefined]) {
    assert.is(await errorOf(checkOut(withAsyncStack(Promise.reject(thrown)))), thrown);
  }
});

test("a call that need not be awaited names its caller, and causes no unhandled rejection", async () => {
  const failing = Promise.reject(new Rejection("EMPTY"));
  void withAsyncStackIfAwaited(failing);
  assert.equal(await findUnnamed({ awaited: () => withAsyncStackIfAwaited(failing) }), []);
});

test.virtual("the errors of the program's functions and the reason of its signal keep their identity", async () => {
  await using cluster = await startCluster();
  const { client } = cluster;
  const own = new Rejection("OWN");
  const { stack } = own;
  const other = new ConclaveError("LOST", "own");
  assert.is(await errorOf(checkOut(client.runOnce("a", () => Promise.reject(own), { rememberMs: 86_400_000 }))), own);
  assert.is(await errorOf(checkOut(client.runSingleton("a", () => Promise.reject(other)))), other);
  assert.is(own.stack, stack);
  const signal = AbortSignal.abort(new ConclaveError("LOST", "The lock is lost."));
  assert.is(await errorOf(checkOut(firstOf(client.watchPrefix("", { signal })))), signal.reason);
  assert.is((await errorOf(checkOut(client.get("a", { signal })))).cause, signal.reason);
});

test.virtual("failed calls and streams of actors name their callers, also in another actor", async () => {
  await using cluster = await startCluster();
  const actor = cluster.client.actor(cart, "1");
  const stream = actor.stream()[Symbol.asyncIterator]();
  await stream.next();
  assert.equal(await findUnnamed({ refuse: actor.refuse, crash: actor.crash, stream: () => stream.next() }), []);
  assert.match(await cluster.client.actor(shop, "1").getStack(), "checkOut");
  const error = await errorOf(checkOut(actor.refuse()));
  assert.ok(error instanceof Rejection);
  assert.equal([error.code, error.details], ["EMPTY", { items: 0 }]);
});

/** Returns calls that fail after their client was closed, by their names in the public API. */
async function createLateCalls(cluster: TestCluster): Promise<Record<string, () => unknown>> {
  const client = await cluster.connect();
  const queue = client.queue("flows");
  await queue.push(1, { children: [{ data: 2 }] });
  await (await queue.take()).ack();
  const job = await queue.take();
  const [keyv, limits] = [keyvStore(client), new RateLimitStore(client)];
  limits.init({ windowMs: 1_000 });
  await client.close();
  return {
    "Client.watch": () => firstOf(client.watch("a")),
    "Client.watchPrefix": () => firstOf(client.watchPrefix("")),
    "Client.watchElection": () => firstOf(client.watchElection("a")),
    "ClusterAdmin.backup": () => firstOf(client.cluster.backup()),
    "ActorsStatus.list": () => firstOf(client.actors.list(cart)),
    "ActorsStatus.listFailing": () => firstOf(client.actors.listFailing()),
    "ActorsStatus.listSetAside": () => firstOf(client.actors.listSetAside()),
    "Queue.readStreams": () => firstOf(queue.readStreams("a")),
    "Queue.watchJob": () => firstOf(queue.watchJob("a")),
    "Job.getChildren": () => job.getChildren(),
    "Job.getChildrenValues": () => job.getChildrenValues(),
    "KeyvStore.iterator": () => firstOf(keyv.iterator()),
    "KeyvStore.get": () => keyv.get("a"),
    "RateLimitStore.increment": () => limits.increment("a"),
    saveBackup: () => conclave.saveBackup(client, "/backup", { disk: new MemoryDisk() }),
  };
}

test.virtual("iterators, jobs and adapters name their callers when their client is closed", async () => {
  await using cluster = await startCluster();
  assert.equal(await findUnnamed(await createLateCalls(cluster)), []);
});

test.virtual("calls that time out, or that one close ends, name their callers", async () => {
  await using cluster = await startCluster();
  const { client } = cluster;
  const other = await cluster.connect();
  cluster.kill("n1");
  const callsOf = (one: conclave.Client, timeoutMs: number) => ({
    put: () => one.put("a", "1", { timeoutMs }),
    get: () => one.get("a", { timeoutMs }),
    lock: () => one.lock("a", { timeoutMs }),
    push: () => one.queue("a").push(1, { timeoutMs }),
    result: () => one.queue("a").result("a", { timeoutMs }),
  });
  assert.equal(await findUnnamed(callsOf(client, 200)), []);
  const unnamed = findUnnamed(callsOf(other, 60_000));
  await other.close();
  assert.equal(await unnamed, []);
});

const NOT_CHECKED = [
  // These functions never reject, or only after a failure of the disk.
  /\.(release|unregister)$|^(?!QueueWorker)\w+\.close$|^(QueueWorker\.pause|Job\.log|TestCluster\.leader)$/,
  // These functions create their errors in a chain of `await`, or throw them before their first `await`.
  /^(createGateway|Job\.progress|etcd\.connect|Redlock\.\w+|Lock\.extend)$/,
  // The client of browsers leaves this out, because its script has to be small.
  /^Browser(Client|Actor)\./,
  // Conclave calls these functions, or uses them only internally.
  /^(\w+Options|Network|Resolver|Authenticator|Verifier|Disk|DiskFile|FolderLock|StandardSchema)\./,
  // Other packages call these functions, or define them.
  /^(CronerJob|CronTask|CronCoordinator|NestModule|StoreClient|Transaction|KeyvStore|RateLimitStore)\./,
];

if (!("Deno" in globalThis || "Bun" in globalThis)) {
  test.slow(
    "every asynchronous function of the public API names its caller",
    async () => {
      const { findParameters } = await import("./options/parameters.ts");
      const names = [...findParameters().asynchronous].filter((name) => !NOT_CHECKED.some((one) => one.test(name)));
      await using cluster = await startCluster();
      const { client } = cluster;
      const queue = client.queue("a");
      await queue.push(1);
      await using job = await queue.take();
      const owners: Readonly<Record<string, object>> = {
        "": { ...conclave, testCluster },
        TestCluster: cluster,
        Client: client,
        ClusterAdmin: client.cluster,
        Counter: client.counter("a"),
        RateLimiter: client.rateLimiter("a", { limit: 1, windowMs: 1_000 }),
        Leadership: await client.elect("a"),
        ActorsStatus: client.actors,
        ActorClient: client.actor(cart, "1"),
        Queue: queue,
        Job: job,
        QueueWorker: client.queue("b").work(() => {}),
      };
      const lateCalls: Record<string, () => unknown> = {
        ...(await createLateCalls(cluster)),
        connect: () => conclave.connect({ nodes: ["ws://127.0.0.1:1"], secret: "incomplete" }),
        bootstrap: () => conclave.bootstrap({ id: "n1", dataDir: "unused", config: "no-such-file.json" }),
      };
      const callOf = (name: string) => (): unknown => {
        const [method = "", ownerName = ""] = name.split(".").reverse();
        const owner = owners[ownerName];
        assert.ok(owner, `Add an instance of ${ownerName} to this test.`);
        // One of these arguments takes the place of the options.
        return Reflect.apply(Reflect.get(owner, method), owner, Array(4).fill({ misspelt: 1 }));
      };
      const calls = names.map((name) => [name, lateCalls[name] ?? callOf(name)] as const);
      assert.equal(await findUnnamed(Object.fromEntries(calls)), []);
    },
    { timeoutMs: 120_000 },
  );
}

test.run();
