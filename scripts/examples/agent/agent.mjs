/** The agent. It repeats no finished call of the model or of a tool, because each call is a step with a stored result. */

import { setTimeout as sleep } from "node:timers/promises";
import { askModel } from "./model.mjs";

const DAY = 86_400_000;
const MAX_TURNS = 20;

// A tool runs again if its process dies before the result is stored. So a real refund passes on `idempotencyKey`.
const tools = {
  findOrder: { run: () => sleep(500, { parcel: "P-12", euros: 40 }) },
  trackParcel: { run: () => sleep(1_000, "lost") },
  refund: { run: (_input, _idempotencyKey) => sleep(500, "paid"), needsApproval: true },
};

async function callTool(job, { id, tool, input }) {
  const call = `${tool} ${JSON.stringify(input)}`;
  if (tools[tool].needsApproval) {
    await job.step("ask a person", () => console.log(`may I call ${call}? Run "main.mjs approve ${job.id} ${id}"`));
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
export async function runAgent(job) {
  const messages = [{ question: job.data.question }];
  for (let turn = 1; turn <= MAX_TURNS; turn++) {
    const { text, call } = await job.step("model", async ({ signal }) => {
      const { tokens, call } = askModel(messages, signal);
      // Each turn has its own stream. If this step runs again, the page replaces only the text of this turn.
      return { text: (await job.stream(`turn ${turn}`, tokens)).join(""), call };
    });
    if (call === undefined) return text;
    messages.push({ text, call }, { tool: call.tool, result: await callTool(job, call) });
  }
  await job.step("give up", () => job.stream("last words", ["A colleague will answer you."]));
}
