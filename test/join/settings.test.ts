/** No setting from an environment file starts an empty cluster. */

// @heavy
// @own-process: it changes environment variables and the working directory, and replaces the output of warnings.

import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { warningOutput } from "../../src/base/warning.ts";
import { bootstrap, type ConclaveError, connect, type JoinOptions, join } from "../../src/index.ts";
import { command } from "../end-to-end/cluster.ts";
import { IS_WINDOWS } from "../support/platform.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("join: settings from environment files");
const getServer = sharedPostgres(test);
const NO_ODD_NAMES = IS_WINDOWS ? "Windows has no folders with such names" : null;

/** Makes a new project the working directory, with the home folder inside it. Returns the warnings from now on. */
function enterProject(): { home: string; warnings: string[] } {
  const project = fs.realpathSync(fs.mkdtempSync(path.join(tmpdir(), "conclave-")));
  const [home, before] = [path.join(project, "home"), process.cwd()];
  fs.mkdirSync(home);
  process.chdir(project);
  Object.assign(process.env, { NODE_ENV: "test", HOME: home, USERPROFILE: home });
  afterTest(() => {
    process.chdir(before);
    fs.rmSync(project, { recursive: true, force: true, maxRetries: 3 });
  });
  const warnings: string[] = [];
  warningOutput.emit = (text) => void (text.includes("stray") && warnings.push(text));
  return { home, warnings };
}

async function countStart(options: JoinOptions): Promise<number> {
  await using node = await join({ ...options, thread: false, timeoutMs: 60_000 });
  return await node.client.counter("starts").add();
}

const textOf = ({ code, message }: ConclaveError): string => `${code} ${message}`;
const errorOf = (options: JoinOptions): Promise<string> => countStart(options).then(String, textOf);
const createUrl = async (): Promise<string> => `ws://127.0.0.1:${(await freePorts(1))[0]}`;

/** Bun reads HOME only at its start. */
const NO_HOME = "Bun" in globalThis ? "a test can't change the home folder" : null;

test.skipIf(NO_HOME)("each ordinary form of a `dataDir` finds the same data", async () => {
  const { home, warnings } = enterProject();
  const data = path.join(home, "data");
  for (const [i, dataDir] of [data, `${data}\r`, `\uFEFF"${data}" `, "~/data"].entries()) {
    assert.is(await countStart({ dataDir }), i + 1);
  }
  await using _node = await join({ dataDir: data, thread: false });
  await using script = await connect({ dataDir: "'~/data'\r" });
  assert.is(await script.counter("starts").add(), 5);
  assert.equal([fs.readdirSync("."), fs.readdirSync(home), warnings], [["home"], ["data"], []]);
});

test("a node on a fixed host, and its clients, read ids and URLs with stray characters", async () => {
  enterProject();
  const url = await createUrl();
  const odd = { id: "a\r", cluster: '"shop"', peers: { a: `"${url}/"\r` }, dataDir: "data \r" };
  await bootstrap(odd);
  assert.is(await countStart(odd), 1);
  await using _node = await join({ id: "a", cluster: "shop", peers: { a: url }, dataDir: "data", thread: false });
  await using client = await connect({ nodes: [`"${url}, ${url},"\r`], cluster: "shop\r" });
  assert.is(await client.counter("starts").add(), 2);
  assert.match(await errorOf({ ...odd, dataDir: "new", joinUrls: ["\r"] }), /"joinUrls" of join is not a URL/);
});

const AMBIGUOUS = {
  "\r": "is empty",
  "data\r/shop": "control character",
  "d\uFFFDta": "UTF-8",
  '"data': "stray quote",
  '"data"/shop': "stray quote",
  "data /shop": "space beside a slash",
  "data # the volume": "comment",
  "data,": "comma",
  "$HOME/data": "variable",
  "%APPDATA%/data": "variable",
  "~ann/data": "~",
  "file:///data": "URL",
};

test("an ambiguous `dataDir` is refused with its cause in each deployment, and creates nothing", async () => {
  enterProject();
  for (const deployment of [{}, { id: "a", peers: { a: "ws://127.0.0.1:1" } }, { discover: "127.0.0.1:1" }]) {
    for (const [dataDir, cause] of Object.entries(AMBIGUOUS)) {
      assert.match(await errorOf({ ...deployment, dataDir }), new RegExp(`^INVALID_ARGUMENT .*${cause}`));
    }
  }
  assert.equal(fs.readdirSync("."), ["home"]);
});

test("a folder that exists may have an unusual name", async () => {
  enterProject();
  fs.mkdirSync("disk #2");
  assert.is(await countStart({ dataDir: "disk #2/shop/data" }), 1);
});

test.skipIf(NO_ODD_NAMES)(
  "data under a name with stray characters stays in use, unless the clean name has data too",
  async () => {
    const { warnings } = enterProject();
    const fixed = { id: "a", peers: { a: await createUrl() } };
    for (const [deployment, clean, odd] of [
      [{}, "one", "one\r"],
      [fixed, "two", '"two"'],
    ] as const) {
      await countStart({ ...deployment, dataDir: clean });
      fs.renameSync(clean, odd);
      assert.is(await countStart({ ...deployment, dataDir: odd }), 2);
      assert.match(warnings.at(-1) ?? "", new RegExp(`move that folder to ".*/${clean}"`));
      fs.cpSync(odd, clean, { recursive: true });
      assert.match(await errorOf({ ...deployment, dataDir: odd }), /^INVALID_ARGUMENT .* both have data/);
    }
  },
);

test("a NODE_ENV with stray characters still refuses a first start that would lose data", async () => {
  enterProject();
  process.env["NODE_ENV"] = "production\r";
  assert.match(await errorOf({}), /^CONFIG_INVALID NODE_ENV is "production"/);
});

test.slow("a URL and a schema of PostgreSQL with stray characters find the same data", async () => {
  enterProject();
  const { url } = await getServer();
  await countStart({ storage: postgres(url, { schema: "shop" }) });
  assert.is(await countStart({ storage: postgres(`\uFEFF"${url}" \r`, { schema: "shop\r" }) }), 2);
});

test.slow("commands read their flags as `join` reads its options", async () => {
  const { home } = enterProject();
  const nodes = [{ id: "a", url: await createUrl() }];
  fs.writeFileSync(path.join(home, "c.json"), JSON.stringify({ cluster: "shop", nodes }));
  const main = path.join(import.meta.dirname, "../../src/tools/cli/main.ts");
  const args = ["bootstrap", "--id", "a\r", "--config=~/c.json", '--data-dir="~/data"\r'];
  const { status, stderr } = spawnSync(...command(main, ...args));
  assert.is(status, 0, String(stderr));
  assert.equal(fs.readdirSync(path.join(home, "data")), ["a"]);
});

test.run();
