/** The data and the actions of the live page, in a browser and with real processes. */

// @full-tier @alone

import type { Browser, Page } from "playwright-core";
import * as assert from "uvu/assert";
import { createSecret } from "../../src/index.ts";
import type { PageAction } from "../../src/live-page/protocol.ts";
import type { SecretGrant } from "../../src/security/rights.ts";
import { deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { suite } from "../support/suite.ts";
import { Cluster, LONG_TIMEOUTS, Running, scriptCommand, withCluster } from "./cluster.ts";

const test = suite("end-to-end: actions of the live page");
const TIME_LIMIT = { timeoutMs: 90_000 };

const inBrowser = (name: string, body: (browser: Browser) => Promise<void>): void => {
  if (NO_BROWSER === null) test.slow(name, () => withBrowser(body), TIME_LIMIT);
  else test.skipSlow(name, NO_BROWSER);
};

const PAGE_URL = /http:\/\/127\.0\.0\.1:\d+(\/[\w-]+)?\/ui/;

/** Runs a command that serves the page, and ends it afterwards. */
async function withPage(
  args: readonly string[],
  env: Readonly<Record<string, string>>,
  body: (url: string, process: Running) => Promise<void>,
): Promise<void> {
  const [runtime, script] = scriptCommand("conclave.ts");
  const running = new Running(runtime, [...script, ...args], env);
  try {
    await running.text(PAGE_URL);
    await body(PAGE_URL.exec(running.output)?.[0] ?? "", running);
  } finally {
    await running.kill("SIGTERM");
  }
}

/** Sends an action as the page itself does. */
async function act(url: string, action: PageAction): Promise<string> {
  const { origin } = new URL(url);
  const response = await fetch(`${url}/actions`, { method: "POST", headers: { origin }, body: JSON.stringify(action) });
  return `${response.status} ${await response.text()}`;
}

const heading = (page: Page, name: RegExp | string) => page.getByRole("heading", { level: 1, name }).waitFor();

/** Runs a cluster with a secret. This process, and those that it starts, have it. */
async function withSecret(body: (cluster: Cluster, secretFor: (grant: SecretGrant) => string) => Promise<void>) {
  const secret = createSecret();
  process.env["CONCLAVE_SECRET"] = secret;
  try {
    await withCluster(3, (cluster) => body(cluster, (grant) => deriveSecret(parseSecret(secret), grant)));
  } finally {
    delete process.env["CONCLAVE_SECRET"];
  }
}

inBrowser("the page shows changed keys and held locks, and removes a member after a confirmation", (browser) =>
  withSecret(async (cluster) => {
    const client = await cluster.client();
    await client.put("orders/1", "open");
    const lock = await client.lock("invoices");
    await withPage(["ui", "--config", cluster.configFile], {}, async (url) => {
      const page = await browser.newPage();
      await page.goto(`${url}#data`);
      await page.getByRole("row", { name: "orders/1 open" }).waitFor();
      await client.put("orders/1", "<b>paid</b>");
      await page.getByRole("row", { name: "orders/1 <b>paid</b>" }).waitFor();
      await page.getByLabel("Last changes").getByText("orders/1 = <b>paid</b>").waitFor();
      await page.getByRole("link", { name: "Locks" }).click();
      await page.getByRole("link", { name: "invoices" }).click();
      await page
        .getByRole("row", { name: new RegExp(`^holds .*pid ${process.pid}, .* ${lock.fencingToken}$`) })
        .waitFor();

      await page.getByRole("link", { name: "Members" }).click();
      const remove = page.getByRole("button", { name: "Remove: n3" });
      await remove.click();
      const dialog = page.getByRole("dialog", { name: "Remove n3?" });
      await dialog.getByText("2 voters remain, and none of them may fail.").waitFor();
      await dialog.getByRole("button", { name: "Cancel" }).click();
      assert.is((await client.cluster.members()).length, 3);
      await remove.click();
      await dialog.getByRole("button", { name: "Remove" }).click();
      await dialog.waitFor({ state: "hidden" });
      assert.equal(
        (await client.cluster.members()).map(({ id }) => id),
        ["n1", "n2"],
      );
      await remove.waitFor({ state: "detached" });
    });
  }),
);

inBrowser("a visitor whose secret may only read sees the data, and can't act", (browser) =>
  withSecret(async (cluster, secretFor) => {
    const client = await cluster.client();
    await client.put("public/1", "shown");
    const secret = secretFor({ right: "read", allow: "all" });
    await withPage(["ui", "--config", cluster.configFile], { CONCLAVE_SECRET: secret }, async (url) => {
      const page = await browser.newPage();
      await page.goto(`${url}#data`);
      await page.getByRole("row", { name: "public/1 shown" }).waitFor();
      await heading(page, "This page shows only data.");
      assert.is(await page.getByRole("link", { name: "Members" }).count(), 0);
      assert.match(await (await fetch(`${url}/recording?after=0`)).text(), /requires the right "admin"/);
      assert.match(await act(url, { type: "remove", id: "n3" }), /^502 .*requires the right "admin"/);
      assert.is((await client.cluster.members()).length, 3);
    });
  }),
);

inBrowser("an operator with the secret of a client finds, retries and removes jobs, and pauses a queue", (browser) =>
  withSecret(async (cluster, secretFor) => {
    const mails = (await cluster.client()).queue("--mails/a@b");
    for (const id of ["<i>1</i>", "2"]) {
      await mails.push({ to: id }, { id, attempts: 1 });
      await (await mails.take()).nack({ reason: "no mailbox" });
    }
    const secret = secretFor({ right: "write", allow: "all" });
    await withPage(["ui", "--config", cluster.configFile], { CONCLAVE_SECRET: secret }, async (url) => {
      const page = await browser.newPage();
      const button = (name: string) => page.locator("#tables").getByRole("button", { name, exact: true });
      const press = async (name: string, response: string): Promise<void> => {
        await button(name).first().click();
        await page.getByRole("dialog").getByRole("button", { name }).click();
        await page.getByRole("status").getByText(response).waitFor();
      };
      await page.goto(`${url}#queues`);
      await page.getByRole("link", { name: "--mails/a@b" }).click();
      await page.getByLabel("Id or name of a job").fill("2");
      await page.keyboard.press("Enter");
      await page.getByRole("link", { name: "<i>1</i>" }).waitFor({ state: "detached" });
      const pause = await button("Pause").elementHandle();
      await press("Retry", "retried job 2");
      await button("Empty").waitFor(); // It appears where "Pause" was, because a job waits now.
      assert.is(await pause?.textContent(), "Pause", "a button does not turn into another one");
      await press("Pause", "paused --mails/a@b");
      await page.goBack();
      await page.getByRole("link", { name: "<i>1</i>" }).click();
      await page.getByRole("row", { name: /^reason no mailbox/i }).waitFor();
      await press("Remove", "removed job <i>1</i>");
      const { waiting, failed } = await mails.getJobCounts();
      assert.equal([waiting, failed, (await mails.status()).isPaused], [1, 0, true]);
    });
  }),
);

inBrowser("an operator sees why the jobs of a group wait, a flow and a stack, and empties the group", (browser) =>
  withSecret(async (cluster) => {
    const mails = (await cluster.client()).queue("mails");
    const group = "--<b>big</b>";
    await mails.setGroupLimits(group, { concurrency: 0 });
    await mails.schedule("<b>news</b>", "", { cron: "0 9 1 1 *" });
    await mails.push("", { id: "other", delayMs: 3_600_000 });
    const children = [
      { id: "<b>held</b>", data: "", group },
      { id: "broken", data: "", attempts: 1, optional: true },
    ];
    await mails.push("", { id: "letter", children });
    const worker = mails.work(() => Promise.reject(new Error("<b>full</b>")), { onError() {} });
    await mails.result("broken").catch(() => worker.close());
    await withPage(["ui", "--config", cluster.configFile], {}, async (url) => {
      const page = await browser.newPage();
      const open = (name: string) => page.locator("#tables").getByRole("link", { name }).first().click();
      const see = (name: string | RegExp) => page.getByRole("row", { name }).waitFor();
      await page.goto(url);
      await heading(page, "of the jobs in mails have failed.");
      assert.ok(await page.locator("#ring").isVisible(), "a cluster of several nodes opens with the ring");
      await page.goto(`${url}#schedules/mails`);
      await see("<b>news</b> 0 9 1 1 * (UTC)");
      await page.goto(`${url}#groups/mails`);
      await see(`${group} 0 1 0 0 at a time its concurrency`);
      await open(group);
      await see(/^<b>held<\/b> .* its group is at its concurrency limit/);
      await open("<b>held</b>");
      await open("child of job letter");
      await see("letter mails waiting-children");
      await page.locator('th:has([data-branch="├"])', { hasText: "<b>held</b> (this job)" }).waitFor();
      await open("broken");
      assert.match(String(await page.locator("#tables code").textContent()), /^Error: <b>full<\/b>\n +at /);
      assert.is(await page.locator("#tables b").count(), 0);

      await page.goto(`${url}#groups/mails`);
      await page.getByRole("button", { name: "Empty group" }).click();
      const dialog = page.getByRole("dialog", { name: `Empty the group ${group} of mails?` });
      await dialog.getByText("There are 1 now.").waitFor();
      assert.is((await mails.getJobCounts()).waiting, 1);
      await dialog.getByRole("button", { name: "Empty group" }).click();
      await page.getByText("removed 1 job of the group").waitFor();
      const { waiting, delayed, failed } = await mails.getJobCounts();
      assert.equal([waiting, delayed, failed], [0, 1, 2]);
    });
  }),
);

inBrowser("an operator sees the steps of a job and the message that it needs, but not their values", (browser) =>
  withSecret(async (cluster, secretFor) => {
    const orders = (await cluster.client()).queue("orders");
    await using _worker = orders.work(async (job) => {
      await Promise.all(Array.from({ length: 60 }, (_, i) => job.step(`<b>part ${i + 1}</b>`, () => "private")));
      await job.receive("<b>approval</b>");
    });
    await orders.push("", { id: "order-7" });
    const secret = secretFor({ right: "read", allow: "all" });
    await withPage(["ui", "--config", cluster.configFile], { CONCLAVE_SECRET: secret }, async (url) => {
      const page = await browser.newPage();
      const see = (name: string | RegExp) => page.getByRole("row", { name }).waitFor();
      await page.goto(`${url}#jobs/orders`);
      await see(/^order-7 .* never it needs a message/);
      await page.getByRole("link", { name: "order-7" }).click();
      await see('it needs the message "<b>approval</b>", and waits without a timeout');
      await orders.send("order-7", "<b>approval</b>", "private");
      await see("receive <b>approval</b> completed");
      await page.getByRole("link", { name: "12 more" }).click();
      await see(/^1 step <b>part \d+<\/b> completed/);
      assert.is(await page.locator("#tables b").count(), 0);
      assert.not.match(String(await page.locator("#tables").textContent()), "private");
    });
  }),
);

inBrowser("the headline leads an operator to a blocked job, which the operator retries", (browser) =>
  withSecret(async (cluster) => {
    const orders = (await cluster.client()).queue("orders");
    await orders.push("", { id: "order-7" });
    const { promise: blocked, resolve: onError } = Promise.withResolvers<unknown>();
    const faulty = orders.work((job) => job.step("charge", () => () => {}), { onError });
    await blocked;
    await faulty.close();
    await orders.changeDelay("order-7", { delayMs: 3_600_000 }); // The back-off must not end during the test.
    await withPage(["ui", "--config", cluster.configFile], {}, async (url) => {
      const page = await browser.newPage();
      await page.goto(url);
      await heading(page, "1 job in orders is blocked.");
      await page.getByRole("link", { name: "Show the blocked jobs" }).click();
      await page.getByRole("link", { name: "order-7" }).click();
      await page.getByRole("row", { name: /^remedy Deploy corrected code/i }).waitFor();
      await page.locator("#tables").getByRole("button", { name: "Retry" }).click();
      await page.getByRole("dialog").getByRole("button", { name: "Retry" }).click();
      await page.getByText("retried job order-7").waitFor();
      await using _worker = orders.work((job) => job.step("charge", () => "paid"));
      assert.is(await orders.result("order-7"), "paid");
      await heading(page, /^Healthy/);
    });
  }),
);

inBrowser("the page of conclave start isolates a leader, and connects it again", async (browser) => {
  const cluster = await Cluster.prepare(3, LONG_TIMEOUTS);
  const args = ["start", "--no-repl", "--config", cluster.configFile, "--data-dir", cluster.dataDir];
  try {
    await withPage(args, {}, async (url, start) => {
      const page = await browser.newPage();
      await page.goto(`${url}#members`);
      await heading(page, /^Healthy/);
      const client = await cluster.client();
      await client.put("greeting", "hello");
      const isolated = client.leader?.id ?? "";
      await page.getByRole("button", { name: `Isolate: ${isolated}` }).click();
      await page.getByRole("dialog").getByText("The others elect a new leader.").waitFor();
      await page.getByRole("button", { name: "Isolate", exact: true }).click();
      await start.text(new RegExp(`${isolated} .*stepped down as leader`));
      await client.put("greeting", "hello again");
      assert.is.not(client.leader?.id, isolated);
      assert.is(await act(url, { type: "reconnect", id: isolated }), "200 ");
      await start.text(new RegExp(`${isolated} .*following n`));
      assert.is(await act(url, { type: "kill", id: isolated }), "200 ");
      await heading(page, `It works, but ${isolated} is down.`);
      await page.getByText(`restart ${isolated}`, { exact: true }).waitFor();
      await page.getByRole("button", { name: `Restart: ${isolated}` }).waitFor();
    });
  } finally {
    await cluster.stop();
  }
});

test.run();
