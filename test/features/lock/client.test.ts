/** Locks, semaphores and elections, with several clients and changing leaders. */

import * as assert from "uvu/assert";
import { Leases } from "../../../src/client/leases.ts";
import { StartedWork } from "../../../src/client/started-work.ts";
import type { LockBackend } from "../../../src/features/lock/backend.ts";
import { Locks } from "../../../src/features/lock/client.ts";
import { locks } from "../../../src/features/lock/machine.ts";
import { type Client, ConclaveError, type Lock } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { isolate, nextOf, whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("lock: client");

test("a lock has one holder at a time, and each holder has a larger token", () =>
  withClients({ nodes: 3 }, async (clients, cluster) => {
    let holders = 0;
    const order: number[] = [];
    const tokens: number[] = [];
    const [first] = clients;
    const firstLock = await first.lock("door");
    const all = clients.map(async (client, i) => {
      await using lock = await client.lock("door");
      holders++;
      assert.is(holders, 1);
      assert.ok(lock.isHeld);
      order.push(i);
      tokens.push(lock.fencingToken);
      if (i === 1) cluster.kill((await cluster.leader()).id);
      await client.put(`by ${i}`, "done");
      holders--;
    });
    for (;;) {
      const { waiting } = await inspect(cluster.client, "door:lock");
      if (waiting === clients.length) break;
    }
    await firstLock.release();
    await Promise.all(all);
    assert.is(order.length, 3);
    assert.equal(
      [firstLock.fencingToken, ...tokens],
      [firstLock.fencingToken, ...tokens].toSorted((a, b) => a - b),
    );
    assert.ok(await first.tryLock("door"));
  }));

test("a lock that is released just before its client is closed is free at once, and a lease ends", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const [lock, lease] = [await a.lock("door"), await a.lease()];
    await a.put("here", "yes", { lease });
    void lock.release();
    void lease.release();
    await a.close();
    assert.ok(await b.tryLock("door"));
    assert.is(await b.get("here"), null);
  }));

test("the signal of a disconnected holder is aborted before another client gets the lock", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const first = await cluster.node("n1").client.lock("door", { ttlMs: 300 });
    const aborted = whenAborted(first.signal);
    const request = a.lock("door", { ttlMs: 300 });
    isolate(cluster, "n1");
    const second: Lock = await request;
    assert.not(first.isHeld);
    assert.is(((await aborted) as { code: string }).code, "LOST");
    assert.ok(second.fencingToken > first.fencingToken);
    cluster.heal();
    await second.release();
  }));

test("a signal that is first read after its lock was released or lost is aborted, with that reason", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const [released, lost] = [await a.lock("door", { ttlMs: 300 }), await a.lock("gate", { ttlMs: 300 })];
    await released.release();
    for (const id of ["n1", "n2", "n3"]) cluster.kill(id);
    await sleep(300);
    assert.equal(
      [released.signal.reason.code, lost.signal.aborted, lost.signal.reason.code],
      ["RELEASED", true, "LOST"],
    );
  }));

test("a lock that is granted around its timeout is either returned or free, and outlasts the timeout", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const outcomes = new Set<boolean>();
    for (let timeoutMs = 0; outcomes.size < 2; timeoutMs += 0.25) {
      const lock = await a.lock("door", { timeoutMs }).catch(() => null);
      outcomes.add(lock === null);
      await sleep(200);
      const other = await b.tryLock("door");
      assert.is(other === null, lock?.isHeld === true, `after ${timeoutMs} ms`);
      await other?.release();
    }
  }));

test("`timeoutMs` also ends a wait for the cluster, and the request is undone when that is back", () =>
  withClients({ nodes: 1 }, async (_, cluster) => {
    const client = await cluster.connect();
    await client.put("connected", "yes");
    cluster.partition(["client"], cluster.ids);
    const options = { ttlMs: 3_600_000, timeoutMs: 300 };
    const waits = [client.lock("door", options), client.tryLock("door", options)];
    assert.equal(await Promise.all(waits.map(codeOf)), ["TIMEOUT", "TIMEOUT"]);
    cluster.heal();
    await client.lock("door", { timeoutMs: 60_000 });
  }));

test("a lock is held across changes of the leader", () =>
  withClients({ nodes: 3 }, async ([a, b], cluster) => {
    const lock = await a.lock("door", { ttlMs: 2_000 });
    for (let i = 0; i < 2; i++) {
      const { id } = await cluster.leader();
      cluster.kill(id);
      await b.put("key", "value"); // Waits for the new leader.
      await cluster.restart(id);
    }
    assert.ok(lock.isHeld);
    assert.is(await b.tryLock("door"), null);
  }));

test("a client that is closed before the response to its request has arrived does not get the lock", () =>
  withClients({ nodes: 1 }, async ([other], cluster) => {
    for (let turns = 0; turns < 8; turns++) {
      const held = await other.lock("door");
      const client = await cluster.connect();
      await (await client.lock("first")).release(); // The first call takes more turns.
      const calls = [client.lock("door"), client.lock("gate"), client.tryLock("window")];
      const ended = Promise.allSettled(calls.map(async (call) => (await call)?.release()));
      for (let turn = 0; turn < turns; turn++) await sleep(0);
      await client.close();
      await Promise.all([ended, held.release()]);
      for (const name of ["door", "gate", "window"]) {
        await using lock = await other.tryLock(name);
        assert.ok(lock, `${name} is held after ${turns} turns`);
      }
    }
  }));

test("a client that is closed while it waits leaves the queue of the lock", () =>
  withClients({ nodes: 1 }, async ([a, b, c], cluster) => {
    const lock = await a.lock("door");
    const closed = codeOf(b.lock("door", { ttlMs: 60_000 }));
    while ((await inspect(cluster.client, "door:lock")).waiting < 1) await sleep(10);
    const next = c.lock("door");
    while ((await inspect(cluster.client, "door:lock")).waiting < 2) await sleep(10);
    await b.close();
    assert.is(await closed, "CLOSED");
    await lock.release();
    assert.ok((await next).fencingToken > lock.fencingToken);
  }));

test("invalid names of locks are rejected without a request, and with the same code as those of queues", () =>
  withClients({ nodes: 1 }, async ([a], cluster) => {
    const expected = await errorOf(a.queue("").push(1));
    cluster.partition(["client"], cluster.ids);
    for (const name of ["", "a\0", 5 as unknown as string, "x".repeat(513)]) {
      const calls = [
        a.lock(name),
        a.tryLock(name),
        a.semaphore(name, { permits: 1 }),
        a.elect(name),
        a.runSingleton(name, () => {}),
        a.watchElection(name).next(),
      ];
      for (const error of await Promise.all(calls.map(errorOf)))
        assert.is(Reflect.get(error, "code"), Reflect.get(expected, "code"));
    }
    cluster.heal();
  }));

test("a watch of an election waits until the cluster is available, longer than the timeout of calls", () =>
  withClients({ nodes: 1 }, async ([a], cluster) => {
    const first = await a.elect("chief", { value: "a" });
    const observer = await cluster.connect({ timeoutMs: 100 });
    cluster.partition(["client"], cluster.ids);
    const leader = nextOf(observer.watchElection("chief"));
    for (let i = 0; i < 3; i++) assert.match(await codeOf(observer.get("key")), /NO_LEADER|TIMEOUT/);
    cluster.heal();
    assert.equal(await leader, { fencingToken: first.fencingToken, value: "a" });
    const end = new AbortController();
    cluster.partition(["client"], cluster.ids);
    const aborted = codeOf(observer.watchElection("chief", { signal: end.signal }).next());
    assert.match(await codeOf(observer.get("key")), /NO_LEADER|TIMEOUT/);
    end.abort();
    assert.is(await aborted, "ABORTED");
    cluster.heal();
  }));

test("runSingleton runs a function in one process, and in another one if that is disconnected", () =>
  withClients({ nodes: 3 }, async ([a, b], cluster) => {
    const started: string[] = [];
    let running = 0;
    const run = (name: string) => async (context: { signal: AbortSignal }) => {
      assert.is(++running, 1);
      started.push(name);
      await whenAborted(context.signal);
      running--;
    };
    const end = new AbortController();
    const options = { ttlMs: 1_000, signal: end.signal };
    const disconnected = codeOf(cluster.node("n1").client.runSingleton("job", run("n1"), options));
    while (started.length === 0) await sleep(10);
    const next = a.runSingleton("job", run("a"), options);
    isolate(cluster, "n1");
    while (started.length === 1) await sleep(10);
    assert.equal(started, ["n1", "a"]);
    end.abort();
    assert.is(await next, undefined);
    assert.is(await disconnected, "ABORTED");
    cluster.heal();
    assert.is(await b.runSingleton("job", ({ fencingToken }) => fencingToken > 0), true);
    const fail = (): string => {
      throw new Error("failed");
    };
    assert.match(String(await b.runSingleton("job", fail).catch(String)), /failed/);
  }));

test("when a client is closed, its function of runSingleton ends before another process runs it, and no call fails", () =>
  withClients({ nodes: 1 }, async ([a, b, c]) => {
    const events: string[] = [];
    const run =
      (name: string) =>
      async ({ signal }: { signal: AbortSignal }): Promise<void> => {
        events.push(`${name} starts`);
        await whenAborted(signal);
        await c.put("last", name);
        await c.put("last", name);
        events.push(`${name} ends`);
      };
    const first = a.runSingleton("job", run("a"), { ttlMs: 5_000 });
    while (events.length < 1) await sleep(10);
    const second = b.runSingleton("job", run("b"));
    const third = c.runSingleton("job", run("c"));
    while ((await inspect(c, "job:election")).waiting < 2) await sleep(10);
    await a.close();
    while (events.length < 3) await sleep(10);
    assert.equal(events, ["a starts", "a ends", "b starts"]);
    await Promise.all([b.close(), c.close()]);
    assert.equal(await Promise.all([first, second, third]), [undefined, undefined, undefined]);
    assert.is(await codeOf(a.runSingleton("job", run("a"))), "CLOSED");
  }));

test("a singleton that returns nothing, or something that still runs, stays elected until its process closes", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const warnings = collectWarningsStartingWith("");
    const results = { nothing: undefined, server: new EventTarget(), cleanup: { stop() {} } };
    const runs: string[] = [];
    const start = (client: Client, who: string) =>
      Object.entries(results).map(([name, result]) =>
        client.runSingleton(name, () => {
          runs.push(who);
          return result;
        }),
      );
    const ends = start(a, "a");
    await eventually("the first runs", () => runs.length === 3);
    void start(b, "b");
    await sleep(60_000);
    assert.is(runs.join(""), "aaa");
    await a.close();
    await eventually("the next runs", () => runs.length === 6);
    assert.equal([await Promise.all(ends), runs.join(""), warnings], [Array(3).fill(undefined), "aaabbb", []]);
  }));

test("a singleton ends with a plain value, with an error, or with the signal of its caller", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const error = new Error("declined");
    assert.equal(await a.runSingleton("mailer", () => ({ sent: [1, 2] })), { sent: [1, 2] });
    assert.is(await a.runSingleton("mailer", () => null), null);
    assert.is(await a.runSingleton("mailer", () => Promise.reject(error)).catch((thrown) => thrown), error);
    const stop = new AbortController();
    const start = () => void sleep(1_000).then(() => stop.abort());
    assert.is(await a.runSingleton("mailer", start, { signal: stop.signal }), undefined);
    await a.elect("mailer", { timeoutMs: 100 });
  }));

test("a singleton that has returned gets the abort of a lost leadership, and runs again after the next election", () =>
  withClients({ nodes: 1 }, async ([a], cluster) => {
    const signals: AbortSignal[] = [];
    void a.runSingleton("poller", ({ signal }) => void signals.push(signal));
    await eventually("the first run", () => signals.length === 1);
    cluster.partition(["client"], cluster.ids);
    await Promise.all(signals.map(whenAborted));
    cluster.heal();
    await eventually("the second run", () => signals.length === 2);
    assert.is(signals[1]?.aborted, false);
  }));

test("withLock rejects with LOST if the lock was lost before the function returned or released it", () =>
  withClients({ nodes: 1 }, async ([a], cluster) => {
    const lose = async (lock: Lock): Promise<void> => {
      cluster.partition(["client"], cluster.ids);
      await whenAborted(lock.signal);
      cluster.heal();
    };
    const error = new Error("declined");
    assert.is(await codeOf(a.withLock("a", lose)), "LOST");
    assert.is(await codeOf(a.withLock("b", (lock) => lose(lock).then(lock.release))), "LOST");
    assert.is(await a.withLock("c", (lock) => lose(lock).then(() => Promise.reject(error))).catch((e) => e), error);
    const releaseFirst = async (lock: Lock): Promise<string> => {
      await lock.release();
      cluster.partition(["client"], cluster.ids);
      return sleep(20_000).then(() => "done");
    };
    assert.is(await a.withLock("d", releaseFirst), "done");
  }));

/** Returns the properties of the error with which a call rejects. */
const errorOf = async (call: Promise<unknown>): Promise<object> => {
  const { code, details, message } = await call.then(
    () => assert.unreachable(),
    (error) => error,
  );
  return { code, details, message };
};

/** Returns the number of clients that wait for a lock. */
const inspect = (client: Client, name: string): Promise<{ readonly waiting: number }> =>
  client.machine(locks).inspect({ name });

test("tryLock does not take its own first attempt for another holder, if the end of that lease is late", async () => {
  let holder: string | null = null;
  let attempts = 0;
  const leases = new Leases(realEnvironment, {
    guarantees: { canShare: false, isOrdered: false, retriesWrites: false },
    release: () => assert.unreachable("each handle has its own lease") as never,
    roundTtlMs: Math.ceil,
    open: async () => {},
    renew: () => new Promise(() => {}),
    token: async () => 1,
    end: async (id) => {
      await sleep(100);
      if (holder === id) holder = null;
      return true;
    },
  });
  const acquire: LockBackend["acquire"] = ({ name }, lease) =>
    lease.use(async (owner) => {
      holder ??= owner;
      if (++attempts === 1) throw new ConclaveError("UNKNOWN_OUTCOME", "The leader has changed.");
      return holder === owner ? { name, owner, token: attempts } : null;
    });
  const work = new StartedWork(realEnvironment);
  assert.ok(await new Locks(realEnvironment, leases, { acquire } as LockBackend, work).tryLock("door", {}));
  await leases.close();
});

test.run();
