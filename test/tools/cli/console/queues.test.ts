/** The commands of the prompt for queues and jobs. */

import * as assert from "uvu/assert";
import type { Queue } from "../../../../src/client.ts";
import { codeOf } from "../../../support/network.ts";
import { tokenFor } from "../../../support/secure-cluster.ts";
import { virtualSuite } from "../../../support/suite.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { ESCAPED, ESCAPES, withPrompt } from "./prompt.ts";

const test = virtualSuite("console: queues");
const QUEUE_COLUMNS = "queue | failed | active | waiting | delayed | completed | size | idle workers | paused";

/** Adds jobs to an empty queue, and lets them fail. */
async function fail(queue: Queue<unknown>, ids: readonly string[], name = "welcome"): Promise<void> {
  await queue.pushBulk(ids.map((id) => ({ data: { to: id }, id, name, attempts: 1 })));
  await Promise.all(ids.map(async () => (await queue.take()).nack({ reason: "no mailbox" })));
}

test("queues and jobs show the jobs in each state, and job shows one of them", () =>
  withPrompt(async ({ client, run, json }) => {
    assert.equal(await run("queues"), ["No queues."]);
    const mails = client.queue("mails");
    await fail(mails, ["ann"]);
    await mails.push("b", { id: "bob" });
    await (await mails.take()).ack({ result: 250 });
    await mails.push("c", { id: "cem" });
    await (await mails.take()).progress(40);
    await mails.push("d", { id: "dan" });
    await mails.push("e", { id: "eve", delayMs: 65_000 });
    await sleep(5_000);
    const summary = [QUEUE_COLUMNS, "mails | 1 | 1 | 1 | 1 | 1 | 0.0 KiB | 0 | no"];
    assert.equal(await run("queues"), summary);
    assert.equal(
      (await run("jobs mails")).filter((line) => line !== "" && !line.endsWith(" jobs")),
      [
        ...["Queue", ...summary],
        "id | name | attempts | finished | data | reason",
        "ann | welcome | 1 | 5 s ago | { to: 'ann' } | no mailbox",
        ...["id | name | attempts | started | data | progress", "cem | – | 0 | 5 s ago | c | 40"],
        ...["id | name | attempts | created | data | reason", "dan | – | 0 | 5 s ago | d | –"],
        ...["id | name | attempts | due | data | reason", "eve | – | 0 | in 1 min 0 s | e | –"],
        ...["id | name | attempts | finished | data | result", "bob | – | 1 | 5 s ago | b | 250"],
      ],
    );
    assert.equal(
      (await run("job mails ann")).map((line) => line.replace(/\S+Z /, "")),
      [
        ...["queue | mails", "name | welcome", "state | failed", "attempts | 1", "reason | no mailbox", "priority | 0"],
        ...["created | (5 s ago)", "started | (5 s ago)", "finished | (5 s ago)"],
        ...["progress | –", "result | –", "data | { to: 'ann' }"],
      ],
    );
    assert.is((await run("job mails zoe")).at(-1), 'It has no job "zoe".');
    assert.match((await run("jobs mials")).at(-1) ?? "", "no jobs and no workers");
    assert.is(await codeOf(json('jobs ""')), "INVALID_ARGUMENT");
    assert.match((await run("jobs mails dead"))[0] ?? "", "STATE has to be one of failed, active,");
  }));

test("jobs finds a job by its id or its name, in pages", () =>
  withPrompt(async ({ client, run, json }) => {
    const mails = client.queue("mails");
    await fail(mails, ["a"], "even");
    await mails.pushBulk(["0", "1", "2", "3", "4"].map((id, i) => ({ data: i, id, name: i % 2 ? "odd" : "even" })));
    const ids = async (line: string) => ((await json(line)) as { jobs: { id: string }[] }).jobs.map(({ id }) => id);
    assert.equal(await ids("jobs mails --find 3"), ["3"]);
    assert.equal(await ids("jobs mails --find even"), ["a", "0", "2", "4"]);
    const next = (await run("jobs mails waiting --find even --limit 2")).at(-1) ?? "";
    assert.equal(await ids(next.replace("The next ones: ", "")), ["4"]);
    assert.is((await run("jobs mails failed --find 3")).at(-1), 'No failed jobs with the id or name "3".');
  }));

test("jobs are retried, promoted and removed, and an error says why one is not", () =>
  withPrompt(async ({ client, run, complete }) => {
    const mails = client.queue("mails");
    await fail(mails, ["ann", "bob"]);
    await mails.push("", { id: "eve", delayMs: 60_000 });
    assert.equal(await complete("retry-job m"), ["mails "]);
    assert.equal(await complete("retry-job mails "), ["bob ", "ann "]);
    assert.equal(await complete("jobs mails f"), ["failed "]);
    assert.equal(await run("retry-job mails ann"), ["retried job ann of mails"]);
    assert.equal(await run("retry-job mails ann"), [
      'INVALID_ARGUMENT Job "ann" is waiting. Only failed jobs are retried.',
    ]);
    await mails.take();
    assert.match((await run("remove-job mails ann"))[0] ?? "", /^INVALID_ARGUMENT Job "ann" is active\./);
    assert.equal(await run("remove-job mails bob"), ["removed job bob of mails"]);
    assert.equal(await run("remove-job mails bob"), ['INVALID_ARGUMENT "mails" has no job "bob".']);
    assert.equal(await run("promote-job mails eve"), ["promoted job eve of mails"]);
    assert.equal(await mails.getJobCounts(), {
      waiting: 1,
      delayed: 0,
      "waiting-children": 0,
      active: 1,
      completed: 0,
      failed: 0,
    });
    assert.equal([await run("pause-queue mails"), (await mails.status()).isPaused], [["paused mails"], true]);
    assert.equal([await run("resume-queue mails"), (await mails.status()).isPaused], [["resumed mails"], false]);
    assert.equal(await run("pause-queue mials"), ["paused mials, which has no jobs and no workers"]);
  }));

test("retry-jobs retries each failed job once, the oldest first, although they fail again", () =>
  withPrompt(async ({ client, run }) => {
    const mails = client.queue("mails");
    const ids = Array.from({ length: 210 }, (_, i) => `${i}`);
    await fail(mails, ids);
    await fail(mails, ["other"], "invoice");
    const started: string[] = [];
    const worker = mails.work(({ id }) => Promise.reject(new Error(`${started.push(id)}`)), { onError: () => {} });
    assert.equal(await run("retry-jobs mails --name welcome"), ["retried 210 jobs of mails"]);
    await sleep(5_000);
    await worker.close();
    assert.equal(started, ids);
  }));

test("names, data and reasons never control the terminal, and a list leaves out large data", () =>
  withPrompt(async ({ client, run, json }) => {
    const queue = client.queue(ESCAPES);
    const data = { [ESCAPES]: ESCAPES, count: 1n, map: new Map([["a", Uint8Array.of(1)]]) };
    await queue.push(data, { id: ESCAPES, name: ESCAPES, attempts: 1 });
    await (await queue.take()).nack({ reason: ESCAPES });
    await queue.push("x".repeat(100_000), { id: "large" });
    const name = `'${ESCAPES}'`;
    const printed = await json(`job ${name} ${name}`);
    assert.equal((printed as { data: unknown }).data, { ...data, count: "1", map: [["a", { base64: "AQ==" }]] });
    for (const line of ["queues", `jobs ${name}`, `job ${name} ${name}`, `retry-job ${name} ${name}`]) {
      const text = (await run(line)).join(" ");
      assert.ok(text.includes(ESCAPED), text);
      assert.not.match(text, /[\p{Cc}\u202e]/u);
    }
    assert.is((await run(`jobs ${name} --find nothing`)).length, 6);
    assert.ok((await run(`jobs ${name} waiting`)).includes("large | – | 0 | now | … | –"));
    assert.match((await run(`job ${name} large`)).at(-1) ?? "", /^data \| x{10000}…$/);
  }));

test("a token lists only its queues, and changes jobs only with the verb manage", () =>
  withPrompt(async ({ client }, connect) => {
    for (const name of ["a/1", "b/1", "c/1"]) await fail(client.queue(name), ["ann"]);
    const { run } = await connect({ secret: tokenFor("ann", { queues: { read: ["a/"], manage: ["b/"] } }) });
    assert.equal(
      (await run("queues")).map((line) => line.split(" ")[0]),
      ["queue", "a/1", "b/1"],
    );
    for (const line of ["jobs a/1", "retry-job a/1 ann", "retry-jobs a/1", "remove-job a/1 ann", "pause-queue a/1"]) {
      assert.match((await run(line))[0] ?? "", /^FORBIDDEN .*"manage"/, line);
    }
    assert.equal(await run("retry-jobs b/1"), ["retried 1 job of b/1"]);
  }));

test.run();
