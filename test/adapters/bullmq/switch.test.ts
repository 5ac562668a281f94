/** The programs with which the guide moves from Redis to Conclave and back lose no job and no scheduler. */

// @node-only @other-packages

import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { promisify } from "node:util";
import * as assert from "uvu/assert";
import { RedisProcess } from "../../../scripts/bench/redis/redis.ts";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { join } from "../../../src/index.ts";
import { fromSources } from "../../package/from-sources.ts";
import { suite } from "../../support/suite.ts";
import { freePort } from "../../support/systems.ts";

const test = suite("BullMQ: switching backends");

const PROJECT = path.join(import.meta.dirname, "..", "..", "..");
const GUIDE = readFileSync(path.join(PROJECT, "src/guides/how-to/replace-bullmq.md"), "utf8");
const MOVE = /^\/\/ move-jobs\.mjs\n[\s\S]*?(?=^```$)/m.exec(GUIDE)?.[0] ?? "";
const DAY_MS = 86_400_000;

test.slow("the guide's script moves schedulers and long delays in both directions", async () => {
  const { createRedisBackend, Queue, Worker } = await import("bullmq");
  // In the project, so that the script finds its packages.
  mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
  const folder = mkdtempSync(path.join(PROJECT, ".conclave", "switch-"));
  const server = new RedisProcess(folder, await freePort(), ['save ""']);
  await server.start();
  const options = { oneHost: true, dataDir: path.join(folder, "data") } as const;
  const node = await join(options);
  const connection = { host: "127.0.0.1", port: server.port };
  const redis = new Queue("mails", { connection }, createRedisBackend);
  const conclave = new Queue("mails", { connection }, createBackend(node.client));
  const close = async (): Promise<void> => {
    await Promise.all([redis.close(), conclave.close()]);
    await Promise.all([node.close(), server.kill()]);
    rmSync(folder, { recursive: true, force: true });
  };
  await using _ = { [Symbol.asyncDispose]: close };
  const move = async (script: string): Promise<void> => {
    const file = path.join(folder, "move-jobs.mjs");
    const local = script.replace("join()", `join(${JSON.stringify(options)})`).replace("6379", `${server.port}`);
    writeFileSync(file, fromSources(local.replace("localhost", connection.host)));
    await promisify(execFile)(process.execPath, [file]);
  };
  const stateOf = async (queue: typeof redis | typeof conclave) => ({
    jobs: (await queue.getDelayed()).map(({ name, data, opts }) => [name, data, opts.attempts]).sort(),
    schedulers: (await queue.getJobSchedulers()).map(({ key, limit }) => [key, limit]).sort(),
  });

  await redis.add("now", 0);
  await redis.add("reminder", 1, { delay: DAY_MS, attempts: 3 });
  await redis.add("named", 2, { delay: DAY_MS, jobId: "order-7" });
  await redis.upsertJobScheduler("yearly", { pattern: "0 0 29 2 *", tz: "Europe/Berlin" }, { data: 3 });
  await redis.upsertJobScheduler("daily", { every: DAY_MS, startDate: Date.now() + DAY_MS, limit: 5 }, { data: 4 });
  const [before, { next } = {}] = [await stateOf(redis), await redis.getJobScheduler("yearly")];

  await move(MOVE);
  await move(MOVE);
  assert.equal([await stateOf(conclave), await stateOf(redis)], [before, { jobs: [], schedulers: [] }]);
  assert.is((await conclave.getJobScheduler("yearly"))?.next, next);
  const oldWorker = new Worker("mails", async () => {}, { connection }, createRedisBackend);
  assert.is((await once(oldWorker, "completed"))[0].name, "now");
  await oldWorker.close();

  const back = MOVE.replace(/const (from|to) =/g, (_, name) => `const ${name === "to" ? "from" : "to"} =`);
  await move(back);
  assert.equal([await stateOf(redis), await stateOf(conclave)], [before, { jobs: [], schedulers: [] }]);

  // Both backends have another job with this id.
  await conclave.add("other", 5, { delay: DAY_MS, jobId: "order-7" });
  await move(back);
  assert.equal((await stateOf(conclave)).jobs, [["other", 5, 0]]);
});

test.run();
