/**
 * An agent that calls tools, and asks a person before it pays. A page on port 3000 shows its tokens. Start it, ask a
 * question in the page, and approve in a second terminal, with the ids that the first terminal prints:
 *
 *     node scripts/examples/agent/main.mjs
 *     node scripts/examples/agent/main.mjs approve TICKET call-3      # or: reject TICKET call-3
 *
 * End it at any time with `kill -9`, and start it again. The agent continues, and the page shows the exact text.
 *
 * With the argument `web` or `worker`, a process has only that role. Start any number of each, with different PORTs.
 * In production, set NODES to the URLs of a cluster, and HOST to 0.0.0.0. Steps and streams are experimental.
 */

import { connect, join } from "../../../src/index.ts"; // In your program: "conclave".
import { runAgent } from "./agent.mjs";
import { serve } from "./web.mjs";

const [command, ticket, callId] = process.argv.slice(2);
const isDecision = command === "approve" || command === "reject";
if (isDecision ? callId === undefined : ![undefined, "web", "worker"].includes(command)) {
  console.error("Usage: main.mjs [web | worker | approve TICKET CALL | reject TICKET CALL]");
  process.exit(2);
}

const nodes = process.env["NODES"]?.split(",");
const maxCloseMs = 25_000; // Most platforms kill a process 30 s after SIGTERM.
const client = nodes === undefined ? (await join({ maxCloseMs })).client : await connect({ nodes, maxCloseMs });
const tickets = client.queue("tickets");

if (isDecision) {
  await tickets.send(ticket, `decision ${callId}`, command);
  await client.close();
} else {
  // If a worker is killed, other workers get its jobs after `visibilityTimeoutMs`. A job may run for longer than that.
  if (command !== "web") tickets.work(runAgent, { concurrency: 100, visibilityTimeoutMs: 5_000 });
  const server = command === "worker" ? null : serve(tickets);
  const stop = async () => {
    console.log("stopping");
    server?.close().closeAllConnections(); // `close` alone would wait for the event streams. Pages connect again.
    await client.close(); // Finishes the running steps.
  };
  process.on("SIGTERM", stop).on("SIGINT", stop);
  console.log(`running in process ${process.pid}`);
}
