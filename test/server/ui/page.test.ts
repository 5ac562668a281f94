/** Tests the live page in a browser, with recordings of a small cluster. */

import { gzipSync } from "node:zlib";
import * as assert from "uvu/assert";
import { buildPage } from "../../../src/server/ui/build-page.ts";
import { NO_BROWSER, withBrowser } from "../../support/browser.ts";
import { suite } from "../../support/suite.ts";
import { event, recording, START_MS, state } from "./recordings.ts";

const test = suite("live page");
const PAGE_URL = "http://n2/ui";
const BYTES_MAX = 50_000;

test("the page is one small document that loads nothing else", async () => {
  const page = await buildPage();
  assert.ok(gzipSync(page).length < BYTES_MAX, `${gzipSync(page).length} bytes`);
  assert.not.match(page, /<link rel="stylesheet"|<script[^>]* src=/);
  assert.is(page.match(/<\/script/g)?.length, 1);
});

const inBrowser = (name: string, body: () => Promise<void>): void =>
  NO_BROWSER === null ? test(name, body) : test.skip(name, NO_BROWSER);

inBrowser("the page shows the cluster without the node that is down, and its past", () =>
  withBrowser(async (browser) => {
    const html = await buildPage();
    const page = await browser.newPage();
    const errors: string[] = [];
    page.on("pageerror", ({ message }) => errors.push(message));
    const openedMs = Date.now();
    await page.route("**/*", async (route) => {
      const url = new URL(route.request().url());
      if (url.pathname === "/ui") return route.fulfill({ contentType: "text/html", body: html });
      const id = url.pathname === "/ui/recording" ? "n2" : url.hostname;
      if (id === "n1") return route.abort("connectionrefused");
      const term = { term: 2, leader: "n2", lastTerm: 2 };
      const records = [
        state(0, { role: id === "n2" ? "leader" : "follower", ...term }),
        event(1_000, "link-lost", { peer: "n1", code: 1006, reason: "" }),
        event(1_500, "snapshot-failed", { reason: "<img src=x onerror=alert(1)>" }),
      ];
      const isFirst = url.searchParams.get("after") === "0";
      const nowMs = START_MS + 5_000 + Date.now() - openedMs;
      const body = JSON.stringify(recording(id, isFirst ? records : [], { nowMs, next: 3 }));
      const headers = { "access-control-allow-origin": "*" };
      return route.fulfill({ contentType: "application/json", headers, body });
    });
    await page.goto(PAGE_URL);
    await page.getByRole("heading", { name: "It works, but n1 is down." }).waitFor();
    await page.getByText("<img src=x onerror=alert(1)>").first().waitFor();
    await page.keyboard.press("[");
    await page.getByRole("button", { name: "Back to live" }).waitFor();
    assert.match(page.url(), /#cluster@\d+$/);
    await page.keyboard.press("l");
    await page.getByRole("link", { name: "Members" }).click();
    await page.getByRole("rowheader", { name: "n3" }).waitFor();
    assert.equal(errors, []);
  }),
);

test.run();
