/**
 * The adapter for `redlock`. The first tests also run with the package itself, if the variable `REDIS_PORT` has the port of a Redis
 * server on this host.
 */

// @other-packages

import { Redis } from "ioredis";
import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../scripts/bench/etcd-cluster.ts";
import { ExecutionError, type Lock, Redlock, ResourceLockedError, type Settings } from "../../src/adapters/redlock.ts";
import { connect } from "../../src/backends/etcd/index.ts";
import { timeoutError, unknownOutcome } from "../../src/client/errors.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("adapters: redlock");

const errorOf = (result: Promise<unknown>): Promise<unknown> =>
  result.then(
    () => null,
    (error: unknown) => error,
  );

interface Implementation {
  /** Returns an instance of a process of its own. */
  create(settings?: Partial<Settings>): Pick<Redlock, "acquire" | "using" | "on">;
  readonly ExecutionError: typeof ExecutionError;
  readonly ResourceLockedError: typeof ResourceLockedError;
}

/** Adds the tests that all implementations pass. @param use runs a test with an implementation */
function addTests(
  title: string,
  add: typeof test.slow,
  use: (body: (one: Implementation) => Promise<void>) => Promise<void>,
) {
  const check = (name: string, body: (one: Implementation) => Promise<void>): void =>
    add(`${title}: ${name}`, () => use(body));

  check("settings can be undefined or null, and a resource can be a number", async ({ create }) => {
    const redlock = create({ retryCount: 0 });
    const routine = async (): Promise<unknown> => errorOf(redlock.acquire(["7"], 10_000, null as never));
    for (const rest of [
      [undefined, routine],
      [null, routine],
      [routine, undefined],
    ]) {
      assert.match(String(await redlock.using([7 as never], 10_000, ...(rest as [never]))), "ExecutionError");
    }
  });

  check("a lock and its release list their attempts", async ({ create }) => {
    const lock = await create().acquire(["attempts"], 10_000);
    const all = await Promise.all([...lock.attempts, ...(await lock.release()).attempts]);
    assert.equal(
      all.map(({ votesFor, votesAgainst }) => [votesFor.size, votesAgainst.size]),
      [
        [1, 0],
        [1, 0],
      ],
    );
  });

  check("only a `retryCount` of -1 is unlimited", async ({ create }) => {
    await create().acquire(["counted"], 10_000);
    for (const [retryCount, attempts] of [
      [1.5, 3],
      [-2, 1],
    ] as const) {
      const error = await errorOf(create({ retryCount, retryDelay: 1, retryJitter: 0 }).acquire(["counted"], 10_000));
      assert.is((error as ExecutionError | null)?.attempts.length, attempts);
    }
  });

  check("a lock is exclusive until it is released", async ({ create, ...errors }) => {
    const [one, other] = [create(), create({ retryCount: 2, retryDelay: 20, retryJitter: 5 })];
    const emitted: unknown[] = [];
    other.on("error", (error) => emitted.push(error));
    const startMs = Date.now();
    const lock = await one.acquire(["exclusive"], 10_000);
    assert.equal(lock.resources, ["exclusive"]);
    assert.ok(lock.expiration > startMs + 9_000 && lock.expiration < Date.now() + 10_000);
    const error = await errorOf(other.acquire(["exclusive"], 10_000));
    assert.ok(error instanceof errors.ExecutionError);
    assert.is(error.attempts.length, 3);
    for (const { votesAgainst } of await Promise.all(error.attempts)) {
      for (const vote of votesAgainst.values()) assert.instance(vote, errors.ResourceLockedError);
    }
    assert.ok(emitted.filter((one) => one instanceof errors.ResourceLockedError).length >= 3);
    await lock.release();
    const next = await other.acquire(["exclusive"], 10_000);
    assert.is.not(next.value, lock.value);
    await next.release();
  });

  check("an attempt to lock several resources locks all or none of them", async ({ create }) => {
    const [one, other] = [create(), create({ retryCount: 0 })];
    const lock = await one.acquire(["{all}a", "{all}b"], 10_000);
    assert.ok(await errorOf(other.acquire(["{all}b", "{all}c"], 10_000)));
    const free = await other.acquire(["{all}c"], 10_000);
    await free.release();
    await lock.release();
    await (await other.acquire(["{all}c", "{all}b", "{all}a"], 10_000)).release();
  });

  check("a lock expires unless it is extended, also for longer than at first", async ({ create, ...errors }) => {
    const [one, other] = [create({ retryCount: 1 }), create({ retryCount: 0 })];
    const short = await one.acquire(["short"], 400);
    const extended = await (await one.acquire(["extended"], 400)).extend(20_000);
    await sleep(450);
    await (await other.acquire(["short"], 10_000)).release();
    assert.ok(await errorOf(other.acquire(["extended"], 10_000)));
    assert.instance(await errorOf(short.extend(1_000)), errors.ExecutionError);
    assert.instance(await errorOf(short.release()), errors.ExecutionError);
    await extended.release();
    await (await other.acquire(["extended"], 10_000)).release();
  });

  check("`using` extends its lock until the function has ended, and returns its result", async ({ create }) => {
    const [one, other] = [create(), create({ retryCount: 0 })];
    const settings = { automaticExtensionThreshold: 300 };
    let last: AbortSignal | undefined;
    const result = await one.using(["used"], 500, settings, async (signal) => {
      last = signal;
      await sleep(700);
      assert.ok(await errorOf(other.acquire(["used"], 10_000)));
      assert.equal([signal.aborted, signal.error], [false, undefined]);
      return "result";
    });
    assert.is(result, "result");
    await (await other.acquire(["used"], 10_000)).release();
    await sleep(500);
    assert.is(last?.aborted, false, "the signal does not expire after the function has ended");
    const failure = new Error("the function has failed");
    const failing = one.using(["used"], 1_000, () => Promise.reject(failure));
    assert.is(await errorOf(failing), failure);
    await (await other.acquire(["used"], 10_000)).release();
  });

  check("invalid durations are rejected", async ({ create }) => {
    const redlock = create();
    const error = await errorOf(redlock.acquire(["invalid"], 1.5));
    assert.match(String(error), "Duration must be an integer value in milliseconds.");
    assert.match(String(await errorOf(redlock.using(["invalid"], 500, async () => {}))), "automaticExtensionThreshold");
  });
}

addTests("Conclave", test, async (body) => {
  await using cluster = await testCluster();
  const clients = await Promise.all([cluster.connect(), cluster.connect()]);
  const free = [...clients];
  const create: Implementation["create"] = (settings) => new Redlock(free.pop() ?? cluster.client, settings);
  await body({ create, ExecutionError, ResourceLockedError });
});

if (NO_ETCD !== null) test.skipSlow("redlock's calls work with etcd", NO_ETCD);
else {
  test.slow("etcd: locks are exclusive, and durations that it would change are rejected", async () => {
    const etcd = await EtcdCluster.start(1);
    await using client = await connect({ nodes: etcd.urls });
    const redlock = new Redlock(client, { retryCount: 0 });
    const lock = await redlock.acquire(["a", "b"], 10_000);
    assert.instance(await errorOf(redlock.acquire(["b"], 10_000)), ExecutionError);
    await lock.extend(10_000);
    assert.match(String(await errorOf(lock.extend(60_000))), "etcd has granted 10000 ms");
    assert.match(String(await errorOf(lock.extend(5_000))), "etcd has granted 10000 ms");
    for (const ms of [1_000, 2_500]) assert.match(String(await errorOf(redlock.acquire(["c"], ms))), "whole seconds");
    await lock.release();
    assert.is(await redlock.using(["b", "a"], 5_000, async () => "result"), "result");
    await etcd.close();
  });
}

const { REDIS_PORT } = process.env;
if (REDIS_PORT !== undefined) {
  const original = await import("redlock" as string); // TypeScript does not find its types.
  addTests("the package redlock", test.real, async (body) => {
    const clients: Redis[] = [];
    const create: Implementation["create"] = (settings) => {
      const redis = new Redis(Number(REDIS_PORT), "127.0.0.1");
      clients.push(redis);
      return new original.default([redis], settings);
    };
    await body({ create, ...original }).finally(() => {
      for (const redis of clients) redis.disconnect();
    });
  });
}

test("a lock lasts as long as `acquire`, `extend` or `using` say, also for more than a day", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const redlock = new Redlock(cluster.client, { retryCount: 0, driftFactor: 0 });
  const assertLeft = ({ expiration }: Lock, ms: number): void =>
    assert.ok(Math.abs(expiration - Date.now() - ms) < 200);
  for (const ms of [7 * 86_400_000, Math.floor(Number.MAX_SAFE_INTEGER / 10)]) {
    const lock = await redlock.acquire(["long"], ms);
    assertLeft(lock, ms);
    assertLeft(await lock.extend(3 * ms), 3 * ms);
    await lock.release();
    await redlock.using(["long"], ms, async (_, { lock }) => assertLeft(lock, ms));
  }
  for (const ms of [0, -1, 2 ** 53]) assert.instance(await errorOf(redlock.acquire(["invalid"], ms)), RangeError);
  const short = await redlock.acquire(["short"], 9);
  assert.ok(short.expiresAtMs - performance.now() < 9);
});

test("`using` follows an extension by its function, to a longer or a shorter time", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const redlock = new Redlock(await cluster.connect({ timeoutMs: 300 }), { retryCount: 0 });
  await redlock.using(["a"], 1_000, async (signal, { lock }) => {
    await lock.extend(60_000);
    await sleep(2_000);
    assert.ok(!signal.aborted && lock.expiration > Date.now() + 50_000);
  });
  let isAborted = false;
  const using = redlock.using(["a"], 60_000, async (signal, { lock }) => {
    await lock.extend(1_000);
    cluster.kill("n1");
    await sleep(1_000);
    isAborted = signal.aborted;
  });
  await errorOf(using);
  assert.ok(isAborted);
});

test("a long lock whose response was lost is released when the cluster responds again", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  let failures = 3;
  const lockBackend: typeof client.lockBackend = {
    ...client.lockBackend,
    acquireFor: (lock) => client.lockBackend.acquireFor(lock).then(() => Promise.reject(unknownOutcome("lost"))),
    release: (owner) => (failures-- > 0 ? Promise.reject(timeoutError(1)) : client.lockBackend.release(owner)),
  };
  const redlock = new Redlock({ lockBackend, close: client.close, lock: client.lock }, { retryCount: 0 });
  assert.instance(await errorOf(redlock.acquire(["a"], 86_400_000)), ExecutionError);
  await client.lock("a", { timeoutMs: 10_000 });
});

test("the signal of `using` is aborted when the lock can no longer be extended, and the call fails", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect({ timeoutMs: 300 });
  const settings = { automaticExtensionThreshold: 100, retryCount: 2, retryDelay: 20 };
  let error: Error | undefined;
  const using = new Redlock(client).using(["a"], 500, settings, async (signal) => {
    cluster.kill("n1");
    const startMs = performance.now();
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    error = signal.error;
    assert.ok(performance.now() - startMs < 1_000);
  });
  assert.instance(await errorOf(using), ExecutionError);
  assert.match(String(error), /expired/);
});

test("a lock expires earlier if an `extend` without a response may have shortened its time", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const lock = await new Redlock(await cluster.connect({ timeoutMs: 300 }), { retryCount: 0 }).acquire(["a"], 60_000);
  const extended = errorOf(lock.extend(1_000));
  cluster.kill("n1");
  assert.instance(await extended, ExecutionError);
  assert.ok(lock.expiration < Date.now() + 1_000);
});

test("the signal of `using` is aborted at the first look after a pause of the process", async ({ block }) => {
  await using cluster = await testCluster({ nodes: 1 });
  const settings = { automaticExtensionThreshold: 100 };
  let isAborted = false;
  const using = new Redlock(cluster.client).using(["a"], 300, settings, async (signal) => {
    block(320);
    isAborted = signal.aborted;
  });
  await errorOf(using);
  assert.ok(isAborted);
});

test("processes that lock the same resources in different orders all succeed", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  let running = 0;
  const run = async (resources: string[]): Promise<void> => {
    const redlock = new Redlock(await cluster.connect(), { retryCount: -1, retryDelay: 5, retryJitter: 5 });
    for (let i = 0; i < 5; i++) {
      await redlock.using(resources, 5_000, async () => {
        assert.is(++running, 1);
        await sleep(1);
        running--;
      });
    }
    await redlock.quit();
  };
  await Promise.all([run(["a", "b", "c"]), run(["c", "b", "a"]), run(["b", "a"]), run(["c", "b"])]);
});

test("an error says why the last attempt has failed, also if the number of attempts is not limited", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const redlock = new Redlock(cluster.client, { retryCount: -1, retryDelay: 5 });
  const lock = await redlock.acquire(["a"], 300);
  await sleep(320);
  const error = await errorOf(lock.extend(300));
  assert.ok(error instanceof ExecutionError && error.cause instanceof ResourceLockedError);
});

test("settings that are undefined have their default values", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const undefinedSettings = { driftFactor: undefined, retryCount: undefined } as object;
  assert.equal(new Redlock(client, undefinedSettings).settings, new Redlock(client).settings);
  const lock = await new Redlock(client).acquire(["defaults"], 5_000, undefinedSettings);
  assert.ok(lock.expiration > Date.now());
  await lock.release();
});

test("`using` fails with the error of the function, also if the lock was lost", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const settings = { automaticExtensionThreshold: 100 };
  const error = await errorOf(
    new Redlock(client).using(["failed"], 5_000, settings, async (_signal, { lock }) => {
      await lock.release();
      throw new Error("no invoice");
    }),
  );
  assert.is((error as Error).message, "no invoice");
});

test("settings and durations can be strings", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const redlock = new Redlock(cluster.client, { retryCount: "2", retryDelay: "10" } as never);
  const lock = await redlock.acquire(["strings"], "5000" as never);
  const error = await errorOf(
    redlock.using(["strings"], "5000" as never, { retryJitter: "0" } as never, async () => {}),
  );
  assert.is((error as ExecutionError).attempts.length, 3);
  await sleep(5_100);
  assert.instance(await errorOf(lock.release()), ExecutionError);
  assert.throws(() => new Redlock(cluster.client, { retryCount: "" } as never), /must have the type number/);
});

test.run();
