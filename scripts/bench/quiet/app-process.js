/**
 * One process of a BullMQ program with ten queues: `node app-process.js JSON`. The argument has the port of Redis, or
 * the options of `join`. It uses the built package, because Node needs more memory to load TypeScript.
 */

import { Queue, setDefaultBackendFactory, Worker } from "bullmq";

const load = (file) => import(new URL(`../../../dist/${file}`, import.meta.url));
const { redisPort, url, ...options } = JSON.parse(process.argv[2]);
process.once("disconnect", () => process.exit(1));

if (redisPort === undefined) {
  if (url !== undefined) options.storage = (await load("backends/postgres/index.js")).postgres(url);
  const { client } = await (await load("index.js")).join(options);
  setDefaultBackendFactory((await load("adapters/bullmq.js")).createBackend(client));
}

const connection = { host: "127.0.0.1", port: redisPort };
const defaultJobOptions = { removeOnComplete: 100 };
const queues = Array.from({ length: 10 }, (_, i) => new Queue(`queue-${i}`, { connection, defaultJobOptions }));
let [added, runs] = [0, 0];
const run = async () => void runs++;
await Promise.all(queues.map(({ name }) => new Worker(name, run, { connection, concurrency: 5 }).waitUntilReady()));

// The messages are the `Request`s of quiet.ts. The response is the number of jobs that this process has run.
process.on("message", async ({ jobs = 0, jobsPerSecond = 0 }) => {
  const add = () => queues[added++ % queues.length].add("mail", { to: `user${added}@example.org` });
  for (let i = 0; i < jobs; i++) await add();
  if (jobsPerSecond > 0) setInterval(add, 1_000 / jobsPerSecond);
  process.send(runs);
});
process.send("ready");
