/** The commands of the REPL for queues and jobs. */

// @slow

import * as assert from "uvu/assert";
import type { ChildJob, Queue } from "../../../../src/client.ts";
import { WITHOUT_LIMITS } from "../../../features/queue/test-queues.ts";
import { codeOf, eventually } from "../../../support/network.ts";
import { secretFor } from "../../../support/secrets.ts";
import { virtualSuite } from "../../../support/suite.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { ESCAPED, ESCAPES, withRepl } from "./with-repl.ts";

const test = virtualSuite("repl: queues");
const QUEUE_COLUMNS =
  "queue | failed | active | waiting | delayed | completed | longest wait | memory | disk | idle workers | paused";
const FOR_WORKER = "it needs its turn and a free worker";
const NO_WORKER = "no worker takes jobs from the queue";

/** The size of an active job depends on the name of this process, and short durations depend on the seed. */
const withoutSizes = (lines: readonly string[]): string[] =>
  lines.map((line) => line.replace(/[1-9][\d.]* KiB/g, "SIZE").replace(/[\d.]+ ms/, "MS"));

/** Adds jobs to an empty queue, and lets them fail. */
async function fail(queue: Queue<unknown>, ids: readonly string[], name = "welcome"): Promise<void> {
  await queue.pushBulk(ids.map((id) => ({ data: { to: id }, id, name, attempts: 1 })));
  await Promise.all(ids.map(async () => (await queue.take()).nack({ reason: "no mailbox" })));
}

test("a job with unlimited attempts is shown without a number as its limit", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    await mails.push(null, { id: "ann", attempts: Number.POSITIVE_INFINITY });
    await mails.take();
    assert.ok((await run("job mails ann")).includes("attempts | 1, no limit"));
    assert.match((await run("jobs mails active")).join(), "| 1, no limit |");
    assert.is((await mails.getJob("ann"))?.maxAttempts, Number.POSITIVE_INFINITY);
  }));

test("queues and jobs show the jobs in each state, and job shows one of them", () =>
  withRepl(async ({ client, run, json }) => {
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
    const summary = [QUEUE_COLUMNS, "mails | 1 | 1 | 1 | 1 | 1 | 5 s | SIZE | SIZE | 0 | no"];
    assert.equal(withoutSizes(await run("queues")), summary);
    assert.equal(
      withoutSizes(await run("jobs mails")).filter((line) => line !== "" && !line.endsWith(" jobs")),
      [
        "Queue",
        ...summary,
        "Most frequent reasons",
        "jobs | reason | last failure",
        "1 | no mailbox | 5 s ago",
        "id | name | attempts | finished | duration | data | cause | reason",
        "ann | welcome | 1 of 1 | 5 s ago | MS | { to: 'ann' } | error | no mailbox",
        "id | name | attempts | started | duration | process | data | progress",
        "cem | – | 1 of 5 | 5 s ago | 5 s so far | PROCESS | c | 40",
        "id | name | attempts | created | waits because | data | reason",
        `dan | – | 0 | 5 s ago | ${FOR_WORKER} | d | –`,
        "id | name | attempts | due | data | reason",
        "eve | – | 0 | in 1 min 0 s | e | –",
        "id | name | attempts | finished | duration | data | result",
        "bob | – | 1 | 5 s ago | MS | b | 250",
      ],
    );
    assert.ok((await run("job mails cem")).includes("process | PROCESS"));
    assert.equal(
      withoutSizes(await run("job mails ann")).map((line) => line.replace(/\S+Z /, "")),
      [
        "queue | mails",
        "name | welcome",
        "state | failed",
        "attempts | 1 of 1",
        "cause | error: its function has thrown an error, or has called nack",
        "reason | no mailbox",
        "priority | 0",
        "created | (5 s ago)",
        "started | (5 s ago)",
        "finished | (5 s ago)",
        "duration | MS",
        "progress | –",
        "result | –",
        "data | { to: 'ann' }",
      ],
    );
    assert.is((await run("job mails zoe")).at(-1), 'The queue has no job "zoe".');
    assert.match((await run("jobs mials")).at(-1) ?? "", "no jobs and no workers");
    assert.is(await codeOf(json('jobs ""')), "INVALID_ARGUMENT");
    assert.match((await run("jobs mails dead"))[0] ?? "", "STATE has to be one of failed, active,");
  }));

test("jobs finds a job by its id or its name, in pages", () =>
  withRepl(async ({ client, run, json }) => {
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
  withRepl(async ({ client, run, complete }) => {
    const mails = client.queue("mails");
    await fail(mails, ["ann", "bob"]);
    await mails.push("", { id: "eve", delayMs: 60_000 });
    assert.equal(await complete("retry-job m"), ["mails "]);
    assert.equal(await complete("retry-job mails "), ["bob ", "ann "]);
    assert.equal(await complete("jobs mails f"), ["failed "]);
    assert.equal(await run("retry-job mails ann"), ["retried job ann of mails"]);
    assert.equal(await run("retry-job mails ann"), [
      'INVALID_ARGUMENT Job "ann" is waiting. Only failed and blocked jobs are retried, and only if they are not undone, and no newer job has their deduplication id.',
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

test("cancel-job stops waiting and active jobs, and retry-jobs leaves them failed", () =>
  withRepl(async ({ client, run, complete }) => {
    const mails = client.queue("mails");
    await mails.pushBulk(["hangs", "waits"].map((id) => ({ data: "", id })));
    const active = await mails.take();
    assert.equal(await complete("cancel-job mails "), ["hangs ", "waits "]);
    assert.equal(await run("cancel-job mails waits"), ["cancelled job waits of mails"]);
    assert.ok((await run("job mails waits")).includes("cause | cancelled: a client has cancelled it"));
    assert.equal(await run("cancel mails waits"), [
      'INVALID_ARGUMENT Job "waits" is failed. Only unfinished jobs are cancelled, and only before their undoing begins.',
    ]);
    assert.equal(await run("cancel-job mails hangs"), ["cancelled job hangs of mails"]);
    assert.ok((await run("job mails hangs")).includes("state | active: cancelled, its worker has not stopped it yet"));
    await active.nack();
    assert.match((await run("retry-jobs mails"))[0] ?? "", "retried 0 jobs of mails, but no jobs that were cancelled");
    assert.is((await mails.getJobCounts()).failed, 2);
  }));

test("a queue or a group is paused for a time, and the lists say when it resumes", () =>
  withRepl(async ({ client, run }) => {
    await client.queue("mails").push("", { group: "a" });
    assert.match((await run("pause-queue mails --for 30000"))[0] ?? "", /^paused mails until \S+Z \(in 30 s\)$/);
    assert.equal(await run("pause-queue mails --group a"), ["paused the group a of mails"]);
    await sleep(10_000);
    const lines = await run("groups mails");
    assert.match(lines[2] ?? "", /\| resumes in 20 s$/);
    assert.is(lines.at(-1), "a | 0 | 1 | 0 | – | – | yes");
    assert.equal(await run("resume-queue mails --group a"), ["resumed the group a of mails"]);
    assert.is((await client.queue("mails").take()).group, "a");
  }));

test("retry-jobs retries each failed job once, the oldest first, although they fail again", () =>
  withRepl(async ({ client, run }) => {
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

/** Lets one job fail for each reason. Its id is the index of the reason. */
async function failWith(queue: Queue<unknown>, reasons: readonly string[]): Promise<void> {
  await queue.pushBulk(reasons.map((_, id) => ({ data: null, id, attempts: 1 })));
  for (const reason of reasons) await (await queue.take()).nack({ reason });
}

test("jobs counts the reasons of failures, and --reason lists and retries only the jobs with a reason", () =>
  withRepl(async ({ client, run, json }, connect) => {
    const mails = client.queue("mails");
    const noUsers = ["no user 7", "no user ann@example.org", "no user 8f-c1"];
    await failWith(mails, [...noUsers, "timeout", "timeout", "timeout at 10.0.0.1"]);
    assert.equal((await run("jobs mails failed")).slice(4, 10), [
      "Most frequent reasons",
      "jobs | reason | last failure",
      "3 | no user * | now",
      "2 | timeout | now",
      "1 | timeout at 10.0.0.1 | now",
      "A * stands for an id or a number.",
    ]);
    const ids = async (options: string) =>
      ((await json(`jobs mails ${options}`)) as { jobs: { id: string }[] }).jobs.map(({ id }) => id).join("");
    assert.equal(
      await Promise.all(["'no user *'", "ann@", "timeout", "^timeout$", ".*"].map((text) => ids(`--reason ${text}`))),
      ["210", "1", "543", "43", ""],
    );
    assert.is(await ids((await run("jobs mails --reason user --limit 2")).at(-1)?.split("mails")[1] ?? ""), "0");

    const reader = await connect({ secret: secretFor({ right: "read" }) });
    assert.ok((await reader.run("jobs mails --reason user")).includes("3 | no user * | now"));
    assert.match((await reader.run("retry-jobs mails --reason user"))[0] ?? "", "FORBIDDEN");
    assert.match((await run('retry-jobs mails --reason ""'))[0] ?? "", "INVALID_ARGUMENT --reason is empty");
    assert.equal(await run("retry-jobs mails --reason 'no user *'"), [
      'retried 3 jobs of mails whose reason matches "no user *"',
    ]);
    assert.equal([await ids("waiting"), await ids("failed")], ["012", "543"]);
  }));

test("counts of the newest jobs say so, and --reason retries all older jobs once, although they fail again", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue<number>("mails", { defaultJobOptions: { attempts: 1 } });
    const fail = (data: number) => Promise.reject(new Error(`${data < 2_100 ? "old" : "new"} ${data}`));
    mails.work(({ data }) => fail(data), { concurrency: 100, onError() {} });
    await mails.pushBulk(Array.from({ length: 3_200 }, (_, data) => ({ data })));
    await eventually("all jobs have failed", async () => (await mails.getJobCounts()).failed === 3_200);
    const lines = await run("jobs mails failed");
    assert.match(lines[6] ?? "", "1000 | new *");
    assert.match(lines[7] ?? "", "Counted in the newest 1,000 of the queue's 3,200 failed jobs.");
    assert.match((await run("jobs mails --reason 'old 2099'")).at(-1) ?? "", "| error | old 2099");
    assert.match((await run("retry-jobs mails --reason old"))[0] ?? "", "retried 2100 jobs");
  }));

test("a job has the duration of its last run, unless it was cancelled long after that run", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    await mails.pushBulk(["slow", "cancelled"].map((id) => ({ id, data: null })));
    await sleep(20_000);
    const slow = await mails.take();
    await (await mails.take()).nack({ delayMs: 60_000 });
    await sleep(3_000);
    await slow.ack();
    await mails.cancel("cancelled");
    const durationOf = async (id: string) => (await run(`job mails ${id}`)).find((line) => line.startsWith("duration"));
    assert.equal([await durationOf("slow"), await durationOf("cancelled")], ["duration | 3 s", undefined]);
  }));

test("job says why a job is not running", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    const why = async (id: string) =>
      (await run(`job mails ${id}`)).find((line) => line.startsWith("waits because"))?.split(" | ")[1];
    await mails.pushBulk(["first", "second"].map((id) => ({ data: "", id, group: "a", ordered: true })));
    assert.equal(await why("first"), NO_WORKER);
    assert.match((await why("second")) ?? "", /^an earlier job of its ordered group, .* has not finished$/);
    const rateLimit = { limit: 1, windowMs: 60_000 };
    await mails.setLimits({ rateLimit, group: { rateLimit } });
    await mails.take();
    assert.is(await why("first"), undefined);
    await mails.push("", { id: "parent", children: [{ id: "child", data: "", delayMs: 60_000 }] });
    assert.is(await why("parent"), "not all of its children have finished");
    assert.is(await why("child"), "its delay or back-off has not ended");
    await mails.push("", { id: "third", group: "a" });
    for (const [limits, reason] of [
      [{ group: { rateLimit }, rateLimit }, "its group is at its rate limit"],
      [{ group: { rateLimit: null } }, "the queue is at its rate limit"],
      [{ group: { concurrency: 1 } }, "its group is at its concurrency limit"],
      [{ ...WITHOUT_LIMITS, concurrency: 1 }, "the queue is at its concurrency limit"],
      [WITHOUT_LIMITS, FOR_WORKER],
    ] as const) {
      await mails.setLimits(limits);
      assert.is(await why("third"), reason);
    }
    await mails.pause({ group: "a" });
    assert.is(await why("third"), "its group is paused");
    await mails.pause();
    assert.is(await why("third"), "the queue is paused");
  }));

test("a long delay is shown in days, and a job with an infinite delay is never due", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    await mails.push("", { id: "week", delayMs: 7.25 * 86_400_000 });
    await mails.push("", { id: "parked", delayMs: Number.POSITIVE_INFINITY });
    assert.equal((await run("jobs mails")).slice(-2), [
      "week | – | 0 | in 7 days 6 h | –",
      "parked | – | 0 | never | –",
    ]);
    assert.ok((await run("job mails parked")).includes("due | never"));
  }));

test("job shows the end of a job's log, whose lines can't control the terminal", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    await mails.push(null, { id: "ann" });
    const job = await mails.take();
    await Promise.all(Array.from({ length: 101 }, (_, i) => job.log(`line ${i}\x1b[2J`)));
    const text = (await run("job mails ann")).join("\n");
    assert.match(text, /log \| … \(--json shows all 101 lines\)\n.*line 1\D.*line 100\D/s);
    assert.not(text.includes("line 0") || text.includes("\x1b"));
  }));

test("job shows the stack of an error line by line, and no line can control the terminal or pass for a field", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    const error = Object.assign(new Error("full"), { stack: `Error: full\n    at send (${ESCAPES})\nstate` });
    await using _worker = mails.work(() => Promise.reject(error), { onError() {} });
    await mails.result(await mails.push("", { id: "ann", attempts: 1 })).catch(() => {});
    const lines = await run("job mails ann");
    const first = lines.indexOf("stack | Error: full");
    assert.equal(lines.slice(first + 1, first + 4), [" | at send (\\x1b]0;x\\x07\\x9b2J", " | \\u202e)", " | state"]);
  }));

test("groups lists the groups of a queue with their limits in pages, and jobs lists the jobs of one", () =>
  withRepl(async ({ client, run, json, complete }) => {
    const mails = client.queue("mails");
    assert.is((await run("groups mails")).at(-1), "No groups.");
    await mails.setLimits({ concurrency: 9, group: { concurrency: 1, rateLimit: { limit: 5, windowMs: 60_000 } } });
    await mails.pushBulk(["a", "b", "b1", "b2", "c", "a"].map((group, i) => ({ data: "", id: i, group })));
    await mails.take();
    assert.equal(withoutSizes(await run("groups mails --limit 2")), [
      "Queue",
      "queue | failed | active | waiting | delayed | completed | longest wait | groups | memory | disk | idle workers | paused",
      "mails | 0 | 1 | 5 | 0 | 0 | < 1 s | 5 | SIZE | SIZE | 0 | no",
      "Limits: 9 at a time; each group: 1 at a time, 5 per 1 min.",
      "",
      "Groups",
      "group | active | waiting | delayed | limits | limited by",
      "a | 1 | 1 | 0 | 1 at a time, 5 per 1 min | its concurrency",
      "b | 0 | 1 | 0 | 1 at a time, 5 per 1 min | –",
      "The next ones: groups mails --limit 2 --after b",
    ]);
    const ids = async (line: string) =>
      Object.values((await json(line)) as object)[0].map(({ id }: { id: string }) => id);
    assert.equal(await ids("groups mails b"), ["b", "b1", "b2"]);
    assert.equal(await ids("groups mails b --after b"), ["b1", "b2"]);
    assert.equal(await complete("groups mails b"), ["b ", "b1 ", "b2 "]);
    assert.equal(await ids("jobs mails --group a"), ["0", "5"]);
    assert.equal(await ids("jobs mails --group b --find 5"), []);
    assert.is(
      (await run("jobs mails waiting --group a")).at(-1),
      "5 | – | a | 0 | now | its group is at its concurrency limit | –",
    );
    assert.is((await run("jobs mails --group d")).at(-1), 'No such jobs in the group "d".');
  }));

test("limit-queue changes only the limits that it names", () =>
  withRepl(async ({ run }) => {
    for (const [options, limits] of [
      ["--concurrency 5 --rate 10/1500", "5 at a time, 10 per 1500 ms"],
      ["--each-group --concurrency 2", "5 at a time, 10 per 1500 ms; each group: 2 at a time"],
      ["--rate none", "5 at a time; each group: 2 at a time"],
      ["--group a --rate 1/1000", "2 at a time, 1 per 1 s"],
      ["--each-group --concurrency 3", "5 at a time; each group: 3 at a time"],
      ["--group a --rate 2/1000", "3 at a time, 2 per 1 s"],
      ["--group a --concurrency none", "2 per 1 s"],
      ["--group a --rate default", "none"],
      ["--group a --concurrency default", "3 at a time"],
    ]) {
      const of = options?.startsWith("--group") ? "the group a of mails" : "mails";
      assert.equal(await run(`limit-queue mails ${options}`), [`limits of ${of}: ${limits}`]);
    }
    for (const options of ["", "--rate 5", "--rate 0/1", "--concurrency -1", "--group a --each-group --rate none"]) {
      assert.match((await run(`limit-queue mails ${options}`))[0] ?? "", /^INVALID_ARGUMENT /, options);
    }
  }));

test("drain-queue empties a group, a queue, or one state, and leaves active jobs", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    await fail(mails, ["ann", "bob"]);
    await mails.pushBulk(["a", "a", "b"].map((group) => ({ data: "", group })));
    await mails.take();
    await mails.push("", { children: [{ data: "", delayMs: 60_000 }] });
    for (const rest of ["", "active", "fialed", 'waiting --group ""']) {
      assert.match((await run(`drain-queue mails ${rest}`))[0] ?? "", /^INVALID_ARGUMENT /, rest);
    }
    assert.equal(await run("drain-queue mails waiting --group a"), ["removed 1 job of the group a of mails"]);
    assert.equal(await run("drain-queue mails waiting delayed waiting-children"), ["removed 3 jobs of mails"]);
    assert.equal(await run("drain-queue mails failed"), ["removed 2 jobs of mails"]);
    assert.is(withoutSizes(await run("queues"))[1], "mails | 0 | 1 | 0 | 0 | 0 | 1 | SIZE | SIZE | 0 | no");
  }));

test("schedules lists the schedules of a queue, and remove-schedule deletes one", () =>
  withRepl(async ({ client, run, complete }) => {
    const mails = client.queue("mails");
    await mails.schedule("news", "", { cron: "0 9 1 1 *", timeZone: "Asia/Tokyo" });
    await mails.schedule("bounces", "", { everyMs: 2_000 });
    await sleep(3_000);
    assert.match((await run("queues"))[0] ?? "", "| schedules |");
    const [bounces, news = ""] = (await run("schedules mails")).slice(-2);
    assert.is(bounces, "bounces | every 2 s | after its last job has started");
    assert.match(news, /^news \| 0 9 1 1 \* \(Asia\/Tokyo\) \| \d+-01-01T00:00:00.000Z \(in /);
    await mails.schedule("once", "", { everyMs: 1_000, limit: 1 });
    await using _worker = mails.work(() => {});
    await sleep(3_000);
    assert.is((await run("schedules mails")).at(-1), "once | every 1 s | none, the schedule has ended | 1 of 1");
    assert.equal(await complete("remove-schedule mails n"), ["news "]);
    assert.equal(await run("remove-schedule mails news"), ["removed schedule news of mails"]);
    assert.equal(await run("remove-schedule mails news"), ['INVALID_ARGUMENT "mails" has no schedule "news".']);
  }));

test("schedules shows one page, and the command for the next page", () =>
  withRepl(async ({ client, run }) => {
    for (const id of ["b3", "a", "b1", "b2"]) await client.queue("mails").schedule(id, "", { cron: "0 9 1 1 *" });
    const idsOf = (lines: string[]) => lines.filter((line) => line.includes("(UTC)")).map((line) => line.split(" ")[0]);
    const first = await run("schedules mails b --limit 2");
    assert.equal(idsOf(first), ["b1", "b2"]);
    assert.match(first.join(), "--after b2");
    assert.equal(idsOf(await run("schedules mails b --after b2")), ["b3"]);
  }));

test("jobs and job show the order key", () =>
  withRepl(async ({ client, run }) => {
    await client.queue("hooks").push("", { id: "1", group: "acme", orderKey: "billing" });
    assert.match((await run("jobs hooks")).join("\n"), /\| group \| order key \|.*\n.*\| acme \| billing \|/);
    assert.ok((await run("job hooks 1")).includes("order key | billing"));
  }));

test("flow shows the whole tree from any of its jobs", () =>
  withRepl(async ({ client, run }) => {
    const photos = [
      { id: "beach", data: "", optional: true, attempts: 1 },
      { id: "hotel", data: "" },
    ];
    const children = [
      { queue: "photos", id: "page", data: "", children: photos },
      { id: "cover", data: "" },
    ];
    await client.queue("albums").push("", { id: "holiday", children });
    await (await client.queue("photos").take()).nack({ reason: "too dark" });
    const forChildren = "waiting-children | not all of its children have finished | –";
    assert.equal(await run("flow photos hotel"), [
      "job | queue | state | waits because | reason",
      `holiday | albums | ${forChildren}`,
      `├─ page | photos | ${forChildren}`,
      "│ | ├─ beach (optional) | photos | failed | – | too dark",
      `│ | └─ hotel (this job) | photos | waiting | ${FOR_WORKER} | –`,
      `└─ cover | albums | waiting | ${FOR_WORKER} | –`,
      "Jobs: 1 failed, 2 waiting, 2 waiting-children.",
    ]);
    assert.ok(
      (await run("job photos page")).includes("flow | child of job holiday of albums; 1 of its 2 children finished"),
    );
    assert.match((await run("jobs albums waiting-children")).at(-1) ?? "", /^holiday /);
    assert.is((await run("flow photos pool")).at(-1), 'The queue has no job "pool".');

    await client.queue("albums").remove("holiday");
    await client.queue("albums").push("", { id: "holiday", children: [{ data: "" }] });
    assert.match((await run("flow photos beach"))[1] ?? "", /^beach \(this job\)/);
    await client.queue("photos").push("", { id: "page", children: [{ data: "" }] });
    assert.match(
      (await run("flow photos beach"))[1] ?? "",
      /^beach \(this job\)/,
      "another job has the id of its parent",
    );
  }));

test("flow shows 100 levels in short lines", () =>
  withRepl(async ({ client, run, json }) => {
    let children: ChildJob[] = [];
    for (let id = 99; id > 0; id--) children = [{ id, data: "", children }];
    await client.queue("steps").push("", { id: 0, children });
    const lines = await run("flow steps 99");
    assert.is(lines.length, 102);
    assert.match(lines.at(-2) ?? "", "└─ 99 (level 99, this job) | steps | waiting");
    assert.is(((await json("flow steps 0")) as { jobs: { level: number }[] }).jobs.at(-1)?.level, 99);
  }));

test("retry-jobs goes on after a parent whose child was removed, and can be limited to a group", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails");
    await mails.push("", { children: [{ id: "child", data: "" }] });
    await mails.remove("child");
    await fail(mails, ["ann"]);
    assert.equal(await run("retry-jobs mails --group a"), ["retried 0 jobs of the group a of mails"]);
    assert.equal(await run("retry-jobs mails"), [
      "retried 1 job of mails, but no jobs that were cancelled, undone or replaced, or whose flow has lost a job",
    ]);
  }));

test("the ids of groups, schedules and the jobs of a flow never control the terminal", () =>
  withRepl(async ({ client, run }) => {
    const queue = client.queue(ESCAPES);
    await queue.push("", {
      group: ESCAPES,
      orderKey: ESCAPES,
      children: [{ data: "", id: ESCAPES, name: ESCAPES, group: ESCAPES }],
    });
    await queue.schedule(ESCAPES, "", { everyMs: 60_000 });
    for (const line of [
      "groups X",
      "jobs X --group X",
      "job X X",
      "flow X X",
      "schedules X",
      "remove-schedule X X",
      "limit-queue X --group X --rate none",
      "retry-jobs X --group X",
      "drain-queue X waiting --group X",
    ]) {
      const text = (await run(line.replaceAll("X", `'${ESCAPES}'`))).join(" ");
      assert.ok(text.split(ESCAPED).length > 2, text);
      assert.not.match(text, /[\p{Cc}\u202e]/u);
    }
  }));

test("names, data and reasons never control the terminal, and a list leaves out large data", () =>
  withRepl(async ({ client, run, json }) => {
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
    assert.ok((await run(`jobs ${name} waiting`)).includes(`large | – | 0 | now | ${NO_WORKER} | … | –`));
    assert.match((await run(`job ${name} large`)).at(-1) ?? "", /^data \| x{10000}…$/);
  }));

test("a secret that may only read lists queues and jobs, and can't change them", () =>
  withRepl(async ({ client }, connect) => {
    for (const name of ["a/1", "b/1"]) await fail(client.queue(name), ["ann"]);
    const { run } = await connect({ secret: secretFor({ right: "read" }) });
    assert.equal(
      (await run("queues")).map((line) => line.split(" ")[0]),
      ["queue", "a/1", "b/1"],
    );
    for (const line of [
      "retry-job a/1 ann",
      "retry-jobs a/1",
      "remove-job a/1 ann",
      "cancel-job a/1 ann",
      "pause-queue a/1",
      "drain-queue a/1 waiting",
      "limit-queue a/1 --rate none",
    ]) {
      assert.match((await run(line))[0] ?? "", /^FORBIDDEN /, line);
    }
    for (const line of ["jobs a/1", "job a/1 ann", "groups a/1", "schedules a/1"]) {
      assert.not.match((await run(line)).join(), /FORBIDDEN/, line);
    }
  }));

test.run();
