/** The programs in `scripts/examples`, each in its own process. */

// @deno-in-full @bun-in-full @long

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import { stripVTControlCharacters } from "node:util";
import type { Browser, Page } from "playwright-core";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { type Client, connect, createSecret, defineActor } from "../../src/index.ts";
import { Machines } from "../../src/machine/index.ts";
import type { Running } from "../end-to-end/cluster.ts";
import { build, removeAll, SKIP_REASON } from "../package/packed.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { suite } from "../support/suite.ts";
import { SLOW_START } from "../support/warnings.ts";
import { checkAccessibility } from "./accessibility.ts";
import { logIn, readLines, seeUsers, signUp, submit } from "./chat-page.ts";
import { FOLDER, withExamples } from "./processes.ts";

const test = suite("examples");

const MAX_LINES = 80;

/** Starts three nodes with the key-value store and all recipes. */
const withCluster = (body: (cluster: Nodes) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const machine = () => new Machines(new KeyValueMachine(), BUILT_IN_MACHINES);
    await Promise.all(cluster.ids.map((id) => cluster.startServer(id, { machine: machine() })));
    await body(cluster);
  });

const urlsOf = (cluster: Nodes): string[] => cluster.members.map(({ url }) => url);

test("each file in scripts/examples, except for style sheets, has fewer than 80 lines", () => {
  const files = readdirSync(FOLDER, { recursive: true, encoding: "utf8" }).filter(
    (file) => !["", ".css"].includes(path.extname(file)),
  );
  assert.ok(files.length >= 3);
  for (const file of files) {
    const lines = readFileSync(path.join(FOLDER, file), "utf8").split("\n").length - 1;
    assert.ok(lines < MAX_LINES, `${file} has ${lines} lines`);
  }
});

test.slow("bank: the sum of all balances stays the same when the leader leaves", () =>
  withExamples(async (run) => {
    const port = await consecutivePorts(3);
    const bank = run("bank.mjs", [], { PORT: String(port) });
    assert.is((await bank.exited).code, 0, bank.errors);
    const output = stripVTControlCharacters(bank.output);
    assert.match(output, /[abc], the leader, has left/);
    assert.match(output, /400 transfers, \d+ of them rejected/);
    assert.match(output, /total: 300/);
  }),
);

test.slow("cron: each run happens in one process, and when that is killed, another one continues", () =>
  withCluster((cluster) =>
    withExamples(async (run) => {
      const [one, other] = [run("cron.mjs", urlsOf(cluster)), run("cron.mjs", urlsOf(cluster))];
      const runsOf = ({ output }: Running): string[] =>
        [...output.matchAll(/^(\S+) process/gm)].map(([, at]) => at ?? "");
      const anyRun = /makes run/;
      await Promise.race([one.text(anyRun), other.text(anyRun)]);
      const [busy, idle] = runsOf(one).length > 0 ? [one, other] : [other, one];
      const before = runsOf(idle).length;
      await busy.kill("SIGKILL");
      await idle.text(new RegExp(`(?:[^\n]*makes run[^\n]*\n){${before + 2}}`));
      const all = [...runsOf(busy), ...runsOf(idle)];
      assert.is(new Set(all).size, all.length, "no run happened twice");
      await idle.kill("SIGTERM");
      assert.is((await idle.exited).code, 0, idle.errors);
    }),
  ),
);

test.slow("flags: a running process shows changed flags, also after a leader change", () =>
  withCluster((cluster) =>
    withExamples(async (run) => {
      const client = await cluster.connect();
      await client.put("flags/old", true);
      const env = { NODES: urlsOf(cluster).join(",") };
      const shown = run("flags.mjs", [], env);
      await shown.text(/old is on/);
      await run("flags.mjs", ["dark-mode", "on"], env).exited;
      await shown.text(/dark-mode is on/);
      await cluster.stop(await cluster.leader());
      await run("flags.mjs", ["dark-mode", "off"], env).exited;
      await shown.text(/dark-mode is off/);
      await shown.kill("SIGTERM");
      assert.is((await shown.exited).code, 0, shown.errors);
    }),
  ),
);

test.slow("rate limiter: two processes share the limit of a user", () =>
  withCluster((cluster) =>
    withExamples(async (run) => {
      const ports = await freePorts(2);
      const NODES = urlsOf(cluster).join(",");
      const servers = ports.map((port) => run("rate-limiter.mjs", [], { NODES, PORT: String(port) }));
      for (const server of servers) await server.text(/listening/);
      const request = async (i: number, user: string): Promise<Response> =>
        fetch(`http://127.0.0.1:${ports[i % 2]}/`, { headers: { "x-user": user } });
      const responses: Response[] = [];
      for (let i = 0; i < 4; i++) responses.push(await request(i, "ann"));
      assert.equal(
        responses.map(({ status }) => status),
        [200, 200, 200, 429],
      );
      assert.ok(Number(responses[3]?.headers.get("retry-after")) > 0);
      assert.is((await request(0, "bob")).status, 200);
      await Promise.all(servers.map((server) => server.kill("SIGTERM")));
      for (const server of servers) assert.is((await server.exited).code, 0, server.errors);
    }),
  ),
);

test.slow("cart: each process serves all carts, even when another one stops", () =>
  withCluster((cluster) =>
    withExamples(async (run) => {
      const ports = await freePorts(2);
      const NODES = urlsOf(cluster).join(",");
      const servers = ports.map((port) => run("cart.mjs", [], { NODES, PORT: String(port) }));
      for (const server of servers) await server.text(/listening/);
      const add = async (i: number, user: string): Promise<unknown> =>
        (await fetch(`http://127.0.0.1:${ports[i]}/${user}/tea`, { method: "POST" })).json();
      const users = ["ann", "bob", "cat", "dan", "eve"];
      for (const user of users) assert.equal([await add(0, user), await add(1, user)], [{ tea: 1 }, { tea: 2 }]);
      await servers[0]?.kill("SIGTERM");
      assert.is((await servers[0]?.exited)?.code, 0, servers[0]?.errors);
      for (const user of users) assert.equal(await add(1, user), { tea: 3 });
    }),
  ),
);

test.slow("device: its twin wakes up when the device is silent", () =>
  withExamples(async (run) => {
    const device = run("device.mjs");
    assert.is((await device.exited).code, 0, device.errors);
    // Bun prints an object on several lines, and Deno prints numbers in colour.
    const output = stripVTControlCharacters(device.output);
    assert.match(output, /is online.*\{\s+brightness: 70,?\s\}.*is offline\nlast known brightness: 70/s);
  }),
);

test.slow("game: a race continues after a process was killed", () =>
  withExamples(async (run) => {
    const game = run("game.mjs");
    assert.is((await game.exited).code, 0, game.errors);
    assert.match(game.output, /bob wins after \d+ ticks/);
  }),
);

test.slow("agent: it continues after each kill, and repeats no finished call of a tool", () =>
  withExamples(async (run) => {
    const [port] = await freePorts(1);
    const origin = `http://127.0.0.1:${port}`;
    const start = async (text: RegExp): Promise<Running> => {
      const agent = run("agent/main.mjs", [], { PORT: String(port) });
      await agent.text(text);
      return agent;
    };
    const first = await start(/http:/);
    const headers = { cookie: String((await fetch(origin)).headers.get("set-cookie")) };
    const post = (body: string, headers = {}) => fetch(`${origin}/tickets`, { method: "POST", headers, body });
    assert.equal([(await post("Why?")).status, (await post("?".repeat(4_001), headers)).status], [403, 413]);
    const id = await (await post("Why?", headers)).text();
    // A step starts only when the step before it is stored. The killed step may have finished, and may run again.
    await first.text(/calling trackParcel/);
    await first.kill("SIGKILL");
    const second = await start(/may I call refund/);
    await second.kill("SIGKILL");
    const person = run("agent/main.mjs", ["approve", id, "call-3"]);
    assert.is((await person.exited).code, 0, person.errors);
    const third = await start(/http:/);
    const events = await (await fetch(`${origin}/streams?ticket=${id}`, { headers })).text();
    await third.kill("SIGINT");
    assert.is((await third.exited).code, 0, third.errors);
    const callsOf = ({ output }: Running): string => output.match(/(?<=^calling )\w+/gm)?.join() ?? "";
    assert.is(callsOf(first), "findOrder,trackParcel");
    assert.match(callsOf(second), /^(trackParcel)?$/);
    assert.is(callsOf(third), "refund");
    assert.match(events, /" paid\.".*event: end\ndata: completed\n\n$/s);
  }),
);

const CHAT = "chat: users log in and talk in a private room, which the token of another user does not reach";
const CHAT_PAGE =
  "chat: the page is accessible, shows who is here and who is typing, and keeps a line that it can't send";
const CHAT_PHONE = "chat: the page fits a phone, also with long names, long words and many rooms";
const skipReason = SKIP_REASON ?? NO_BROWSER;
if (skipReason !== null) {
  test.skipSlow(CHAT, skipReason);
} else {
  test.slow(CHAT, () => withBrowser(chat), { timeoutMs: 240_000 });
  test.full(CHAT_PAGE, () => withBrowser(checkChatPage));
  test.full(CHAT_PHONE, () => withBrowser(checkChatOnPhone));
  test.after(removeAll);
}

/** Builds the package once, and returns the folder of the examples in it. */
async function builtExamples(): Promise<string> {
  return path.join(await build(), "..", "scripts", "examples");
}

interface Chat {
  readonly origin: string;
  readonly server: Running;
  /** Has the secret of the cluster. */
  readonly client: Client;
}

async function withChat(body: (chat: Chat) => Promise<void>): Promise<void> {
  const folder = await builtExamples();
  const [port = 0] = await freePorts(1);
  const secret = createSecret();
  await withExamples(async (run) => {
    const server = run("chat/server.mjs", [], { PORT: String(port), CONCLAVE_SECRET: secret });
    await server.text(/http:/);
    await using client = await connect({ nodes: [`ws://127.0.0.1:${port}/conclave`], secret });
    await body({ origin: `http://127.0.0.1:${port}`, server, client });
  }, folder);
}

const chat = (browser: Browser): Promise<void> =>
  withChat(async ({ origin, server, client }) => {
    const enter = async (name: string) => signUp(await browser.newPage(), origin, name); // Each has its own cookies.
    const [ann, bob, eve] = await Promise.all([enter("ann"), enter("bob"), enter("eve")]);
    const [cookie] = await ann.context().cookies();
    assert.equal([cookie?.httpOnly, cookie?.sameSite], [true, "Strict"]);
    const fetchToken = async (from: string): Promise<number> => {
      const headers = { origin: from, cookie: `login=${cookie?.value}` };
      return (await fetch(`${origin}/token`, { method: "POST", headers })).status;
    };
    assert.equal([await fetchToken(origin), await fetchToken("http://127.0.0.1:1")], [200, 403]);

    await ann.getByRole("button", { name: "Log out" }).click();
    await logIn(ann, "Log in", "ann", "password of bob");
    await seeError(ann, "the password is wrong");
    await logIn(ann, "Sign up", "ann", "password of bob");
    await seeError(ann, "The name is taken");
    await logIn(ann, "Sign up", "ann/", "password of ann");
    await seeError(ann, "A name has");
    assert.is(await fetchToken(origin), 401);
    await logIn(ann, "Log in", "ann", "password of ann");

    await seeUsers(ann, "ann bob eve");
    let loads = 0;
    for (const page of [ann, bob]) page.on("load", () => loads++);
    await submit(ann, "create", "plans");
    await ann.getByRole("heading", { name: "plans by ann" }).waitFor();
    await seeUsers(ann, "ann");
    await submit(ann, "say", "a secret");
    await submit(ann, "invite", "dan");
    await seeError(ann, "No user has the name dan");
    await submit(ann, "invite", "bob");
    await bob.getByRole("button", { name: "Join plans by ann" }).click();
    assert.equal(await readLines(bob, 1), ["ann: a secret"]);
    await seeUsers(ann, "ann bob");

    await eve.evaluate(CHAT_CONSOLE);
    const attempt = (code: string) => eve.evaluate(`${code}.then(() => "done", (error) => error.code)`);
    for (const call of [
      'say({ id: "1", text: "hi", author: "ann" })',
      "read()",
      "subscribe(() => {})",
      'invite("eve")',
    ]) {
      assert.is(await attempt(`room("lobby").${call}`), "done", call);
      assert.is(await attempt(`room("ann:plans").${call}`), "FORBIDDEN", call);
    }
    const outcomes = {
      'user("eve").read()': "done",
      'user("ann").read()': "FORBIDDEN",
      'user("eve").addInvitation("ann:plans")': "FORBIDDEN",
      'user("eve").accept("ann:plans")': "NOT_INVITED",
      'user("eve").create("own")': "done",
      'user("eve").create("own/")': "INVALID_ARGUMENT",
      'room("lobby").say({ id: "2", text: ["hi"] })': "INVALID_ARGUMENT",
      'client.list("")': "FORBIDDEN",
      'client.get("passwords/ann")': "FORBIDDEN",
    };
    for (const [code, outcome] of Object.entries(outcomes)) assert.is(await attempt(code), outcome, code);
    assert.equal(await readLines(eve, 1), ["eve: hi"]);
    assert.equal(await listRooms(client), ["ann:plans", "lobby"]);

    const markup = '<img src="x" onerror="document.body.remove()">';
    await submit(bob, "say", markup);
    for (const page of [ann, bob]) assert.equal(await readLines(page, 2), ["ann: a secret", `bob: ${markup}`]);
    await bob.getByRole("link", { name: "lobby" }).click();
    await bob.getByRole("heading", { name: "lobby" }).waitFor();
    assert.equal([await readLines(bob, 1), loads], [["eve: hi"], 0]);

    await eve.evaluate('for (let i = 0; i < 50; i++) (say.elements.text.value = "flood"), say.requestSubmit()');
    await eve.getByText("you write too fast").first().waitFor();
    await submit(bob, "say", "still here");
    await eve.locator("#lines").getByText("still here").waitFor();
    await client.close();
    await server.kill("SIGTERM");
    assert.equal([(await server.exited).code, server.errors.replace(SLOW_START, "")], [0, ""]);
  });

const checkChatPage = (browser: Browser): Promise<void> =>
  withChat(async ({ origin, server }) => {
    const ann = await browser.newPage();
    await ann.clock.install();
    await ann.goto(origin);
    await ann.getByLabel("Name").waitFor();
    await checkAccessibility(ann);
    await signUp(ann, origin, "ann");
    // The server prints this address for a second user in the same browser.
    const guest = await browser.newPage();
    await guest.goto(origin.replace("127.0.0.1", "localhost"));
    await guest.getByRole("button", { name: "guest" }).click();
    const name = await guest.locator("#me b").textContent();
    await seeUsers(ann, `ann ${name}`);

    await guest.getByLabel("Message", { exact: true }).fill("hello");
    await ann.getByText(`${name} is typing`).waitFor();
    await ann.getByText(`${name} is typing`).waitFor({ state: "detached" });

    await submit(guest, "say", "long".repeat(100));
    await submit(guest, "create", "plans");
    await guest.getByRole("heading", { name: "plans" }).waitFor();
    await submit(guest, "invite", "ann");
    await ann.getByRole("button", { name: "Join plans" }).waitFor();
    await checkAccessibility(guest);
    await seeUsers(ann, "ann");

    await server.kill("SIGKILL");
    await ann.getByText("You are offline").waitFor();
    await submit(ann, "say", "too late");
    await ann.getByText("Sending…").waitFor();
    await ann.clock.fastForward("11:00");
    await ann.getByText("Not sent").waitFor();
    assert.is((await readLines(ann, 1))[1], "ann: too late");
    await checkAccessibility(ann);
  });

const checkChatOnPhone = (browser: Browser): Promise<void> =>
  withChat(async ({ origin }) => {
    const name = "w".repeat(20);
    const page = await signUp(await browser.newPage(), origin, name);
    await page.setViewportSize({ width: 360, height: 640 });
    const tap = (button: string) => page.getByRole("button", { name: button }).click();
    const checkFit = async (): Promise<void> => assert.equal(await page.evaluate(FIND_MISFITS), []);
    for (let i = 0; i < 10; i++) {
      await tap("Rooms");
      await submit(page, "create", `${i}`.padEnd(20, "w"));
      await page.getByRole("heading", { name: `${i}w` }).waitFor();
      await page.locator("#menu").waitFor({ state: "hidden" });
    }
    await submit(page, "say", "long".repeat(250));
    await readLines(page, 1);
    await checkFit();
    assert.ok(((await page.locator("#log").boundingBox())?.height ?? 0) > 480, "the lines get most of the screen");
    await tap("Rooms");
    await checkFit();
    await page.keyboard.press("Escape");
    await tap("Users");
    await checkFit();
    await submit(page, "invite", "dan");
    await seeError(page, "No user has the name dan");
    assert.not(await page.locator("#people").isVisible(), "the sidebar does not cover the error");
  });

/** Returns the elements that reach beyond the screen or scroll sideways, and the times that are wrapped. */
const FIND_MISFITS = `Array.from(document.querySelectorAll("html, body *:not(#title *)")).filter((element) => {
  const { left, right, height } = element.getBoundingClientRect();
  const scrolls = getComputedStyle(element).overflowX === "auto" && element.scrollWidth > element.clientWidth;
  return left < 0 || right > innerWidth || scrolls || (element.matches("time") && height > 30);
}).map((element) => element.cloneNode().outerHTML)`;

/** Connects with the token of the page's user, as that user can in the console of the browser. */
const CHAT_CONSOLE = `(async () => {
  const { connect } = await import("/conclave.js");
  const { token } = await (await fetch("/token", { method: "POST" })).json();
  globalThis.client = await connect({ accessToken: token });
  globalThis.room = (id) => client.actor("room", id);
  globalThis.user = (id) => client.actor("user", id);
})()`;

async function listRooms(client: Client): Promise<string[]> {
  const ids: string[] = [];
  for await (const id of client.actors.list(defineActor({ name: "room", state: () => ({}), methods: {} })))
    ids.push(id);
  return ids.sort();
}

const seeError = (page: Page, hasText: string): Promise<void> => page.locator("#error span", { hasText }).waitFor();

/** Returns the first of several consecutive free ports. */
async function consecutivePorts(count: number): Promise<number> {
  for (;;) {
    const [first = 0, ...others] = await freePorts(count);
    if (others.every((port, i) => port === first + i + 1)) return first;
  }
}

test.run();
