/** The modules of the guide scale-beyond-one-leader.md. Only their addresses are replaced. */

// @slow @node-only

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type Client, join } from "../../src/index.ts";
import { PROJECT, type Running } from "../end-to-end/cluster.ts";
import { fromSources } from "../package/from-sources.ts";
import { PostgresServer } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";
import { programOf, quote, readGuide, start } from "./guide.ts";

const test = suite("deployments: shards");

const GUIDE = "scale-beyond-one-leader";
const SHARDS = ["a", "b"] as const;
const MAIL_MODULES = ["mails.js", "bullmq-mails.js"];
const LONG_WAIT = { timeoutMs: 120_000 };

type Shard = (typeof SHARDS)[number];

interface Mails {
  addMail(tenant: { shard: Shard }, mail: string): Promise<unknown>;
  startWorker(shard: Shard, send: (job: { data: string }) => Promise<void>): { close(): Promise<void> };
}

/** Writes the guide's modules to a new folder, which is in the project so that they find its packages. */
function writeModules(shards: string): string {
  mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
  const folder = mkdtempSync(path.join(PROJECT, ".conclave", "shards-"));
  afterTest(() => rmSync(folder, { recursive: true }));
  writeFileSync(path.join(folder, "shards.js"), fromSources(shards));
  for (const name of ["holder.js", ...MAIL_MODULES])
    writeFileSync(path.join(folder, name), fromSources(programOf(name, GUIDE)));
  return folder;
}

/** Runs a worker on a shard, and checks the first mails that it gets. */
async function expectMails({ startWorker }: Mails, shard: Shard, expected: readonly string[]): Promise<void> {
  const sent: string[] = [];
  const { promise, resolve } = Promise.withResolvers<void>();
  const worker = startWorker(shard, async ({ data }) => {
    if (sent.push(data) === expected.length) resolve();
  });
  await promise;
  await worker.close();
  assert.equal(sent.sort(), expected);
}

/** Starts the program while only shard `a` runs. Then starts shard `b`, and moves a tenant there. */
async function useShards(folder: string, startShard: (shard: Shard) => unknown): Promise<void> {
  const load = (name: string) => import(pathToFileURL(path.join(folder, name)).href);
  await startShard("a");
  const shards: Record<Shard, Client> = (await load("shards.js")).shards;
  try {
    const modules: Mails[] = await Promise.all(MAIL_MODULES.map(load));
    await shards.a.get("ready", LONG_WAIT);
    for (const mails of modules) {
      await mails.addMail({ shard: "a" }, "while b is down");
      await expectMails(mails, "a", ["while b is down"]);
    }
    await startShard("b");
    await shards.b.get("ready", LONG_WAIT);
    for (const mails of modules) {
      await mails.addMail({ shard: "a" }, "ann before her move");
      await mails.addMail({ shard: "b" }, "ann after her move");
      await mails.addMail({ shard: "b" }, "bob");
      await expectMails(mails, "b", ["ann after her move", "bob"]);
      await expectMails(mails, "a", ["ann before her move"]);
    }
  } finally {
    await Promise.all(SHARDS.map((shard) => shards[shard].close()));
  }
}

test.slow("each of two clusters runs the jobs of its own tenants, also while the other is down", async () => {
  const urls = (await freePorts(6)).map((port) => `ws://127.0.0.1:${port}`);
  const unused = [...urls];
  const folder = writeModules(programOf("shards.js", GUIDE).replaceAll(/ws:[^"]+/g, () => String(unused.shift())));
  await using nodes = new AsyncDisposableStack();
  await useShards(folder, (cluster) => {
    const peers = Object.fromEntries(urls.splice(0, 3).map((url, i) => [`n${i + 1}`, url]));
    const dataDir = path.join(folder, cluster);
    return Promise.all(Object.keys(peers).map(async (id) => nodes.use(await join({ cluster, id, peers, dataDir }))));
  });
});

test.slow("each of two schemas runs the jobs of its own tenants, also while the other has no holder", async () => {
  await using database = await PostgresServer.start();
  process.env["DATABASE_URL"] = database.url;
  const folder = writeModules(quote("// shards.js", "```", quote("### With PostgreSQL", "\n## ", readGuide(GUIDE))));
  const holders: Running[] = [];
  await useShards(folder, (SHARD) => holders.push(start(process.execPath, ["holder.js"], folder, { SHARD })));
  for (const holder of holders) {
    await holder.kill("SIGTERM");
    assert.is((await holder.exited).code, 0, holder.errors);
  }
});

test.run();
