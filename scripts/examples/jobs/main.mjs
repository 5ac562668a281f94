/**
 * A web application with jobs in the background, on port 3000: `npm run example scripts/examples/jobs/main.mjs`
 * Its tenants share the workers fairly. A job "book" is a flow, which means that it uses the results of other jobs.
 *
 * With the argument `web` or `worker`, a process has only that role. Start any number of each, with different PORTs.
 * Processes that run in one folder share a node. In production, set NODES to the URLs of a cluster, and HOST to
 * 0.0.0.0.
 */

import { connect, join } from "../../../src/index.ts"; // In your program: "conclave".

const ROLES = ["web", "worker"];
const roles = process.argv.length > 2 ? process.argv.slice(2) : ROLES;
if (!roles.every((role) => ROLES.includes(role))) throw new Error(`The roles are ${ROLES.join(" and ")}.`);

const nodes = process.env["NODES"]?.split(",");
const maxCloseMs = 25_000; // Most platforms kill a process 30 s after SIGTERM.
const client = nodes === undefined ? (await join({ maxCloseMs })).client : await connect({ nodes, maxCloseMs });
const queue = client.queue("documents");
// Tenants take turns even without a limit. The limit keeps the slow jobs of one tenant from occupying all workers.
await queue.setLimits({ group: { concurrency: 5 } }, { timeoutMs: 120_000 }); // The cluster may still be starting.
const started = roles.map(async (role) => (await import(`./${role}.mjs`)).start(queue));

async function stop() {
  console.log("stopping");
  await Promise.all(started.map(async (role) => (await role)?.stop())); // First, because requests need the client.
  await client.close(); // Finishes the running jobs.
}
process.on("SIGTERM", stop).on("SIGINT", stop);
await Promise.all(started);
