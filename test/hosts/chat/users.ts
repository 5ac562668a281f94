/** Users of the chat, each with a browser on a host of its own. */

import { writeFileSync } from "node:fs";
import * as path from "node:path";
import type { Page } from "playwright-core";
import * as assert from "uvu/assert";
import { type Client, defineActor } from "../../../src/index.ts";
import { BROWSER_FILE, PAGE_TIMEOUT_MS, withBrowser } from "../../support/browser.ts";
import type { Host } from "../hosts.ts";
import { ORIGIN } from "./site.ts";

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

/** Starts a browser on a host, and closes it after the test. The user has the name of the host. */
export function withUser(host: Host, folder: string, body: (user: User) => Promise<void>): Promise<void> {
  const script = path.join(folder, `browser-of-${host.name}`);
  writeFileSync(
    script,
    `#!/bin/sh\nexec ${host
      .enter([BROWSER_FILE ?? "", ['"$@"']])
      .flat()
      .join(" ")}`,
    { mode: 0o755 },
  );
  return withBrowser(async (browser) => {
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    const user: User = { host, page, dials: [], requests: [], errors: [] };
    page.on("websocket", (socket) => user.dials.push(socket.url()));
    page.on("request", (request) => user.requests.push(request.url()));
    page.on("pageerror", (error) => user.errors.push(String(error)));
    await body(user);
  }, script);
}

/** Returns the reason why the browser can't load a URL. */
export async function findFailure({ page }: User, url: string): Promise<string> {
  const errorPage = page.waitForEvent("load");
  const failure = await page.goto(url).then(() => "it has loaded", String);
  await errorPage;
  return failure;
}

export async function signUp({ host, page }: User): Promise<void> {
  await page.goto(ORIGIN);
  await page.fill("#login [name=name]", host.name);
  await page.fill("#login [name=password]", "a long password");
  await page.getByRole("button", { name: "Sign up" }).click();
  await page.getByRole("link", { name: "lobby" }).waitFor();
}

interface Message {
  readonly number: number;
  readonly author: string;
  readonly text: string;
}

const room = defineActor({ name: "room", state: () => ({}), methods: { history: (): Message[] => [] } });
/** A room and a page keep this number of messages. */
const KEPT = 100;

/** Returns code for a page. It does not poll as Playwright does, because that would distort the measured times. */
const readMessagesWith = (expected: readonly string[]): string => `new Promise((resolve) => {
  const list = document.querySelector("ul");
  const read = () => Array.from(list.children, (item) => item.textContent);
  const end = () => (observer.disconnect(), clearTimeout(timer), resolve(read()));
  const check = () => ${JSON.stringify(expected)}.every((text) => read().includes(text)) && end();
  const observer = new MutationObserver(check);
  const timer = setTimeout(end, ${PAGE_TIMEOUT_MS});
  observer.observe(list, { childList: true });
  check();
})`;

/** Two users who take turns. Each sends the next message as soon as the page shows the message of the other user. */
export class Conversation {
  readonly #users: readonly [User, User];
  readonly #client: Client;
  readonly #sent: string[] = [];
  /** The messages that the history of the room has had, in the order of their numbers. */
  readonly #history: string[] = [];
  readonly #waiting: (() => void)[] = [];

  /** @param client reads the history */
  constructor(users: readonly [User, User], client: Client) {
    this.#users = users;
    this.#client = client;
  }

  /** Resolves when each user has sent a new message, and the other user has got it. */
  async untilBothHeard(): Promise<void> {
    // The first message might have been sent before this call.
    for (let i = 0; i < 3; i++) await new Promise<void>((resolve) => this.#waiting.push(resolve));
  }

  /** Talks during `action`, and checks that each message exists once. @returns a summary of the outages */
  async during(action: () => Promise<void>): Promise<string> {
    const [messages, dials, tokens] = this.#count();
    let isOver = false;
    let longestMs = 0;
    const talk = async (): Promise<void> => {
      while (!isOver) {
        const startMs = performance.now();
        await this.#sendNext();
        longestMs = Math.max(longestMs, performance.now() - startMs);
        if (this.#sent.length % (KEPT - 10) === 0) await this.#checkHistory();
        for (const resolve of this.#waiting.splice(0)) resolve();
      }
    };
    const acting = action().finally(() => {
      isOver = true;
    });
    await Promise.all([acting, talk()]);
    await this.#checkHistory();
    const [allMessages, allDials, allTokens] = this.#count();
    const costs = `${allDials - dials} dials, ${allTokens - tokens} tokens`;
    return `${allMessages - messages} messages, the slowest in ${Math.round(longestMs)} ms, ${costs}`;
  }

  #count(): [messages: number, dials: number, tokens: number] {
    const tokens = this.#users.flatMap(({ requests }) => requests).filter((url) => url.endsWith("/token"));
    return [this.#sent.length, this.#users.flatMap(({ dials }) => dials).length, tokens.length];
  }

  async #sendNext(): Promise<void> {
    const [first, second] = this.#users;
    const [from, to] = this.#sent.length % 2 === 0 ? [first, second] : [second, first];
    const text = `message ${this.#sent.length + 1}`;
    this.#sent.push(`${from.host.name}: ${text}`);
    await from.page.evaluate(`say.elements.text.value = "${text}"; say.requestSubmit()`);
    await this.#checkPage(to);
  }

  /** Waits until a page shows all messages. After a gap, the newest message can arrive before the history. */
  async #checkPage({ page }: User): Promise<void> {
    const expected = this.#sent.slice(-KEPT);
    assert.equal(await page.evaluate(readMessagesWith(expected)), expected);
  }

  async #checkHistory(): Promise<void> {
    for (const { number, author, text } of await this.#client.actor(room, "lobby").history())
      this.#history[number - 1] = `${author}: ${text}`;
    assert.equal(this.#history, this.#sent);
  }
}
