/** Deployments that would leave the data of one host behind. */

// @own-process: it changes NODE_ENV and the working directory, and replaces the output of warnings.

import * as fs from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { forgetWarnings, warningOutput } from "../../src/base/warning.ts";
import { type ConclaveError, connect, join, saveBackup } from "../../src/index.ts";
import { connectByOptions } from "../../src/tools/cli/processes/connect.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("join: data that a deployment leaves behind");
const getServer = sharedPostgres(test);

type Options = NonNullable<Parameters<typeof join>[0]>;

const LONG_TIMEOUT = { timeoutMs: 60_000 };
const COMMON = { thread: false, ...LONG_TIMEOUT };

/** Makes a new project the working directory. Returns its path, and the warnings about data from now on. */
function enterProject(nodeEnv = ""): { project: string; warnings: string[] } {
  const project = fs.realpathSync(fs.mkdtempSync(path.join(tmpdir(), "conclave-")));
  fs.writeFileSync(path.join(project, "package.json"), "{}");
  const before = process.cwd();
  process.chdir(project);
  process.env["NODE_ENV"] = nodeEnv;
  afterTest(() => {
    process.chdir(before);
    fs.rmSync(project, { recursive: true, force: true, maxRetries: 3 });
  });
  const warnings: string[] = [];
  warningOutput.emit = (text) => void (text.includes("one-host") && warnings.push(text));
  return { project, warnings };
}

async function countStart(options: Options): Promise<number> {
  await using node = await join({ ...options, ...COMMON });
  return await node.client.counter("starts").add();
}

const errorOf = (options: Options): Promise<string> =>
  countStart(options).then(String, ({ code, message }: ConclaveError) => `${code} ${message}`);

async function createUrl(): Promise<string> {
  return `ws://127.0.0.1:${(await freePorts(1))[0]}`;
}

test("in production, one host needs an absolute dataDir, and the error says how to keep existing data", async () => {
  const { project, warnings } = enterProject();
  await countStart({ oneHost: true });
  process.env["NODE_ENV"] = "production";
  assert.match(
    await errorOf({ oneHost: true, dataDir: "data" }),
    /^CONFIG_INVALID .*"dataDir" .* absolute.* volume\.$/,
  );
  const [, folder = ""] = /move (.*) into that folder/.exec(await errorOf({ oneHost: true })) ?? [];
  const dataDir = path.join(project, "data");
  fs.mkdirSync(dataDir);
  fs.renameSync(folder, path.join(dataDir, path.basename(folder)));
  assert.equal([await countStart({ oneHost: true, dataDir }), warnings], [2, []]);
});

test("in production, a dataDir inside a release causes a warning, unless it is a link to shared data", async () => {
  const { project, warnings } = enterProject("production");
  const release = path.join(project, "releases", "20270105");
  for (const folder of [release, "shared"]) fs.mkdirSync(folder, { recursive: true });
  fs.symlinkSync(release, "current", "junction");
  fs.symlinkSync(path.resolve("shared"), path.join(release, "linked"), "junction");
  await countStart({ oneHost: true, dataDir: path.resolve("current", "linked") });
  assert.equal(warnings, []);
  await countStart({ oneHost: true, dataDir: path.resolve("current", "data") });
  assert.match(warnings.join(), `inside the release ${release},`);
});

test("in production, one host warns if it starts empty while the default folder has data", async () => {
  const { project, warnings } = enterProject();
  for (const _ of [1, 2]) await countStart({ oneHost: true });
  process.env["NODE_ENV"] = "production";
  const options = { oneHost: true, dataDir: path.join(project, "data") };
  assert.is(await countStart(options), 1);
  const [, empty = "", old = ""] =
    /empty data in (.*), and does not use the data in (.*?)\. /.exec(warnings.splice(0).join()) ?? [];
  fs.rmSync(empty, { recursive: true });
  fs.renameSync(old, empty);
  assert.equal([await countStart(options), warnings], [3, []]);
});

test("in production, a node with peers warns if it starts empty in a relative dataDir", async () => {
  const { project } = enterProject("production");
  const warnings = collectWarningsStartingWith("Node a starts empty");
  const options = { id: "a", peers: { a: await createUrl() } };
  for (const dataDir of [project, "data", "data"]) {
    forgetWarnings();
    await countStart({ ...options, dataDir });
  }
  assert.is(warnings.length, 1);
});

/** Returns the options of a new cluster. */
const DEPLOYMENTS: Record<string, (name: string) => Promise<Options>> = {
  peers: async (dataDir) => ({ id: "a", peers: { a: await createUrl() }, dataDir }),
  discover: async (dataDir) => {
    const url = await createUrl();
    return { discover: [url], url, dataDir, claim: () => true };
  },
  storage: async (schema) => ({ storage: postgres((await getServer()).url, { schema }) }),
};

for (const [name, create] of Object.entries(DEPLOYMENTS)) {
  const title = `with ${name}, only a cluster that starts empty beside the data of one host warns, and its remedy works`;
  (name === "peers" ? test : test.slow)(title, async () => {
    const { project, warnings } = enterProject();
    for (const _ of [1, 2, 3]) await countStart({ oneHost: true });
    const empty = await create("empty");
    assert.is(await countStart(empty), 1);
    const [, dataDir] = /conclave backup --data-dir (.*) --to .* `restore`/.exec(warnings.splice(0).join()) ?? [];
    assert.is(dataDir, path.join(project, ".conclave"));
    forgetWarnings();
    assert.is(await countStart(empty), 2);
    const { client } = await connectByOptions({ dataDir });
    await saveBackup(client, "moved.backup").finally(() => client.close());
    const moved = await create("moved");
    assert.equal([await countStart({ ...moved, restore: "moved.backup" }), await countStart(moved)], [4, 5]);
    assert.equal(warnings, []);
  });
}

test("a second process with the same id gets an error that names connect", async () => {
  const { project } = enterProject();
  const url = await createUrl();
  const options = { id: "a", peers: { a: url }, dataDir: project };
  await using _first = await join({ ...options, ...COMMON });
  const remedy = `\`connect({ nodes: ["${url}"] })\``;
  for (const dataDir of [project, "other"]) assert.match(await errorOf({ ...options, dataDir }), remedy);
  await using client = await connect({ nodes: [url], ...LONG_TIMEOUT });
  assert.is(await client.counter("starts").add(), 1);
});

test.run();
