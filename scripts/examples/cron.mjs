/**
 * A cron job that runs in one of several processes: start `npm run example scripts/examples/cron.mjs URL...` several
 * times, with the URLs of some nodes. If a process is killed, the others continue.
 */

import cron from "node-cron";
import { cronCoordinator } from "../../src/adapters/node-cron.ts"; // In your program: "conclave/adapters/node-cron".
import { connect } from "../../src/index.ts"; // In your program: "conclave".

const nodes = process.argv.slice(2);
const client = await connect({ nodes: nodes.length > 0 ? nodes : ["ws://127.0.0.1:7101"] });

const task = cron.schedule(
  "* * * * * *",
  async ({ date }) => {
    const { value } = await client.increment("example/runs");
    console.log(`${date.toISOString()} process ${process.pid} makes run ${value}`);
  },
  { name: "example", distributed: true, runCoordinator: cronCoordinator(client) },
);

process.on("SIGTERM", async () => {
  await task.destroy();
  await client.close();
});
