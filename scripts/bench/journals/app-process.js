/**
 * A program with a node and a worker, which runs until its parent disconnects: `node app-process.js JSON`. It uses the
 * built package, because Node needs more time and memory to load TypeScript.
 */

const { join } = await import(new URL("../../../dist/index.js", import.meta.url));

const WEEK = 7 * 86_400_000;

async function onboard(job) {
  const account = await job.step("create the account", () => ({ id: job.data.user, plan: "trial" }));
  await job.step("send the welcome", () => ({ mail: `welcome-${account.id}` }));
  await job.sleep("before the survey", WEEK);
  await job.step("send the survey", () => ({ mail: `survey-${account.id}` }));
}

process.once("disconnect", () => process.exit(1));
const node = await join(JSON.parse(process.argv[2]));
await node.client.get("ready", { timeoutMs: 600_000 });
node.client.queue("onboarding").work(onboard, { concurrency: 256 });
process.send("ready");
