/**
 * An agent that calls tools, and asks a person before it pays. Start it, and approve in a second terminal:
 *
 *     node scripts/examples/agent.mjs
 *     node scripts/examples/agent.mjs approve call-3      # or: reject call-3
 *
 * End the agent at any time with `kill -9`, and start it again. It continues, and repeats no finished call of the model
 * or of a tool, because each call is a step whose result is stored. Steps are experimental.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { join } from "../../src/index.ts"; // In your program: "conclave".

const DAY = 86_400_000;
const MAX_TURNS = 20;

/** Replace this script by a call of a real model. It returns the next call of a tool, or the model's final answer. */
async function askModel(messages) {
  const { tool, result } = messages.at(-1);
  const id = `call-${(messages.length + 1) / 2}`; // A real model gives each call of a tool an id too.
  if (tool === undefined) return { id, tool: "findOrder", input: { order: 7 } };
  if (tool === "findOrder") return { id, tool: "trackParcel", input: { parcel: result.parcel } };
  if (tool === "trackParcel") return { id, tool: "refund", input: { order: 7, euros: 40 } };
  return { answer: `Your parcel is lost, and your refund was ${result}.` };
}

// A tool runs again if its process dies before the result is stored. So a real refund passes on `idempotencyKey`.
const tools = {
  findOrder: { run: () => sleep(1_000, { parcel: "P-12", euros: 40 }) },
  trackParcel: { run: () => sleep(2_000, "lost") },
  refund: { run: (_input, _idempotencyKey) => sleep(1_000, "paid"), needsApproval: true },
};

async function callTool(job, { id, tool, input }) {
  const call = `${tool} ${JSON.stringify(input)}`;
  if (tools[tool].needsApproval) {
    await job.step("ask a person", () => console.log(`may I call ${call}? Run "agent.mjs approve ${id}"`));
    // The name has the id, so that a second click approves no other call. The job holds no worker while it waits.
    const decision = await job.receive(`decision ${id}`, { timeoutMs: 3 * DAY });
    if (decision !== "approve") return "rejected";
  }
  return job.step(tool, ({ idempotencyKey }) => {
    console.log(`calling ${call}`);
    return tools[tool].run(input, idempotencyKey);
  });
}

/** After a crash or a wait, this function starts again, and its finished steps return their stored results. */
async function runAgent(job) {
  const messages = [{ question: job.data }];
  for (let turn = 0; turn < MAX_TURNS; turn++) {
    const reply = await job.step("model", () => askModel(messages));
    if (reply.answer !== undefined) return reply.answer;
    messages.push(reply, { tool: reply.tool, result: await callTool(job, reply) });
  }
  return "A colleague will answer you.";
}

const node = await join();
const tickets = node.client.queue("tickets");
const [decision, callId] = process.argv.slice(2);
if (decision === undefined) {
  console.log(`the agent runs in process ${process.pid}`);
  await tickets.push("Where is my order 7?", { id: "ticket-1" }); // Adds no job while this ticket is unfinished.
  tickets.work(runAgent);
  console.log(await tickets.result("ticket-1"));
} else if (callId === undefined) {
  console.error(`Name the call that the agent has asked about, as in "agent.mjs ${decision} call-3".`);
  process.exitCode = 2;
} else {
  await tickets.send("ticket-1", `decision ${callId}`, decision);
}
await node.close();
