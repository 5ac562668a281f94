/** A time of day follows the wall clock, which jumps when a host has slept or its clock is set. A delay does not. */

// @heavy

import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { queues } from "../../src/features/queue/machine/machine.ts";
import { type Client, defineActor, type When } from "../../src/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { startRelease } from "./one-node.ts";

const test = virtualSuite("times of day");

const [MINUTE, NIGHT] = [60_000, 8 * 3_600_000];
const LONG = { timeoutMs: 60 * MINUTE };
const WAYS = ["actor", "changeDelay", "child", "moveToDelayed", "nack", "push", "pushBulk", "replace", "sleep"];

/** The names of the jobs and calls that have run. Each test takes all that it causes. */
const started: string[] = [];

const alarm = defineActor({
  name: "alarm",
  state: () => ({}),
  methods: {
    set: ({ schedule }, when: When, name: string) => void schedule(when, "ring", name),
    ring: (_, name: string) => void started.push(name),
  },
});

/** Lets a worker record each job, after the job has postponed itself in the way that its data names. */
function work(client: Client): void {
  client.queue<{ name: string; way?: string; when?: When }>("jobs").work(
    async (job) => {
      const { name, way, when = {} } = job.data;
      if (way === "sleep") await job.sleep("rest", when.delayMs ?? new Date(when.at as number));
      if (way === "nack" && job.attempt === 1) return job.nack(when);
      if (way === "moveToDelayed") return job.updateData({ name }).then(() => job.moveToDelayed(when));
      if (name !== "") started.push(name);
    },
    { onError() {} },
  );
}

/** Postpones something in each of the `WAYS`, and gives it a name such as "at push". */
async function postpone(client: Client, kind: string, when: When): Promise<void> {
  const queue = client.queue("jobs");
  const dataOf = (way: string) => ({ name: `${kind} ${way}`, way, when });
  await client.actor(alarm, kind).set(when, `${kind} actor`);
  await queue.changeDelay(await queue.push(dataOf("changeDelay"), { delayMs: Number.POSITIVE_INFINITY }), when);
  await queue.push({ name: "" }, { children: [{ data: dataOf("child"), ...when }] });
  await queue.push(dataOf("push"), when);
  await queue.pushBulk([{ name: "" }, dataOf("pushBulk")].map((data) => ({ data, ...when })));
  for (const own of [{ delayMs: 2 * NIGHT }, when]) {
    await queue.push(dataOf("replace"), { ...own, deduplication: { id: kind, replace: true } });
  }
  for (const way of ["moveToDelayed", "nack", "sleep"]) await queue.push(dataOf(way));
  await sleep(1_000);
}

const namesOf = (kind: string): string[] => WAYS.map((way) => `${kind} ${way}`);
const takeStarted = (): string[] => started.splice(0).sort();

function scheduleAt(client: Client, timeMs: number): Promise<void> {
  const date = new Date(timeMs);
  const cron = `${date.getUTCSeconds()} ${date.getUTCMinutes()} ${date.getUTCHours()} * * *`;
  return client.queue("jobs").schedule("daily", { name: "schedule" }, { cron });
}

for (const restarts of [false, true]) {
  test(
    `after a sleep, times of day are on time, and delays continue${restarts ? ", also through a restart" : ""}`,
    async ({ jumpClock }) => {
      let node = await startRelease(undefined, [alarm]);
      work(node.client);
      const at = Date.now() + NIGHT + MINUTE;
      await postpone(node.client, "at", { at });
      await postpone(node.client, "delay", { delayMs: 3 * MINUTE });
      await scheduleAt(node.client, at);
      jumpClock(NIGHT);
      if (restarts) {
        await sleep(20_000);
        await node.close();
        node = await startRelease(undefined, [alarm]);
        work(node.client);
      }
      await sleep(at - 1_000 - Date.now());
      assert.equal(takeStarted(), []);
      await sleep(1_500);
      assert.equal(takeStarted(), [...namesOf("at"), "schedule"]);
      await sleep(MINUTE);
      assert.equal(takeStarted(), []);
      await sleep(1.5 * MINUTE);
      assert.equal(takeStarted(), namesOf("delay"));
      await node.close();
    },
    LONG,
  );
}

test("a time that has passed in a sleep comes within 15 s, in the order of the times", async ({ jumpClock }) => {
  await using node = await startRelease(undefined, [alarm]);
  const queue = node.client.queue("jobs");
  // More jobs than one command wakes.
  const times = Array.from({ length: 2_500 }, (_, i) => Date.now() + NIGHT / 2 - 1_000 * Math.floor(i / 2));
  await queue.pushBulk(times.map((at, i) => ({ id: i, data: at, at })));
  await node.client.actor(alarm, "a").set({ at: Date.now() + MINUTE }, "actor");
  jumpClock(NIGHT);
  await sleep(15_500);
  assert.equal(takeStarted(), ["actor"]);
  const jobs = await queue.getJobs({ state: "waiting", limit: 4 });
  assert.equal(
    jobs.map(({ id }) => id),
    ["2498", "2499", "2496", "2497"],
  );
  assert.is((await queue.getJobCounts()).waiting, times.length);
});

test(
  "if the clock is set back, times of day wait, and delays end as before",
  async ({ jumpClock }) => {
    await using node = await startRelease(undefined, [alarm]);
    work(node.client);
    const at = Date.now() + MINUTE;
    await postpone(node.client, "at", { at });
    await postpone(node.client, "delay", { delayMs: MINUTE });
    await scheduleAt(node.client, at);
    jumpClock(-2 * MINUTE);
    await sleep(at - 1_000 - Date.now());
    assert.equal(takeStarted(), namesOf("delay"));
    await sleep(1_500);
    assert.equal(takeStarted(), [...namesOf("at"), "schedule"]);
  },
  LONG,
);

for (const jumpMs of [NIGHT, -2 * MINUTE]) {
  test(`a sleep until a time follows a jump of ${jumpMs} ms while a step runs`, async ({ jumpClock }) => {
    await using node = await startRelease();
    const queue = node.client.queue("races");
    const at = Date.now() + Math.max(0, jumpMs) + MINUTE;
    const woken = Promise.withResolvers<number>();
    queue.work((job) =>
      Promise.all([
        job.step("slow", () => woken.promise),
        job.sleep("rest", new Date(at)).then(() => woken.resolve(Date.now())),
      ]),
    );
    await queue.push(0);
    await sleep(1_000);
    jumpClock(jumpMs);
    assert.is(Math.floor(((await woken.promise) - at) / 500), 0);
  });
}

test("a deadline that has passed in a sleep wins against a message that comes after it", async ({ jumpClock }) => {
  await using node = await startRelease();
  const queue = node.client.queue("races");
  const deadline = new Date(Date.now() + MINUTE);
  queue.work((job) =>
    Promise.race([job.sleep("deadline", deadline).then(() => "deadline"), job.receive("answer", { timeoutMs: NIGHT })]),
  );
  const id = await queue.push(0);
  await sleep(1_000);
  jumpClock(NIGHT);
  await queue.send(id, "answer", "message");
  assert.is(await queue.result(id), "deadline");
});

test("two job schedulers of BullMQ for one time are on time, if the host has slept between them", async ({
  jumpClock,
}) => {
  await using node = await startRelease();
  const timeMs = Date.now() + NIGHT + MINUTE;
  for (const id of ["a", "b"]) {
    const job = { id, data: "0", at: Date.now(), delayMs: timeMs - Date.now() };
    await node.client.machine(queues).addSchedulerJob({ queue: "q", id, previous: null, template: "{}", timeMs, job });
    if (id === "a") jumpClock(NIGHT);
  }
  await sleep(timeMs + 500 - Date.now());
  assert.is((await node.client.queue("q").getJobCounts()).waiting, 2);
});

test("a lock outlasts a jump of the clock that makes a job due", async ({ jumpClock }) => {
  await using node = await startRelease();
  work(node.client);
  await using lock = await node.client.lock("a");
  await node.client.queue("jobs").push({ name: "job" }, { at: Date.now() + NIGHT });
  jumpClock(NIGHT);
  await sleep(16_000);
  assert.equal([takeStarted(), lock.signal.aborted], [["job"], false]);
});

test(
  "cluster version 1 gets delays in place of times, and its schedules follow the clock after the upgrade",
  async ({ jumpClock }) => {
    const old = await startRelease(1, [alarm]);
    work(old.client);
    await postpone(old.client, "at", { at: Date.now() + MINUTE });
    // The client has to ask for the version, which must not change the order of its calls.
    const queue = old.client.queue("other");
    const calls = [queue.push(0, { id: "a", at: Date.now() + MINUTE }), queue.remove("a")];
    assert.equal(await Promise.all(calls), ["a", true]);
    await scheduleAt(old.client, Date.now() + NIGHT);
    await sleep(MINUTE);
    assert.equal(takeStarted(), namesOf("at"));
    await old.close();

    await using node = await startRelease();
    work(node.client);
    await sleep(DEFAULT_LIMITS.activationDelayMs + MINUTE);
    assert.equal([node.status().clusterVersion, started], [2, []]);
    jumpClock(NIGHT);
    await sleep(16_000);
    assert.equal(takeStarted(), ["schedule"]);
  },
  LONG,
);

test.run();
