/** Scripts, commands and programs as real processes: on one host and with PostgreSQL. */

import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { findOwner } from "../../src/os/disk/data-lock.ts";
import { command, POLL_MS, PROJECT, Running } from "../end-to-end/cluster.ts";
import { fromSources } from "../package/from-sources.ts";
import { NO_SIGNALS } from "../support/platform.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("join: scripts and commands");
const getServer = sharedPostgres(test);

// In the project, so that Deno finds its packages.
fs.mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
const root = fs.mkdtempSync(path.join(PROJECT, ".conclave", "scripts-"));
test.after(() => fs.rmSync(root, { recursive: true, force: true, maxRetries: 3 }));

/** Evaluates each line of its input, and prints the result. It closes its client at the end of the input. */
const PROGRAM = `
import { createInterface } from "node:readline";
import { connect, join } from "conclave";
import { postgres } from "conclave/postgres";

const { DATABASE, SCHEMA } = process.env;
const storage = DATABASE ? postgres(DATABASE, { schema: SCHEMA }) : undefined;
const LONG = { timeoutMs: 60_000 };
let node, client;
const asProgram = async (options) => {
  node = await join({ ...(storage ? { storage } : { oneHost: true }), ...options });
  client = node.client;
};
const asScript = async (options) => {
  client = await connect({ ...(storage ? { storage } : { dataDir: ".conclave" }), ...options });
};
const count = () => client.counter("calls").add(1, LONG);
const lead = async () => {
  while (!node.isLeader) await new Promise((resolve) => setTimeout(resolve, 20));
};
for await (const line of createInterface({ input: process.stdin })) {
  const value = await Promise.resolve(eval(line)).catch((error) => error.code + " " + error.message);
  console.log(JSON.stringify({ value }));
}
await client?.close();
`;

class Process extends Running {
  async run(code: string): Promise<unknown> {
    const from = this.lines.length;
    this.child.stdin?.write(`${code}\n`);
    return (await this.line(() => true, from))["value"];
  }

  /** Fails unless the process then exits by itself. */
  async end(): Promise<void> {
    this.child.stdin?.end();
    assert.is((await this.exited).code, 0, this.errors);
  }
}

let schemas = 0;

async function createProject(hasDatabase: boolean) {
  const folder = fs.mkdtempSync(path.join(root, "p"));
  fs.writeFileSync(path.join(folder, "package.json"), "{}");
  fs.mkdirSync(path.join(folder, "scripts"));
  const file = path.join(folder, "scripts", "program.mjs");
  fs.writeFileSync(file, fromSources(PROGRAM));
  const server = hasDatabase ? await getServer() : null;
  const schema = `s${++schemas}`;
  const spawn = ([program, args]: ReturnType<typeof command>, cwd: string, env = {}): Process => {
    const started = new Process(program, args, { DATABASE: server?.url ?? "", SCHEMA: schema, ...env }, cwd);
    afterTest(() => void started.kill("SIGKILL"));
    return started;
  };
  const place = server === null ? ["--data-dir", ".conclave"] : ["--postgres", server.url, "--schema", schema];
  const startCommand = (name: string, ...args: string[]): Process =>
    spawn(command(path.join(PROJECT, "scripts", "conclave.ts"), name, ...place, ...args), path.dirname(file));
  return {
    folder,
    start: (cwd = folder, env = {}): Process => spawn(command(file), cwd, env),
    startCommand,
    async runCommand(name: string, ...args: string[]): Promise<string> {
      const started = startCommand(name, ...args);
      return `${(await started.exited).code} ${started.output}${started.errors}`.trim();
    },
    async hasCreated(): Promise<boolean> {
      if (server === null)
        return fs.readdirSync(folder, { recursive: true }).some((name) => name.includes(".conclave"));
      return (await server.sql(`SELECT FROM pg_namespace WHERE nspname = '${schema}'`)).length > 0;
    },
  };
}

for (const [shape, hasDatabase] of [
  ["one host", false],
  ["PostgreSQL", true],
] as const) {
  test.slow(`${shape}: a script creates nothing, waits for the program, follows it, and exits`, async () => {
    const { start, hasCreated } = await createProject(hasDatabase);
    const [script, first, second] = [start(), start(), start()];
    await script.run("asScript({ ttlMs: 60_000 })");
    const get = 'client.get("a", { timeoutMs: 300 })';
    assert.match(
      String(await script.run(get)),
      /^NO_LEADER .* No program has stored data .* start your program, or call `join`/,
    );
    assert.not(await hasCreated());
    const added = script.run("count()");
    await first.run("asProgram()");
    assert.is(await added, 1);
    await first.end();
    // The script notices the end at its next look at the lock.
    while (!/^NO_LEADER .* No program runs the node/.test(String(await script.run(get))));
    await second.run("asProgram()");
    assert.is(await script.run("count()"), 2);
    await script.end();
  });

  (hasDatabase ? test.full : test.slow)(
    `${shape}: commands work while the program is stopped, hand the node to it, and create no cluster`,
    async () => {
      const { start, startCommand, runCommand, hasCreated, folder } = await createProject(hasDatabase);
      assert.match(await runCommand("client", "put", "a", "1"), /^[12] .*No program has stored data/);
      assert.not(await hasCreated());
      const [first, second] = [start(), start()];
      await first.run("asProgram()");
      await first.end();
      assert.match(await runCommand("client", "put", "a", "1"), /^0 /);
      await startCommand("ui").text(/is shown at/);
      assert.match(await runCommand("backup", "--to", "backups"), /^0 /);
      assert.is(fs.readdirSync(path.join(folder, "scripts", "backups")).length, 1);
      await second.run("asProgram().then(lead)");
      assert.is(await second.run('client.get("a", LONG).then(({ value }) => value)'), 1);
    },
  );
}

test.slow("processes in a subfolder, and those of cron, use the data of their project", async () => {
  const { start, folder } = await createProject(false);
  const home = fs.mkdtempSync(path.join(root, "home"));
  const all = [start(path.join(folder, "scripts")), start(), start(home, { HOME: home, USERPROFILE: home })];
  for (const [i, started] of all.entries()) assert.is(await started.run("asProgram().then(count)"), i + 1);
  assert.is(await start(path.join(folder, "scripts")).run("asScript().then(count)"), 4);
  assert.equal(fs.readdirSync(path.join(folder, "scripts")), ["program.mjs"]);
});

test.slow("on one host, the lock of a killed script is free before its time to live ends", async () => {
  const { start } = await createProject(false);
  const [program, script] = [start(), start()];
  await program.run("asProgram()");
  assert.ok(
    await script.run('asScript({ ttlMs: 3_600_000 }).then(() => client.lock("a")).then((lock) => lock.isHeld)'),
  );
  await script.kill("SIGKILL");
  assert.ok(await program.run('client.lock("a").then((lock) => lock.isHeld)'));
});

test.skipIf(NO_SIGNALS).slow("a command releases the lock before Ctrl-Z pauses it", async () => {
  const { start, startCommand, folder } = await createProject(false);
  const [first, second] = [start(), start()];
  await first.run("asProgram()");
  await first.end();
  const ui = startCommand("ui");
  await ui.text(/is shown at/);
  process.kill(ui.pid, "SIGTSTP");
  while ((await findOwner(path.join(folder, ".conclave", "one-host"))) !== null) await sleep(POLL_MS);
  assert.is(await second.run("asProgram().then(lead).then(count)"), 1);
});

test.run();
