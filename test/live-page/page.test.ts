/** Tests the live page in a browser, with recordings of a small cluster. */

// @deno-in-full @bun-in-full @long

import { gzipSync } from "node:zlib";
import * as assert from "uvu/assert";
import { getPage } from "../../src/live-page/page.ts";
import { getUiHeaders } from "../../src/tools/cli/page/local-server.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { suite } from "../support/suite.ts";
import { electionRecords, event, membersWith, recording, START_MS, state } from "./recordings.ts";

const test = suite("live page");
const PAGE_URL = "http://page/ui";
const MAX_BYTES = 50_000;

test("the page is one small document that loads nothing else", async () => {
  const page = await getPage();
  assert.ok(gzipSync(page).length < MAX_BYTES, `${gzipSync(page).length} bytes`);
  assert.not.match(page, /<link rel="stylesheet"|<script[^>]* src=/);
  assert.is(page.match(/<\/script/g)?.length, 1);
});

test("the page contains the production build of lit-html", async () => {
  assert.not((await getPage()).includes("Lit is in dev mode"));
});

const inBrowser = (name: string, body: () => Promise<void>): void =>
  NO_BROWSER === null ? test.slow(name, body) : test.skipSlow(name, NO_BROWSER);

inBrowser("the page shows the cluster without the node that is down, and its past", () =>
  withBrowser(async (browser) => {
    const html = await getPage();
    const page = await browser.newPage();
    const errors: string[] = [];
    page.on("pageerror", ({ message }) => errors.push(message));
    page.on(
      "console",
      (message) => void (/Content Security Policy/.test(message.text()) && errors.push(message.text())),
    );
    const openedMs = Date.now();
    await page.route("**/*", async (route) => {
      const url = new URL(route.request().url());
      if (url.pathname === "/ui") return route.fulfill({ headers: getUiHeaders(html), body: html });
      const id = url.searchParams.get("node") ?? "n2";
      if (url.pathname === "/ui/access" || id === "n1") return route.abort("connectionrefused");
      const term = { term: 2, leader: "n2", lastTerm: 2 };
      const records = [
        state(0, { role: id === "n2" ? "leader" : "follower", ...term }),
        event(1_000, "link-lost", { peer: "n1", code: 1006, reason: "" }),
        event(1_500, "snapshot-failed", { reason: "<img src=x onerror=alert(1)>" }),
      ];
      const isFirst = url.searchParams.get("after") === "0";
      const nowMs = START_MS + 5_000 + Date.now() - openedMs;
      const body = JSON.stringify(recording(id, isFirst ? records : [], { nowMs, next: 3 }));
      return route.fulfill({ contentType: "application/json", body });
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

/** `comeBack()` acts as if the tab had been hidden for 20 s. `headlines` has all that the page has shown since. */
const HIDDEN_TAB = `{
  let hiddenMs = 0;
  const [now, request] = [Date.now, fetch];
  Date.now = () => now() + hiddenMs;
  fetch = (url, init) => request(hiddenMs > 0 ? url + "&later" : url, init);
  globalThis.headlines = [];
  globalThis.comeBack = () => {
    const title = document.getElementById("title");
    new MutationObserver(() => headlines.push(title.textContent)).observe(title, { childList: true });
    hiddenMs = 20000;
    document.dispatchEvent(new Event("visibilitychange"));
  };
}`;

inBrowser("only the Cluster tab shows the past, says so, and does not replay what a hidden tab has missed", () =>
  withBrowser(async (browser) => {
    const html = await getPage();
    const page = await browser.newPage();
    await page.addInitScript(HIDDEN_TAB);
    let hiddenAtMs: number | undefined;
    let isLeaving = false;
    const openedMs = Date.now();
    await page.route("**/*", async (route) => {
      const { pathname, searchParams } = new URL(route.request().url());
      if (pathname === "/ui") return route.fulfill({ headers: getUiHeaders(html), body: html });
      const id = searchParams.get("node") ?? "n2";
      const isLater = searchParams.has("later");
      if (pathname === "/ui/access" || (isLater && id === "n1")) return route.abort("connectionrefused");
      const all = [state(-9_000, { role: id === "n1" ? "leader" : "follower" })];
      const elapsedMs = Date.now() - openedMs;
      if (isLater) {
        hiddenAtMs ??= elapsedMs;
        const delayMs = hiddenAtMs + 8_000;
        all.push(...(electionRecords()[id] ?? []).map((record) => ({ ...record, atMs: record.atMs + delayMs })));
      }
      const nowMs = START_MS + elapsedMs + (isLater ? 20_000 : 0);
      const json = recording(id, all.slice(Number(searchParams.get("after"))), { nowMs, next: all.length });
      // The last response from n1 is on its way while the tab is away.
      if (isLeaving && id === "n1") await page.evaluate("comeBack()");
      return route.fulfill({ json });
    });
    const headline = page.getByRole("heading", { level: 1 });
    await page.goto(PAGE_URL);
    await headline.getByText("Healthy. n1 leads.").waitFor();
    isLeaving = true;
    await headline.getByText("It works, but n1 is down.").waitFor();
    const headlines = await page.evaluate<string[]>("headlines");
    assert.not.match(headlines.join(), "asks for votes", "the election is not replayed");

    await page.getByRole("button", { name: "Watch an election" }).click();
    await page.getByRole("button", { name: "Pre-vote", exact: true }).click();
    await page.getByRole("heading", { name: "Replay No leader. n2 asks for votes." }).waitFor();
    await page.getByText("Right now: It works, but n1 is down.").waitFor();
    await page.getByRole("link", { name: "Members" }).click();
    await page.getByRole("rowheader", { name: "n3" }).waitFor();
    assert.not.match(String(await headline.textContent()), /Replay|No leader/);
    assert.not.match(String(await page.locator("#member-rows").textContent()), "candidate");

    await page.locator("#plot").press("Home");
    await headline.getByText("Replay").waitFor();
    assert.match(page.url(), /#cluster@\d+$/, "the timeline opens the Cluster tab");
    await page.getByRole("button", { name: "Legend" }).click();
    await page.getByText("The leader hands over to this node").waitFor();
  }),
);

/** Ends an attribute, a style, a script and an SVG title, and then adds an element. */
const MARKUP = `"'; background: url(//evil) --></title></style></script><img id="injected" src="x" onerror="alert(1)">`;

/** Values that a template library could take for its own. */
const FORGED: readonly unknown[] = [
  [{ text: MARKUP }],
  { _$litType$: 1, strings: [MARKUP], values: [] },
  { _$litType$: { h: [MARKUP], parts: [] }, values: [] },
  { _$litDirective$: 1, values: [] },
  { nodeType: 1 },
  { toString: 1 },
];

/** Returns the responses of a server in which every name is markup, and every value is `value`. */
function adversarialResponses(value: unknown): Readonly<Record<string, object>> {
  const part = (item: object) => ({ items: [item], more: false });
  const members = membersWith([])
    .slice(0, 1)
    .map((member) => ({ ...member, id: MARKUP, url: MARKUP }));
  const records = [state(0, { role: "leader", leader: MARKUP }), event(1_500, "snapshot-failed", { reason: value })];
  const cells = [{ text: MARKUP, link: ["javascript:alert(1)", MARKUP] }, { text: value }];
  const buttons = [{ label: "Retry", question: MARKUP, consequence: MARKUP, command: [] }];
  const table = { title: MARKUP, columns: [MARKUP], rows: [{ cells, buttons }], note: MARKUP, next: [MARKUP] };
  const [name, cell] = cells;
  const queue = { name, status: cell, figures: [{ label: MARKUP, cell }], chart: [[1, 1, 1]], buttons: [] };
  const queues = [{ ...queue, failures: { reasons: [{ count: MARKUP, reason: name, ago: MARKUP }], sample: MARKUP } }];
  const trouble = { title: MARKUP, details: MARKUP, link: { text: MARKUP, command: ["javascript:alert(1)"] } };
  const use = { text: MARKUP, state: "has-capacity" } as const;
  const quotas = { memory: use, disk: use };
  return {
    "/ui/overview": { trouble, queues, queueCount: 1, failedCount: 1, others: null, period: MARKUP },
    "/ui/listing": { tables: [table], search: { label: MARKUP, text: MARKUP, command: [null] } },
    "/ui/recording": recording(MARKUP, records, { cluster: MARKUP, members, quotas, endMs: START_MS + 2_300 }),
    "/ui/access": { isAdmin: true, processes: null },
    "/ui/data": {
      keys: part({ key: MARKUP, value, revision: 1 }),
    },
  };
}

inBrowser("names and values from a cluster or a recording never become elements, styles or requests", () =>
  withBrowser(async (browser) => {
    const html = await getPage();
    const page = await browser.newPage();
    const unexpected: string[] = [];
    page.on("pageerror", ({ message }) => unexpected.push(message));
    let responses = adversarialResponses(MARKUP);
    await page.route("**/*", (route) => {
      const { pathname, href } = new URL(route.request().url());
      if (pathname === "/ui") return route.fulfill({ headers: getUiHeaders(html), body: html });
      if (!(pathname in responses)) unexpected.push(href);
      return route.fulfill({ json: responses[pathname] });
    });
    const assertOnlyText = async (): Promise<void> => {
      assert.is(await page.locator('img, #injected, [onerror], [style*="evil"]').count(), 0);
      assert.equal(unexpected, []);
    };
    const seeText = async (...ids: readonly string[]): Promise<void> => {
      for (const id of ids) await page.locator(`#${id}`, { hasText: MARKUP }).waitFor({ state: "attached" });
      await assertOnlyText();
    };
    await page.goto(`${PAGE_URL}#cluster@${START_MS + 1_550}`);
    await seeText("cluster-name", "title", "nodes", "log", "events", "labels");
    await page.locator("#log button").click();
    await seeText("details");
    await page.getByRole("link", { name: "Members" }).click();
    await seeText("member-rows");
    await page.getByRole("link", { name: "Overview" }).click();
    await seeText("title", "summary", "advice", "quotas", "overview-queues", "overview-locks");
    await page.getByRole("link", { name: "Queues" }).click();
    // The overview has such buttons too, until the page has handled the new address.
    await page.locator("#tables").getByRole("button", { name: "Retry" }).click();
    await seeText("tables", "question", "consequence");
    assert.is(await page.locator('a:not([href^="#"])').count(), 0);
    await page.getByRole("button", { name: "Cancel" }).click();
    await page.getByRole("link", { name: "Data" }).click();
    await seeText("key-rows");
    for (const forged of FORGED) {
      responses = adversarialResponses(forged);
      await page.reload();
      await seeText("key-rows");
      const text = JSON.stringify(Array.isArray(forged) ? forged[0] : forged);
      assert.match((await page.locator("#key-rows").textContent()) ?? "", text);
    }
    const write = page.evaluate(`document.body.innerHTML = "<b></b>"`);
    assert.match(await write.then(String, String), "TrustedHTML", "the browser rejects HTML from a string");
  }),
);

const INJECTED = `<script>ran.push("script")</script><svg onload="ran.push('handler')"></svg>
  <style>#sheet { display: none }</style><p id="sheet">a</p><p id="attribute" style="display: none">b</p>`;

inBrowser("the policy in the header, and that in a saved page, each block injected scripts and styles", () =>
  withBrowser(async (browser) => {
    const html = await getPage();
    const withoutPolicy = html.replace(/<meta http-equiv[^>]*>/, "");
    const effectsOf = async (document: string, headers: Record<string, string>): Promise<string[]> => {
      const page = await browser.newPage();
      await page.addInitScript("globalThis.ran = []");
      const body = document.replace("</header>", `$&${INJECTED}`);
      await page.route("**/*", (route) =>
        route.request().url() === PAGE_URL ? route.fulfill({ contentType: "text/html", headers, body }) : route.abort(),
      );
      await page.goto(PAGE_URL);
      await page.locator("nav [aria-current=page]").waitFor({ state: "attached" }); // The page's own script runs.
      const effects = await page.evaluate<string[]>("ran");
      for (const id of ["sheet", "attribute"]) {
        if (await page.evaluate(`getComputedStyle(document.getElementById("${id}")).display === "none"`))
          effects.push(id);
      }
      return effects;
    };
    assert.equal(await effectsOf(withoutPolicy, {}), ["script", "handler", "sheet", "attribute"]);
    assert.equal(await effectsOf(withoutPolicy, getUiHeaders(html)), []);
    assert.equal(await effectsOf(html, {}), []);
  }),
);

test.run();
