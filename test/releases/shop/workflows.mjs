// Runs workflows with the package of some release, until each has ended, waits, or is blocked. Prints how far they came.

import { setTimeout as sleep } from "node:timers/promises";
import { join } from "conclave";

const { dataDir, moduleUrl, codes, isContinued } = JSON.parse(process.argv.at(-1));
const { withBranches } = await import(moduleUrl);
await using node = await join({ oneHost: true, dataDir });
const queue = node.client.queue("workflows", { defaultJobOptions: { removeOnComplete: false } });

for (const id of Object.keys(codes)) await (isContinued ? queue.send(id, "go", true) : queue.push(null, { id }));
const blocked = new Map();
await using _worker = queue.work((job) => withBranches(codes[job.id])(job), {
  onError: (error, job) => blocked.set(job.id, error.message),
});

async function follow(id) {
  for (; ; await sleep(10)) {
    const { state } = await queue.getJob(id);
    if (state === "completed") return queue.result(id);
    if (isContinued ? blocked.has(id) : state === "delayed") return blocked.get(id) ?? "waits";
  }
}

console.log(JSON.stringify(await Promise.all(Object.keys(codes).map(follow))));
