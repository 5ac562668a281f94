/** The programs in `scripts/examples`, each in its own process. */

// @deno-in-full @bun-in-full @long

import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { isDeepStrictEqual, stripVTControlCharacters } from "node:util";
import type { Browser, Page } from "playwright-core";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { connect as connectPage } from "../../src/browser.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { connect, createSecret, defineActor } from "../../src/index.ts";
import { Machines } from "../../src/machine/index.ts";
import { command, PROJECT, Running } from "../end-to-end/cluster.ts";
import { build, removeAll, SKIP_REASON } from "../package/packed.ts";
import { type InProcessCluster, withNodes } from "../server/in-process.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { suite } from "../support/suite.ts";
import { SLOW_START } from "../support/warnings.ts";

const test = suite("examples");

const FOLDER = path.join(PROJECT, "scripts", "examples");
const MAX_LINES = 80;

type Run = (name: string, args?: readonly string[], env?: Readonly<Record<string, string>>) => Running;

/** Runs a test that starts examples in an empty folder, and kills their processes afterwards. */
async function withExamples(body: (run: Run) => Promise<void>, folder = FOLDER): Promise<void> {
  const running: Running[] = [];
  const cwd = mkdtempSync(path.join(os.tmpdir(), "conclave-examples-"));
  try {
    await body((name, args = [], env = {}) => {
      const [runtime, file] = command(path.join(folder, name));
      const example = new Running(runtime, [...file, ...args], env, cwd);
      running.push(example);
      return example;
    });
  } finally {
    await Promise.all(running.map((one) => one.kill("SIGKILL")));
    rmSync(cwd, { recursive: true });
  }
}

/** Starts three nodes with the key-value store and all recipes. */
const withCluster = (body: (cluster: InProcessCluster) => Promise<void>): Promise<void> =>
  withNodes(
    3,
    async (cluster) => {
      const machine = () => new Machines(new KeyValueMachine(), BUILT_IN_MACHINES);
      await Promise.all(cluster.ids.map((id) => cluster.start(id, { machine: machine() })));
      await body(cluster);
    },
    { idle: true },
  );

const urlsOf = (cluster: InProcessCluster): string[] => cluster.members.map(({ url }) => url);

test("each file in scripts/examples has fewer than 80 lines", () => {
  const files = readdirSync(FOLDER, { recursive: true, encoding: "utf8" }).filter((file) => path.extname(file) !== "");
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
      const client = await cluster.client();
      await client.put("flags/old", "on");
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
      const answers: Response[] = [];
      for (let i = 0; i < 4; i++) answers.push(await request(i, "ann"));
      assert.equal(
        answers.map(({ status }) => status),
        [200, 200, 200, 429],
      );
      assert.ok(Number(answers[3]?.headers.get("retry-after")) > 0);
      assert.is((await request(0, "bob")).status, 200);
      await Promise.all(servers.map((server) => server.kill("SIGTERM")));
      for (const server of servers) assert.is((await server.exited).code, 0, server.errors);
    }),
  ),
);

/** Enters a room of the example. `received` resolves with the next message that has this field. */
function enterRoom(port: number, name: string) {
  const socket = new WebSocket(`ws://127.0.0.1:${port}/lobby?${name}`);
  const messages: Record<string, unknown>[] = [];
  let wake = (): void => {};
  socket.onmessage = ({ data }) => {
    messages.push(JSON.parse(data));
    wake();
  };
  const until = async (expected: object): Promise<void> => {
    while (!messages.some((message) => isDeepStrictEqual(message, expected))) {
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    }
  };
  return { socket, until };
}

test.slow("rooms: processes share their rooms, and the members of a killed process leave", () =>
  withCluster((cluster) =>
    withExamples(async (run) => {
      const [port = 0, otherPort = 0] = await freePorts(2);
      const NODES = urlsOf(cluster).join(",");
      const [one, other] = [port, otherPort].map((PORT) => run("rooms.mjs", [], { NODES, PORT: String(PORT) }));
      for (const server of [one, other]) await server?.text(/listening/);
      const ann = enterRoom(port, "ann");
      await ann.until({ members: ["ann"] });
      const bob = enterRoom(otherPort, "bob");
      await ann.until({ members: ["ann", "bob"] });
      bob.socket.send("hello");
      for (const member of [ann, bob]) await member.until({ name: "bob", text: "hello" });
      const cat = enterRoom(port, "cat");
      await ann.until({ members: ["ann", "bob", "cat"] });
      await other?.kill("SIGKILL");
      await ann.until({ members: ["ann", "cat"] });
      cat.socket.close();
      ann.socket.close();
      await one?.kill("SIGTERM");
      assert.is((await one?.exited)?.code, 0, one?.errors);
    }),
  ),
);

test.slow("cart: each process answers for all carts, also when another one stops", () =>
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

const CHAT = "chat: users log in and talk in a private room, which the token of another user does not reach";
const DOCUMENT = "document: pages that write at the same time show the same text, also after a server was killed";
const skipReason = SKIP_REASON ?? NO_BROWSER;
if (skipReason !== null) {
  test.skip(CHAT, skipReason);
} else {
  test(CHAT, () => withBrowser(chat), { timeoutMs: 240_000 });
  test.slow(DOCUMENT, () => withBrowser(editDocument), { timeoutMs: 240_000 });
  test.after(removeAll);
}

/** Builds the package once, and returns the folder of the examples in it. */
async function builtExamples(): Promise<string> {
  return path.join(await build(), "..", "scripts", "examples");
}

async function chat(browser: Browser): Promise<void> {
  const folder = await builtExamples();
  const [port = 0] = await freePorts(1);
  const origin = `http://127.0.0.1:${port}`;
  const secret = createSecret();
  await withExamples(async (run) => {
    const server = run("chat/server.mjs", [], { PORT: String(port), CONCLAVE_SECRET: secret });
    await server.text(/http:/);
    const signUp = async (name: string): Promise<Page> => {
      const page = await browser.newPage(); // Each has its own cookies.
      await page.goto(origin);
      await logIn(page, "Sign up", name, `password of ${name}`);
      await page.getByRole("link", { name: "lobby" }).waitFor();
      return page;
    };
    const [ann, bob, eve] = await Promise.all([signUp("ann"), signUp("bob"), signUp("eve")]);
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

    await submit(ann, "create", "plans");
    await ann.getByRole("heading", { name: "ann:plans" }).waitFor();
    await submit(ann, "say", "a secret");
    await submit(ann, "invite", "dan");
    await seeError(ann, "NO_SUCH_USER");
    await submit(ann, "invite", "bob");
    await bob.getByRole("button", { name: "Join ann:plans" }).click();
    assert.equal(await readMessages(bob, 1), ["ann: a secret"]);

    await eve.evaluate(CHAT_CONSOLE);
    const attempt = (code: string) => eve.evaluate(`${code}.then(() => "done", (error) => error.code)`);
    for (const call of ['say("hi", "ann")', "history()", "subscribe(() => {})", 'invite("eve")']) {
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
      'room("lobby").say({ author: "ann", text: "hi" })': "INVALID_ARGUMENT",
      'client.list("")': "FORBIDDEN",
      'client.get("passwords/ann")': "FORBIDDEN",
    };
    for (const [code, outcome] of Object.entries(outcomes)) assert.is(await attempt(code), outcome, code);
    assert.equal(await readMessages(eve, 1), ["eve: hi"]);
    assert.equal(await listRooms(port, secret), ["ann:plans", "lobby"]);

    const markup = '<img src="x" onerror="document.body.remove()">';
    await submit(bob, "say", markup);
    for (const page of [ann, bob]) assert.equal(await readMessages(page, 2), ["ann: a secret", `bob: ${markup}`]);
    await server.kill("SIGTERM");
    assert.equal([(await server.exited).code, server.errors.replace(SLOW_START, "")], [0, ""]);
  }, folder);
}

/** Connects with the token of the page's user, as that user can in the console of the browser. */
const CHAT_CONSOLE = `(async () => {
  const { connect } = await import("/conclave.js");
  const { token } = await (await fetch("/token", { method: "POST" })).json();
  globalThis.client = await connect({ accessToken: token });
  globalThis.room = (id) => client.actor("room", id);
  globalThis.user = (id) => client.actor("user", id);
})()`;

async function listRooms(port: number, secret: string): Promise<string[]> {
  await using client = await connect({ nodes: [`ws://127.0.0.1:${port}/conclave`], secret });
  const ids: string[] = [];
  for await (const id of client.actors.list(defineActor({ name: "room", state: () => ({}), methods: {} })))
    ids.push(id);
  return ids.sort();
}

async function logIn(page: Page, button: string, name: string, password: string): Promise<void> {
  await page.fill("#login [name=name]", name);
  await page.fill("#login [name=password]", password);
  await page.getByRole("button", { name: button }).click();
}

async function submit(page: Page, form: string, text: string): Promise<void> {
  await page.fill(`#${form} input`, text);
  await page.press(`#${form} input`, "Enter");
}

const seeError = (page: Page, hasText: string): Promise<void> => page.locator("output", { hasText }).waitFor();

/** Waits for this number of messages, and returns all. */
async function readMessages(page: Page, count: number): Promise<string[]> {
  await page.locator(`li:nth-child(${count})`).waitFor();
  return page.locator("li").allInnerTexts();
}

async function editDocument(browser: Browser): Promise<void> {
  const folder = await builtExamples();
  const port = await consecutivePorts(3);
  await withExamples(async (run) => {
    const start = async (i: number): Promise<Running> => {
      const server = run("document.mjs", [], { PORT: String(port + i) });
      await server.text(/http:/);
      return server;
    };
    const c = await start(2); // The first process runs the node.
    const [a, b] = await Promise.all([start(0), start(1)]);
    const errors: string[] = [];
    const explain = (page: Page) => async (error: Error) => {
      const shown = `${page.url()} shows "${await page.locator("textarea").inputValue()}"`;
      error.message = [error.message, shown, ...errors, a.errors, b.errors, c.errors].join("\n");
      throw error;
    };
    const open = async (i: number): Promise<Page> => {
      const page = await browser.newPage();
      page.on("pageerror", (error) => errors.push(String(error)));
      await page.goto(`http://127.0.0.1:${port + i}/`);
      await page.locator("textarea:enabled").waitFor().catch(explain(page));
      return page;
    };
    const [ann, bob] = [await open(0), await open(1)];
    const see = (page: Page, text: string) =>
      page.waitForFunction(`document.querySelector("textarea").value === ${JSON.stringify(text)}`).catch(explain(page));
    await ann.locator("textarea").pressSequentially("Hello 😀");
    await see(bob, "Hello 😀");
    await ann.locator("textarea").pressSequentially("!");
    await see(bob, "Hello 😀!");
    const replacements = (await readEdits(port, "notes")).filter(({ start, end }) => start < end);
    assert.equal(replacements, [], "an edit that replaces the emoji would undo other edits beside it");
    assert.is(await readEdits(port, "other").catch((error) => error.code), "FORBIDDEN");
    await bob.locator("textarea").press("Control+Home");
    await Promise.all([
      ann.locator("textarea").pressSequentially(" How are you?"),
      bob.locator("textarea").pressSequentially("Bob: "),
    ]);
    for (const page of [ann, bob]) await see(page, "Bob: Hello 😀! How are you?");
    await c.kill("SIGKILL");
    await bob.locator("textarea").pressSequentially("hi! ");
    for (const page of [ann, bob]) await see(page, "Bob: hi! Hello 😀! How are you?");
    await see(await open(0), "Bob: hi! Hello 😀! How are you?");
    await Promise.all([a, b].map((server) => server.kill("SIGTERM")));
    for (const server of [a, b]) assert.is((await server.exited).code, 0, server.errors);
  }, folder);
}

/** Returns the edits of a document, which its actor reports to a page that has seen none. Uses the token of a page. */
async function readEdits(
  port: number,
  id: string,
): Promise<readonly { readonly start: number; readonly end: number }[]> {
  const nothing = { start: 0, end: 0, insert: "" };
  const edit = (_context: unknown, _revision: number, own: typeof nothing) => ({ edits: [own] });
  const document = defineActor({ name: "document", state: () => ({}), methods: { edit } });
  const accessToken = await (await fetch(`http://127.0.0.1:${port}/token/test`)).text();
  const client = await connectPage({ nodes: [`ws://127.0.0.1:${port}/conclave`], accessToken });
  try {
    return (await client.actor<typeof document>("document", id).edit(0, nothing)).edits;
  } finally {
    await client.close();
  }
}

/** Returns the first of several consecutive free ports. */
async function consecutivePorts(count: number): Promise<number> {
  for (;;) {
    const [first = 0, ...others] = await freePorts(count);
    if (others.every((port, i) => port === first + i + 1)) return first;
  }
}

test.run();
