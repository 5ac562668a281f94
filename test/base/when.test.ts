/** Every function that takes a time or a delay takes it in the same way, as the guide "Values" says. */

import * as assert from "uvu/assert";
import { createSecret, defineActor, hasCode, type When } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { suite } from "../support/suite.ts";

const test = suite("times and delays");

const HOUR = 3_600_000;

const alarm = defineActor({
  name: "alarm",
  state: () => ({ hasRung: false }),
  methods: {
    set: ({ schedule }, when: When | Date) => void schedule(when, "ring"),
    ring: ({ state }) => {
      state.hasRung = true;
    },
    hasRung: ({ state }) => state.hasRung,
  },
});

/** Passes `when` to each function. Each entry resolves to a function that says whether the time has come. */
function callsOf({ client }: TestCluster, name: string, when: never) {
  const queueCall = (call: (queue: ReturnType<typeof client.queue>) => Promise<unknown>) => async (kind: string) => {
    const queue = client.queue(`${name} ${kind}`);
    await call(queue);
    return async () => (await queue.getJobCounts()).waiting === 1;
  };
  const take = async (queue: ReturnType<typeof client.queue>) => queue.push(0).then(() => queue.take());
  const alone = {
    schedule: async () => {
      await client.actor(alarm, name).set(when);
      return () => client.actor(alarm, name).hasRung();
    },
    changeDelay: queueCall(async (queue) => queue.changeDelay(await queue.push(0), when)),
    moveToDelayed: queueCall(async (queue) => (await take(queue)).moveToDelayed(when)),
  };
  const amongOptions = {
    push: queueCall((queue) => queue.push(0, when)),
    nack: queueCall(async (queue) => (await take(queue)).nack(when)),
  };
  const spread = {
    pushBulk: queueCall((queue) => queue.pushBulk([{ data: 0, ...(when as When) }])),
    child: queueCall((queue) => queue.push(0, { children: [{ data: 0, ...(when as When) }] })),
  };
  return { alone, amongOptions, all: { ...alone, ...amongOptions, ...spread } };
}

async function assertRejected(name: string, call: () => unknown, message: RegExp): Promise<void> {
  const error = await (async () => call())().catch((reason: unknown) => reason);
  assert.ok(hasCode(error, "INVALID_ARGUMENT") || hasCode(error, "ACTOR_FAILED"), `${name}: ${error}`);
  assert.match(String(error), message, `${name}: ${error}`);
}

test.virtual("`at`, `delayMs`, a date and a time of Temporal take effect at their time, and not before", async () => {
  await using cluster = await testCluster({ nodes: 1, actors: [alarm] });
  const at = cluster.now() + HOUR;
  const instant = Temporal.Instant.fromEpochMilliseconds(at);
  const calls = [
    callsOf(cluster, "delay", { delayMs: HOUR } as never).all,
    callsOf(cluster, "number", { at } as never).all,
    callsOf(cluster, "date", { at: new Date(at) } as never).all,
    callsOf(cluster, "alone", new Date(at) as never).alone,
    callsOf(cluster, "instant", { at: instant } as never).all,
    callsOf(cluster, "zoned", instant.toZonedDateTimeISO("Asia/Tokyo") as never).alone,
  ].flatMap((byKind) => Object.entries(byKind));
  const checks = await Promise.all(calls.map(([kind, call]) => call(kind)));
  const areDue = async () => [...new Set(await Promise.all(checks.map((isDue) => isDue())))];
  await cluster.advanceTime(HOUR - 60_000);
  assert.equal(await areDue(), [false]);
  await cluster.advanceTime(120_000);
  assert.equal(await areDue(), [true]);
});

test.virtual("a time in the past means now, and an infinite delay means never", async () => {
  await using cluster = await testCluster({ nodes: 1, actors: [alarm] });
  for (const [when, isDue] of [
    [{ at: cluster.now() - HOUR }, true],
    [{ delayMs: -1 }, true],
    [{ delayMs: Number.POSITIVE_INFINITY }, false],
  ] as const) {
    for (const [kind, call] of Object.entries(callsOf(cluster, `${Object.values(when)}`, when as never).all)) {
      const check = await call(kind);
      await cluster.advanceTime(1_000);
      assert.is(await check(), isDue, kind);
    }
  }
});

test.virtual("the jobs of one call that have the same `at` start in their order", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("a");
  const at = cluster.now() + HOUR;
  // Each reading of this clock is later than the previous one, as while a call encodes many jobs.
  const { clock } = cluster.client["queueContext"].environment;
  const [timeMs, jobs] = [clock.timeMs.bind(clock), [1, 2, 3].map((data) => ({ data, at }))];
  let readings = 0;
  const whileSlow = (call: () => Promise<unknown>): Promise<unknown> => {
    clock.timeMs = () => timeMs() + 100 * readings++;
    const calling = call();
    clock.timeMs = timeMs;
    return calling;
  };
  for (const call of [() => queue.pushBulk(jobs), () => queue.push(0, { children: jobs })]) {
    await whileSlow(call);
    await cluster.advanceTime(HOUR);
    const taken = [await queue.take(), await queue.take(), await queue.take()];
    assert.equal(
      taken.map(({ data }) => data),
      [1, 2, 3],
    );
    for (const job of taken) await job.ack();
    for (const job of jobs) job.at += HOUR;
  }
});

test.virtual("a bare number, and a time or delay that is the other kind, are rejected with a remedy", async () => {
  await using cluster = await testCluster({ nodes: 1, actors: [alarm] });
  const now = cluster.now();
  const mistakes = [
    ["alone", HOUR, /\{ delayMs: 3600000 \} for a delay, or \{ at: … \}/],
    ["alone", {}, /for a delay, or \{ at/],
    ["amongOptions", HOUR, /must be an object \{.* at, delayMs/],
    ["amongOptions", new Date(now), /must be an object \{.* at, delayMs.*not a date/],
    ["all", { at: HOUR }, /means 1970-01-01T01:00.*`delayMs`/],
    ["all", { at: new Date(now / 1_000) }, /seconds by 1,000/],
    ["all", { at: new Date(Number.NaN) }, /valid Date/],
    ["all", { at: Temporal.PlainDateTime.from("2027-01-09T10:00") }, /no time zone.*`toZonedDateTime`/],
    ["alone", Temporal.Duration.from({ hours: 1 }), /For a delay, pass `duration.total/],
    ["amongOptions", Temporal.Instant.fromEpochMilliseconds(now), /must be an object \{.* at, delayMs.*not a date/],
    ["all", { delayMs: now + HOUR }, /looks like the time.*`at`/],
    ["all", { delayMs: Number.NaN }, /NaN/],
    ["all", { at: now, delayMs: 1 }, /both `at` and `delayMs`/],
  ] as const;
  for (const [i, [group, when, message]] of mistakes.entries()) {
    for (const [kind, call] of Object.entries(callsOf(cluster, `${i}`, when as never)[group])) {
      await assertRejected(kind, () => call(kind), message);
    }
  }
});

test.virtual("other options reject a time in place of a duration, and a duration in place of a time", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: createSecret() });
  const [queue, now] = [cluster.client.queue("a"), cluster.now()];
  await assertRejected("startAt", () => queue.schedule("a", 0, { everyMs: HOUR, startAt: HOUR }), /means 1970/);
  await assertRejected("endAt", () => queue.schedule("a", 0, { everyMs: HOUR, endAt: HOUR }), /means 1970/);
  await assertRejected("testCluster", () => testCluster({ startAt: now / 1_000 }), /means 1970/);
  await assertRejected("pause", () => queue.pause({ durationMs: now }), /looks like the time/);
  await assertRejected("accessToken", () => cluster.client.accessToken({ expiresInMs: now }), /looks like the time/);
  await assertRejected("advanceTime", () => cluster.advanceTime(now), /looks like the time/);
  const { client } = cluster;
  const calls = {
    put: () => client.put("a", "1", { ttlMs: now }),
    transaction: () => client.transaction({ then: [{ put: "a", value: "1", ttlMs: now }] }),
    deduplication: () => queue.push(0, { deduplication: { id: "a", ttlMs: now } }),
    removeOnFail: () => queue.pushBulk([{ data: 0, removeOnFail: { ageMs: now } }]),
    maxRunMs: () => queue.push(0, { children: [{ data: 0, maxRunMs: now }] }),
    timeoutMs: () => client.lock("a", { timeoutMs: now }),
  };
  for (const [name, call] of Object.entries(calls)) await assertRejected(name, call, /looks like the time/);
  const backoff = { type: "fixed", delayMs: now } as const;
  await assertRejected("backoff", () => queue.push(0, { backoff }), /Subtract the current time/);
  await assertRejected("NaN", () => queue.push(0, { attempts: Number.NaN }), /`attempts` .* NaN/);
  await queue.push(0, { delayMs: 100 * 365 * 24 * HOUR }); // A way to say "never".
  await assertRejected("children", () => queue.push(0, { at: now, children: [{ data: 0 }] }), /can't have `at`/);
});

test.run();
