/** Runs tests in the Chromium that is installed on this host. */

import { existsSync } from "node:fs";
import * as path from "node:path";
import type { Browser } from "playwright-core";

/** Returns the path of an installed program that has one of these names. */
export const findProgram = (...names: string[]): string | undefined =>
  (process.env["PATH"] ?? "")
    .split(path.delimiter)
    .flatMap((folder) => names.map((name) => path.join(folder, name)))
    .find((file) => existsSync(file));

/** The path of Chromium or Chrome; undefined if neither is installed. */
export const BROWSER_FILE = findProgram("chromium", "chromium-browser", "google-chrome");

/** The reason for skipping tests that need a browser; null if there is one. */
export const NO_BROWSER =
  BROWSER_FILE === undefined ? 'Chromium is not installed. On Debian: "apt-get install chromium"' : null;

/** The time limit for each step on a page. Enough for a busy host, and less than the time limit of a test. */
export const PAGE_TIMEOUT_MS = 90_000;

/**
 * Starts a browser, and closes it after the test.
 *
 * @param executablePath a script that starts `BROWSER_FILE`, for example on another host
 */
export async function withBrowser(
  body: (browser: Browser) => Promise<void>,
  executablePath = BROWSER_FILE ?? "",
): Promise<void> {
  const { chromium } = await import("playwright-core");
  const browser = await chromium.launch({
    executablePath,
    args: ["--disable-dev-shm-usage"],
  });
  const newPage = browser.newPage.bind(browser);
  browser.newPage = async (options) => {
    const page = await newPage(options);
    page.setDefaultTimeout(PAGE_TIMEOUT_MS);
    return page;
  };
  try {
    await body(browser);
  } finally {
    await browser.close();
  }
}
