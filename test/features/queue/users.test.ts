/** Queues that users with tokens add jobs to. */

import * as assert from "uvu/assert";
import { queues } from "../../../src/features/queue/machine.ts";
import type { PushOptions } from "../../../src/index.ts";
import { outcomeOf, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("queues: users with tokens");

const PRODUCER = tokenFor("eve", { queues: ["mail"] });

test("a producer can't take the id of a scheduled job", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: server } = await start("n1");
    await server.queue("mail").schedule("report", "real", { cron: "* * * * * *" });
    const { id } = await server.queue("mail").take();
    const next = id.replace(/\d+$/, (timeMs) => `${Number(timeMs) + 1_000}`);
    const mail = (await connect({ secret: PRODUCER })).queue("mail");
    assert.is(await outcomeOf(mail.push("forged", { id: next })), "INVALID_ARGUMENT");
    assert.is((await server.queue("mail").take()).id, next);
    assert.is(await outcomeOf(mail.push("own", { id: "report" })), "done");
  }));

test("a producer learns that its job has failed, and not the error of the worker", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: server } = await start("n1");
    const eve = await connect({ secret: PRODUCER });
    server.queue("mail", { maxAttempts: 1 }).work(() => Promise.reject(new Error("password")), { onError() {} });
    await eve.queue("mail").push("hello", { id: "a" });
    const messages = await Promise.all([eve, server].map((client) => client.queue("mail").result("a").catch(String)));
    assert.match(String(messages[0]), /has failed\.$/);
    assert.match(String(messages[1]), /has failed: password/);
    const manager = await connect({ secret: tokenFor("manager", { queues: { manage: ["mail"] } }) });
    const jobs = await Promise.all([server, eve, manager].map((client) => client.queue("mail").getJob("a")));
    jobs.push(...(await manager.queue("mail").getJobs({ state: "failed" })));
    assert.equal(
      jobs.map((job) => job?.stacktrace.length),
      [1, 0, 0, 0],
    );
  }));

test("a user follows the jobs that it owns, and reads neither those of others nor the texts of errors", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail");
    const open = async (secret: string) => (await connect({ secret })).queue("mail");
    const ann = await open(tokenFor("ann", { queues: { read: ["mail"] } }));
    const operator = await open(tokenFor("operator", { queues: { manage: ["mail"] } }));
    const eve = await open(PRODUCER);
    const id = await mail.push("secret", { owner: "ann", attempts: 1 });
    const watch = ann.watchJob(id);
    assert.is((await watch.next()).value.state, "waiting");
    const job = await mail.take();
    await job.progress(5);
    assert.is((await watch.next()).value.progress, 5);
    await job.nack({ reason: "password" });
    assert.equal(
      (await Array.fromAsync(watch)).map(({ state, failedReason }) => [state, failedReason]),
      [["failed", null]],
    );
    assert.is((await operator.getJob(id))?.failedReason, "password");
    assert.is(await eve.getJob(id), null);
    const calls = [eve.result(id), eve.watchJob(id).next(), ann.getJobs({ state: "failed" }), ann.retry(id)];
    assert.equal(await Promise.all(calls.map(outcomeOf)), ["JOB_NOT_FOUND", "JOB_NOT_FOUND", "FORBIDDEN", "FORBIDDEN"]);
  }));

test("a user who can't send commands waits for the result of its job", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail");
    const secret = secretFor({ right: "read", subject: "ann", id: "ann", allow: { queues: { read: ["mail"] } } });
    const ann = (await connect({ secret })).queue("mail");
    const id = await mail.push(1, { owner: "ann", delayMs: 1_000 });
    await using _worker = mail.work(() => 7);
    assert.is(await ann.result(id), 7);
  }));

test("a producer can neither replace the job of another, nor make the queue forget it", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail");
    const eve = (await connect({ secret: PRODUCER })).queue("mail");
    const deduplication = { id: "d", replace: true };
    await mail.push("real", { deduplication });
    await eve.push("forged", { deduplication, removeOnComplete: { count: 1, ageMs: 0 } });
    for (let i = 0; i < 2; i++) await (await mail.take()).ack();
    assert.is((await mail.getJobs({ state: "completed" })).at(-1)?.data, "real");
  }));

test("a producer gets neither more attempts nor shorter delays than the worker allows, unlike a trusted program", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail", { maxAttempts: 3 });
    const eve = (await connect({ secret: PRODUCER })).queue("mail");
    mail.work(() => Promise.reject(new Error("no")), { onError() {} });
    const greedy = { attempts: 9, backoff: 0 };
    const ids = await Promise.all([mail.push(0, greedy), eve.push(0, greedy), eve.push(0, { attempts: 2 })]);
    const getAttempts = () => Promise.all(ids.map(async (id) => (await mail.getJob(id))?.attemptsMade));
    await sleep(500);
    assert.equal(await getAttempts(), [9, 1, 1]);
    await sleep(10_000);
    assert.equal(await getAttempts(), [9, 3, 2]);
  }));

test("a producer can neither prevent the jobs of others by deduplication, nor make the queue keep more jobs", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail");
    const eve = (await connect({ secret: PRODUCER })).queue("mail");
    const deduplication = { id: "d", ttlMs: Number.MAX_SAFE_INTEGER };
    const id = await eve.push(1, { deduplication });
    assert.is(await eve.push(1, { deduplication }), id);
    assert.is.not(await mail.push(2, { deduplication, removeOnComplete: 1 }), id);
    await eve.push(3, { removeOnComplete: false });
    for (let i = 0; i < 3; i++) await (await mail.take()).ack();
    assert.is((await mail.getJobCounts()).completed, 1);
  }));

test.slow("a producer can't raise the bounds of a queue", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const [options, data] = [{ maxBytes: 2 ** 30 }, new Uint8Array(1_000_000)];
    const mail = (await start("n1")).client.queue("mail", options);
    for (let i = 0; i < 68; i++) await mail.push(data);
    assert.is(await outcomeOf((await connect({ secret: PRODUCER })).queue("mail", options).push(1)), "BUSY");
  }),
);

test("the schedules of a user add two jobs a second, with bounded attempts, until its token is revoked", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: server } = await start("n1");
    const mail = server.queue("mail", { maxAttempts: 1 });
    const eve = await connect({ secret: tokenFor("eve", { queues: { manage: ["mail"] } }) });
    const schedule = { queue: "mail", data: "1", missed: "all", timeMs: 0, attempts: 99 } as const;
    for (const id of ["a", "b", "c"]) await eve.machine(queues).schedule({ ...schedule, id, everyMs: 1 });
    await eve.machine(queues).schedule({ ...schedule, id: "invalid", cron: "?", timeZone: "UTC" });
    let runs = 0;
    mail.work(() => sleep(10).then(() => Promise.reject(++runs)), { onError() {} });
    await sleep(5_000);
    assert.is(runs, 9);
    await server.cluster.revokeSecret("eve");
    await sleep(5_000);
    assert.equal(await mail.getJobCounts(), {
      waiting: 0,
      delayed: 0,
      "waiting-children": 0,
      active: 0,
      completed: 0,
      failed: 10,
    });
  }));

test("a producer adds jobs only to the groups that its token names, and flows only to its queues", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail");
    const eve = await connect({ secret: tokenFor("eve", { queues: { write: ["mail", "pdf"], group: ["mail/a"] } }) });
    const outcomesOf = (...all: PushOptions[]) =>
      Promise.all(all.map((one) => outcomeOf(eve.queue("mail").push(0, one))));
    const denied = await outcomesOf(
      { group: "b" },
      { ordered: true },
      { children: [{ data: 0 }, { data: 0, children: [{ data: 0, queue: "payments" }] }] },
      { children: [{ data: 0, queue: "pdf", group: "a" }] },
    );
    assert.equal(denied, Array(4).fill("FORBIDDEN"));
    const withoutKeys = { queue: "mail", id: "x", data: "0", delayMs: 0, maxItems: 9, maxBytes: 99, group: "b" };
    assert.match(await eve.machine(queues).push(withoutKeys).then(String, String), /otherKeys/);
    const invalidKeys = { ...withoutKeys, otherKeys: [7 as never] };
    assert.match(await eve.machine(queues).push(invalidKeys).then(String, String), /must be sent as keys/);
    assert.equal(Object.values(await mail.getJobCounts()), [0, 0, 0, 0, 0, 0]);
    const allowed = await outcomesOf({}, { group: "a", ordered: true }, { children: [{ data: 0, queue: "pdf" }] });
    assert.equal(allowed, Array(3).fill("done"));
  }));

test("a producer that may use all groups adds thousands of them at once", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail");
    const eve = await connect({ secret: tokenFor("eve", { queues: { write: ["mail"], group: ["mail/"] } }) });
    const jobsOf = (call: number) => Array.from({ length: 500 }, (_, i) => ({ data: 0, group: `${call} ${i}` }));
    await Promise.all([0, 1, 2, 3, 4].map((call) => eve.queue("mail").pushBulk(jobsOf(call))));
    assert.is((await mail.getGroups({ limit: Number.POSITIVE_INFINITY })).length, 2_500);
  }));

test.run();
