/** The example scripts/examples/jobs, in real processes. test/deployments/jobs.test.ts has more faults. */

// @full-tier @deno-in-full @bun-in-full

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { command, POLL_MS, Running } from "../../end-to-end/cluster.ts";
import { NO_BROWSER, withBrowser } from "../../support/browser.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { EXAMPLE, type Instance, originOf } from "./application.ts";
import { textOf } from "./renderer.ts";
import { Scene } from "./scene.ts";

const test = suite("examples: jobs");
const SETTINGS = { electionTimeoutMinMs: 1_000, electionTimeoutMaxMs: 1_500 };

test.slow("one command starts it; it rejects bad requests and unknown ids, and ends at SIGINT", async () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-jobs-"));
  const [port = 0] = await freePorts(1);
  const main = new Running(...command(path.join(EXAMPLE, "main.mjs")), { PORT: String(port) }, folder);
  afterTest(() => void main.kill("SIGKILL").then(() => rmSync(folder, { recursive: true })));
  await main.text(/http:/);
  const get = (url: string | null): Promise<Response> => fetch(`http://127.0.0.1:${port}${url}`);
  const post = (body: string, headers = {}): Promise<Response> =>
    fetch(`http://127.0.0.1:${port}/jobs`, {
      method: "POST",
      headers: { "content-type": "application/json", ...headers },
      body,
    });
  const json = (fields = {}): string =>
    JSON.stringify({ tenant: "Acme", name: "report", title: "Sales", pages: 1, ...fields });

  const invalid = [
    "",
    "{",
    "null",
    json({ name: "constructor" }),
    json({ title: "" }),
    json({ pages: 101 }),
    json({ tenant: "" }),
  ];
  for (const body of invalid) assert.is((await post(body)).status, 400, body);
  assert.is((await post(json(), { "idempotency-key": "k".repeat(2_000) })).status, 400);
  assert.is((await post(json(), { "content-type": "application/xml" })).status, 415);
  for (const id of ["unknown", "", "%00", "__proto__"]) assert.is((await get(`/jobs/${id}`)).status, 404, id);

  const accepted = await post(json());
  assert.is(accepted.status, 202);
  const read = async () => (await get(accepted.headers.get("location"))).json() as Promise<{ state: string }>;
  while ((await read()).state !== "completed") await sleep(POLL_MS);
  assert.equal(await read(), { title: "Sales", state: "completed", progress: 100, result: ["Sales, page 1"] });
  await main.kill("SIGINT");
  assert.equal(await main.exited, { code: 0, signal: null }, main.errors);
});

/** Creates a report in a browser, whose progress stops at 25 %, and after the step at 50 %. */
async function watchProgress(browser: Browser, { application, renderer }: Scene, step: () => Promise<void>) {
  const page = await browser.newPage();
  await page.goto(originOf(application.all("web")[0] as Instance));
  const holdPage = (number: number) => renderer.hold(({ title, page }) => title === "Sales" && page === number);
  const [second, third] = [holdPage(2), holdPage(3)];
  await page.getByLabel("Pages").fill("4");
  await page.getByRole("button", { name: "Create a report" }).first().click();
  const see = (progress: number, hasText: string): Promise<void> =>
    page.locator(`li:has(progress[value="${progress}"])`, { hasText }).waitFor();
  await see(25, "active");
  await step();
  (await second).release();
  await see(50, "active");
  (await third).release();
  await see(100, "completed: 4 pages");
  assert.is(renderer.runs.get("Sales")?.length, 1);
  await page.close();
}

test
  .skipIf(NO_BROWSER)
  .slow(
    "all jobs complete through kills, pauses, a deployment and its rollback, and a browser shows their progress",
    () =>
      withBrowser(async (browser) => {
        const summary = await Scene.run({ nodes: 3, workers: 2, settings: SETTINGS }, async (scene) => {
          await scene.endLeader("SIGKILL");
          await scene.pauseLeader();
          // The jobs of these two return after `visibilityTimeoutMs`. The other steps use that time.
          const [one, other] = scene.application.all("worker") as [Instance, Instance];
          const paused = await scene.pauseWorker(one);
          const killed = await scene.killWorker(other);

          await watchProgress(browser, scene, () => scene.deployWeb(2));
          await scene.deployWorkers();
          await scene.deployWeb(1);
          await scene.deployWorkers();

          for (const { title } of [paused, killed]) {
            await scene.load.untilCompleted((job) => job.title === title);
            assert.is(scene.renderer.runs.get(title)?.length, 2);
          }
          await paused.resume();
        });
        test.note([summary]);
      }),
  );

async function watchTenants(browser: Browser, scene: Scene): Promise<void> {
  const { application, renderer } = scene;
  const page = await browser.newPage();
  await page.goto(originOf(application.all("web")[0] as Instance));
  await page.getByLabel("Pages").fill("1");
  const create = async (tenant: string, button: string, title: string): Promise<void> => {
    await page.getByLabel("Title").fill(title);
    await page.getByRole("region", { name: tenant }).getByRole("button", { name: button }).click();
  };
  const see = (rows: string, hasText: string | RegExp, count = 1): Promise<void> =>
    page
      .locator(rows, { hasText })
      .nth(count - 1)
      .waitFor();
  const [ofAcme, ofGlobex] = ["Acme", "Globex"].map((tenant) => `[aria-label=${tenant}] > ul > li`) as [string, string];
  const seeFlood = async (): Promise<void> => {
    await see(ofAcme, "Flood active", 5);
    await see(ofAcme, "Flood waiting", 25);
  };

  // These are more jobs than all workers can run at once, and none of them ends.
  const endFlood = renderer.block("Flood");
  await create("Acme", "30 reports", "Flood");
  await seeFlood();
  await create("Globex", "a report", "Urgent");
  await see(ofGlobex, "Urgent completed");

  const endChapter = renderer.block("Year 2");
  await create("Globex", "a book", "Year");
  await see(ofGlobex, /Year waiting-children\s*Year 1 completed: 1 pages\s*Year 2 active\s*Year 3 completed/);

  const killed = application.all("worker");
  for (const worker of killed) await scene.killWorker(worker);
  await scene.endLeader("SIGKILL");
  endChapter();
  await see(ofGlobex, "Year completed: 3 pages");
  await seeFlood();
  endFlood();
  await see(ofAcme, "Flood completed", 30);

  const runs = [1, 2, 3].map((chapter) => renderer.runs.get(`Year ${chapter}`) ?? []);
  assert.equal([runs[0]?.length, runs[2]?.length], [1, 1], "completed children are not repeated");
  assert.not(
    killed.some(({ name }) => name === runs[1]?.at(-1)),
    "a new worker has run the other child",
  );
  const href = await page.getByRole("link", { name: "Year", exact: true }).getAttribute("href");
  const response = await page.request.get(new URL(String(href), page.url()).href);
  const pages = runs.map((workers, i) => textOf({ title: `Year ${i + 1}`, page: 1, worker: workers.at(-1) ?? "" }));
  assert.equal((await response.json()).result, pages);
}

test
  .skipIf(NO_BROWSER)
  .slow(
    "a tenant's report and flow complete while another tenant floods the queue, through kills of all workers and the leader",
    () =>
      withBrowser(async (browser) => {
        test.note([
          await Scene.run({ nodes: 3, workers: 2, settings: SETTINGS }, (scene) => watchTenants(browser, scene)),
        ]);
      }),
  );

test.run();
