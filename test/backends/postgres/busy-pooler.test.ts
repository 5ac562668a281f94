/** PgBouncer while the transactions of the program use all sessions of their pool. */

// @slow
// @own-process: it listens for process warnings.

import { readFileSync } from "node:fs";
import pg from "pg";
import * as assert from "uvu/assert";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { join } from "../../../src/index.ts";
import { eventually } from "../../support/network.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";
import { HURRIED_START } from "./hurried-start.ts";

const test = suite("PostgreSQL: a busy pooler");
const getServer = sharedPostgres(test);
const warnings: string[] = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));

const GUIDE = new URL("../../../src/guides/how-to/use-postgresql.md", import.meta.url);
const LONG_TIMEOUT = { timeoutMs: 60_000 };
const OWN_POOL = "Give Conclave a pool of its own";
/** The default of PgBouncer. */
const POOL_SIZE = 20;

async function connectTo(url: string): Promise<pg.Client & AsyncDisposable> {
  const client = new pg.Client(url);
  await client.connect();
  return Object.assign(client, { [Symbol.asyncDispose]: () => client.end() });
}

test.slow(
  "with the pools of the guide, more transactions than sessions can each take a lock and add a job",
  async () => {
    const server = await getServer();
    await server.sql("CREATE DATABASE shop");
    const guide = readFileSync(GUIDE, "utf8").replaceAll("host=db.internal", `host=127.0.0.1 port=${server.port}`);
    await using bouncer = await server.startPgBouncer({}, [...(guide.match(/^shop\w* = .*/gm) ?? [])]);
    const urlOf = (name: string): string => bouncer.url.replace(/postgres$/, name);
    await using holder = await join({ storage: postgres(urlOf("shop_conclave")) });
    await using other = await join({ storage: postgres(urlOf("shop_conclave")) });
    await using unrelated = await other.client.lock("unrelated");
    let begunCount = 0;
    const requests = Array.from({ length: POOL_SIZE + 5 }, async (_, i) => {
      const { client } = i % 2 === 0 ? holder : other;
      await using transaction = await connectTo(urlOf("shop"));
      await transaction.query("BEGIN");
      begunCount++;
      await eventually("the transactions use all sessions", () => begunCount >= POOL_SIZE);
      const lock = await client.lock(`account ${i}`, LONG_TIMEOUT);
      await client.queue("mails").push(i, { transaction });
      await transaction.query("COMMIT");
      await lock.release();
    });
    await Promise.all(requests);
    assert.is((await other.client.queue("mails").getJobCounts()).waiting, requests.length);
    assert.ok(unrelated.isHeld);
  },
);

for (const [end, settings] of [
  ["Conclave", {}],
  ["PgBouncer", { query_wait_timeout: "1" }],
] as const) {
  test.slow(
    `in a shared pool, the warning and errors name the remedy if ${end} ends the wait for a session`,
    async () => {
      await using bouncer = await (await getServer()).startPgBouncer({ default_pool_size: "1", ...settings });
      const storage = postgres(bouncer.url, { schema: end });
      await using node = await join({ storage });
      {
        await using transaction = await connectTo(bouncer.url);
        await transaction.query("BEGIN");
        warnings.length = 0;
        assert.match(await join({ storage, environment: HURRIED_START }).then(String, messageOf), OWN_POOL);
        await eventually("a warning", () => warnings.length > 0);
        assert.match(warnings[0] ?? "", OWN_POOL);
        assert.match(await node.client.put("a", "1", { timeoutMs: 100 }).then(String, messageOf), OWN_POOL);
      }
      await node.client.put("a", "2", LONG_TIMEOUT);
    },
  );
}

test.run();
