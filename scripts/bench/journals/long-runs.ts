/** Measures whether the steps of a long run get slower, and how long the replay of that run takes. */

import { type Job, join, type Queue } from "../../../src/index.ts";
import { dataOf, isIntact } from "../backlog/data.ts";
import { onProgress } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import { rounded } from "../samples.ts";
import { nextFolder } from "../systems.ts";
import type { LongRun } from "./results.ts";

const RESULT_BYTES = 8_000;
/** These runs are not measured, because the first steps of a cold process are slow, which would flatter the last steps. */
const WARM_UP_RUNS = 5;

async function measureRun(queue: Queue<null>, steps: number): Promise<LongRun> {
  const startsMs: number[] = [];
  const run = async (job: Job<null>): Promise<number> => {
    let intact = 0;
    for (let i = 0; i < steps; i++) {
      const result = await job.step("step", () => {
        startsMs.push(performance.now());
        return dataOf(i, RESULT_BYTES);
      });
      if (result.number === i && isIntact(result, RESULT_BYTES)) intact++;
    }
    if (startsMs.length === steps) startsMs.push(performance.now()); // The end of the last step.
    await job.receive("wake up");
    return intact;
  };
  await using _worker = queue.work(run);
  const id = await queue.push(null, { attempts: 1, removeOnComplete: true });
  for await (const { state } of queue.watchJob(id)) if (state === "delayed") break;
  const sentMs = performance.now();
  await queue.send(id, "wake up", true);
  const intact = await queue.result(id);
  const wakeUpMs = performance.now() - sentMs;
  if (intact !== steps) throw wrongResult(`The replay has returned ${intact} of ${steps} results.`);
  if (startsMs.length !== steps + 1) throw wrongResult("A stored step has run again.");
  const hundredFrom = (first: number): number => rounded(Number(startsMs[first + 100]) - Number(startsMs[first]));
  return {
    steps,
    first_hundred_ms: hundredFrom(0),
    last_hundred_ms: hundredFrom(steps - 100),
    wake_up_ms: rounded(wakeUpMs),
  };
}

export async function measureLongRuns({ steps, rounds }: { steps: number; rounds: number }): Promise<LongRun[]> {
  await using node = await join({ oneHost: true, dataDir: nextFolder() });
  const runs: LongRun[] = [];
  while (runs.length < WARM_UP_RUNS + rounds) {
    onProgress(`long run ${runs.length + 1} of ${WARM_UP_RUNS + rounds}`);
    runs.push(await measureRun(node.client.queue("long"), steps));
  }
  return runs.slice(WARM_UP_RUNS);
}
