/** Queues in programs that have derived secrets. */

// @heavy

import * as assert from "uvu/assert";
import { eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { outcomeOf, SECRET, secretFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("queues: derived secrets");

const PRODUCER = secretFor({ right: "write" });

test("a producer can't take the id of a scheduled job", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const { client: server } = await start("n1");
    await server.queue("mail").schedule("report", "real", { cron: "* * * * * *" });
    const job = await server.queue("mail").take();
    await job.ack();
    const { id } = job;
    const next = id.replace(/\d+$/, (timeMs) => `${Number(timeMs) + 1_000}`);
    const mail = (await connect({ secret: PRODUCER })).queue("mail");
    assert.is(await outcomeOf(mail.push("forged", { id: next })), "INVALID_ARGUMENT");
    assert.is((await server.queue("mail").take()).id, next);
    assert.is(await outcomeOf(mail.push("own", { id: "report" })), "done");
  }));

test("a secret that may only read gets jobs with their errors, and waits for their results", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail", { defaultJobOptions: { attempts: 1 } });
    const reader = (await connect({ secret: secretFor({ right: "read" }) })).queue("mail");
    const [good, bad] = [await mail.push(7), await mail.push(0)];
    const early = reader.result(good);
    await sleep(100);
    mail.work(({ data }) => data || Promise.reject(new Error("no mailbox")), { onError() {} });
    assert.is(await early, 7);
    for (const queue of [mail, reader]) {
      assert.is(await queue.result(good), 7);
      assert.match(await queue.result(bad).then(String, String), /has failed: no mailbox/);
      assert.is((await queue.getJob(bad))?.stacktrace.length, 1);
    }
    assert.is(await outcomeOf(reader.retry(bad)), "FORBIDDEN");
  }));

test("a call that waits for a job fails when its secret is revoked", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const { client: admin } = await start("n1");
    const worker = await connect({ secret: secretFor({ id: "worker", right: "write" }) });
    const outcome = outcomeOf(worker.queue("mail").take());
    await eventually("the wait", async () => (await admin.queue("mail").status()).idleWorkers === 1);
    await admin.cluster.revokeSecret("worker");
    assert.is(await outcome, "SECRET_EXPIRED");
  }));

test("a producer chooses the attempts and the backoff of its job, whatever the worker's default is", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const mail = (await start("n1")).client.queue("mail", { defaultJobOptions: { attempts: 3 } });
    const producer = (await connect({ secret: PRODUCER })).queue("mail");
    mail.work(() => Promise.reject(new Error("no")), { onError() {} });
    const ids = await Promise.all([producer.push(0, { attempts: 9, backoff: 0 }), producer.push(0, { attempts: 2 })]);
    const getAttempts = () => Promise.all(ids.map(async (id) => (await mail.getJob(id))?.attemptsMade));
    await sleep(500);
    assert.equal(await getAttempts(), [9, 1]);
    await sleep(10_000);
    assert.equal(await getAttempts(), [9, 2]);
  }));

test.slow("a producer can raise the bounds of a queue", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    await start("n1");
    const producer = await connect({ secret: PRODUCER });
    for (let i = 0; i < 3; i++) await producer.queue("mail", { maxBytes: 2 ** 30 }).push(new Uint8Array(1_000));
    assert.is(await outcomeOf(producer.queue("mail", { maxBytes: 2_000 }).push(1)), "BUSY");
  }),
);

test("a producer adds thousands of groups at once", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    await start("n1");
    const mail = (await connect({ secret: PRODUCER })).queue("mail");
    const jobsOf = (call: number) => Array.from({ length: 500 }, (_, i) => ({ data: 0, group: `${call} ${i}` }));
    await Promise.all([0, 1, 2, 3, 4].map((call) => mail.pushBulk(jobsOf(call))));
    assert.is((await mail.getGroups({ limit: Number.POSITIVE_INFINITY })).length, 2_500);
  }));

test.run();
