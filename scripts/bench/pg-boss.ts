/** `npm run bench -- pg-boss`: compares jobs with pg-boss and graphile-worker, on one PostgreSQL. */

import { setImmediate } from "node:timers/promises";
import { fail } from "../../src/tools/cli/processes/command.ts";
import {
  type Contender,
  createComparison,
  measureSpeed,
  ONE_PROGRAM,
  PendingJobs,
  setupText,
  versionOf,
} from "./comparison.ts";
import { sleep } from "./leader-changes.ts";
import { type JobQueue, QUEUES } from "./pg-boss/queues.ts";
import { checkSave } from "./plan.ts";
import { PostgresServer } from "./postgres-server.ts";
import { backendsText, report } from "./ratios.ts";

const options = createComparison("npm run bench -- pg-boss", { rounds: 3, warmUp: 5_000 })
  .description("Compares the jobs of Conclave with pg-boss and graphile-worker. It starts a PostgreSQL of its own.")
  .parse()
  .opts();

const MAX_FINISH_MS = 30_000;

/**
 * Waits until the queue has stored the end of all jobs. The callers can't wait for that, because graphile-worker does
 * not report it.
 */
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
  if (options.save !== undefined) checkSave(options.save);
  const server = await PostgresServer.start({ fsync: "on", synchronous_commit: "on" });
  const setup = setupText([await server.version(), ...["graphile-worker", "pg-boss", "pg"].map(versionOf)]);
  const queues = new Map<string, JobQueue>();
  const contenders: Contender[] = [];
  for (const [name, start] of Object.entries(QUEUES)) {
    const pending = new PendingJobs();
    const queue = await start(server, pending.onDone);
    queues.set(name, queue);
    contenders.push({ name, call: pending.callOf(queue.addJob) });
    if (queue.addJobs === undefined) continue;
    contenders.push({ name: `${name}, added in batches`, call: pending.callOf(inBatches(queue.addJobs)) });
  }
  const measurements = await measureSpeed("jobs", ONE_PROGRAM, contenders, options);
  for (const [name, queue] of queues) {
    await checkFinished(name, queue);
    await queue.close();
  }
  await server.close();
  report(setup, measurements, options, backendsText);
}

await main().catch(fail);
