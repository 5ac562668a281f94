// Starts a node with the package of some release, and lets a client of another package call it. Prints the outcomes.

import { createRequire } from "node:module";
import { join } from "conclave";

const { dataDir, port, otherProject } = JSON.parse(process.argv.at(-1));
const url = `ws://127.0.0.1:${port}`;
const { connect } = createRequire(`${otherProject}/`)("conclave");
await using _node = await join({ id: "n1", peers: { n1: url }, dataDir });
await using client = await connect({ nodes: [url] });

const queue = client.queue("reminders");
const at = Date.now() + 3_600_000;
const [id, put] = await Promise.all([
  queue.push(0, { at }),
  client.put("due", Temporal.Now.instant()).catch(({ code }) => code),
]);
const { state, dueAt } = await queue.getJob(id);

const hooks = client.queue("hooks");
await hooks.push(0, { group: "acme" });
for (const id of ["c", "a", "b"]) await hooks.schedule(id, 0, { everyMs: 3_600_000, startAt: at });
const tenants = {
  push: await hooks.push(0, { group: "acme", orderKey: "k" }).catch(({ code }) => code),
  purge: await hooks.purge({ group: "acme" }).catch(({ code }) => code),
  waiting: (await hooks.getJobCounts()).waiting,
  schedules: (await hooks.getSchedules({ after: "a", limit: 1 })).map(({ id }) => id),
};

const isOnTime = Math.abs(dueAt - at) < 600_000;
console.log(JSON.stringify({ state, isOnTime, put, stored: await client.get("due"), tenants }));
