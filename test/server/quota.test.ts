/** A cluster whose state reaches its quota: what is rejected, what goes on, and how the quota follows the members. */

// @slow

import * as assert from "uvu/assert";
import { keyvStore } from "../../src/adapters/keyv.ts";
import {
  type Client,
  type ConclaveError,
  defineActor,
  type FixedHostsOptions,
  hasCode,
  type JobOptions,
  type Queue,
} from "../../src/index.ts";
import { defineMachine } from "../../src/machine/index.ts";
import { NO_NAME, Tables } from "../../src/machine/typed/tables.ts";
import type { NodeEvent } from "../../src/server/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import type { WithMachines } from "../support/machines.ts";
import { eventually } from "../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../support/nodes.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("quota of a cluster");

const MiB = 1024 * 1024;
const QUOTA_BYTES = 4 * MiB;
const ON_DISK = { diskQuotaBytes: QUOTA_BYTES };
const LARGE = "x".repeat(50_000);

class Notes extends Tables {
  readonly notes = this.addTable<{ readonly id: string; readonly text: string }>("notes", { isExempt: true });
  readonly ticks = this.addTable<{ readonly id: string; readonly text: string }>("ticks", { isExempt: true });
}

const notes = defineMachine({
  name: "notes",
  state: () => new Notes(),
  commands: {
    add: ({ notes }, id: string) => notes.put(NO_NAME, { id, text: LARGE }),
    remove: ({ notes }, id: string) => notes.delete(NO_NAME, id),
    remind: (_, id: string, context) => context.setTimer(id, 3_600_000, "remove", LARGE),
    tick({ ticks }, _: undefined, context) {
      ticks.put(NO_NAME, { id: `${ticks.countOf(NO_NAME)}`, text: LARGE });
      context.setTimer("tick", 10, "tick");
    },
  },
  queries: { ticks: ({ ticks }) => ticks.countOf(NO_NAME) },
});

const definePage = (name: string) =>
  defineActor({
    name,
    state: () => ({ text: "" }),
    methods: {
      write({ state }, text: string) {
        state.text = text;
      },
      read: ({ state }) => state.text,
    },
  });
const [page, draft] = [definePage("page"), definePage("draft")];

async function startOne(hosts: Nodes, options: WithMachines<Partial<FixedHostsOptions>> = {}): Promise<Client> {
  const program = { machines: [notes], actors: [page, draft] };
  return (await hosts.start("n1", { peers: peersOf("n1"), quotaBytes: QUOTA_BYTES, ...program, ...options })).client;
}

/** Calls `add` until it is rejected for the quota. Returns the error, and the number of calls that have succeeded. */
async function flood(add: (id: string) => Promise<unknown>): Promise<{ error: ConclaveError; count: number }> {
  for (let count = 0; count < 1_000; count++) {
    try {
      await add(`${count}`);
    } catch (error) {
      if (hasCode(error, "QUOTA_EXCEEDED")) return { error, count };
      throw error;
    }
  }
  throw new Error("nothing was rejected");
}

const quotaEvents = (events: readonly NodeEvent[]): string[] =>
  events.flatMap(({ type }) => (type.startsWith("quota-") ? [type] : []));

test.virtual(
  "a full store warns, rejects what grows, serves all else, restarts, and is writable again after a deletion",
  () =>
    withNodes({}, async (hosts) => {
      const events: NodeEvent[] = [];
      let client = await startOne(hosts, { onEvent: (event) => events.push(event) });
      const { error, count } = await flood((id) => client.put(`k/${id}`, LARGE));
      assert.match(error.message, /no capacity for more data of the store\. Nothing was changed\. Remove keys/);
      assert.equal(quotaEvents(events), ["quota-changed", "quota-nearly-used", "quota-exceeded"]);
      const { stateBytes, quotaBytes } = hosts.node("n1").status();
      assert.ok(quotaBytes === QUOTA_BYTES && stateBytes > 0.7 * QUOTA_BYTES && stateBytes < 0.8 * QUOTA_BYTES);
      assert.is(await client.get(`k/${count}`), null);

      const next = `k/${count}`;
      const growing = [
        () => client.append("k/0", LARGE),
        () => client.put("k/0", "€".repeat(LARGE.length)),
        () => client.transaction({ then: [{ delete: "none" }, { put: next, value: LARGE }] }),
      ];
      for (const grow of growing) assert.is((await flood(grow)).count, 0);
      await client.put("k/0", "y".repeat(LARGE.length));
      await client.transaction({ then: [{ put: next, value: LARGE }, { delete: "k/1" }] });

      await hosts.stop("n1");
      client = (await hosts.restart("n1")).client;
      assert.ok((await flood((id) => client.put(`k/new ${id}`, LARGE))).count <= 1);
      await client.deletePrefix("k/");
      await client.put("new", LARGE);
      assert.is(quotaEvents(events).at(-1), "quota-has-capacity");
    }),
);

/** Adds jobs that together take about as much memory as `LARGE`. Each is too small to be kept on the disk. */
const pushSmall = (
  queue: Queue<unknown>,
  options: JobOptions & { readonly delayMs?: number } = {},
  length = SMALL_JOBS,
): Promise<unknown> => queue.pushBulk(Array.from({ length }, () => ({ data: LARGE.slice(0, 250), ...options })));
const SMALL_JOBS = 100;

type Add = (client: Client, id: string) => Promise<unknown>;
const many = (count: number, call: (i: number) => Promise<unknown>): Promise<unknown> =>
  Promise.all(Array.from({ length: count }, (_, i) => call(i)));
const limit = (name: string): Add => {
  const options = { limit: 1, windowMs: 3_600_000 };
  return (client, id) => many(20, (i) => client.rateLimiter(name, options).take(`${id}/${i}`));
};

/** By the machine and the name that an error has. */
const NAMES: Readonly<Record<string, Add>> = {
  "/": (client, id) => client.put(id, LARGE),
  "notes/": (client, id) => client.machine(notes).add(id),
  "queues/mail": (client, id) => pushSmall(client.queue("mail"), { delayMs: Number(id) % 2 === 0 ? 0 : 1e9 }),
  "queues/orders": (client) => pushSmall(client.queue("orders")),
  "actors/page": (client, id) => client.actor(page, id).write(LARGE),
  "actors/draft": (client, id) => client.actor(draft, id).write(LARGE),
  "rate-limits/login": limit("login"),
};

for (const flooder of ["/", "notes/", "queues/mail", "actors/page"]) {
  (flooder === "queues/mail" ? test.virtual : test.virtual.slow)(
    `while "${flooder}" floods, all other names can grow`,
    () =>
      withNodes({}, async (hosts) => {
        const client = await startOne(hosts, { quotaBytes: 2 * QUOTA_BYTES });
        const { details } = (await flood(async (id) => NAMES[flooder]?.(client, id))).error;
        assert.is(`${details["machine"]}/${details["name"]}`, flooder);
        for (const [name, add] of Object.entries(NAMES)) if (name !== flooder) await add(client, "0");
      }),
  );
}

test.virtual.slow(
  "with a state above its quota, jobs finish, and locks, leases, timers and actors that do not grow go on",
  () =>
    withNodes({}, async (hosts) => {
      let client = await startOne(hosts, { quotaBytes: 2 * QUOTA_BYTES });
      await client.actor(page, "a").write("one");
      await client.put("expiring", "", { ttlMs: 20_000 });
      const count = 100;
      for (let i = 0; i < count; i++) {
        await client.queue("mail").push(0);
        const job = await client.queue("mail").take();
        await job.progress(LARGE); // Unlike data, the progress of a job stays in memory.
        await job.moveToDelayed({ delayMs: 15_000 });
      }
      await hosts.stop("n1");
      client = await startOne(hosts);
      await eventually("the lower quota", () => hosts.node("n1").status().quotaBytes === QUOTA_BYTES);
      assert.is((await flood(() => client.queue("mail").push(0))).count, 0);
      assert.ok((await flood((id) => client.put(id, LARGE))).count <= 3);
      for (const text of [LARGE, "x".repeat(2_000), "x"])
        await flood((id) => client.actor(page, `${text.length} ${id}`).write(text));
      assert.is(await client.actor(page, "a").read(), "one");
      await client.actor(page, "a").write("two");
      await using lock = await client.lock("held", { ttlMs: 500 });
      await using lease = await client.lease({ ttlMs: 700 });
      await client.runOnce("migration", () => {}, { rememberMs: 86_400_000 });
      await keyvStore(client).set("cached", "value");
      await client.watchPrefix("expiring").next();
      assert.ok(lock.isHeld && lease.isHeld);
      for (let left = count; left > 0; left--) await (await client.queue("mail").take()).ack({ result: LARGE });
      await client.put("writable", LARGE);
    }),
);

test.virtual(
  "completed jobs take a small part of the quota, and a busy queue loses its own, and not those of a quiet one",
  () =>
    withNodes({}, async (hosts) => {
      const client = await startOne(hosts, ON_DISK);
      const [quiet, busy] = [client.queue("quiet"), client.queue("busy", { maxJobs: 1 })];
      await quiet.push("kept", { id: "a" });
      await (await quiet.take()).ack({ result: 7 });
      for (let i = 0; i < 30; i++) {
        await busy.push(new Uint8Array(QUOTA_BYTES / 200), { attempts: 1 });
        await (await busy.take()).ack();
      }
      const { completed } = await busy.getJobCounts();
      assert.ok(completed > 0 && completed / 200 < 0.1, `${completed} completed`);
      assert.equal([(await quiet.getJob("a"))?.data, await quiet.result("a")], ["kept", 7]);
    }),
);

test.virtual("jobs that the program asks to keep count as data: they stay at a full quota, and keep new jobs out", () =>
  withNodes({}, async (hosts) => {
    const client = await startOne(hosts, ON_DISK);
    const queue = client.queue("kept", { defaultJobOptions: { attempts: 1, removeOnFail: false } });
    const fail = async (): Promise<void> => {
      await queue.push(new Uint8Array(QUOTA_BYTES / 20));
      await (await queue.take()).nack();
    };
    const { count } = await flood(fail);
    await flood(() => client.queue("other").push(new Uint8Array(QUOTA_BYTES / 50)));
    assert.ok(count >= 14, `${count}`);
    assert.is((await queue.getJobCounts()).failed, count);
    assert.is(await queue.drain({ states: ["failed"] }), count);
    await fail();
  }),
);

test.virtual.slow(
  "a worker gets only the jobs that fit into the quota while they are active, and then finishes all jobs",
  () =>
    withNodes({}, async (hosts) => {
      const queue = (await startOne(hosts)).queue("mail");
      const { count } = await flood(() => pushSmall(queue));
      let [started, done] = [0, 0];
      const gate = Promise.withResolvers<void>();
      const run = () => ++started && gate.promise.then(() => done++);
      const errors: unknown[] = [];
      const options = {
        visibilityTimeoutMs: 3_000,
        concurrency: 1_000,
        onError: (error: unknown) => void errors.push(error),
      };
      await using workers = new AsyncDisposableStack();
      for (let i = 0; i < 4; i++) workers.use(queue.work(run, options));
      await sleep(5_000); // Each active job is extended, and so gets a timer of its own.
      const { stateBytes } = hosts.node("n1").status();
      gate.resolve();
      assert.ok(stateBytes < QUOTA_BYTES, `${stateBytes} bytes`);
      assert.ok(started > 0 && started < 4_000, `${started}`);
      await eventually("all jobs", () => done >= count * SMALL_JOBS);
      assert.equal([started, errors], [count * SMALL_JOBS, []]);
    }),
);

test.virtual("the results of children count for the queue of their parent, and leave capacity for other queues", () =>
  withNodes({}, async (hosts) => {
    const client = await startOne(hosts, ON_DISK);
    const children = Array.from({ length: 100 }, (_, data) => ({ data, queue: "parts" }));
    await client.queue("whole").push(0, { children });
    const { error } = await flood(async () => (await client.queue("parts").take()).ack({ result: LARGE }));
    assert.is(error.details["name"], "whole");
    await client.queue("other").push(LARGE.slice(0, 10_000));
  }),
);

test.virtual.slow("a full queue keeps running when the errors of its jobs don't fit, and so do other queues", () =>
  withNodes({}, async (hosts) => {
    const client = await startOne(hosts);
    const queue = client.queue("mail", { defaultJobOptions: { backoff: 3_600_000 } });
    await flood(() => pushSmall(queue));
    const ids: string[] = [];
    const fail = async (): Promise<void> => {
      const job = await queue.take();
      ids.push(job.id);
      await job.nack({ reason: "é€".repeat(500) });
    };
    while (ids.length < 400) await (ids.length < 350 ? many(25, fail) : fail());
    const jobs = await Promise.all([ids[0], ids.at(-1)].map((id = "") => queue.getJob(id)));
    assert.equal(
      jobs.map((job) => job?.failedReason?.length),
      [1_000, undefined],
    );
    await (await queue.take()).ack();
    await pushSmall(client.queue("other"));
  }),
);

test.virtual("a job that its worker can't extend on a full disk stalls, and runs again", () =>
  withNodes({}, async (hosts) => {
    const disk = new MemoryDisk();
    hosts.disks.set("n1", disk);
    const client = await startOne(hosts);
    const queue = client.queue("q");
    const id = await queue.push(null);
    let runs = 0;
    await using _worker = queue.work(() => ++runs && sleep(5_000), { visibilityTimeoutMs: 2_000, onError() {} });
    await eventually("the start", () => runs === 1);
    disk.freeBytes = 0;
    while (!hosts.node("n1").status().isDiskFull) await client.put("large", LARGE, { timeoutMs: 200 }).catch(() => {});
    await sleep(70_000); // Longer than the client's session lasts.
    disk.freeBytes = Number.POSITIVE_INFINITY;
    await queue.result(id);
    assert.equal([runs, (await queue.getJob(id))?.attemptsMade], [2, 2]);
  }),
);

test.virtual.slow(
  "timers count for their machine, and one that grows without end is delayed until there is capacity",
  () =>
    withNodes({}, async (hosts) => {
      const client = await startOne(hosts);
      const own = client.machine(notes);
      await own.add("note");
      await own.tick();
      const { error } = await flood((id) => own.remind(id));
      assert.is(error.details["machine"], "notes");
      await new Promise((resolve) => setTimeout(resolve, 20_000));
      assert.ok(hosts.node("n1").status().stateBytes < 0.76 * QUOTA_BYTES);
      const ticks = await own.ticks();
      await own.remove("note");
      await new Promise((resolve) => setTimeout(resolve, 6_000));
      assert.is(await own.ticks(), ticks + 1);
    }),
);

test.virtual(
  "the largest cache evicts its oldest keys, also after a restart, and other data takes the capacity of caches",
  () =>
    withNodes({}, async (hosts) => {
      const events: NodeEvent[] = [];
      let client = await startOne(hosts, { onEvent: (event) => events.push(event) });
      const has = (space: string, ...keys: string[]) => keyvStore(client, { space }).hasMany(keys);
      await keyvStore(client, { space: "small" }).set("first", LARGE);
      for (let i = 100; i > 0; i--)
        await keyvStore(client, { space: "large" }).set(`${i}`, LARGE, i % 2 === 0 ? 0 : 1e9);
      assert.equal(await has("large", "100", "80", "60", "1"), [false, false, true, true]);
      assert.equal(quotaEvents(events), ["quota-changed"]);
      await hosts.stop("n1");
      client = (await hosts.restart("n1")).client;
      assert.ok((await flood((id) => client.put(id, LARGE))).count > 55);
      assert.equal([await has("large", "20", "1"), await has("small", "first")], [[false, true], [true]]);
    }),
);

test.virtual("the quota is that of the member with the least memory, and rises only when all members are known", () =>
  withNodes({}, async (hosts) => {
    const untilQuota = (quotaMiB: number) =>
      eventually(`a quota of ${quotaMiB} MiB`, () => hosts.node("n1").status().quotaBytes === quotaMiB * MiB);
    hosts.memoryBytes
      .set("n1", 1024 * MiB)
      .set("n2", 424 * MiB)
      .set("n3", 224 * MiB)
      .set("n4", 64 * MiB);
    await hosts.found(["n1", "n2", "n3"]);
    await untilQuota(50);
    await hosts.start("n4", { peers: peersOf("n1"), url: urlOf("n4"), joinUrls: [urlOf("n1")] });
    await untilQuota(10);
    await hosts.untilVoter("n4");
    await hosts.stop("n1", "n2", "n3", "n4");
    for (const id of ["n1", "n2", "n3"]) await hosts.restart(id);
    const { client } = hosts.node("n1");
    await client.put("key", "value");
    assert.is(hosts.node("n1").status().quotaBytes, 10 * MiB, "n4 may come back");
    await client.cluster.change([{ type: "remove", id: "n4" }]);
    await untilQuota(50);
    await hosts.stop("n3");
    hosts.memoryBytes.set("n3", 1024 * MiB);
    await hosts.restart("n3");
    await untilQuota(100);
  }),
);

test.run();
