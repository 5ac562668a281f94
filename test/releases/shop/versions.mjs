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
console.log(JSON.stringify({ state, isOnTime: Math.abs(dueAt - at) < 600_000, put, stored: await client.get("due") }));
