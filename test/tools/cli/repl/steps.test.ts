/** The commands of the REPL for jobs with steps. */

// @slow

import * as assert from "uvu/assert";
import { standardClock } from "../../../../src/base/async/clock.ts";
import { type Client, type StepInfo, UnrecoverableError } from "../../../../src/client.ts";
import { JOB_LISTINGS } from "../../../../src/tools/cli/repl/job-listings.ts";
import { QUEUE_LISTINGS } from "../../../../src/tools/cli/repl/queue-listings.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { secretFor } from "../../../support/secrets.ts";
import { virtualSuite } from "../../../support/suite.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { ESCAPED, ESCAPES, withRepl } from "./with-repl.ts";

const test = virtualSuite("repl: jobs with steps");
const HOUR_MS = 3_600_000;

/** Removes the times of day, and durations of milliseconds. */
const withoutTimes = (lines: readonly string[]): string[] =>
  lines.map((line) => line.replace(/\S+Z (\| )?/, "").replace(/\d+ ms/, "0 s"));
const timelineOf = (lines: readonly string[]): string[] => withoutTimes(lines.slice(lines.indexOf("Steps") + 1));

/** Returns the buttons that the live page has for a listing: the consequence of each, by its label. */
async function buttonsOf(client: Client, line: string): Promise<Record<string, string>> {
  const [name, ...words] = line.split(" ");
  const { signal } = new AbortController();
  const context = { client, clock: standardClock, disk: new MemoryDisk(), nodes: [], signal, print() {} };
  const command = [...JOB_LISTINGS, ...QUEUE_LISTINGS].find((one) => one.name === name);
  const { tables = [] } = (await command?.read({ words, options: new Map() }, context)) ?? {};
  const buttons = tables.flatMap((table) => [table, ...table.rows].flatMap((part) => part.buttons ?? []));
  return Object.fromEntries(buttons.map(({ label, consequence }) => [label, consequence]));
}

test("job shows a timeline of the steps, with their durations, attempts and errors", () =>
  withRepl(async ({ client, run, json }) => {
    const orders = client.queue("orders");
    await using _worker = orders.work(
      async (job) => {
        await job.step("charge", ({ attempt }) => (attempt === 1 ? Promise.reject(new Error("503")) : sleep(2_000)));
        await job.step("reserve", () => Promise.reject(new UnrecoverableError("sold out"))).catch(() => {});
        await job.receive("coupon", { timeoutMs: 3_000 });
        await job.receive("approval");
        await job.sleep("pause", 4_000);
        await job.step("ship", () => sleep(20_000));
      },
      { backoff: 0, onError() {} },
    );
    await orders.push("", { id: "7" });
    await sleep(10_000);
    await orders.send("7", "approval", true);
    await sleep(10_000);
    await orders.send("7", "late", true);
    assert.equal(timelineOf(await run("job orders 7")), [
      "# | type | name | state | started | duration | attempts | error",
      "1 | step | charge | completed | 2 s | 2 | 503",
      "2 | step | reserve | failed | 0 s | 1 | sold out",
      "3 | receive | coupon | timed out | 3 s | – | –",
      "4 | receive | approval | completed | 5 s | – | –",
      "5 | message | approval | received | – | – | –",
      "6 | sleep | pause | completed | 4 s | – | –",
      "7 | step | ship | running | 6 s so far | 1 | –",
      "8 | message | late | not received | – | – | –",
    ]);
    assert.equal(((await json("job orders 7")) as { steps: StepInfo[] }).steps, await orders.getJobSteps("7"));
    await orders.result("7");
  }));

test("job and jobs say which message or sleep a job waits for, and until when", () =>
  withRepl(async ({ client, run }) => {
    const orders = client.queue("orders");
    await using _worker = orders.work((job) => {
      if (job.id === "sleeps") return job.sleep("survey", HOUR_MS);
      if (job.id === "asks") return job.receive("approval");
      if (job.id === "many") return Promise.all(Array.from({ length: 7 }, (_, i) => job.sleep(`${i}`, 3 * HOUR_MS)));
      return Promise.race([job.sleep("reminder", 2 * HOUR_MS), job.receive("reply", { timeoutMs: 72.5 * HOUR_MS })]);
    });
    await orders.pushBulk(["sleeps", "asks", "races", "many"].map((id) => ({ id, data: "" })));
    await sleep(60_000);
    const why = async (id: string) => {
      const lines = withoutTimes(await run(`job orders ${id}`));
      return lines.slice(lines.indexOf("state | delayed") + 1, lines.indexOf("attempts | 0"));
    };
    assert.equal(await why("sleeps"), ['waits because | its sleep "survey" lasts until (in 59 min 0 s)']);
    assert.equal(await why("asks"), ['waits because | it needs the message "approval", and waits without a timeout']);
    assert.equal(await why("races"), [
      'waits because | it needs the message "reply", and waits until (in 3 days 0 h)',
      ' | its sleep "reminder" lasts until (in 1 h 59 min)',
    ]);
    assert.equal((await why("many")).slice(5), [" | it has 2 more waits"]);
    assert.equal((await run("jobs orders")).slice(-5), [
      "id | name | attempts | due | waits because | data | reason",
      "sleeps | – | 0 | in 59 min 0 s | it sleeps | –",
      "races | – | 0 | in 1 h 59 min | it needs a message | –",
      "many | – | 0 | in 2 h 59 min | it sleeps | –",
      "asks | – | 0 | never | it needs a message | –",
    ]);
  }));

test("job shows the newest and the unfinished steps of a long timeline, and all others page by page", () =>
  withRepl(async ({ client, run, json }) => {
    const agents = client.queue("agents");
    await using _worker = agents.work(async (job) => {
      await job.step("plan", () => {});
      const stop = job.receive("stop");
      await Promise.all(Array.from({ length: 58 }, (_, i) => job.step(`tool ${i + 3}`, () => {})));
      await stop;
    });
    await agents.push("", { id: "7" });
    await sleep(5_000);
    const names = async (options: string) =>
      timelineOf(await run(`job agents 7 ${options}`))
        .slice(1)
        .map((line) => line.split(" | ").slice(0, 3).join(" "));
    assert.is((await names("")).length, 53);
    assert.equal(await names("--limit 3"), [
      "… 1 more",
      "2 receive stop",
      "… 56 more",
      "59 step tool 59",
      "60 step tool 60",
      "3 of 60 are shown. From the start: job agents 7 --limit 3 --after 0",
    ]);
    assert.equal(await names("--limit 2 --after 2"), [
      "3 step tool 3",
      "4 step tool 4",
      "2 of 60 are shown.",
      "The next ones: job agents 7 --limit 2 --after 4",
    ]);
    assert.equal(await names("--after 59"), ["60 step tool 60", "1 of 60 are shown."]);
    assert.is(((await json("job agents 7")) as { steps: StepInfo[] }).steps.length, 60);
  }));

test("send-message sends a value once, completes its name, and says if the job does not wait for it", () =>
  withRepl(async ({ client, run, complete }, connect) => {
    const orders = client.queue("orders");
    await using _worker = orders.work(async (job) => [await job.receive("approval"), await job.receive("go")]);
    await orders.push("", { id: "7" });
    await sleep(1_000);
    assert.equal(await complete("send-message orders "), ["7 "]);
    assert.equal(await complete("send-message orders 7 "), ["approval "]);
    const reader = await connect({ secret: secretFor({ right: "read" }) });
    assert.ok((await reader.run("job orders 7")).includes("Steps"));
    assert.match((await reader.run("send-message orders 7 approval true"))[0] ?? "", /^FORBIDDEN /);
    for (const [rest, response] of [
      ["7 approval yes", /^INVALID_ARGUMENT VALUE has to be JSON in single quotes/],
      ["7 approval 1234567890123456789", /^INVALID_ARGUMENT The number \d+ would be stored as/],
      ["7 approval null", /^INVALID_ARGUMENT /],
      ["8 approval true", /^JOB_NOT_FOUND /],
      ["7 aproval true --id a", /^sent "aproval" to job 7 of orders, which waits for "approval"\. /],
      ["7 aproval true --id a", /^sent nothing, because job 7 of orders has the message a already$/],
      [`7 approval '{"by":"ann"}'`, /^sent "approval" to job 7 of orders$/],
      ["7 go true", /^sent "go" to job 7 of orders$/],
      ["7 go true", /^JOB_FINISHED /],
    ] as const) {
      assert.match((await run(`send-message orders ${rest}`)).join("\n"), response);
      await sleep(1_000);
    }
    assert.equal(await orders.result("7"), [{ by: "ann" }, true]);
  }));

test("job names the child that a job waits for, and its timeline has children and patches", () =>
  withRepl(async ({ client, run }) => {
    const orders = client.queue("orders");
    await using _worker = orders.work(async (job) => {
      job.patched("invoices");
      await job.child("invoice", { queue: "invoices", data: "" });
    });
    await orders.push("", { id: "7" });
    await sleep(60_000);
    const lines = await run("job orders 7");
    assert.ok(lines.includes('waits because | its child "invoice" has not finished'), lines.join("\n"));
    assert.equal(timelineOf(lines).slice(1), [
      "1 | patched | invoices | completed | – | –",
      "2 | child | invoice | waiting | 1 min 0 s so far | –",
    ]);
    assert.is((await run("jobs orders")).at(-1), "7 | – | 0 | never | not all of its children have finished | –");
    assert.equal(Object.keys(await buttonsOf(client, "job orders 7")), ["Cancel job", "Remove"]);
  }));

test("the listings show blocked jobs with their error and the remedy, and retry-job repeats the held step", () =>
  withRepl(async ({ client, run, complete }) => {
    const orders = client.queue("orders");
    let result: unknown = () => {};
    await using _worker = orders.work(
      (job) => (job.id === "sleeps" ? job.sleep("pause", HOUR_MS) : job.step("charge", () => result)),
      { onError() {} },
    );
    await orders.pushBulk(["sleeps", "7", "8"].map((id) => ({ id, data: "" })));
    await sleep(10_000);
    const [columns = [], cells = []] = (await run("queues")).slice(-2).map((line) => line.split(" | "));
    assert.is(cells[columns.indexOf("blocked")], "2");
    const listed = (await run("jobs orders --blocked --limit 1")).slice(-2).join("\n");
    assert.match(listed, /^7 .* it is blocked .*\nThe next ones: jobs orders delayed .* --blocked$/);
    assert.not.match((await run("jobs orders --blocked")).join("\n"), "sleeps");
    const text = (await run("job orders 7")).join("\n");
    assert.match(text, /^state \| delayed: blocked$/m);
    assert.match(text, /^reason \| job.step\("charge"\) has run, but has no stored result/m);
    assert.match(text, /^remedy \| Deploy corrected code/m);
    assert.not.match(text, /^cause/m);
    assert.match((await buttonsOf(client, "job orders 7"))["Retry"] ?? "", "has no stored result runs again");
    assert.match((await buttonsOf(client, "queues"))["Retry all"] ?? "", "There are 2 now.");
    assert.match((await buttonsOf(client, "queues"))["Empty"] ?? "", "jobs that have started steps");
    assert.equal(await run("drain-queue orders waiting delayed waiting-children"), [
      "removed 0 jobs of orders, and left 3. The next job of a schedule stays, and so do jobs that have started steps, and their children",
    ]);
    assert.equal(await complete("retry-job orders "), ["7 ", "8 "]);
    result = "paid";
    assert.equal(await run("retry-job orders 7"), ["retried job 7 of orders"]);
    assert.is(await orders.result("7"), "paid");
    assert.equal(await run("retry-jobs orders"), ["retried 1 job of orders"]);
    assert.is(await orders.result("8"), "paid");
  }));

test("job and its buttons say whether the steps of a job can be undone, are being undone, or are undone", () =>
  withRepl(async ({ client, run }) => {
    const orders = client.queue("orders");
    let isBankDown = true;
    const undo = async (): Promise<void> => {
      await sleep(5_000);
      if (isBankDown) throw new UnrecoverableError("503");
    };
    await using _worker = orders.work(
      async (job) => {
        await job.step("charge", () => {}, { undo });
        await job.receive("approval");
      },
      { onError() {} },
    );
    const stateAfter = async (ms: number) => {
      await sleep(ms);
      return (await run("job orders 7")).find((line) => line.startsWith("state"));
    };
    const buttons = () => buttonsOf(client, "job orders 7");
    await orders.push("", { id: "7" });
    assert.is(await stateAfter(1_000), "state | delayed");
    assert.match((await buttons())["Cancel job"] ?? "", "A worker undoes its steps");
    assert.match((await buttons())["Remove"] ?? "", "Its steps are not undone");
    assert.equal(await run("cancel-job orders 7"), ["cancelled job 7 of orders. It fails when its steps are undone"]);
    assert.is(await stateAfter(1_000), "state | active: is being undone, and then fails");
    assert.equal(await buttons(), {});
    assert.match((await run("cancel-job orders 7"))[0] ?? "", 'Job "7" is being undone.');
    assert.is(await stateAfter(5_000), "state | failed: some of its steps are not undone");
    assert.match((await buttons())["Retry"] ?? "", "Only its failed undos run again");
    isBankDown = false;
    await run("retry-job orders 7");
    assert.is(await stateAfter(6_000), "state | failed: its steps are undone");
    assert.match(
      timelineOf(await run("job orders 7")).at(-1) ?? "",
      /^3 \| undo \| charge \| completed \| 1\d s \| 2 \| 503$/,
    );
    assert.equal(Object.keys(await buttons()), ["Remove"]);
    assert.match((await run("retry-job orders 7"))[0] ?? "", 'Job "7" is undone.');
  }));

test("the names and errors of steps never control the terminal", () =>
  withRepl(async ({ client, run }) => {
    const orders = client.queue("orders");
    await using _worker = orders.work(async (job) => {
      await job.step(ESCAPES, () => Promise.reject(new UnrecoverableError(ESCAPES))).catch(() => {});
      await job.receive(ESCAPES);
    });
    await orders.push("", { id: "7" });
    await sleep(1_000);
    const text = [await run(`send-message orders 7 'a${ESCAPES}' true`), await run("job orders 7")].flat().join(" ");
    assert.is(text.split(ESCAPED).length - 1, 7, text);
    assert.not.match(text, /[\p{Cc}\u202e]/u);
  }));

test.run();
