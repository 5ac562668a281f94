/** `npm run bench:postgres`: compares jobs with pg-boss and graphile-worker, on one PostgreSQL. */

import { setImmediate } from "node:timers/promises";
import { createCommand, fail, integer } from "../../src/tools/cli/processes/command.ts";
import { type Call, measureSpeed, PendingJobs, setupText, speedText } from "./comparison.ts";
import { sleep } from "./leader-changes.ts";
import { installPackages } from "./postgres/packages.ts";
import { type JobQueue, QUEUES } from "./postgres/queues.ts";
import { PostgresServer } from "./postgres-server.ts";

const { rounds, seconds } = createCommand("npm run bench:postgres --")
  .description("Compares the jobs of Conclave with pg-boss and graphile-worker. It starts a PostgreSQL of its own.")
  .option("--rounds <n>", "how often each speed is measured", integer(1, 1_000), 3)
  .option("--seconds <n>", "the duration of each measurement", integer(1, 1_000), 2)
  .parse()
  .opts();

const MAX_FINISH_MS = 30_000;

/** A caller does not wait until the end of its job is stored, because graphile-worker does not report that. */
async function checkFinished(name: string, queue: JobQueue): Promise<void> {
  const endMs = performance.now() + MAX_FINISH_MS;
  while ((await queue.countJobs()) > 0) {
    if (performance.now() > endMs) throw new Error(`${name} has not stored the end of all jobs.`);
    await sleep(10);
  }
}

/** Collects the jobs that callers add in one turn of the event loop, and adds them together. */
function inBatches(addJobs: (ids: readonly string[]) => Promise<unknown>): (id: string) => Promise<unknown> {
  const ids: string[] = [];
  let added: Promise<unknown> = Promise.resolve();
  return (id) => {
    if (ids.push(id) === 1) added = setImmediate().then(() => addJobs(ids.splice(0)));
    return added;
  };
}

async function main(): Promise<void> {
  const packages = installPackages();
  const server = await PostgresServer.start({ fsync: "on", synchronous_commit: "on" });
  const [row] = await server.sql<{ server_version: string }>("show server_version");
  console.log(setupText(`PostgreSQL ${row?.server_version.split(" ")[0]}, ${packages}`, ["pg"]));
  const queues = new Map<string, JobQueue>();
  const jobs = new Map<string, Call>();
  for (const [name, start] of Object.entries(QUEUES)) {
    const pending = new PendingJobs();
    const queue = await start(server, pending.onDone);
    queues.set(name, queue);
    jobs.set(name, pending.callOf(queue.addJob));
    if (queue.addJobs !== undefined) jobs.set(`${name}, added in batches`, pending.callOf(inBatches(queue.addJobs)));
  }
  const onProgress = (text: string): void => void process.stderr.write(`${text}\n`);
  const results = await measureSpeed({ jobs }, { rounds, seconds, onProgress });
  for (const [name, queue] of queues) {
    await checkFinished(name, queue);
    await queue.close();
  }
  await server.close();
  console.log(`\n${speedText(results)}`);
}

await main().catch(fail);
