/** Programs that run with Node's permission model. */

// @slow @node-only

import { readdirSync } from "node:fs";
import * as assert from "uvu/assert";
import { createProject, removeAll, run } from "../package/packed.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";

const test = suite("join: the permission model of Node");
const getServer = sharedPostgres(test);
test.after(removeAll);

const PROGRAM = `
import { join } from "${import.meta.resolve("../../src/index.ts")}";
import { postgres } from "${import.meta.resolve("../../src/backends/postgres/index.ts")}";

const fixed = { id: "a", peers: { a: "ws://127.0.0.1:1" }, dataDir: "data" };
for (const options of [{}, fixed, { discover: "127.0.0.1:1" }, { storage: postgres(process.argv[1]) }]) {
  try {
    await using node = await join(options);
    console.log(await node.client.counter("starts").add());
  } catch (error) {
    console.log(error.code, error.message);
  }
}`;

test("`join` refuses a data directory before it writes, and its remedy PostgreSQL works", async () => {
  const project = createProject("permission-model");
  const flags = ["--permission", "--allow-fs-read=*", "--allow-fs-write=*", "--allow-net", "--input-type=module"];
  const output = await run(process.execPath, [...flags, "--eval", PROGRAM, (await getServer()).url], project);
  assert.match(output, /^(CONFIG_INVALID With --permission .*PostgreSQL.*`connect`.\n){3}1\n$/);
  assert.equal(readdirSync(project), ["package.json"]);
});

test.run();
