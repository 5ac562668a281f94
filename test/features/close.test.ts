/** `close` lets the functions that a client has started finish, and only then gives back its jobs and locks. */

// @heavy

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { ScheduledJob, type ScheduledJobOptions } from "../../src/features/schedule/client.ts";
import { type Client, defineActor, type Job, type Lock } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { whenAborted, withClients } from "./clients.ts";

const test = virtualSuite("close");

const WORK_MS = 3_000;

/** Returns the whole seconds that `close` takes. */
async function timeClose(client: Client): Promise<number> {
  const startMs = standardClock.nowMs();
  await client.close();
  return Math.round((standardClock.nowMs() - startMs) / 1_000);
}

const cronJob = (client: Client, run: () => unknown, options: Partial<ScheduledJobOptions> = {}): ScheduledJob =>
  new ScheduledJob({ client, name: "report", next: (afterMs) => afterMs + 1, run, ...options });

async function startJob(client: Client, run: () => Promise<void>): Promise<void> {
  const mails = client.queue("mails");
  mails.work(run);
  await mails.push(null, { id: "welcome" });
}

/** Starts a function that runs for a time, and resolves when the function has begun. */
const startAndWait = (start: (run: () => Promise<void>) => Promise<unknown>, durationMs: number): Promise<void> =>
  new Promise((resolve) => {
    void start(() => {
      resolve();
      return sleep(durationMs);
    });
  });

/** The ways to start a function. If two clients start it in the same way, it must run in only one of them. */
const STARTS: Record<string, (client: Client, run: () => Promise<void>) => Promise<unknown>> = {
  "a job": startJob,
  runOnce: (client, run) => client.runOnce("migration", run, { rememberMs: 86_400_000 }),
  "a cron job": (client, run) => cronJob(client, run).runDue(1_000),
  "a cron job that is repeated after a crash": (client, run) => cronJob(client, run, { repeat: true }).runDue(1_000),
  "a job with an interval": (client, run) => cronJob(client, run).runInterval(60_000),
};

for (const [what, start] of Object.entries(STARTS)) {
  test(`close waits for ${what}, which can still use the client, and no other process repeats it`, () =>
    withClients({ nodes: 1 }, async ([first, second]) => {
      const warnings = collectWarningsStartingWith("");
      const events: string[] = [];
      const started = start(first, async () => {
        events.push("started");
        await sleep(WORK_MS);
        await first.put("done", "yes");
        events.push("ended");
      });
      await eventually("the start", () => events.length > 0);
      const other = start(second, async () => void events.push("repeated"));
      assert.is(await timeClose(first), 3);
      await Promise.all([started, other, sleep(60_000)]);
      await cronJob(second, () => {}).runDue(1_001); // Warns if the end of the earlier run is not recorded.
      assert.equal([events, warnings], [["started", "ended"], []]);
    }));
}

/** The ways to hold a lock without a function. */
const HOLDS: Record<string, (client: Client) => Promise<Lock | null>> = {
  lock: (client) => client.lock("door"),
  tryLock: (client) => client.tryLock("door"),
  semaphore: (client) => client.semaphore("door", { permits: 1 }),
};

for (const [what, hold] of Object.entries(HOLDS)) {
  test(`close waits for the holder of ${what}, and then passes the lock on at once`, () =>
    withClients({ nodes: 1 }, async ([first, second]) => {
      const warnings = collectWarningsStartingWith("");
      const lock = await hold(first);
      assert.ok(lock);
      const closing = timeClose(first);
      await sleep(WORK_MS);
      await first.put("done", "yes");
      assert.ok(lock.isHeld);
      void lock.release();
      assert.is(await closing, 3);
      const sinceMs = standardClock.nowMs();
      assert.ok(await hold(second));
      assert.equal([standardClock.nowMs() - sinceMs < 1_000, warnings], [true, []]);
    }));
}

test("close does not wait for a lock that is lost, for a leadership, or for a lease", () =>
  withClients({ nodes: 1 }, async ([first, second], cluster) => {
    const lock = await first.lock("door");
    cluster.partition(["n1"], ["client"]);
    await whenAborted(lock.signal);
    cluster.heal();
    await first.elect("chief");
    await first.put("web", "a:80", { lease: await first.lease() });
    assert.is(await timeClose(first), 0);
    await second.elect("chief", { timeoutMs: 1_000 });
    assert.is(await second.get("web"), null);
  }));

/** The ways to end a job from `take`, by the state that follows. */
const ENDS: Record<string, (job: Job<unknown>) => Promise<void>> = {
  completed: (job) => job.ack(),
  failed: (job) => job.nack({ unrecoverable: true }),
  delayed: (job) => job.moveToDelayed({ delayMs: 60_000 }),
};

for (const [state, end] of Object.entries(ENDS)) {
  test(`close waits until a job from take is ${state}, and gives its loop no further job`, () =>
    withClients({ nodes: 1 }, async ([first, second]) => {
      collectWarningsStartingWith("Queue");
      const mails = first.queue("mails");
      const ids = await mails.pushBulk([{ data: 1 }, { data: 2 }]);
      const job = await mails.take();
      const closing = timeClose(first);
      let isWorking = true;
      const refused = codeOf(mails.take()).then((code) => [code, isWorking]);
      assert.is(await codeOf(mails.take({ signal: AbortSignal.abort() })), "ABORTED");
      await sleep(WORK_MS);
      isWorking = false;
      await end(job);
      assert.equal([await closing, await refused], [3, ["CLOSED", false]]);
      const jobs = await Promise.all(ids.map((id) => second.queue("mails").getJob(id)));
      assert.equal(
        jobs.map((info) => info?.state),
        [state, "waiting"],
      );
    }));
}

test("a call of take that waits gets no job during close", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    await startAndWait((run) => first.withLock("door", run), WORK_MS);
    const taken = codeOf(first.queue("mails").take({ signal: new AbortController().signal }));
    await sleep(100);
    const closing = timeClose(first);
    await second.queue("mails").push(null);
    assert.equal([await closing, await taken], [3, "CLOSED"]);
    assert.is((await second.queue("mails").take()).attempt, 1);
  }));

/** Work whose release is in flight, or still has to be sent, when the client no longer waits for any work. */
const RELEASES: Record<string, (client: Client, cutOff: () => void) => Promise<unknown>> = {
  "a lock": async (client, cutOff) => {
    const lock = await client.lock("door");
    cutOff();
    void lock.release();
  },
  "a leadership": (client, cutOff) => client.elect("chief").then(cutOff),
  "a job": async (client, cutOff) => {
    await client.queue("mails").push(null);
    const job = await client.queue("mails").take();
    cutOff();
    void job.nack({ delayMs: 0 });
  },
};

for (const [what, prepare] of Object.entries(RELEASES)) {
  test(`the release of ${what} gets what is left of maxCloseMs`, () =>
    withClients({ nodes: 1 }, async ([first, second], cluster) => {
      await prepare(first, () => cluster.partition(["n1"], ["client"]));
      const closing = first.close();
      await sleep(3_000);
      cluster.heal();
      await closing;
      assert.ok(await second.tryLock("door"));
      await second.elect("chief", { timeoutMs: 1_000 });
      assert.is((await second.queue("mails").getJobCounts()).active, 0);
    }));
}

test("a client that has nothing to release does not wait for a cluster that is gone", () =>
  withClients({ nodes: 1 }, async ([client], cluster) => {
    client.queue("mails").work(() => {});
    await client.withLock("door", () => sleep(100));
    cluster.kill("n1");
    assert.ok((await timeClose(client)) <= 1);
  }));

test("close stops the workers before it waits for anything else", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    let runs = 0;
    first.queue("mails").work(() => runs++);
    await startAndWait((run) => first.withLock("door", run), WORK_MS);
    const closing = first.close();
    const late = first.queue("mails").work(() => runs++);
    await second.queue("mails").push(null);
    await Promise.all([closing, late.close()]);
    assert.equal([runs, (await second.queue("mails").getJobCounts()).waiting], [0, 1]);
  }));

test("a singleton is aborted at close, can clean up, and passes to another process while jobs still run", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const events: string[] = [];
    const running = first.runSingleton("mailer", async ({ signal }) => {
      events.push("started");
      await whenAborted(signal);
      await sleep(1_000);
      await first.put("position", "7");
      return events.push("cleaned up");
    });
    await startAndWait((run) => startJob(first, run), WORK_MS);
    await eventually("the singleton", () => events.length === 1);
    const waiting = first.runSingleton("mailer", () => events.push("started again"));
    const next = second.runSingleton("mailer", () => events.push("next"));
    await first.close().then(() => events.push("closed"));
    assert.equal([await running, await waiting, await next], [undefined, undefined, 3]);
    assert.equal(events.slice(1), ["cleaned up", "next", "closed"]);
  }));

test("a job can call an actor of its own process, and take a lock, while the process closes", async () => {
  const tally = defineActor({ name: "tally", state: () => ({ n: 0 }), methods: { add: ({ state }) => ++state.n } });
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect({ actors: [tally] });
  const started = Promise.withResolvers<void>();
  client.queue("mails").work(async () => {
    started.resolve();
    await sleep(WORK_MS);
    return client.withLock("door", () => client.actor(tally, "a").add());
  });
  const id = await client.queue("mails").push(null);
  await started.promise;
  assert.equal([await timeClose(client), await cluster.client.queue("mails").result(id)], [3, 1]);
});

test("close waits for onCompleted and onError, which can add jobs", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const [mails, reports] = [first.queue<boolean>("mails"), first.queue("reports")];
    const report = () => sleep(100).then(() => reports.push(null));
    let started = 0;
    const send = async ({ data: fails }: Job<boolean>): Promise<void> => {
      await sleep(1_000 * ++started);
      if (fails) throw new Error("rejected");
    };
    mails.work(send, { concurrency: 2, onCompleted: report, onError: report });
    await mails.pushBulk([{ data: false }, { data: true }]);
    await eventually("both jobs", () => started === 2);
    await first.close();
    assert.is((await second.queue("reports").getJobCounts()).waiting, 2);
  }));

test("a function that starts during close can take further locks, and runSingleton returns without running", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    await startAndWait((run) => startJob(client, run), 1_000);
    const closing = timeClose(client);
    const nested = client.withLock("a", () => sleep(WORK_MS).then(() => client.withLock("b", () => "done")));
    assert.equal([await client.runSingleton("c", () => "ran"), await nested, await closing], [undefined, "done", 3]);
    assert.is(await codeOf(client.runSingleton("c", () => "ran")), "CLOSED");
  }));

test("withLock returns the result or throws the error of its function, and releases the lock", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const error = new Error("declined");
    assert.is(await first.withLock("door", () => second.tryLock("door")), null);
    assert.is(await first.withLock("door", () => Promise.reject(error)).catch((thrown) => thrown), error);
    assert.ok(await first.withLock("door", (lock) => lock.release().then(() => second.tryLock("door"))));
    assert.is(await codeOf(first.withLock("door", () => {}, { timeoutMs: 100 })), "TIMEOUT");
    assert.is(await codeOf(first.withLock("door", { timeoutMs: 100 } as never)), "INVALID_ARGUMENT");
  }));

test("overlapping loops of withLock do not prolong close, and none of their functions is interrupted", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const warnings = collectWarningsStartingWith("");
    let running = 0;
    const loop = async (name: string, delayMs: number): Promise<never> => {
      for (await sleep(delayMs); ;) {
        await client.withLock(name, async ({ signal }) => {
          running++;
          await sleep(1_000);
          if (!signal.aborted) running--;
        });
      }
    };
    // An error that reaches the top of a program ends the process, so it must not come while a function runs.
    const ends = [0, 300, 600].map((delayMs) => codeOf(loop(`${delayMs}`, delayMs)).then((code) => [code, running]));
    await sleep(1_800);
    assert.ok((await timeClose(client)) <= 3);
    assert.equal([await Promise.all(ends), warnings], [Array(3).fill(["CLOSED", 0]), []]);
  }));

test("at maxCloseMs, close warns and aborts the functions, and their locks last as long as after a crash", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const warnings = collectWarningsStartingWith("close() waited 2000 ms");
  const client = await cluster.connect({ maxCloseMs: 2_000 });
  const signals: AbortSignal[] = [];
  const hang = ({ signal }: { readonly signal: AbortSignal }) => new Promise(() => signals.push(signal));
  client.queue("mails").work(hang);
  await client.queue("mails").push(null);
  void Promise.all([
    client.withLock("door", hang),
    client.runOnce("migration", hang, { rememberMs: 86_400_000 }),
    client.runSingleton("a", hang),
  ]);
  await eventually("all functions", () => signals.length === 4);
  assert.ok([2, 3].includes(await timeClose(client)));
  assert.equal([signals.filter(({ aborted }) => aborted).length, warnings.length], [4, 1]);
  assert.is((await cluster.client.queue("mails").getJobCounts()).waiting, 1);
  assert.is(await cluster.client.tryLock("door"), null);
  await cluster.client.lock("door", { timeoutMs: 11_000 });
});

test("at maxCloseMs, a held lock lasts as long as after a crash, and the warning names elect", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const warnings = collectWarningsStartingWith("close() waited 2000 ms");
  const client = await cluster.connect({ maxCloseMs: 2_000 });
  await client.queue("mails").push(null);
  const held = [await client.lock("door"), await client.queue("mails").take()];
  const stopping = await client.lock("gate");
  void whenAborted(stopping.signal).then(stopping.release);
  const late = codeOf(client.withLock("window", ({ signal }) => whenAborted(signal)));
  await sleep(100);
  assert.ok([2, 3].includes(await timeClose(client)));
  assert.equal([held.map(({ signal }) => signal.aborted), await late], [[true, true], "LOST"]);
  assert.match(warnings.join(), "use `elect`");
  assert.is((await cluster.client.queue("mails").getJobCounts()).waiting, 1);
  assert.ok(await cluster.client.tryLock("gate"));
  assert.is(await cluster.client.tryLock("door"), null);
  await cluster.client.lock("door", { timeoutMs: 11_000 });
});

test("an actor gets the last second of the limit, even if a job uses all of it", async () => {
  const slow = defineActor({ name: "slow", state: () => ({}), methods: { work: () => sleep(400) } });
  await using cluster = await testCluster({ nodes: 1 });
  collectWarningsStartingWith("close()");
  const client = await cluster.connect({ actors: [slow] });
  await startAndWait((run) => startJob(client, run), 60_000);
  const closing = timeClose(client);
  await sleep(6_900);
  await cluster.client.actor(slow, "a").work();
  await sleep(450);
  assert.is(await codeOf(cluster.client.actor(slow, "a", { timeoutMs: 5_000 }).work()), "TIMEOUT");
  assert.is(await closing, 8);
});

test("an endless stream that only reads delays close by a second, without a warning", async () => {
  async function* follow() {
    for (;;) yield await sleep(100);
  }
  const feed = defineActor({ name: "feed", state: () => ({}), methods: { follow }, interleave: ["follow"] });
  await using cluster = await testCluster({ nodes: 1 });
  const warnings = collectWarningsStartingWith("");
  const client = await cluster.connect({ actors: [feed] });
  let closing: Promise<number> | undefined;
  const read = async (): Promise<void> => {
    for await (const _ of cluster.client.actor(feed, "a").follow()) closing ??= timeClose(client);
  };
  assert.equal([await codeOf(read()), await closing, warnings], ["LOST", 1, []]);
});

test("a cron job that closes leaves its missed runs and its new runs to other processes", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const warnings = collectWarningsStartingWith("");
    const runs: string[] = [];
    const [old, next] = [first, second].map((client, i) =>
      cronJob(
        client,
        async () => {
          runs.push(`${i}`);
          await sleep(1_000);
        },
        { missed: "all" },
      ),
    );
    await old?.runDue(1_000);
    const catchingUp = old?.runDue(1_004);
    await eventually("the second run", () => runs.length === 2);
    await Promise.all([first.close(), old?.runDue(1_005), catchingUp]);
    await next?.runDue(1_005);
    assert.equal([runs.join(""), warnings], ["001111", []]);
  }));

test("a client that is cut off from its cluster closes within 9 s", () =>
  withClients({ nodes: 1 }, async ([client], cluster) => {
    collectWarningsStartingWith("");
    await startAndWait((run) => startJob(client, run), WORK_MS);
    cluster.partition(["n1"], ["client"]);
    assert.ok((await timeClose(client)) <= 9);
  }));

test("maxCloseMs can be Infinity, but not negative", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  assert.is(await codeOf(cluster.connect({ maxCloseMs: -1 })), "INVALID_ARGUMENT");
  const client = await cluster.connect({ maxCloseMs: Number.POSITIVE_INFINITY });
  await startAndWait((run) => client.withLock("door", run), 60_000);
  await client.elect("chief");
  assert.is(await timeClose(client), 60);
  const last = await cluster.connect({ maxCloseMs: Number.POSITIVE_INFINITY });
  await last.elect("chief");
  cluster.kill("n1");
  assert.is(await timeClose(last), 8, "the releases do not wait forever");
});

test.run();
