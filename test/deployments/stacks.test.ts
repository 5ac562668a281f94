/** Each recipe of the guide to the common stacks, with two users in Chromium. */

// @full-tier @node-only @alone

import { once } from "node:events";
import { rmSync } from "node:fs";
import { connect } from "node:net";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser, Page } from "playwright-core";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { POLL_MS, PROJECT, type Running } from "../end-to-end/cluster.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { SLOW_START } from "../support/warnings.ts";
import { binOf, programOf, quote, readGuide, start } from "./guide.ts";
import { installProject, removeAll, run, writeFiles } from "./project.ts";

const NAME = "use-pages-with-your-stack";
const GUIDE = readGuide(NAME);

const SHARED = ["room.ts", "token.ts", "client.ts", "use-room.ts", "chat.tsx"];
const VITE = ["main.tsx", "vite.config.ts"];
const NEXT = ["next-server.ts", "app/api/token/route.ts", "app/[locale]/page.tsx", "app/layout.tsx"];
const SERVERS = ["hono-server.ts", "deno-server.ts"];

const [DENO, BUN] = [binOf(PROJECT, "deno"), binOf(PROJECT, "bun")];
const ENV = { NEXT_TELEMETRY_DISABLED: "1", DENO_NO_UPDATE_CHECK: "1" };
const LONG = { timeoutMs: 600_000 };
/** The longest line that the room accepts. */
const LONG_TEXT = "x".repeat(500);

const test = suite("deployments: the common stacks");
test.after(removeAll);

const blockOf = (language: string): string => quote(`\`\`\`${language}\n`, "\n```", GUIDE).replace(/.*\n/, "");

interface Project {
  readonly folder: string;
  readonly port: number;
}

let installed: Promise<string> | undefined;

/** Writes the shared files and these files of the guide into an otherwise empty project. */
async function createProject(names: readonly string[]): Promise<Project> {
  const listed = [...GUIDE.matchAll(/^npm install (.+)/gm)].flatMap(([, line = ""]) => line.split(" "));
  installed ??= installProject("stacks", { packages: pinned(...listed) });
  const folder = await installed;
  for (const name of [...VITE, ...SERVERS, "next-server.ts", "next-env.d.ts", "app", ".next", ".conclave", "dist"]) {
    rmSync(path.join(folder, name), { recursive: true, force: true });
  }
  const [port = 0] = await freePorts(1);
  const files = [...SHARED, ...names].map((name) => [name, programOf(name, NAME).replaceAll("3000", `${port}`)]);
  writeFiles(folder, { ...Object.fromEntries(files), "tsconfig.json": blockOf("json"), "index.html": blockOf("html") });
  return { folder, port };
}

const runTool = ({ folder }: Project, name: string, ...args: string[]): Promise<string> =>
  run(process.execPath, [binOf(folder, name), ...args], folder);

async function buildWithVite(server: string): Promise<Project> {
  const project = await createProject([...VITE, server]);
  await runTool(project, "vite", "build");
  return project;
}

/** Starts a server, and waits until its port is open. */
async function serve({ folder, port }: Project, command: string, args: readonly string[], env = {}): Promise<Running> {
  const running = start(command, args, folder, { ...ENV, ...env });
  for (;;) {
    const socket = connect(port, "localhost");
    const isOpen = await once(socket, "connect").catch(() => false);
    socket.destroy();
    if (isOpen) return running;
    assert.not(running.isOver, running.output + running.errors);
    await sleep(POLL_MS);
  }
}

/** Two users, whose pages collect their errors and count their WebSockets to Conclave. */
class Users {
  readonly pages: Page[] = [];
  readonly problems: string[] = [];
  socketCount = 0;
  readonly #lines: string[] = [];

  /** Opens both pages. The second user gets the first line with the room's data, and the next line as a broadcast. */
  static async join(browser: Browser, url: string): Promise<Users> {
    const users = new Users();
    const ann = await users.#open(browser, `${url}?user=ann`);
    await users.see("In the lobby: ann");
    await users.say(ann, "ann", "hello");
    const bob = await users.#open(browser, `${url}?user=bob`);
    await users.see(/^In the lobby: (ann, bob|bob, ann)$/);
    await users.say(bob, "bob", LONG_TEXT);
    await users.say(ann, "ann", "welcome");
    return users;
  }

  async #open(browser: Browser, url: string): Promise<Page> {
    const page = await browser.newPage();
    page.on("pageerror", (error) => this.problems.push(String(error)));
    page.on("dialog", (dialog) => this.problems.push(dialog.message()) && dialog.dismiss());
    page.on("console", (message) => {
      if (["error", "warning"].includes(message.type())) this.problems.push(message.text());
    });
    page.on("websocket", (socket) => socket.url().endsWith("/conclave") && this.socketCount++);
    this.pages.push(page);
    await page.goto(url);
    return page;
  }

  async see(text: string | RegExp, pages = this.pages): Promise<void> {
    for (const page of pages) {
      await page
        .getByText(text, { exact: true })
        .first()
        .waitFor()
        .catch((error) => assert.unreachable([error, ...this.problems].join("\n")));
    }
  }

  /** Says a line in the lobby, and checks that these pages show each line of the lobby once. */
  async say(page: Page, user: string, text: string, pages = this.pages): Promise<void> {
    await enter(page, text);
    this.#lines.push(`${user}: ${text}`);
    await this.see(`${user}: ${text}`, pages);
    for (const one of pages) assert.equal(await one.locator("li").allTextContents(), this.#lines);
  }

  /** Lets the second user visit another room, and return. */
  async changeRoom(): Promise<void> {
    const [ann, bob] = this.pages as [Page, Page];
    await bob.selectOption("select", "kitchen");
    await this.see("In the kitchen: bob", [bob]);
    await this.say(ann, "ann", "where is bob", [ann]);
    await enter(bob, "tea");
    await this.see("bob: tea", [bob]);
    assert.equal(await bob.locator("li").allTextContents(), ["bob: tea"]);
    await bob.selectOption("select", "lobby");
    await this.see(/^In the lobby/, [bob]);
    await this.say(bob, "bob", "back");
  }

  /** Changes the hook. It also gets another dependency, because in StrictMode a hot reload alone runs no effect. */
  async reloadHook({ folder }: Project): Promise<void> {
    const hook = programOf("use-room.ts", NAME).replace("const stop", 'document.title = "reloaded"; $&');
    writeFiles(folder, { "use-room.ts": hook.replace("[id]", "[id.toUpperCase()]") });
    for (const page of this.pages) await page.waitForFunction('document.title === "reloaded"');
    await this.say(this.pages[0] as Page, "ann", "after the reload");
    await this.say(this.pages[1] as Page, "bob", "still here");
  }

  /** Checks that no page has had a problem, and that the server stops by itself while the pages are open. */
  async stop(server: Running, exitCode: number | null = 0): Promise<void> {
    assert.equal([this.problems, this.socketCount], [[], 2]);
    await server.kill("SIGTERM");
    const errors = server.errors.replace(SLOW_START, "").replace(/^Listening on .*\n/, "");
    assert.equal([(await server.exited).code, errors], [exitCode, ""]);
  }
}

async function enter(page: Page, text: string): Promise<void> {
  await page.fill("input", text);
  await page.press("input", "Enter");
}

function testInBrowser(title: string, body: (browser: Browser) => Promise<void>): void {
  if (NO_BROWSER !== null) test.skipSlow(title, NO_BROWSER);
  else test.slow(title, () => withBrowser(body), LONG);
}

test.slow(
  "each file of the guide passes the type checker without a cast",
  async () => {
    const files = [...GUIDE.matchAll(/^```tsx?\n(?:\/\/ (\S+)\n)?/gm)].map(([, name = "without a name"]) => name);
    assert.equal(files.sort(), [...SHARED, ...VITE, ...NEXT, ...SERVERS].sort());
    const code = files.map((name) => programOf(name, NAME).replaceAll(/\/\/ (?!@ts).*/g, "")).join("");
    assert.equal(code.match(/(?<!\[\]|\*) as |\bany\b|@ts-/g), null);
    // Separately, because the types of Deno and Next.js change global types. `next build` checks the files of Next.js.
    await runTool(await createProject([...VITE, "hono-server.ts"]), "tsc");
    await run(DENO, ["check", "deno-server.ts"], (await createProject(["deno-server.ts"])).folder);
  },
  LONG,
);

const DENO_ARGUMENTS = quote("deno run --allow-net", "\n", GUIDE).split(" ").slice(1);

for (const [title, command, args] of [
  ["Hono on Node", process.execPath, ["hono-server.ts"]],
  ["Hono on Deno", DENO, ["run", "--allow-all", "hono-server.ts"]],
  ["Hono on Bun", BUN, ["hono-server.ts"]],
  ["a `fetch` handler on Deno", DENO, DENO_ARGUMENTS],
] as const) {
  testInBrowser(`two users chat in the page that Vite has built, served by ${title}`, async (browser) => {
    const project = await buildWithVite(args.at(-1) ?? "");
    const server = await serve(project, command, args);
    const users = await Users.join(browser, `http://localhost:${project.port}/`);
    await users.changeRoom();
    await users.stop(server);
  });
}

testInBrowser("under Vite's dev server, each line shows once in StrictMode and after a hot reload", async (browser) => {
  const project = await buildWithVite("hono-server.ts");
  const server = await serve(project, process.execPath, ["hono-server.ts"]);
  const [port = 0] = await freePorts(1);
  const vite = await serve({ ...project, port }, process.execPath, [binOf(project.folder, "vite"), `--port=${port}`]);
  const users = await Users.join(browser, `http://localhost:${port}/`);
  await users.changeRoom();
  await users.reloadHook(project);
  assert.is(vite.errors, "");
  await users.stop(server);
});

testInBrowser(
  "with Next.js in development, pages connect below app/[locale], and hot reload works",
  async (browser) => {
    const project = await createProject(NEXT);
    const server = await serve(project, process.execPath, ["next-server.ts"]);
    const users = await Users.join(browser, `http://localhost:${project.port}/en`);
    await users.changeRoom();
    await users.reloadHook(project);
    await users.stop(server, null); // In development, the signal ends the process.
  },
);

testInBrowser("with Next.js in production, pages connect below app/[locale]", async (browser) => {
  const project = await createProject(NEXT);
  const build = start(process.execPath, [binOf(project.folder, "next"), "build"], project.folder, ENV);
  assert.equal([(await build.exited).code, build.errors], [0, ""], build.output + build.errors);
  const env = { NODE_ENV: "production", DATA_DIR: path.join(project.folder, ".conclave") };
  const server = await serve(project, process.execPath, ["next-server.ts"], env);
  const users = await Users.join(browser, `http://localhost:${project.port}/en`);
  await users.changeRoom();
  await users.stop(server);
});

test.run();
