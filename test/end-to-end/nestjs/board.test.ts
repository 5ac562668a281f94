/** bull-board in an application of NestJS, in a browser. */

// @full-tier @node-only @alone @other-packages

import type { Page } from "playwright-core";
import * as assert from "uvu/assert";
import { connect } from "../../../src/index.ts";
import { NO_BROWSER, withBrowser } from "../../support/browser.ts";
import { suite } from "../../support/suite.ts";
import type { Program } from "../program.ts";
import { errorsOf, openQueue, withShops } from "./shop.ts";

const test = suite("end-to-end: bull-board");

const HOUR_MS = 3_600_000;

/** The buttons of a job in each state, in their order. */
const JOB_BUTTONS = {
  failed: ["retry", "duplicate", "update", "clean"],
  delayed: ["promote", "reschedule", "duplicate", "update", "clean"],
  prioritized: ["prioritize", "duplicate", "update", "clean"],
  "waiting-children": ["remove children", "duplicate", "update", "clean"],
};

class Board {
  readonly page: Page;
  /** The failed requests, and the errors of the page's scripts. */
  readonly problems: string[] = [];
  readonly #url: string;

  constructor(page: Page, url: string) {
    this.page = page;
    this.#url = url;
    page.on("pageerror", ({ message }) => this.problems.push(message));
    page.on("response", (response) => {
      if (response.status() >= 400) this.problems.push(`${response.status()} ${response.url()}`);
    });
  }

  async open(path: string): Promise<void> {
    await this.page.goto(`${this.#url}/queues/${path}`);
  }

  see(text: string | RegExp): Promise<void> {
    return this.page.getByText(text).filter({ visible: true }).first().waitFor();
  }

  click(role: "button" | "link" | "tab", name: string | RegExp): Promise<void> {
    return this.page.getByRole(role, { name, exact: true }).first().click();
  }

  /** Clicks a button of the open dialog, and waits for the response. */
  async submit(name: string): Promise<void> {
    const responded = this.page.waitForResponse((response) => response.request().method() !== "GET");
    const dialog = this.page.locator("[role=dialog], [role=alertdialog]");
    const [response] = await Promise.all([responded, dialog.getByRole("button", { name, exact: true }).click()]);
    assert.ok(response.ok(), `${response.url()}: ${response.ok() || (await response.text())}`);
  }

  async chooseInMenu(queue: string, name: string): Promise<void> {
    await this.open(`queue/${queue}`);
    await this.page.locator("main button[aria-haspopup=menu]").first().click();
    await this.page.getByRole("menuitem", { name, exact: true }).click();
  }

  /** Clicks a button of the first job in a list. */
  async chooseForJob(queue: string, state: keyof typeof JOB_BUTTONS, button: string): Promise<void> {
    await this.open(`queue/${queue}?status=${state}`);
    await this.page.locator("[class*=jobActions] button").nth(JOB_BUTTONS[state].indexOf(button)).click();
  }

  /** Replaces the text in the first editor of a dialog. */
  async enterJson(value: object): Promise<void> {
    await this.page.locator("[role=dialog] .cm-content").first().fill(JSON.stringify(value));
  }
}

interface Scene {
  readonly board: Board;
  readonly shop: Program;
  readonly orders: ReturnType<typeof openQueue>;
  /** This queue has no worker. */
  readonly mails: ReturnType<typeof openQueue>;
  untilCompleted(id: string | undefined): Promise<unknown>;
}

function onBoard(name: string, body: (scene: Scene) => Promise<void>): void {
  const run = (): Promise<void> =>
    withShops((start, dataDir) =>
      withBrowser(async (browser) => {
        const shop = await start();
        await using client = await connect({ dataDir });
        const board = new Board(await browser.newPage(), String((await shop.event("ready"))["url"]));
        const untilCompleted: Scene["untilCompleted"] = (id) =>
          shop.line((line) => line.type === "completed" && line["id"] === id);
        const [orders, mails] = [openQueue(client, "orders"), openQueue(client, "mails")];
        await body({ board, shop, orders, mails, untilCompleted });
        assert.equal([...board.problems, ...errorsOf(shop)], []);
      }),
    );
  test.skipIf(NO_BROWSER).slow(name, run, { timeoutMs: 300_000 });
}

onBoard("the board shows queues, jobs, flows, workers, metrics and the cluster", async ({ board, shop, ...scene }) => {
  const { page } = board;
  const failed = await shop.call<string>("add", { price: 5, error: "Card declined" });
  const basket = await shop.call<string>("addFlow", [1, 2]);
  await Promise.all([scene.untilCompleted(basket), shop.event("failed")]);

  await board.open("");
  await board.see("4 Jobs");
  await page.getByRole("listitem").filter({ hasText: "mails" }).getByText("No workers").waitFor();
  assert.is(await page.getByText("No workers").count(), 1);
  await board.click("link", "orders");
  await board.click("link", "COMPLETED 3");
  await board.see("basket");
  await board.see(/^3Completed \(last \d+ min\)$/);

  await board.click("link", "FAILED 1");
  await board.click("link", `#${failed} order`);
  await board.see("by cashier");
  await page.getByRole("progressbar").filter({ hasText: "50%" }).waitFor();
  for (const [tab, text] of [
    ["Error", /Error: Card declined\s+at OrderProcessor.process/],
    ["Data", "price:5"],
    ["Logs", "Charging 5 euros"],
    ["Options", "attempts:0"],
  ] as const) {
    await board.click("tab", tab);
    await page.getByRole("tabpanel", { name: tab }).filter({ hasText: text }).waitFor();
  }

  await board.open(`queue/orders/${basket}`);
  await board.see("returnValue:3");
  await board.see("2 done");
  await page
    .getByLabel(/^item, completed/)
    .nth(1)
    .waitFor();

  await board.open("queue/orders");
  await board.click("button", "Queue info");
  await board.click("button", /^Connected workers/);
  await board.see(new RegExp(`pid\\s${shop.pid}`));
  await board.click("button", "Close");

  await page.locator("header li button").first().click(); // Opens the "Redis details".
  await board.see(/^Conclave \d+\.\d+/);
  await board.see(/^[\d.]+ \w*B \/ [\d.]+ \w*B/);
  assert.not.match(String(await page.getByRole("dialog").textContent()), /NaN|undefined/);
});

onBoard("the board adds, changes, retries, promotes and removes jobs", async ({ board, shop, ...scene }) => {
  const { orders, mails, untilCompleted } = scene;
  await board.chooseInMenu("orders", "Add job");
  await board.enterJson({ price: 5, error: "Card declined" });
  await board.submit("Add");
  const id = String((await shop.event("failed"))["id"]);
  await board.chooseForJob("orders", "failed", "update");
  await board.enterJson({ price: 6 });
  await board.submit("Update");
  await board.chooseForJob("orders", "failed", "retry");
  await board.submit("Confirm");
  await untilCompleted(id);
  assert.is((await orders.getJob(id))?.returnvalue, 6);

  const delayed = await orders.add("order", { price: 1 }, { delay: HOUR_MS });
  await board.chooseForJob("orders", "delayed", "duplicate");
  await board.submit("Duplicate");
  await board.chooseForJob("orders", "delayed", "clean");
  await board.submit("Clean");
  await board.chooseForJob("orders", "delayed", "reschedule");
  await board.submit("Save");
  const [left, ...others] = await orders.getDelayed();
  assert.equal([left?.data, others], [delayed.data, []]);
  await board.chooseForJob("orders", "delayed", "promote");
  await board.submit("Confirm");
  await untilCompleted(left?.id);

  const from = shop.lines.length;
  const declined = await orders.add("order", { price: 1, error: "Card declined" });
  const later = await orders.add("order", { price: 1 }, { delay: HOUR_MS });
  await shop.event("failed", from);
  for (const [state, button, job] of [
    ["failed", "Retry all", declined],
    ["delayed", "Promote all", later],
  ] as const) {
    await board.open(`queue/orders?status=${state}`);
    await board.click("button", button);
    await board.submit("Confirm");
    await untilCompleted(job.id);
  }

  // The board cleans only the jobs that are older than 5 s.
  await mails.add("reminder", {}, { timestamp: Date.now() - HOUR_MS, delay: 2 * HOUR_MS });
  await board.open("queue/mails?status=delayed");
  await board.click("button", "Clean all");
  await board.submit("Clean all");
  assert.equal(await mails.getJobs(), []);

  await mails.add("welcome", {}, { jobId: "urgent", priority: 5 });
  await board.chooseForJob("mails", "prioritized", "prioritize");
  await board.page.getByLabel("Priority", { exact: true }).fill("2");
  await board.submit("Save");
  assert.is((await mails.getJob("urgent"))?.priority, 2);

  await orders.pause();
  const basket = await shop.call<string>("addFlow", [1, 2]);
  await board.chooseForJob("orders", "waiting-children", "remove children");
  await board.submit("Confirm");
  assert.equal(
    (await orders.getJobs(["waiting", "waiting-children"])).map((job) => job.id),
    [basket],
  );
});

onBoard("the board pauses, limits, empties and obliterates queues, and manages schedulers", async (scene) => {
  const { board, shop, orders, mails, untilCompleted } = scene;
  const { page } = board;
  await board.chooseInMenu("orders", "Pause");
  await board.submit("Confirm");
  const id = await shop.call<string>("add", { price: 1 });
  assert.equal([await orders.isPaused(), await orders.getJobState(id)], [true, "waiting"]);
  await board.chooseInMenu("orders", "Resume");
  await board.submit("Confirm");
  await untilCompleted(id);

  await board.chooseInMenu("mails", "Set concurrency");
  await page.getByLabel("Concurrency", { exact: true }).fill("3");
  await board.submit("Save");
  await board.chooseInMenu("mails", "Set rate limit");
  await page.getByLabel("Max jobs").fill("10");
  await page.getByLabel("Duration (ms)").fill("1000");
  await board.submit("Save");
  assert.equal(
    [await mails.getGlobalConcurrency(), await mails.getGlobalRateLimit()],
    [3, { max: 10, duration: 1_000 }],
  );

  await mails.add("welcome", {});
  await mails.add("reminder", {}, { delay: HOUR_MS });
  await board.chooseInMenu("mails", "Empty");
  await board.submit("Empty");
  assert.equal(await mails.getJobCounts("waiting", "delayed"), { waiting: 0, delayed: 1 });
  await mails.pause();
  await board.chooseInMenu("mails", "Obliterate");
  await board.submit("Obliterate");
  assert.equal(await mails.getJobs(), []);

  let from = shop.lines.length;
  await shop.call("schedule", HOUR_MS);
  await shop.event("completed", from);
  await board.open("job-schedulers");
  await page.getByRole("row", { name: /subscription renewal orders every 1h/ }).waitFor();
  from = shop.lines.length;
  await board.click("button", "Run now");
  await board.submit("Confirm");
  await shop.event("completed", from);
  await board.click("button", "Edit schedule");
  await page.getByLabel("Interval (ms)").fill(`${2 * HOUR_MS}`);
  await board.submit("Save");
  await board.see("every 2h");
  await board.click("button", "Remove scheduler");
  await board.submit("Remove scheduler");
  assert.equal([await orders.getJobSchedulers(), await orders.getDelayed()], [[], []]);
});

test.run();
