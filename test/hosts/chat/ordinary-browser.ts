/**
 * A Chromium whose tabs can be hidden. A browser that Playwright launches has no throttling, and treats every tab as
 * visible, even after a request to freeze it.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import type { Duplex } from "node:stream";
import type { ConnectOverCDPTransport, Page } from "playwright-core";
import { PAGE_TIMEOUT_MS } from "../../support/browser.ts";

const ARGUMENTS = [
  "--headless",
  "--no-sandbox",
  "--disable-dev-shm-usage",
  "--no-first-run",
  "--disable-background-networking",
  "--remote-debugging-pipe",
  "--ignore-certificate-errors",
  "--window-size=1280,800",
  // Chromium otherwise waits up to five minutes before it limits the timers of a hidden tab to one run a minute.
  "--enable-features=IntensiveWakeUpThrottling:grace_period_seconds/1",
];

/** Playwright emulates the focus even with `noDefaults`, and such a tab is never hidden. */
const withoutEmulatedFocus = (message: object): object =>
  "method" in message && message.method === "Emulation.setFocusEmulationEnabled"
    ? { ...message, params: { enabled: false } }
    : message;

/** Starts a browser with one tab, and closes it after the test. */
export async function withOrdinaryTab(
  file: string,
  profile: string,
  body: (page: Page) => Promise<void>,
): Promise<void> {
  const { chromium } = await import("playwright-core");
  const child = spawn(file, [...ARGUMENTS, `--user-data-dir=${profile}`, "about:blank"], {
    stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"],
  });
  const closed = once(child, "close");
  const [input, output] = child.stdio.slice(3) as [Duplex, Duplex];
  // Each message is JSON, and ends with a zero. The browser exits when its input ends.
  const transport: ConnectOverCDPTransport = {
    send: (message) => input.write(`${JSON.stringify(withoutEmulatedFocus(message))}\0`),
    close: () => input.end(),
  };
  let rest = "";
  output.setEncoding("utf8").on("data", (chunk) => {
    const messages = (rest + chunk).split("\0");
    rest = messages.pop() ?? "";
    for (const message of messages) transport.onmessage?.(JSON.parse(message));
  });
  output.on("close", () => transport.onclose?.());
  try {
    const [context] = (await chromium.connectOverCDP(transport, { noDefaults: true })).contexts();
    if (context === undefined) throw new Error("The browser has no context.");
    context.setDefaultTimeout(PAGE_TIMEOUT_MS);
    await body(await context.newPage());
  } finally {
    transport.close();
    await closed;
  }
}

/**
 * Runs an action while another tab is in front.
 *
 * @param action gets a function that returns the longest pause so far of a timer with an interval of 100 ms
 */
export async function whileHidden(
  page: Page,
  action: (readPauseMs: () => Promise<number>) => Promise<void>,
): Promise<void> {
  const other = await page.context().newPage();
  await other.bringToFront();
  await page.evaluate("document.hidden || new Promise((resolve) => (document.onvisibilitychange = () => resolve()))");
  await page.evaluate("globalThis.ticks = [Date.now()]; setInterval(() => ticks.push(Date.now()), 100)");
  await action(async () => {
    const ticks = await page.evaluate<number[]>("[...ticks, Date.now()]");
    return Math.max(...ticks.map((timeMs, i) => timeMs - (ticks[i - 1] ?? timeMs)));
  });
  await other.close();
  await page.bringToFront();
}

/** Runs an action while a hidden tab is frozen. Chromium then runs no code of the page, and closes its WebSocket. */
export async function whileFrozen(page: Page, action: () => Promise<void>): Promise<void> {
  const session = await page.context().newCDPSession(page);
  await session.send("Page.setWebLifecycleState", { state: "frozen" });
  await action();
  await session.send("Page.setWebLifecycleState", { state: "active" });
}
