/** No part of a password reaches an error, whatever characters it has, and wherever it is passed. */

import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { inspect } from "node:util";
import * as fc from "fast-check";
import pg from "pg";
import * as assert from "uvu/assert";
import { connect as connectToEtcd } from "../../src/backends/etcd/index.ts";
import { DatabaseConnection } from "../../src/backends/postgres/connection.ts";
import { openDriver } from "../../src/backends/postgres/driver.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { redact } from "../../src/base/redact.ts";
import { connect, createSecret, join } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { command, PROJECT, Running } from "../end-to-end/cluster.ts";
import { suite } from "../support/suite.ts";

const test = suite("base: passwords in errors");
const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "conclave-"));
test.after(() => fs.rmSync(dataDir, { recursive: true, force: true }));

/** Passwords consist of these two words, and of characters that have a meaning in URLs. */
const WORDS = /zqxj|54329/i;
const SYNTAX = [..."@/?#:=% &,;[]\\'\n", "%2f", "%ff", "?host=", "&host=", "&user=", "&sslcert=", "?password="];
const passwords = fc
  .array(fc.oneof(fc.constantFrom("zqxj", "54329"), fc.constantFrom(...SYNTAX)), { minLength: 1, maxLength: 8 })
  .map((parts) => parts.join(""));

const textsWith = (scheme: string, password: string): string[] => [
  `${scheme}://ann:${password}@127.0.0.1:1/shop`,
  `${scheme}://ann:${password}@[::1]:1/shop?sslmode=disable`,
  `${scheme}://ann:${password}@/shop?host=/run`,
  `${scheme}://127.0.0.1:1/shop?password=${password}`,
  `${scheme}://127.0.0.1:1/shop?user=ann?password=${password}`,
  `${scheme}://127.0.0.1:1/shop&password=${password}`,
  `${scheme}://localhost;password=${password}`,
  `ann:${password}@127.0.0.1:1`,
  `host=127.0.0.1 password=${password} dbname=shop`,
];

const errorOf = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => assert.unreachable("the call must fail") as never,
    (error) => inspect(error, { depth: null, showHidden: true }),
  );

/** Parses the URL with the real driver, and fails with an error that quotes all settings but the password. */
async function useDatabase(url: string, isOwnPool: boolean): Promise<void> {
  const opened = await openDriver(isOwnPool ? new pg.Pool({ connectionString: url }) : url);
  opened.createClient = () => {
    const { host, port, user, database } = new pg.Client({ connectionString: url });
    throw new Error(`no such database: ${[host, port, user, database]}`);
  };
  await new DatabaseConnection(opened, "conclave", realEnvironment).run(null, async () => {});
}

test("no error about a database has a part of its password", async () => {
  const property = fc.property(passwords, fc.boolean(), async (password, isOwnPool) => {
    for (const url of textsWith("postgres", password))
      assert.not.match(await errorOf(useDatabase(url, isOwnPool)), WORDS, url);
  });
  await fc.assert(property, {
    examples: [
      ["54329/zqxj?a=b", false],
      ["zqxj@/", false],
      ["zqxj%", false],
      ["//zqxj", true],
    ],
    numRuns: 30,
  });
});

test("an error names the database and the reason if the password is encoded", async () => {
  for (const url of ["postgres://ann:a%2Fb@db:1/shop?ssl=0", "postgres://db:1/shop?user=ann&password=a%26b"]) {
    assert.match(await errorOf(useDatabase(url, false)), "at db:1/shop can't be used: no such database: db,1,ann,shop");
  }
});

const node = { id: "a", peers: { a: "ws://127.0.0.1:1" }, dataDir, thread: false };
const USES: readonly ((text: string) => Promise<unknown>)[] = [
  (text) => connect({ nodes: [text] }),
  (text) => connect({ directories: [text] }),
  (text) => connectToEtcd({ nodes: [text.replace("ws:", "http:")] }),
  (text) => join({ ...node, peers: { a: text } }),
  (text) => join({ ...node, id: text }),
  (text) => join({ ...node, url: text }),
  (text) => join({ ...node, joinUrls: [text] }),
  (text) => join({ id: "a", dataDir, config: text }),
  (text) => join({ dataDir, discover: text }),
  (text) => join({ storage: postgres("postgres://127.0.0.1:1", { schema: `${text}.` }) }),
];

test("no error about an address or a setting has a part of a password or secret in it", async () => {
  const check = async (strings: readonly string[]): Promise<void> => {
    for (const text of strings)
      for (const use of USES) assert.not.match(await errorOf(use(text)), WORDS, `${use} ${text}`);
  };
  await check([`${createSecret()}zqxj`, "ws://ann:zqxj", "ann:\\zqxj@db", ...textsWith("ws", "54329/zqxj")]);
  await check(textsWith("ws", "a, zqxj 'zqxj"));
  await fc.assert(
    fc.property(passwords, (password) => check(textsWith("ws", password))),
    { numRuns: 2 },
  );
  assert.not.match(await errorOf(join({ ...node, host: "ann:zqxj@127.0.0.1" })), WORDS);
});

test("an error shows an address without a password", () => {
  const strings = ["http://db:1/a", "ws://[::1]:7101", "db:port", "C:\\@shop\\a.json", "ws://conclave-access-0.shop:1"];
  assert.equal(strings.map(redact), strings);
});

test("the error about a file that is not JSON quotes nothing of it", async () => {
  const config = path.join(dataDir, "config.json");
  for (const text of ["zqxj", '{ "cluster": "a long name", "secret": zqxj }']) {
    fs.writeFileSync(config, text);
    assert.not.match(await errorOf(join({ id: "a", dataDir, config })), WORDS);
  }
});

test.slow("no error of a command has a part of a password in its arguments", async () => {
  const url = "postgres://ann:54329/zqxj@127.0.0.1:1/shop";
  for (const args of [[url], ["ui", url], ["ui", `--postgress=${url}`], ["ui", "--data-dir", url], ["inspect", url]]) {
    const running = new Running(...command(path.join(PROJECT, "src/tools/cli/main.ts"), ...args));
    assert.is((await running.exited).code, 1);
    assert.not.match(running.output + running.errors, WORDS);
  }
});

test.run();
