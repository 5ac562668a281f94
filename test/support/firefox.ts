/**
 * Runs tests in the Firefox that is installed on this host, with WebDriver BiDi. Playwright needs its own build of
 * Firefox, or commands that Debian's release does not have.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { findProgram } from "./browser.ts";

const FIREFOX_FILE = findProgram("firefox-esr", "firefox");

/** The reason for skipping tests that need Firefox; null if it is installed. */
export const NO_FIREFOX =
  FIREFOX_FILE === undefined ? 'Firefox is not installed. On Debian: "apt-get install firefox-esr"' : null;

/** A proxy that does not exist keeps Firefox from calling its services. Loopback addresses bypass the proxy. */
const PREFERENCES = `user_pref("network.proxy.type", 1);
user_pref("network.proxy.socks", "127.0.0.1");
user_pref("network.proxy.socks_port", 1);
user_pref("network.proxy.failover_direct", false);`;

const KEYS: Readonly<Record<string, string>> = {
  Backspace: "\uE003",
  Control: "\uE009",
  End: "\uE010",
  Home: "\uE011",
};

/** The part of Playwright's `Page` that is available in Firefox too. */
export interface Tab {
  goto(url: string): Promise<unknown>;
  evaluate<T>(code: string): Promise<T>;
  readonly keyboard: { type(text: string): Promise<void>; press(keys: string): Promise<void> };
  close(): Promise<void>;
}

type Send = <T>(method: string, params: object) => Promise<T>;

async function startSession(url: string): Promise<Send> {
  const socket = new WebSocket(`${url}/session`);
  const calls: PromiseWithResolvers<unknown>[] = [];
  socket.onmessage = ({ data }) => {
    const { id, type, result, message } = JSON.parse(data);
    if (type === "success") calls[id]?.resolve(result);
    else calls[id]?.reject(new Error(message));
  };
  await once(socket, "open");
  const send: Send = <T>(method: string, params: object) => {
    const call = Promise.withResolvers<unknown>();
    socket.send(JSON.stringify({ id: calls.push(call) - 1, method, params }));
    return call.promise as Promise<T>;
  };
  await send("session.new", { capabilities: {} });
  return send;
}

async function openTab(send: Send): Promise<Tab> {
  const { context } = await send<{ context: string }>("browsingContext.create", { type: "window" });
  const perform = (actions: readonly object[]) =>
    send<void>("input.performActions", { context, actions: [{ type: "key", id: "keyboard", actions }] });
  const hold = (keys: readonly string[]) =>
    ["keyDown", "keyUp"].flatMap((type) => keys.map((key) => ({ type, value: KEYS[key] ?? key })));
  return {
    goto: (url) => send("browsingContext.navigate", { context, url, wait: "complete" }),
    async evaluate(code) {
      const expression = `(async () => JSON.stringify(await eval(${JSON.stringify(code)})) ?? "null")()`;
      const { result, exceptionDetails } = await send<{
        result: { value: string };
        exceptionDetails?: { text: string };
      }>("script.evaluate", { expression, target: { context }, awaitPromise: true });
      if (exceptionDetails !== undefined) throw new Error(exceptionDetails.text);
      return JSON.parse(result.value);
    },
    keyboard: {
      type: (text) => perform([...text].flatMap((key) => hold([key]))),
      press: (keys) => perform(hold(keys.split("+"))),
    },
    close: () => send("browsingContext.close", { context }),
  };
}

/** Starts Firefox, and ends it after the test. */
export async function withFirefox(body: (browser: { newPage(): Promise<Tab> }) => Promise<void>): Promise<void> {
  const profile = mkdtempSync(path.join(os.tmpdir(), "conclave-firefox-"));
  writeFileSync(path.join(profile, "user.js"), PREFERENCES);
  const child = spawn(FIREFOX_FILE ?? "", ["--headless", "--profile", profile, "--remote-debugging-port=0"], {
    stdio: ["ignore", "ignore", "pipe"],
    env: { ...process.env, HOME: profile },
  });
  const closed = once(child, "close");
  try {
    const url = await new Promise<string>((resolve, reject) => {
      let output = "";
      child.stderr.on("data", (chunk) => {
        output += chunk;
        const [, found] = /listening on (ws:\S+)\s/.exec(output) ?? [];
        if (found !== undefined) resolve(found);
      });
      closed.then(() => reject(new Error(`Firefox has ended:\n${output}`)), reject);
    });
    const send = await startSession(url);
    await body({ newPage: () => openTab(send) });
  } finally {
    child.kill("SIGKILL");
    await closed;
    rmSync(profile, { recursive: true, force: true });
  }
}
