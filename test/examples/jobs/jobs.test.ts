/** The example scripts/examples/jobs, in real processes. test/deployments/jobs.test.ts has more faults. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import * as assert from "uvu/assert";
import { freePorts } from "../../../src/tools/cli/processes/ports.ts";
import { command, POLL_MS, Running } from "../../end-to-end/cluster.ts";
import { NO_BROWSER, withBrowser } from "../../support/browser.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { EXAMPLE, type Instance, originOf } from "./application.ts";
import { Scene } from "./scene.ts";

const test = suite("examples: jobs");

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
  const json = (fields = {}): string => JSON.stringify({ name: "report", title: "Sales", pages: 1, ...fields });

  const invalid = ["", "{", "null", json({ name: "constructor" }), json({ title: "" }), json({ pages: 101 })];
  for (const body of invalid) assert.is((await post(body)).status, 400, body);
  assert.is((await post(json(), { "idempotency-key": "k".repeat(2_000) })).status, 400);
  assert.is((await post(json(), { "content-type": "application/xml" })).status, 415);
  for (const id of ["unknown", "", "%00", "__proto__"]) assert.is((await get(`/jobs/${id}`)).status, 404, id);

  const accepted = await post(json());
  assert.is(accepted.status, 202);
  const read = async () => (await get(accepted.headers.get("location"))).json() as Promise<{ state: string }>;
  while ((await read()).state !== "completed") await sleep(POLL_MS);
  assert.equal(await read(), { state: "completed", progress: 100, result: ["Sales, page 1"] });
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
  await page.getByRole("button").click();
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
        const settings = { electionTimeoutMinMs: 1_000, electionTimeoutMaxMs: 1_500 };
        const summary = await Scene.run({ nodes: 3, workers: 2, settings }, async (scene) => {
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

test.run();
