/** Locks, and the features in which processes wait for each other. */

import * as assert from "uvu/assert";
import { type Client, ConclaveError } from "../../../src/client.ts";
import { nextOf, whenAborted } from "../../features/clients.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { sleep } from "../../support/virtual-time.ts";
import type { Feature } from "../feature.ts";

const REMEMBER = { rememberMs: 86_400_000 };

/** Longer than a change of leader. */
const LONG_TTL = { ttlMs: 60_000 };

export const locks: Feature = {
  title: "[`withLock`, `lock`, `tryLock`, `semaphore`](take-a-lock.md)",
  addTests(test) {
    test("a lock is held across a change of leader, and the next holder has a larger token", async ([a, b, c], {
      killLeader,
    }) => {
      const lock = await a.lock("door", LONG_TTL);
      const next = b.lock("door", LONG_TTL).then((granted) => {
        assert.not(lock.isHeld, "the lock has one holder");
        return granted;
      });
      await killLeader();
      assert.is(await c.tryLock("door"), null);
      assert.ok(lock.isHeld);
      await lock.release();
      assert.ok((await next).fencingToken > lock.fencingToken);
    });

    test("close waits for the function of withLock, and then the next client gets the lock", async ([a, b]) => {
      let next: Promise<unknown> | undefined;
      await a.withLock("door", async () => {
        void a.close();
        next = b.withLock("door", () => b.get("state"));
        await a.put("state", "opened");
        await a.put("state", "closed");
      });
      assert.match(JSON.stringify(await next), "closed");
    });

    test("the name of a lock can have 512 characters", async ([client]) => {
      await using lock = await client.semaphore("x".repeat(512), { permits: 1 });
      assert.ok(lock.isHeld);
    });

    test("waiting clients are notified when they get the lock, and do not have to wait for their next renewal", async (clients) => {
      const ttlMs = 3_600_000; // Renewed after a third of this time.
      const callers = clients.flatMap((client) => Array.from({ length: 20 }, () => client));
      let released = 0;
      const lockOnce = async (client: Client): Promise<void> => {
        await using _lock = await client.lock("door", { ttlMs });
        released++;
      };
      await Promise.all(callers.map(lockOnce));
      assert.is(released, callers.length);
    });

    test("a lock can be acquired only when it is free", async ([a, b]) => {
      const lock = await a.lock("door");
      assert.is(await b.tryLock("door"), null);
      assert.is(await codeOf(b.lock("door", { signal: AbortSignal.abort() })), "ABORTED");
      const end = new AbortController();
      const waiting = codeOf(b.lock("door", { signal: end.signal }));
      end.abort();
      assert.is(await waiting, "ABORTED");
      await lock.release();
      assert.ok(lock.signal.aborted);
      assert.not(lock.isHeld);
      const next = await b.tryLock("door");
      assert.ok((next?.fencingToken ?? 0) > lock.fencingToken);
      assert.is(await codeOf(a.semaphore("s", { permits: 0 })), "INVALID_ARGUMENT");
    });

    test("a wait ends with TIMEOUT after `timeoutMs`, and leaves nothing held or queued", async ([a, b, c]) => {
      const options = { ...LONG_TTL, timeoutMs: 200 };
      const held = [await a.lock("door"), await a.semaphore("door", { permits: 1 }), await a.elect("door")];
      const job = Promise.withResolvers<void>();
      const started = Promise.withResolvers<void>();
      const once = a.runOnce("door", () => started.resolve() ?? job.promise, { ...REMEMBER, timeoutMs: 60_000 });
      await started.promise;
      const waits = [
        b.lock("door", options),
        b.semaphore("door", { ...options, permits: 1 }),
        b.elect("door", options),
        b.runOnce("door", () => {}, { ...REMEMBER, ...options }),
      ];
      assert.equal([...new Set(await Promise.all(waits.map(codeOf)))], ["TIMEOUT"]);
      job.resolve();
      assert.is(await once, true);
      for (const lock of held) await lock.release();
      const limit = { timeoutMs: 30_000 };
      await Promise.all([c.lock("door", limit), c.semaphore("door", { ...limit, permits: 1 }), c.elect("door", limit)]);
      assert.is(await codeOf(b.lock("door", { ...limit, signal: AbortSignal.abort() })), "ABORTED");
      assert.is(await codeOf(b.lock("door", { timeoutMs: -1 })), "INVALID_ARGUMENT");
    });

    test("a call whose signal is already aborted has no effect", async ([a]) => {
      const options = { signal: AbortSignal.abort() };
      const run = (): void => assert.unreachable("the function runs");
      const calls = [
        a.tryLock("door", options),
        a.withLock("door", run, options),
        a.elect("door", options),
        a.watchElection("door", options).next(),
        a.runSingleton("door", run, options),
        a.runOnce("door", run, { ...REMEMBER, ...options }),
        a.lease(options),
        a.put("door", "open", options),
        a.increment("door", 1, options),
        a.list("", options),
        a.watchPrefix("door", options).next(),
        a.rateLimiter("door", { limit: 1, windowMs: 1_000 }).take("ann", 1, options),
      ];
      assert.equal([...new Set(await Promise.all(calls.map(codeOf)))], ["ABORTED"]);
      assert.is(await a.get("door"), null);
    });

    test("a client that is closed waits for its locks, and releases its leaderships", async ([a, b]) => {
      const lock = await a.lock("door", { ttlMs: 60_000 });
      const leadership = await a.elect("chief", { ttlMs: 60_000 });
      const next = [b.lock("door"), b.elect("chief")];
      const closed = a.close();
      await a.put("written", "under the lock", { signal: lock.signal });
      assert.ok(lock.isHeld);
      await Promise.all([lock.release(), closed]);
      assert.ok(leadership.signal.aborted);
      for (const held of await Promise.all(next)) assert.ok(held.fencingToken > leadership.fencingToken);
    });

    test("the error for an argument that is out of range has its name and its limits", async ([a]) => {
      const calls = [
        () => a.lock("door", { ttlMs: 1 }),
        () => a.elect("chief", { ttlMs: 1 }),
        () => a.lease({ ttlMs: 1 }),
      ];
      for (const call of calls) {
        const error = await call().catch((thrown: unknown) => thrown);
        assert.ok(error instanceof ConclaveError);
        assert.is(error.code, "INVALID_ARGUMENT");
        assert.is(error.message, "ttlMs must be a number from 10 to 86400000, not 1.");
      }
    });

    test("a semaphore has at most as many holders as permits", async ([a, b, c]) => {
      const options = { permits: 2 };
      const [first] = await Promise.all([a.semaphore("s", options), b.semaphore("s", options)]);
      let isGranted = false;
      const third = c.semaphore("s", options).then((permit) => {
        isGranted = true;
        return permit;
      });
      assert.is(await codeOf(c.semaphore("s", { permits: 3 })), "INVALID_ARGUMENT");
      assert.not(isGranted);
      await first.release();
      assert.ok((await third).fencingToken > first.fencingToken);
    });
  },
};

export const elections: Feature = {
  title: "[`elect`, `watchElection`](run-a-singleton.md#elect-a-leader-that-others-can-find)",
  addTests(test) {
    test("a watch of an election yields the current leader first, and then every change", async ([a, b, c]) => {
      const first = await a.elect("chief", { value: { at: "a" } });
      const leaders = c.watchElection("chief");
      assert.equal(await nextOf(leaders), { fencingToken: first.fencingToken, value: { at: "a" } });
      await first.proclaim("still a");
      assert.equal(await nextOf(leaders), { fencingToken: first.fencingToken, value: "still a" });
      await first.release();
      assert.is(await nextOf(leaders), null);
      const second = await b.elect("chief", { value: "b" });
      assert.equal(await nextOf(leaders), { fencingToken: second.fencingToken, value: "b" });
      assert.is(await codeOf(first.proclaim("late")), "LOST");
      await leaders.return?.();
      const others = c.watchElection("without a leader");
      assert.is(await nextOf(others), null);
      await others.return?.();
    });
  },
};

export const runSingleton: Feature = {
  title: "[`runSingleton`](run-a-singleton.md)",
  addTests(test) {
    test("a function runs in one process across a change of leader, and in the next one after `close`", async ([
      a,
      b,
      c,
    ], { killLeader }) => {
      const events: string[] = [];
      const runAs = (name: string, client: Client): Promise<unknown> => {
        const run = async ({ signal }: { readonly signal: AbortSignal }): Promise<void> => {
          events.push(`${name} starts`);
          await whenAborted(signal);
          await c.put("last", name);
          events.push(`${name} ends`);
        };
        return client.runSingleton("job", run, LONG_TTL);
      };
      const first = runAs("a", a);
      await eventually("the first start", () => events.length === 1);
      const second = runAs("b", b);
      await killLeader();
      // Both have to know the new leader: `close` waits only briefly for the end of the function and the release.
      await Promise.all([a, c].map((client) => client.put("key", "value")));
      assert.equal(events, ["a starts"]);
      await a.close();
      await eventually("the second start", () => events.length === 3);
      await b.close();
      assert.equal(await Promise.all([first, second]), [undefined, undefined]);
      assert.equal(events, ["a starts", "a ends", "b starts", "b ends"]);
      assert.is(await c.runSingleton("job", () => "result"), "result");
    });
  },
};

export const once: Feature = {
  title: "[`runOnce`](run-a-job-once.md)",
  addTests(test) {
    test("a job runs in one of the clients that call it, and the others wait until it is done", async ([
      first,
      second,
    ]) => {
      let runs = 0;
      let isDone = false;
      const job = async (): Promise<void> => {
        runs++;
        await second.put("report", "sent");
        isDone = true;
      };
      const calls = [first, second, first, second].map(async (client) => {
        const hasRun = await client.runOnce("report", job, REMEMBER);
        assert.ok(isDone, "no call ends before the job is done");
        return hasRun;
      });
      assert.equal((await Promise.all(calls)).toSorted(), [false, false, false, true]);
      assert.is(await second.runOnce("report", job, REMEMBER), false);
      assert.is(runs, 1);
      assert.is(await second.runOnce("another report", job, REMEMBER), true);
    });

    test("a job that throws is run by the next caller", async ([first, second]) => {
      const failing = first.runOnce(
        "report",
        () => {
          throw new Error("no paper");
        },
        REMEMBER,
      );
      assert.is(await failing.catch((error: Error) => error.message), "no paper");
      assert.is(await second.runOnce("report", () => {}, REMEMBER), true);
    });

    test("a job runs again after `rememberMs`", async ([first, second]) => {
      const options = { rememberMs: 50 };
      assert.is(await first.runOnce("report", () => {}, options), true);
      while (!(await second.runOnce("report", () => {}, options))) await sleep(10);
    });

    test("`rememberMs` can be Infinity", async ([first, second]) => {
      const options = { rememberMs: Number.POSITIVE_INFINITY };
      assert.is(await first.runOnce("migration", () => {}, options), true);
      assert.is(await second.runOnce("migration", () => {}, options), false);
    });

    test("a job does not run again if the leader changes while it runs", async ([a, b], { killLeader }) => {
      assert.is(await a.runOnce("report", killLeader, { ...REMEMBER, ...LONG_TTL }), true);
      assert.is(await b.runOnce("report", () => assert.unreachable("the job runs again"), REMEMBER), false);
    });
  },
};
