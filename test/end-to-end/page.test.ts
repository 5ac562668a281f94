/** The live page of real nodes, in a browser. */

// @alone @other-packages

import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import type { Browser, Page } from "playwright-core";
import * as assert from "uvu/assert";
import { serveLivePage } from "../../src/tools/cli/page/server.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { suite } from "../support/suite.ts";
import { type Cluster, LONG_TIMEOUTS, leaderOf, withCluster } from "./cluster.ts";

const test = suite("end-to-end: live page");

const heading = (page: Page, name: RegExp | string) => page.getByRole("heading", { level: 1, name }).waitFor();

type Body = (browser: Browser, cluster: Cluster, url: string) => Promise<void>;

async function withPage(cluster: Cluster, body: Body): Promise<void> {
  const client = await cluster.client();
  const server = await serveLivePage({ client, urls: [...cluster.urls.values()], supervisor: null });
  await withBrowser((browser) => body(browser, cluster, server.url)).finally(server.close);
}

const inBrowser = (name: string, body: Body): void => {
  // A browser that starts can delay the heartbeats of the leader.
  const run = () => withCluster(3, (cluster) => withPage(cluster, body), LONG_TIMEOUTS);
  if (NO_BROWSER === null) test.slow(name, run, { timeoutMs: 90_000 });
  else test.skipSlow(name, NO_BROWSER);
};

inBrowser(
  "the page shows and explains the election after a leader was killed, and the time before",
  async (browser, cluster, url) => {
    const client = await cluster.client();
    await client.put("greeting", "hello");
    const killed = await leaderOf(client);
    const page = await browser.newPage();
    await page.goto(url);
    await heading(page, `Healthy. ${killed} leads.`);

    await cluster.node(killed).kill("SIGKILL");
    // The election is shown slowly, step by step.
    for (const step of ["Vote", /Majority|Log continues/])
      await page.locator("#steps [aria-current=step]", { hasText: step }).waitFor();
    await page.getByRole("button", { name: "Vote", exact: true }).click();
    await page.locator("#steps [aria-current=step]", { hasText: "Vote" }).waitFor();
    await page.getByRole("button", { name: "Back to live" }).click();
    await heading(page, `It works, but ${killed} is down.`);
    const next = await leaderOf(client, (id) => id !== killed);
    await page.getByText(`${next} leads term`).first().waitFor();

    await page.keyboard.press("[");
    await page.getByText(/^Right now: It works/).waitFor();
    const plot = page.locator("#plot");
    while (!/Healthy/.test((await plot.getAttribute("aria-valuetext")) ?? "")) {
      const before = await plot.getAttribute("aria-valuenow");
      await page.keyboard.press("[");
      // The page shows the moment with its next frame.
      await page.locator(`#plot:not([aria-valuenow="${before}"])`).waitFor();
    }
    await heading(page, `Healthy. ${killed} leads.`);

    // The address shows the same moment to a colleague.
    const other = await browser.newPage();
    await other.goto(page.url());
    await other.getByText(/^Right now: It works/).waitFor();
  },
);

const AXE = readFileSync(fileURLToPath(import.meta.resolve("axe-core/axe.min.js")), "utf8");

inBrowser("the page is accessible in light and dark, on a phone, and without motion", async (browser, cluster, url) => {
  const client = await cluster.client();
  await client.put("greeting", "hello");
  const phone = { width: 390, height: 844 };
  for (const [colorScheme, viewport] of [
    ["light", null],
    ["dark", phone],
  ] as const) {
    const page = await browser.newPage({
      colorScheme,
      reducedMotion: "reduce",
      ...(viewport === null ? {} : { viewport }),
    });
    await page.goto(url);
    await heading(page, /^Healthy/);
    for (const view of ["Cluster", "Members"]) {
      await page.getByRole("link", { name: view, exact: true }).click();
      await page.evaluate(AXE);
      const { violations } = await page.evaluate<{ violations: { id: string; nodes: { html: string }[] }[] }>(
        "axe.run()",
      );
      assert.equal(
        violations.map(({ id, nodes }) => [id, nodes.map(({ html }) => html)]),
        [],
        `${colorScheme} ${view}`,
      );
      const overflow = await page.evaluate<number>("document.documentElement.scrollWidth - innerWidth");
      assert.ok(overflow <= 0, `${view} is ${overflow} pixels too wide`);
    }
    await page.close();
  }
});

test.run();
