/**
 * A web application with jobs in the background, on port 3000: `node scripts/examples/jobs/main.mjs`
 * Its tenants share the workers fairly, and a book is a flow: it is made from the results of other jobs.
 * With the argument `web` or `worker`, a process has only that role. Start any number of each, with different PORTs.
 * They share a node if they run in one folder. In production, set NODES to the URLs of a cluster, and HOST to 0.0.0.0.
 */

import { connect, join } from "../../../src/index.ts"; // In your program: "conclave".

const ROLES = ["web", "worker"];
const roles = process.argv.length > 2 ? process.argv.slice(2) : ROLES;
if (!roles.every((role) => ROLES.includes(role))) throw new Error(`The roles are ${ROLES.join(" and ")}.`);

const nodes = process.env["NODES"]?.split(",");
const client = nodes === undefined ? (await join()).client : await connect({ nodes });
// Other workers get the jobs of a killed one after `visibilityTimeoutMs`. A job itself may take longer.
const queue = client.queue("documents", { visibilityTimeoutMs: 10_000 });
// Tenants take turns anyway. With this limit, the slow jobs of one tenant also leave workers free for the others.
await queue.setLimits({ group: { concurrency: 5 } }, { timeoutMs: 120_000 }); // The cluster may still be starting.
const started = roles.map(async (role) => (await import(`./${role}.mjs`)).start(queue));

async function stop() {
  console.log("stopping");
  await Promise.all(started.map(async (role) => (await role).stop()));
  await client.close(); // Last, because requests and jobs need it.
}
process.once("SIGTERM", stop).once("SIGINT", stop);
await Promise.all(started);
