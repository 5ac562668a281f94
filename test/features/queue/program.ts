/** Runs the jobs of a queue, for `killed-worker.test.ts`, which ends this process. */

import { setTimeout } from "node:timers/promises";
import { connect } from "../../../src/index.ts";

const [url = "", durationMs] = process.argv.slice(-2);
const client = await connect({ nodes: [url], timeoutMs: 60_000 });
const worker = client.queue("work").work(
  async ({ id }) => {
    console.log(`start ${id}`);
    await setTimeout(Number(durationMs));
    console.log(`end ${id}`);
  },
  { concurrency: 4, visibilityTimeoutMs: 3_000 },
);
process.once("SIGTERM", () => worker.close().then(() => client.close()));
