/** The overview of the live page, in a browser. */

// @alone @node-only

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { PassThrough } from "node:stream";
import type { Page } from "playwright-core";
import * as assert from "uvu/assert";
import { type Client, join } from "../../src/index.ts";
import { serveLivePage } from "../../src/tools/cli/page/server.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { suite } from "../support/suite.ts";

const test = suite("end-to-end: overview of the live page");
const NAME = "the page of a one-host program opens with its failing jobs, retries and cancels jobs, and shows streams";

const heading = (page: Page, name: RegExp | string) => page.getByRole("heading", { level: 1, name }).waitFor();

async function withProgram(body: (page: Page, client: Client, url: string) => Promise<void>): Promise<void> {
  const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  const node = await join({ oneHost: true, dataDir, thread: false });
  const { client } = node;
  const urls = (await client.cluster.members()).map(({ url }) => url);
  const server = await serveLivePage({ client, urls, supervisor: null });
  try {
    await withBrowser(async (browser) => body(await browser.newPage(), client, server.url));
  } finally {
    await server.close();
    await node.close();
    rmSync(dataDir, { recursive: true });
  }
}

async function watchProgram(page: Page, client: Client, url: string): Promise<void> {
  const confirm = async (name: string): Promise<void> => {
    await page.getByRole("button", { name }).click();
    await page.getByRole("dialog").getByRole("button", { name }).click();
  };
  await using _lock = await client.lock("invoices");
  await page.goto(url);
  await heading(page, "Healthy.");
  await page.getByText("No queue has jobs or workers.").waitFor();
  await page.getByRole("region", { name: "Processes" }).getByRole("row", { name: "runs the node" }).waitFor();
  await page.getByRole("region", { name: "Locks" }).getByRole("link", { name: "invoices" }).waitFor();
  assert.is(await page.locator("#ring").isVisible(), false);

  const mails = client.queue<number>("<b>mails</b>", { defaultJobOptions: { attempts: 1, removeOnComplete: true } });
  let isDown = true;
  const send = ({ data }: { data: number }): void => {
    if (isDown && data % 4 === 0) throw new Error("<i>status 503</i>");
  };
  await using _sender = mails.work(send, { concurrency: 10, onError() {} });
  await mails.pushBulk(Array.from({ length: 40 }, (_, data) => ({ data })));
  const row = page.getByRole("listitem", { name: "<b>mails</b>" });
  await row.getByRole("img", { name: "Jobs in the last 5 minutes: 30 completed, 10 failed" }).waitFor();
  await heading(page, /^25\s% of the jobs in <b>mails<\/b> have failed\.$/);
  assert.is(await row.locator("b, i").count(), 0);
  await page.getByRole("link", { name: "Show the failed jobs" }).click();
  await page.getByRole("row", { name: "error <i>status 503</i>" }).first().waitFor();
  await page.goBack();
  isDown = false;
  await confirm("Retry failed");
  await row.getByRole("img", { name: "40 completed, 10 failed" }).waitFor();

  const reports = client.queue("reports");
  await reports.pushBulk(["hangs", "next"].map((id) => ({ id, data: null })));
  const hang = (signal: AbortSignal) => new Promise((_, reject) => signal.addEventListener("abort", reject));
  await using _reporter = reports.work(({ id, signal }) => (id === "hangs" ? hang(signal) : null), { onError() {} });
  await page.setViewportSize({ width: 375, height: 800 });
  const ofReports = page.getByRole("listitem", { name: "reports" });
  await ofReports.getByText(/longest wait\s*(< )?\d/).waitFor();
  assert.is(await page.evaluate("document.documentElement.scrollWidth"), 375, "the page fits a narrow screen");
  await ofReports.locator("dl > div", { hasText: "active" }).getByRole("link").click();
  await confirm("Cancel job");
  await Promise.allSettled(["hangs", "next"].map((id) => reports.result(id)));
  assert.is((await reports.getJob("hangs"))?.failureCause, "cancelled");

  const agents = client.queue("agents");
  const model = new PassThrough({ objectMode: true });
  await using _agent = agents.work((job) => job.stream("answer", model));
  await page.goto(`${page.url().split("#")[0]}#job/agents/${await agents.push(null)}`);
  const streams = page.locator("#tables section", { has: page.getByRole("heading", { name: "Streams" }) });
  model.write("<b>Hello");
  await streams.filter({ hasText: /answer \(not done\)\s*<b>Hello/ }).waitFor();
  model.end(", \u202eworld");
  await streams.filter({ hasText: /answer \(done\)\s*<b>Hello, \\u202eworld/ }).waitFor();

  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await page.locator("#ring").waitFor();
}

if (NO_BROWSER === null) test.slow(NAME, () => withProgram(watchProgram), { timeoutMs: 180_000 });
else test.skipSlow(NAME, NO_BROWSER);

test.run();
