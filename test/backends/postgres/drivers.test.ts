/** Prisma and pg-native, which this file installs for itself, because they are large or need a compiler. */

// @slow @full-tier @node-only

import { writeFileSync } from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { connect, join } from "../../../src/index.ts";
import { createProject, npmInstall, removeAll, run } from "../../package/packed.ts";
import { codeOf } from "../../support/network.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";
import { withVersion } from "../../support/tested-versions.ts";

const test = suite("PostgreSQL: Prisma and pg-native");
const getServer = sharedPostgres(test);
test.after(removeAll);

const PG = withVersion("pg");
const PRISMA_7 = ["prisma", "@prisma/client", "@prisma/adapter-pg"].map(withVersion);
const PRISMA_8 = withVersion("@prisma/orm-postgres");
const PG_NATIVE = withVersion("pg-native");

function load(project: string, source: string) {
  const file = path.join(project, "database.js");
  writeFileSync(file, source);
  return import(pathToFileURL(file).href);
}

type Transact = (use: (transaction: object) => Promise<unknown>) => Promise<unknown>;

/** Checks that a job is added by a commit and not by a rollback, and that an object outside of a transaction is rejected. */
async function checkTransactions(schema: string, outside: object, transact: Transact): Promise<void> {
  const server = await getServer();
  await using node = await join({ storage: postgres(server.url, { schema }) });
  const queue = node.client.queue("mails");
  const undone = transact((transaction) => queue.push("no", { transaction }).then(() => Promise.reject("undone")));
  assert.is(await undone.catch(String), "undone");
  assert.is(await codeOf(queue.push("no", { transaction: outside })), "INVALID_ARGUMENT");
  const all = ["it's $1 ? \\ \0 ü", Uint8Array.of(1, 0, 255)];
  for (const data of all) await transact((transaction) => queue.push(data, { transaction }));
  assert.equal(
    (await queue.getJobs({ state: "waiting" })).map(({ data }) => data),
    all,
  );
  await using elsewhere = await connect({ storage: postgres(server.url, { schema: "missing" }) });
  const failed = transact((transaction) => elsewhere.queue("mails").push("no", { transaction }));
  assert.match(await failed.then(String, messageOf), "Use the database that Conclave has as its storage");
}

test.slow("a transaction of Prisma 8 adds a job, also within a savepoint", async () => {
  const project = createProject("prisma-8");
  await npmInstall(project, [PG, PRISMA_8]);
  const { open } = await load(
    project,
    `import { defineContract, postgres18, postgresDriver } from "@prisma/orm-postgres/contract-builder";
    import postgres from "@prisma/orm-postgres/runtime";
    const contract = defineContract({ requiredCapabilities: [...postgres18, ...postgresDriver] }, () => ({ models: {} }));
    export const open = (url) => postgres({ contract, url });`,
  );
  await using db = open((await getServer()).url);
  await checkTransactions("prisma8", db, (use) => db.transaction(use));
  await checkTransactions("nested", db.runtime(), (use) =>
    db.transaction((outer: { transaction: Transact }) => outer.transaction(use)),
  );
});

test.slow("a transaction of Prisma 7 adds a job", async () => {
  const project = createProject("prisma-7");
  await npmInstall(project, ["--ignore-scripts", PG, ...PRISMA_7]);
  const schema =
    'generator client {\n provider = "prisma-client"\n output = "generated"\n importFileExtension = "ts"\n}\ndatasource db {\n provider = "postgresql"\n}';
  writeFileSync(path.join(project, "schema.prisma"), schema);
  // The variables keep Prisma from looking for updates, and from downloading the program for migrations.
  const offline = ["CHECKPOINT_DISABLE=1", `PRISMA_SCHEMA_ENGINE_BINARY=${process.execPath}`];
  await run("env", [...offline, "node_modules/.bin/prisma", "generate"], project);
  const { open } = await load(
    project,
    `import { PrismaPg } from "@prisma/adapter-pg";
    import { PrismaClient } from "./generated/client.ts";
    export const open = (connectionString) => new PrismaClient({ adapter: new PrismaPg({ connectionString }) });`,
  );
  const db = open((await getServer()).url);
  await checkTransactions("prisma7", db, (use) => db.$transaction(use)).finally(() => db.$disconnect());
});

test.slow("a pool of pg.native is refused before any write, and its transactions add jobs", async () => {
  const project = createProject("native");
  writeFileSync(path.join(project, "package.json"), JSON.stringify({ type: "module", allowScripts: { libpq: true } }));
  await npmInstall(project, [PG, PG_NATIVE]);
  const { native } = await load(project, 'import pg from "pg"; export const { native } = pg;');
  const server = await getServer();
  const pool = new native.Pool({ connectionString: server.url });
  const storage = postgres(pool);
  for (const start of [join, connect])
    assert.match(await start({ storage }).then(String, messageOf), "pg.native (pg-native) does that");
  assert.equal(await server.sql("SELECT FROM pg_namespace WHERE nspname = 'conclave'"), []);
  const client = await pool.connect();
  await checkTransactions("native", client, async (use) => {
    await client.query("BEGIN");
    try {
      await use(client);
      await client.query("COMMIT");
    } catch (error) {
      await client.query("ROLLBACK");
      throw error;
    }
  }).finally(() => {
    client.release();
    return pool.end();
  });
});

test.run();
