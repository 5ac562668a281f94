/** Users of the chat, each with a browser on a host of its own. */

import { writeFileSync } from "node:fs";
import * as path from "node:path";
import type { Page } from "playwright-core";
import * as assert from "uvu/assert";
import { READ_LINES, READ_USERS, seeUsers } from "../../examples/chat-page.ts";
import { BROWSER_FILE, withBrowser } from "../../support/browser.ts";
import type { Host } from "../hosts.ts";
import { withOrdinaryTab } from "./ordinary-browser.ts";

export interface User {
  readonly host: Host;
  readonly page: Page;
  /** The URL of each WebSocket that the page has dialed. */
  readonly dials: string[];
  /** The URL of each request of the page. */
  readonly requests: string[];
  /** The uncaught errors of the page, which include its failed calls. */
  readonly errors: string[];
}

/** Returns the path of a script that starts a browser on a host. */
function writeBrowserScript(host: Host, folder: string): string {
  const script = path.join(folder, `browser-of-${host.name}`);
  writeFileSync(
    script,
    `#!/bin/sh\nexec ${host
      .enter([BROWSER_FILE ?? "", ['"$@"']])
      .flat()
      .join(" ")}`,
    { mode: 0o755 },
  );
  return script;
}

function createUser(host: Host, page: Page): User {
  const user: User = { host, page, dials: [], requests: [], errors: [] };
  page.on("websocket", (socket) => user.dials.push(socket.url()));
  page.on("request", (request) => user.requests.push(request.url()));
  page.on("pageerror", (error) => user.errors.push(String(error)));
  return user;
}

/** Starts a browser on a host, and closes it after the test. The user has the name of the host. */
export const withUser = (host: Host, folder: string, body: (user: User) => Promise<void>): Promise<void> =>
  withBrowser(
    async (browser) => body(createUser(host, await browser.newPage({ ignoreHTTPSErrors: true }))),
    writeBrowserScript(host, folder),
  );

/** Like `withUser`, but the tab can be hidden. */
export const withOrdinaryUser: typeof withUser = (host, folder, body) =>
  withOrdinaryTab(writeBrowserScript(host, folder), path.join(folder, `profile-of-${host.name}`), (page) =>
    body(createUser(host, page)),
  );

/** Returns the reason why the browser can't load a URL. */
export async function findFailure({ page }: User, url: string): Promise<string> {
  const errorPage = page.waitForEvent("load");
  const failure = await page.goto(url).then(() => "it has loaded", String);
  await errorPage;
  return failure;
}

/** Code for a page, which records each change of its users, each error, and each line that it shows twice at a time. */
const RECORD = `{
  globalThis.recorded = { lists: [], mistakes: new Set() };
  const record = () => {
    const [lines, users, error] = [${READ_LINES}, ${READ_USERS}, document.querySelector("#error").textContent];
    if (users !== recorded.lists.at(-1)) recorded.lists.push(users);
    if (error !== "") recorded.mistakes.add(error);
    for (const [i, line] of lines.entries()) if (lines.indexOf(line) < i) recorded.mistakes.add("twice: " + line);
  };
  new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
  record();
}`;

/** Waits until each page lists all users, and then starts to record what the pages show. */
export async function startRecording(users: readonly User[]): Promise<void> {
  await untilListed(users);
  for (const { page } of users) await page.evaluate(RECORD);
}

const namesOf = (users: readonly User[]): string => users.map(({ host }) => host.name).join(" ");

/** Waits until the page of each of these users lists exactly these users. */
export async function untilListed(users: readonly User[], timeoutMs?: number): Promise<void> {
  for (const { page } of users) await seeUsers(page, namesOf(users), timeoutMs);
}

/** Returns each list of users that a page has shown since the last call, including the list that it showed then. */
export const takeLists = ({ page }: User): Promise<string[]> =>
  page.evaluate("recorded.lists.splice(0, Infinity, recorded.lists.at(-1))");

/** Checks that each page has listed all users at every moment since the last check. */
export async function checkNoLeave(users: readonly User[]): Promise<void> {
  for (const user of users) assert.equal(await takeLists(user), [namesOf(users)], `the lists of ${user.host.name}`);
}

export async function checkNoMistake({ page, errors }: User): Promise<void> {
  assert.equal([...errors, ...(await page.evaluate<string[]>("[...recorded.mistakes]"))], []);
}
