/** The lines that users send in the lobby of the chat. */

import * as assert from "uvu/assert";
import { type Client, defineActor } from "../../../src/index.ts";
import { READ_LINES } from "../../examples/chat-page.ts";
import { PAGE_TIMEOUT_MS } from "../../support/browser.ts";
import type { User } from "./users.ts";

const read = () => ({ lines: [] as { readonly author: string; readonly text: string }[] });
const room = defineActor({ name: "room", state: () => ({}), methods: { read } });
/** A room and a page keep this number of lines. */
const KEPT = 100;

/**
 * Returns code for a page, which waits until the page shows a line from the room and has no unsent line. It does not
 * poll as Playwright does, because that would distort the measured times.
 */
const readLinesWith = (line: string): string => `new Promise((resolve) => {
  const end = () => (observer.disconnect(), clearTimeout(timer), resolve(${READ_LINES}));
  const check = () => !document.querySelector("#outbox li") && ${READ_LINES}.includes(${JSON.stringify(line)}) && end();
  const observer = new MutationObserver(check);
  const timer = setTimeout(end, ${PAGE_TIMEOUT_MS});
  observer.observe(document.querySelector("#log"), { childList: true, subtree: true });
  check();
})`;

export class Conversation {
  readonly #client: Client;
  readonly #suffix: string;
  /** All lines that the room should have had, in their order. */
  readonly #lines: string[] = [];
  #typedCount = 0;

  /**
   * @param client reads the history
   * @param suffix makes each line longer
   */
  constructor(client: Client, suffix = "") {
    this.#client = client;
    this.#suffix = suffix;
  }

  /** Submits a new line, and returns it without waiting for the room. */
  async type({ page, host }: User): Promise<string> {
    const text = `message ${++this.#typedCount}${this.#suffix}`;
    await page.evaluate(`say.elements.text.value = "${text}"; say.requestSubmit()`);
    return `${host.name}: ${text}`;
  }

  /** Waits for the next lines of the room. Checks that each page then shows the most recent lines, once and in order. */
  async untilShown(lines: readonly string[], readers: readonly User[]): Promise<void> {
    this.#lines.push(...lines);
    const expected = this.#lines.slice(-KEPT);
    const check = async ({ page, host }: User): Promise<void> =>
      assert.equal(await page.evaluate(readLinesWith(lines.at(-1) ?? "")), expected, `the lines of ${host.name}`);
    await Promise.all(readers.map(check));
  }

  async say(speaker: User, readers: readonly User[]): Promise<void> {
    await this.untilShown([await this.type(speaker)], readers);
  }

  /**
   * Lets users take turns during `action`. Each sends the next line as soon as all pages show the previous line.
   *
   * @param action gets a function that resolves when each speaker has sent a new line, and all pages show these lines
   * @returns a summary of the outages
   */
  async during(
    speakers: readonly User[],
    action: (untilHeard: () => Promise<void>) => Promise<void>,
    listeners: readonly User[] = [],
  ): Promise<string> {
    const users = [...speakers, ...listeners];
    const [lines, dials, tokens] = this.#count(users);
    const waiting: (() => void)[] = [];
    let isOver = false;
    let longestMs = 0;
    const untilHeard = async (): Promise<void> => {
      // The first line might have been sent before this call.
      for (let i = 0; i <= speakers.length; i++) await new Promise<void>((resolve) => waiting.push(resolve));
    };
    const talk = async (): Promise<void> => {
      for (let turn = 0; !isOver; turn++) {
        const startMs = performance.now();
        await this.say(speakers[turn % speakers.length] as User, users);
        longestMs = Math.max(longestMs, performance.now() - startMs);
        for (const resolve of waiting.splice(0)) resolve();
      }
    };
    const acting = action(untilHeard).finally(() => {
      isOver = true;
    });
    await Promise.all([acting, talk()]);
    await this.checkHistory();
    const [allLines, allDials, allTokens] = this.#count(users);
    const costs = `${allDials - dials} dials, ${allTokens - tokens} tokens`;
    return `${allLines - lines} messages, the slowest in ${Math.round(longestMs)} ms, ${costs}`;
  }

  async checkHistory(): Promise<void> {
    const { lines } = await this.#client.actor(room, "lobby").read();
    const saved = lines.map(({ author, text }) => `${author}: ${text}`);
    assert.equal(saved, this.#lines.slice(-KEPT));
  }

  #count(users: readonly User[]): [lines: number, dials: number, tokens: number] {
    const tokens = users.flatMap(({ requests }) => requests).filter((url) => url.endsWith("/token"));
    return [this.#lines.length, users.flatMap(({ dials }) => dials).length, tokens.length];
  }
}
