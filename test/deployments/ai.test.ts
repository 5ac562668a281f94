/** The agent in the guide to workflows works with the package `ai`. */

// @full-tier @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { programOf } from "./guide.ts";
import { installProject, removeAll, run } from "./project.ts";

/** The model asks for two refunds at once, and then answers. A person approves only the first, twice. */
const MAIN = `
import { MockLanguageModelV4 } from "ai/test";
import { testCluster } from "conclave/testing";
import { runAgent } from "./agent.js";

const toCall = (euros) => ({ type: "tool-call", toolCallId: "c" + euros, toolName: "refund", input: JSON.stringify({ euros }) });
const replies = [[toCall(40), toCall(4000)], [{ type: "text", text: "done" }]];
const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } };
async function doGenerate() {
  await new Promise((resolve) => setTimeout(resolve, 5));
  const content = replies.shift();
  const finishReason = { unified: replies.length > 0 ? "tool-calls" : "stop" };
  return { content, finishReason, usage, warnings: [], response: { timestamp: new Date() } };
}

const cluster = await testCluster({ nodes: 1 });
const tickets = cluster.client.queue("tickets");
const [model, paid] = [new MockLanguageModelV4({ doGenerate }), []];
tickets.work((job) => runAgent(job, model, (euros) => paid.push(euros)), { onError: (error) => console.log(error) });
const id = await tickets.push("Where is my money?");
for (const [name, value] of [["c40", true], ["c40", true], ["c4000", false]]) {
  await cluster.advanceTime(1_000);
  await tickets.send(id, "approval " + name, value);
}
console.log(await tickets.result(id, { timeoutMs: 30_000 }), paid, model.doGenerateCalls.length);
await cluster.close();
`;

const test = suite("deployments: ai");
test.after(removeAll);

test.slow(
  "an agent of the package `ai` repeats no call of its model, and pays only what a person has approved",
  async () => {
    const files = { "agent.js": programOf("agent.js", "run-a-workflow"), "main.js": MAIN };
    const project = await installProject("ai", { packages: pinned("ai", "zod"), files });
    const output = await run(process.execPath, ["main.js"], project);
    assert.match(output, /^(Refund \d+ euros.*\n){2}done \[ 40 \] 2\n$/);
  },
);

test.run();
