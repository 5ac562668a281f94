// Stores data of every feature under a name, describes that data, and finishes the work that it holds.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { FlowProducer, Queue, Worker } from "bullmq";
import { defineActor, UnrecoverableError } from "conclave";
import { RateLimitStore } from "conclave/adapters/express-rate-limit";
import { keyvStore } from "conclave/adapters/keyv";
import Keyv from "keyv";
import pg from "pg";

const DAY_MS = 86_400_000;
/** `finish` runs when this time has passed, but before `LONG_MS`. */
const DELAY_MS = 10 * DAY_MS;
const LONG_MS = 100 * DAY_MS;
const VALUE = { text: "é🙂", numbers: [-1, 0.5, 2 ** 40], date: new Date(5), map: new Map([[1n, new Set([null])]]) };
/** Large enough for a payload file. */
const LARGE = { ...VALUE, bytes: Uint8Array.from({ length: 2_000 }, (_, i) => i) };
const KEPT = { removeOnComplete: false };
const BULLMQ = { connection: {} };

export const cart = defineActor({
  name: "cart",
  state: () => ({ last: null, count: 0 }),
  methods: {
    fill({ state, rows, schedule }) {
      state.last = VALUE;
      for (let i = 0; i < 50; i++) rows.set(`item/${i}`, LARGE);
      schedule({ delayMs: DELAY_MS }, "remind");
    },
    remind: ({ id, send }) => send(cart, `${id} reminded`).add(),
    add: ({ state }) => ++state.count,
    read: ({ state, rows }) => ({ ...state, rows: [...rows.list()] }),
  },
});

async function until(isReached) {
  while (!(await isReached())) await sleep(10);
}

/** The first attempt of its second step fails. A step that has finished must not run again. */
const orderOf = (client, name) => async (job) => {
  const reserved = await job.step("reserve", () => client.counter(`${name}/reserved/${job.id}`).add(), { undo() {} });
  const isPatched = await job.patched("gift");
  if (job.id === "sleeping") await job.sleep("wait", DELAY_MS);
  const reply = job.id === "asking" ? await job.receive("reply") : null;
  const charge = ({ attempt }) => (job.id === "retrying" && attempt === 1 ? Promise.reject(new Error("503")) : LARGE);
  return { reserved, isPatched, reply, charged: await job.step("charge", charge, { attempts: 3 }) };
};

const ORDERS = ["retrying", "sleeping", "asking"];

/**
 * @param isUnreleased is for commit e439c1b96, which has other options, and stores only strings and bytes in keys
 * @param holdsWork leaves a job running, and a lock held
 */
export async function store({ client, database, hasMachine }, { name, isUnreleased, holdsWork }) {
  await client.put(`${name}/text`, "41");
  await client.put(`${name}/bytes`, Uint8Array.of(1, 2), { ttlMs: LONG_MS });
  if (!isUnreleased) await client.put(`${name}/object`, VALUE);
  await client.counter(`${name}/visits`).add(41);
  const lock = await client.lock(name);
  await client.put(`${name}/token`, `#${lock.fencingToken}`);
  await lock.release();
  await client.runOnce(name, () => {}, { rememberMs: LONG_MS });
  await limiterOf(client, name).take("ann", 2);
  await windowsOf(client, name).increment("ann");
  await cacheOf(client, name).set("session", { user: "ann" });
  await client.actor(cart, name).fill();
  if (hasMachine) await client.command(new TextEncoder().encode(name));
  await storeJobs(client, name, isUnreleased);
  await storeBullmq(name);

  const orders = client.queue(`${name} orders`);
  const worker = orders.work(orderOf(client, name), { onError() {} });
  for (const id of ORDERS) await orders.push(VALUE, { id, backoff: DELAY_MS, ...KEPT });
  await until(async () => (await orders.getJobCounts()).delayed === ORDERS.length);
  await worker.close();

  // The queue has capacity for one job, so the second row stays in the outbox.
  const invoices = client.queue(`${name} invoices`, { [isUnreleased ? "maxItems" : "maxJobs"]: 1 });
  if (database === undefined) await client.queue(invoices.name).pushBulk([{ data: 1 }, { data: 2 }]);
  else await pushInTransaction(database, invoices);

  const visibility = { visibilityTimeoutMs: 4_000 };
  const running = client.queue(`${name} running`, isUnreleased ? visibility : {});
  await running.push(LARGE, { id: "a" });
  if (holdsWork) await Promise.all([running.take(isUnreleased ? {} : visibility), client.lock(name)]);
}

const limiterOf = (client, name) => client.rateLimiter(name, { limit: 5, windowMs: 3 * LONG_MS });
const cacheOf = (client, name) => new Keyv({ store: keyvStore(client), namespace: name, ttl: LONG_MS });

function windowsOf(client, name) {
  const windows = new RateLimitStore(client, { prefix: name });
  windows.init({ windowMs: LONG_MS });
  return windows;
}

async function storeJobs(client, name, isUnreleased) {
  const mails = client.queue(`${name} mails`);
  const rateLimit = isUnreleased ? { max: 100, durationMs: 1_000 } : { limit: 100, windowMs: 1_000 };
  await mails.setLimits({ rateLimit, concurrency: 3, group: { rateLimit } });
  await mails.setGroupLimits("ann", { rateLimit });
  await mails.push(VALUE, { id: "done", ...KEPT });
  const done = await mails.take();
  await done.log("a line");
  await done.progress(50);
  await done.ack({ result: LARGE });
  await mails.push(LARGE, { id: "failed", attempts: 1 });
  await (await mails.take()).nack({ reason: "bounced" });
  await mails.push(1, { id: "flaky", attempts: 2 });
  await (await mails.take()).nack({ reason: "busy", delayMs: DELAY_MS });
  await mails.push(LARGE, { id: "urgent", priority: 1, group: "ann", deduplication: { id: "d", ttlMs: LONG_MS } });
  await mails.push(2, { id: "later", delayMs: DELAY_MS });
  await mails.push(3, { id: "parent", children: [{ id: "child", data: LARGE }] });
  await mails.push(4, { id: "paused", group: "bob" });
  await mails.pause({ group: "bob" });
  await assert.rejects(mails.push(5, { id: "malformed", priority: -1 }), { code: "INVALID_ARGUMENT" });
  const reports = client.queue(`${name} reports`);
  const startAt = Date.now() + DAY_MS;
  await reports.schedule("weekly", VALUE, { cron: "30 9 * * 1", timeZone: "Asia/Kolkata", startAt });
  const audits = client.queue(`${name} audits`);
  await audits.schedule("audit", null, { everyMs: 200, limit: 3, missed: "all" });
  await until(async () => (await audits.getJobCounts()).waiting === 1);
}

async function storeBullmq(name) {
  const queue = new Queue(name, BULLMQ);
  const flows = new FlowProducer(BULLMQ);
  const run = (job) => (job.name === "bad" ? Promise.reject(new UnrecoverableError("bounced")) : "sent");
  const worker = new Worker(name, run, BULLMQ);
  for (const job of ["good", "bad"]) await queue.add(job, { to: "ann" });
  await until(async () => (await queue.getJobCountByTypes("completed", "failed")) === 2);
  await worker.close();
  await queue.setGlobalRateLimit(100, 1_000);
  await queue.add("later", { to: "bob" }, { delay: DELAY_MS, priority: 2 });
  await flows.add({ name: "parent", queueName: name, children: [{ name: "child", queueName: name }] });
  await queue.upsertJobScheduler("digest", { every: LONG_MS, startDate: Date.now() + LONG_MS });
  await Promise.all([queue.close(), flows.close()]);
}

async function pushInTransaction(database, queue) {
  const transaction = new pg.Client(database);
  await transaction.connect();
  await transaction.query("BEGIN");
  for (const data of [1, 2]) await queue.push(data, { transaction });
  await transaction.query("COMMIT");
  await transaction.end();
  await until(async () => (await queue.getJobCounts()).waiting === 1);
}

/** Returns all that the API shows of the data, as JSON can carry it. It changes nothing. */
export async function describe({ client, hasMachine }, name) {
  const queue = new Queue(name, BULLMQ);
  const { entries } = await client.list(`${name}/`);
  const description = {
    keys: entries.map(({ key, value, revision }) => ({ key, value, revision })),
    visits: await client.counter(`${name}/visits`).get(),
    remaining: (await limiterOf(client, name).take("ann", 0)).remaining,
    hits: (await windowsOf(client, name).get("ann")).totalHits,
    cached: await cacheOf(client, name).get("session"),
    cart: await client.actor(cart, name).read(),
    isInMachine: hasMachine && new TextDecoder().decode(await client.query(new Uint8Array())).includes(name),
    mails: await describeQueue(client.queue(`${name} mails`)),
    orders: await describeQueue(client.queue(`${name} orders`)),
    reports: await describeQueue(client.queue(`${name} reports`)),
    bullmq: {
      jobs: (await queue.getJobs()).map((job) => job.toJSON()),
      schedulers: await queue.getJobSchedulers(),
      rateLimit: await queue.getGlobalRateLimit(),
    },
  };
  await queue.close();
  return JSON.parse(JSON.stringify(description, toJson));
}

async function describeQueue(queue) {
  const jobs = [];
  for (const state of ["waiting", "delayed", "waiting-children", "completed", "failed"]) {
    for (const { id } of await queue.getJobs({ state })) {
      jobs.push({ ...(await queue.getJob(id)), logs: await queue.getJobLogs(id), steps: await queue.getJobSteps(id) });
    }
  }
  const [limits, groups, schedules] = await Promise.all([queue.getLimits(), queue.getGroups(), queue.getSchedules()]);
  return { jobs, limits, groups, schedules, deduplicated: await queue.getDeduplicationJobId("d") };
}

function toJson(_key, value) {
  if (value instanceof Uint8Array) return value.toBase64();
  if (value instanceof Map || value instanceof Set) return [...value];
  return typeof value === "bigint" ? `${value}n` : value;
}

/** Does the work that is owed once `DELAY_MS` has passed, and checks that nothing happens twice. */
export async function finish({ client, database }, { name, isRestored }) {
  const before = Number((await client.get(`${name}/token`)).value.slice(1));
  assert.ok((await client.withLock(name, ({ fencingToken }) => fencingToken)) > before);
  assert.equal(await client.runOnce(name, () => {}, { rememberMs: LONG_MS }), false);
  assert.equal(await client.counter(`${name}/visits`).add(), 42);
  await until(async () => (await client.actor(cart, `${name} reminded`).read()).count === 1);

  const orders = client.queue(`${name} orders`);
  orders.work(orderOf(client, name));
  await orders.send("asking", "reply", VALUE);
  for (const id of ORDERS) {
    const reply = id === "asking" ? VALUE : null;
    assert.deepEqual(await orders.result(id), { reserved: 1, isPatched: true, reply, charged: LARGE });
    assert.equal(await client.counter(`${name}/reserved/${id}`).get(), 1);
  }

  const takeAll = async (queue, count) => {
    const jobs = [];
    while (jobs.length < count) {
      jobs.push(await client.queue(`${name} ${queue}`).take());
      await jobs.at(-1).ack();
    }
    return jobs;
  };
  const mails = (await takeAll("mails", 5)).map(({ id, attempt }) => `${id} ${attempt}`);
  assert.deepEqual(mails.sort(), ["child 1", "flaky 2", "later 1", "parent 1", "urgent 1"]);
  assert.deepEqual((await takeAll("reports", 1))[0].data, VALUE);
  // The schedule has added one job, and still owes two when it gets other times.
  await client.queue(`${name} audits`).schedule("audit", null, { cron: "0 2 * * *", missed: "all" });
  const audits = (await takeAll("audits", 3)).map(({ scheduledAt }, i) => scheduledAt - 200 * i);
  assert.equal(new Set(audits).size, 1);
  assert.deepEqual((await takeAll("running", 1))[0].data, LARGE);
  // The outbox is a table of its own, and no part of a backup.
  const invoices = isRestored && database !== undefined ? [1] : [1, 2];
  assert.deepEqual(
    (await takeAll("invoices", invoices.length)).map(({ data }) => data),
    invoices,
  );

  const names = [];
  const worker = new Worker(name, async (job) => void names.push(job.name), BULLMQ);
  await until(() => names.length === 3);
  await worker.close();
  assert.deepEqual(names.sort(), ["child", "later", "parent"]);
}
