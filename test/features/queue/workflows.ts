/** A test cluster with one queue, for the tests of jobs with steps. */

import type { Job, JobInfo, Queue, QueueWorker, WorkOptions } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { eventually } from "../../support/network.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";

export const DAY = 86_400_000;

interface Tools {
  readonly cluster: TestCluster;
  readonly queue: Queue<unknown>;
  /** Has the name of each step that `step` has really run. */
  readonly ran: string[];
  readonly warnings: string[];
  /** Runs a step that returns its name, after an optional delay. */
  step(job: Job<unknown>, name: string, delayMs?: number): Promise<string>;
  /** Adds the job "a", and starts a worker without back-off, which replays the function after each wait. */
  start(run: (job: Job<unknown>) => unknown, options?: WorkOptions<unknown>): Promise<QueueWorker>;
  /** Resolves when the job "a" is suspended in a wait with this name. */
  waitsIn(name: string): Promise<unknown>;
  /** Resolves with the error of the job "a" when that job is blocked. */
  blocked(): Promise<string>;
  /** Closes the worker of `start` or of the previous call, and starts one with another function. */
  deploy(run: (job: Job<unknown>) => unknown, options?: WorkOptions<unknown>): Promise<void>;
  /** Returns each step of the job "a" as its name and state. */
  timeline(): Promise<string[]>;
}

/** Makes a function start again after each wait. A function that has read its token never continues instead. */
export const replayingEachWait =
  (run: (job: Job<unknown>) => unknown) =>
  (job: Job<unknown>): unknown => {
    void job.fencingToken;
    return run(job);
  };

let queueCount = 0;

export async function withWorkflow(body: (tools: Tools) => Promise<void>, quotaBytes = 16 * 2 ** 20): Promise<void> {
  await using cluster = await testCluster({ nodes: 1, config: { quotaBytes } });
  const name = `workflow ${++queueCount};`;
  const queue = cluster.client.queue(name, { defaultJobOptions: { attempts: 3 } });
  const ran: string[] = [];
  const readSteps = async () => ((await queue.getJobSteps("a")) ?? []).filter(({ type }) => type !== "message");
  const timeline = async () => (await readSteps()).map(({ name, state }) => `${name} ${state}`);
  let worker: QueueWorker | undefined;
  const work = (run: (job: Job<unknown>) => unknown, options?: WorkOptions<unknown>): QueueWorker => {
    worker = queue.work(replayingEachWait(run), { backoff: 0, onError() {}, ...options });
    return worker;
  };
  await body({
    cluster,
    queue,
    ran,
    timeline,
    warnings: collectWarnings(name),
    step: (job, name, delayMs) =>
      job.step(name, async () => {
        ran.push(name);
        if (delayMs !== undefined) await sleep(delayMs);
        return name;
      }),
    async start(run, options) {
      await queue.push(null, { id: "a" });
      return work(run, options);
    },
    async deploy(run, options) {
      await worker?.close();
      work(run, options);
    },
    async blocked() {
      let job: JobInfo<unknown> | null | undefined;
      await eventually("the block", async () => {
        job = await queue.getJob("a");
        return job?.waitingFor === "blocked";
      });
      return job?.failedReason ?? "";
    },
    waitsIn: (name) => eventually(`the wait "${name}"`, async () => (await timeline()).includes(`${name} waiting`)),
  });
}

export const failureOf = (queue: Queue<unknown>): Promise<string> =>
  queue.result("a").then(
    () => "completed",
    (error) => error.message,
  );

export const decline = (): never => {
  throw Object.assign(new RangeError("declined"), { code: "CARD", status: 402, password: "secret" });
};
