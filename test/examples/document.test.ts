/** The example scripts/examples/document, in real browsers. hostile-user.test.ts attacks its actor. */

// @slow @node-only

import type { Page } from "playwright-core";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { connect } from "../../src/browser.ts";
import type { Running } from "../end-to-end/cluster.ts";
import { NO_BROWSER, PAGE_TIMEOUT_MS, withBrowser } from "../support/browser.ts";
import { NO_FIREFOX, type Tab, withFirefox } from "../support/firefox.ts";
import { outcomeOf } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";
import { checkAccessibility } from "./accessibility.ts";
import { withExamples } from "./processes.ts";

const test = suite("examples: document");

// Code for a page.
const AREA = 'document.querySelector("textarea")';
const TEXT = `${AREA}.value`;
const STATUS = 'document.querySelector("#status").textContent';
const BANNER = 'document.querySelector("#banner").textContent';
/** Returns the character at each cursor of another tab, or "end". */
const CURSORS = `Array.from(document.querySelectorAll("#cursors div"), (cursor) => {
  cursor.scrollIntoView({ block: "center" });
  const { x, y, width, height } = cursor.getBoundingClientRect();
  return ${TEXT}[document.caretPositionFromPoint(x + width / 2, y + height / 2).offset] ?? "end";
}).sort().join()`;

/** Has 300 kB in UTF-8. */
const PASTED = `${"A line of a long text, with ä and 😀.".padEnd(96, " more")}\n`.repeat(3_000);

const show = (value: unknown): string => JSON.stringify(value).slice(0, 300);

/** Waits until the code has this value in each tab. */
async function see(tabs: readonly Tab[], code: string, expected: unknown): Promise<void> {
  for (const tab of tabs) {
    const actual = await tab.evaluate(`(async (expected, endMs = performance.now() + ${PAGE_TIMEOUT_MS}) => {
      while ((${code}) !== expected && performance.now() < endMs) await new Promise((next) => setTimeout(next, 20));
      return ${code};
    })(${JSON.stringify(expected)})`);
    assert.ok(actual === expected, `${code} is ${show(actual)}, and not ${show(expected)}`);
  }
}

async function open<T extends Tab>(tab: T, port: number): Promise<T> {
  await tab.goto(`http://127.0.0.1:${port}/`);
  await tab.evaluate(
    "errors = []; onerror = onunhandledrejection = (event) => errors.push(String(event.reason ?? event))",
  );
  await see([tab], STATUS, "Saved");
  return tab;
}

/** Pastes through the clipboard of the browser. */
async function paste(tab: Tab, text: string): Promise<void> {
  await tab.evaluate(`void (document.oncopy = (event) => {
    event.clipboardData.setData("text/plain", ${JSON.stringify(text)});
    event.preventDefault();
  })`);
  await tab.keyboard.press("Control+c");
  await tab.keyboard.press("Control+v");
}

const withServers = (body: (start: (port: number) => Promise<Running>) => Promise<void>): Promise<void> =>
  withExamples((run) =>
    body(async (port) => {
      const server = run("document/server.mjs", [], { PORT: String(port) });
      await server.text(/http:/);
      return server;
    }),
  );

const editTogether = (browser: { newPage(): Promise<Tab> }): Promise<void> =>
  withServers(async (start) => {
    const [annPort = 0, bobPort = 0] = await freePorts(2);
    const first = await start(annPort); // The first process runs the node.
    const second = await start(bobPort);
    const [ann, bob] = [await open(await browser.newPage(), annPort), await open(await browser.newPage(), bobPort)];
    await ann.keyboard.type("Hello 😀");
    await see([bob], TEXT, "Hello 😀");
    await bob.keyboard.press("Control+Home");
    await see([ann], CURSORS, "H");
    await see([bob], CURSORS, "end");

    const typed = Promise.all([ann.keyboard.type(" How are you today?"), bob.keyboard.type("Bob says to Ann: ")]);
    await see([ann], `${TEXT}.startsWith("B")`, true);
    await Promise.all([first.kill("SIGKILL"), typed]);
    await see([ann], `${BANNER}.includes("offline")`, true);
    await Promise.all([ann.keyboard.press("Backspace"), bob.keyboard.type("hi! ")]);
    const restarted = await start(annPort);
    await see([ann, bob], TEXT, "Bob says to Ann: hi! Hello 😀 How are you today");
    await see([ann], CURSORS, "H");

    await Promise.all([paste(ann, PASTED), bob.keyboard.type("oh! ")]);
    await ann.keyboard.type("Bye");
    const text = `Bob says to Ann: hi! oh! Hello 😀 How are you today${PASTED}Bye`;
    await see([ann, bob], TEXT, text);
    await see([ann, bob], `${STATUS} + ${BANNER}`, "Saved");
    const cat = await open(await browser.newPage(), bobPort);
    await see([cat], TEXT, text);
    await see([cat], CURSORS, "H,end");
    await see([ann, bob, cat], "errors.join()", "");
    for (const server of [restarted, second]) await server.kill("SIGTERM");
    for (const server of [restarted, second]) assert.is((await server.exited).code, 0, server.errors);
  });

/** Runs a test with two pages of one server. */
const withTwoPages = (
  body: (scene: { ann: Page; bob: Page; port: number; server: Running; start(): Promise<Running> }) => Promise<void>,
): Promise<void> =>
  withBrowser((browser) =>
    withServers(async (start) => {
      const [port = 0] = await freePorts(1);
      const server = await start(port);
      const [ann, bob] = [await browser.newPage(), await browser.newPage()];
      await ann.clock.install();
      for (const page of [ann, bob]) await open(page, port);
      await body({ ann, bob, port, server, start: () => start(port) });
      await see([ann], "errors.join()", "");
    }),
  );

const TOGETHER = "two users edit through a killed server, paste 300 kB, and see the same text and each other's cursors";

if (NO_FIREFOX !== null) test.skipSlow(`Firefox: ${TOGETHER}`, NO_FIREFOX);
else test.full(`Firefox: ${TOGETHER}`, () => withFirefox(editTogether));

if (NO_BROWSER !== null) test.skipSlow(`Chromium: ${TOGETHER}`, NO_BROWSER);
else {
  test.slow(`Chromium: ${TOGETHER}`, () => withBrowser(editTogether));

  test.full("a deletion whose call has failed during an outage is saved after the outage", () =>
    withTwoPages(async ({ ann, bob, server, start }) => {
      await ann.keyboard.type("ab");
      await see([bob], TEXT, "ab");
      await see([ann], STATUS, "Saved");
      await server.kill("SIGKILL");
      await see([ann], `${BANNER}.includes("offline")`, true);
      await ann.keyboard.press("Backspace");
      await checkAccessibility(ann);
      await ann.clock.fastForward("01:00");
      await start();
      await see([bob], TEXT, "a");
      await see([ann], `${STATUS} + ${BANNER}`, "Saved");
    }),
  );

  test.full("a page says that the document is too large, and saves the other edits once the excess is deleted", () =>
    withTwoPages(async ({ ann, bob }) => {
      // The actor rejects the first paste, and the second paste exceeds the limit of a call.
      for (const [count, text] of [
        [2, "a"],
        [4, "aa"],
      ] as const) {
        await paste(ann, PASTED.repeat(count));
        await ann.keyboard.type("a");
        await see([ann], `${BANNER}.includes("larger than 500 kB")`, true);
        await ann.evaluate(`${AREA}.setSelectionRange(${text.length - 1}, ${TEXT}.length - 1)`);
        await ann.keyboard.press("Backspace");
        await see([ann, bob], TEXT, text);
        await see([ann], `${STATUS} + ${BANNER}`, "Saved");
        await ann.keyboard.press("Control+End");
      }
    }),
  );

  test.full("edits cut neither an emoji nor a word that an input method composes", () =>
    withTwoPages(async ({ ann, bob }) => {
      // The first two emoji share their first unit, and the last two share their second unit.
      for (const emoji of ["😀", "😁", "🈁"]) {
        await ann.evaluate(
          `${AREA}.setRangeText("${emoji}", 0, 2, "start"), ${AREA}.dispatchEvent(new Event("input"))`,
        );
        await see([ann, bob], TEXT, emoji);
      }
      await ann.keyboard.press("End");
      const session = await ann.context().newCDPSession(ann);
      const compose = (text: string) =>
        session.send("Input.imeSetComposition", { text, selectionStart: text.length, selectionEnd: text.length });
      await compose("に");
      await see([bob], TEXT, "🈁に");
      await bob.keyboard.press("Control+Home");
      await bob.keyboard.type("x");
      await see([bob], STATUS, "Saved");
      await compose("にほん");
      await see([ann], STATUS, "Saved"); // The edit of Bob has arrived before this response.
      await ann.keyboard.insertText("日本");
      await ann.keyboard.type("!");
      await see([ann, bob], TEXT, "x🈁日本!");
    }),
  );

  test.full("a page ignores malformed cursors, and removes the cursor of a tab that has gone", () =>
    withTwoPages(async ({ ann, bob, port }) => {
      await bob.keyboard.type("ab");
      await see([ann], TEXT, "ab");
      const accessToken = await (await fetch(`http://127.0.0.1:${port}/token`)).text();
      const options = { nodes: [`ws://127.0.0.1:${port}/conclave`], accessToken };
      await using eve = await connect(options);
      await using dan = await connect(options);
      assert.is(await outcomeOf(eve.actor("document", "other").subscribe(() => {})), "FORBIDDEN");
      const malformed = [null, "x", {}, { after: 7 }, { after: { client: 1, clock: -1 } }];
      // Volatile messages can be lost, so they are repeated. Dan follows a character that does not exist.
      using timer = setInterval(() => {
        for (const message of malformed) eve.actor("document", "notes").sendVolatile(message);
        dan.actor("document", "notes").sendVolatile({ after: { client: 1, clock: 2 ** 50 } });
      }, 200);
      await see([ann], CURSORS, "a,end");
      clearInterval(timer);
      await bob.close();
      await see([ann], CURSORS, "");
    }),
  );
}

test.run();
