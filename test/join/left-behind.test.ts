/** First starts that would leave data behind. */

// @heavy
// @own-process: it changes environment variables and the working directory, and replaces the output of warnings.

import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { forgetWarnings, warningOutput } from "../../src/base/warning.ts";
import { bootstrap, type ConclaveError, connect, join, saveBackup } from "../../src/index.ts";
import { connectByOptions } from "../../src/tools/cli/processes/connect.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("join: data that a deployment leaves behind");
const getServer = sharedPostgres(test);

type Options = NonNullable<Parameters<typeof join>[0]>;

const LONG_TIMEOUT = { timeoutMs: 60_000 };
const PRODUCTION = { NODE_ENV: "production" };
const CLI = path.join(import.meta.dirname, "../../src/tools/cli/main.ts");
const COMMON = { thread: false, ...LONG_TIMEOUT };

/** Makes a new project the working directory. Returns its path, and the warnings about data from now on. */
function enterProject(variables: object = {}): { project: string; warnings: string[] } {
  const project = fs.realpathSync(fs.mkdtempSync(path.join(tmpdir(), "conclave-")));
  fs.writeFileSync(path.join(project, "package.json"), "{}");
  const before = process.cwd();
  process.chdir(project);
  Object.assign(process.env, { NODE_ENV: "development", FLY_MACHINE_ID: "", container: "" }, variables);
  afterTest(() => {
    process.chdir(before);
    fs.rmSync(project, { recursive: true, force: true, maxRetries: 3 });
  });
  const warnings: string[] = [];
  warningOutput.emit = (text) => void (text.includes("host") && warnings.push(text));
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

/** Fails unless two attempts are refused with the same error, and leave no file in the project. Returns the error. */
async function refuse(options: Options): Promise<string> {
  const listFiles = () => fs.readdirSync(".", { recursive: true });
  const files = listFiles();
  const error = await errorOf(options);
  assert.match(error, /^CONFIG_INVALID /);
  assert.equal([await errorOf(options), listFiles()], [error, files]);
  return error;
}

const ON_PLATFORM = { NODE_ENV: "", FLY_MACHINE_ID: "1" };
const fixedHost = async (dataDir: string) => ({ id: "a", peers: { a: await createUrl() }, dataDir });

for (const [place, variables, reason] of [
  ["with NODE_ENV", PRODUCTION, /NODE_ENV is "production"/],
  ["on a platform", ON_PLATFORM, /hosting platform .* "development" or "test"/],
] as const) {
  test(`in production ${place}, a first start needs oneHost, and an absolute dataDir`, async () => {
    const { project, warnings } = enterProject(variables);
    const dataDir = path.join(project, "data");
    assert.match(await refuse({}), reason);
    assert.match(await refuse({ dataDir }), /`oneHost: true`.*`discover`.*`peers`/);
    for (const options of [{ oneHost: true }, await fixedHost("data")]) assert.match(await refuse(options), "absolute");
    assert.equal([await countStart({ oneHost: true, dataDir }), warnings], [1, []]);
  });

  test(`in production ${place}, a node that has data starts with options that a first start can't have`, async () => {
    const { project, warnings } = enterProject();
    const inRelease = { oneHost: true, dataDir: path.join(project, "releases", "7") };
    const all = [await fixedHost("data"), inRelease, {}];
    for (const options of all) await countStart(options);
    Object.assign(process.env, variables);
    for (const options of all) assert.is(await countStart(options), 2);
    await using _first = await join(COMMON);
    assert.is(await countStart({}), 3);
    assert.match(warnings.join("\n"), /^This process shares no data with other hosts[^\n]*$/);
  });
}

test("a container causes a warning, except in development and tests, where a platform does not count as production", async () => {
  const { warnings } = enterProject({ container: "podman", FLY_MACHINE_ID: "1" });
  for (const NODE_ENV of ["development", "test"]) {
    Object.assign(process.env, { NODE_ENV });
    assert.equal([await countStart({ dataDir: NODE_ENV }), warnings], [1, []]);
  }
  Object.assign(process.env, { NODE_ENV: "", FLY_MACHINE_ID: "" });
  assert.is(await countStart({}), 1);
  assert.match(warnings.join(), "other containers");
});

test("in production, a first start inside a release is refused, unless dataDir is a link to shared data", async () => {
  const { project } = enterProject(PRODUCTION);
  const release = path.join(project, "releases", "20270105");
  for (const folder of [release, "shared"]) fs.mkdirSync(folder, { recursive: true });
  fs.symlinkSync(release, "current", "junction");
  fs.symlinkSync(path.resolve("shared"), path.join(release, "linked"), "junction");
  const dataDir = path.resolve("current", "data");
  for (const options of [{ oneHost: true, dataDir }, await fixedHost(dataDir)])
    assert.match(await refuse(options), `inside the release ${release},`);
  assert.is(await countStart({ oneHost: true, dataDir: path.resolve("current", "linked") }), 1);
});

test("in production, one host does not start empty while the default folder has data, and the remedy works", async () => {
  const { project } = enterProject();
  for (const _ of [1, 2]) await countStart({});
  Object.assign(process.env, PRODUCTION);
  const options = { oneHost: true, dataDir: path.join(project, "data") };
  const error = await refuse(options);
  assert.match(await errorOf({ ...options, restore: "missing.backup" }), "missing.backup");
  assert.is(await refuse(options), error, "a restore that failed leaves no data");
  const [, old = "", folder = ""] = /move (.*) to (.*)\. Otherwise/.exec(error) ?? [];
  fs.rmSync(folder, { recursive: true });
  fs.renameSync(old, folder);
  assert.is(await countStart(options), 3);
});

test("in production, bootstrap and the command line refuse a relative path for a first start", async () => {
  enterProject(PRODUCTION);
  const options = await fixedHost("data");
  assert.match(await bootstrap(options).then(String, String), "absolute");
  fs.writeFileSync(
    "cluster.config.json",
    JSON.stringify({ cluster: "shop", nodes: [{ id: "a", url: options.peers.a }] }),
  );
  const { status, stderr } = spawnSync(process.execPath, [CLI, "node", "--id", "a"], { timeout: 60_000 });
  assert.match(`${stderr}`, "absolute");
  assert.not.equal(status, 0);
  assert.equal(fs.readdirSync(".").sort(), ["cluster.config.json", "package.json"]);
});

/** Returns the options of a new cluster. */
const DEPLOYMENTS: Record<string, (name: string) => Promise<Options>> = {
  peers: (name) => fixedHost(name === "tried" ? name : path.resolve(name)),
  discover: async (dataDir) => {
    const url = await createUrl();
    return { discover: [url], url, dataDir, claim: () => true };
  },
  storage: async (schema) => ({ storage: postgres((await getServer()).url, { schema }) }),
};

for (const [name, create] of Object.entries(DEPLOYMENTS)) {
  const title = `with ${name}, a new cluster beside the data of one host warns, is refused in production, and the remedy works`;
  (name === "peers" ? test : test.slow)(title, async () => {
    const { project, warnings } = enterProject();
    for (const _ of [1, 2, 3]) await countStart({});
    const [tried, moved] = [await create("tried"), await create("moved")];
    assert.is(await countStart(tried), 1);
    assert.match(warnings.splice(0).join(), "does not have the data");
    forgetWarnings();
    Object.assign(process.env, PRODUCTION);
    assert.is(await countStart(tried), 2);
    const [, dataDir] = /conclave backup --data-dir (.*) --to .* `restore`/.exec(await refuse(moved)) ?? [];
    assert.is(dataDir, path.join(project, ".conclave"));
    const { client } = await connectByOptions({ dataDir });
    await saveBackup(client, "moved.backup").finally(() => client.close());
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
