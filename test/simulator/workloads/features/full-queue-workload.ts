/**
 * Clients keep a queue at its memory quota or its disk quota. Its jobs add children or push further jobs, or have
 * children in another queue. No job may lose its result, and the queue has to drain by itself. A job is
 * allowed to fail for lack of capacity only if other data grows.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { ChildJob, Job, Queue, QueueWorker } from "../../../../src/client.ts";
import type { Ack } from "../../../../src/features/queue/protocol.ts";
import type { Worker } from "../../workload.ts";
import { ballast, quotaFor } from "./ballast.ts";
import { type FeatureContext, type FeatureWorkload, isExpected } from "./feature.ts";
import type { ObservedMachineEvent } from "./log-observer.ts";
import { StartCounter } from "./start-counter.ts";

const QUEUE = "full";
const CHILDREN = "full children";
const VISIBILITY_TIMEOUT_MS = 1_000;
/** Kept jobs need capacity for their results. */
const OPTIONS = { defaultJobOptions: { removeOnComplete: 2, removeOnFail: true } };
const DATA = "d".repeat(800);
const RESULT = "r".repeat(1_200);
const NAMES = ["grandparent", "parent", "pusher", "plain", "plain"];
const BULK = 3;
const WAIT_MS = 500;
const MAX_DRAIN_MS = 25_000;
const FULL_DISK_CHANCE = 0.25;
/** Jobs fill the capacity that the usual size leaves. Their results then do not fit beside the size for the limit. */
const BALLAST = { usual: 0.55, memory: 0.62, disk: 1.5 };
/** Only the memory quota limits active jobs. So a full disk must still hold twice what all of them add at once. */
const DISK_BYTES = 1_500 * 1024;

const getQueue = ({ client }: Worker, name = QUEUE): Queue<string> => client.queue<string>(name, OPTIONS);

const createChildren = (worker: Worker): ChildJob[] =>
  Array(2).fill({ data: "", queue: getQueue(worker, CHILDREN), attempts: 1, removeOnComplete: true });

export class FullQueueWorkload implements FeatureWorkload {
  readonly machines = [ballast];
  readonly faultKinds: FeatureWorkload["faultKinds"];
  readonly #context: FeatureContext;
  readonly #starts: StartCounter;
  readonly #limit: "memory" | "disk";
  /** With two queues, each job is added with children in the second queue, or adds them when it runs. */
  readonly #queues: readonly string[];
  /** Without ballast, results are small, so that the share for follow-ups suffices for all running jobs. */
  readonly #usesBallast: boolean;
  #isFull = false;
  #hasBallast = false;

  constructor(context: FeatureContext) {
    const { prng } = context;
    this.#context = context;
    this.#starts = new StartCounter(context);
    this.#limit = prng.pick(["memory", "disk"] as const);
    this.#queues = prng.chance(0.35) ? [QUEUE, CHILDREN] : [QUEUE];
    this.#usesBallast = this.#queues.length > 1 || prng.chance(0.5);
    this.faultKinds = prng.chance(FULL_DISK_CHANCE) ? ["full-disk"] : [];
    context.log.on("queues", (event) => this.#checkResults(event));
  }

  quotaOf(): number {
    return quotaFor(this.#limit);
  }

  diskBytesOf(): number | undefined {
    return this.#limit === "disk" ? DISK_BYTES : undefined;
  }

  async work(worker: Worker): Promise<void> {
    const { client, prng } = worker;
    if (this.#usesBallast && !this.#hasBallast) await client.machine(ballast).resize(BALLAST.usual);
    this.#hasBallast = true;
    if (!this.#isFull || prng.chance(0.6)) return this.#fill(worker);
    if (this.#usesBallast && prng.chance(0.3))
      await this.#tryToAdd(client.machine(ballast).resize(prng.pick([BALLAST.usual, BALLAST[this.#limit]])));
    // Parents run less often, so that the results of their children pile up.
    const name = prng.chance(0.25) ? QUEUE : this.#queues.at(-1);
    const running = this.#startWorker(worker, name);
    await worker.sleep(prng.skewed(0, 4 * WAIT_MS));
    await running.close({ timeoutMs: 2 * WAIT_MS }); // A job with one attempt keeps waiting until its result fits.
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    const { transitions, report } = this.#context;
    const countOpen = (): number => transitions.countOpen(QUEUE) + transitions.countOpen(CHILDREN);
    if (this.#usesBallast) await worker.client.machine(ballast).resize(BALLAST.usual);
    const running = this.#queues.map((name) => this.#startWorker(worker, name));
    for (let i = 0; i < MAX_DRAIN_MS / WAIT_MS && countOpen() > 0; i++) await worker.sleep(WAIT_MS);
    if (countOpen() > 0) report("backlog-drains", `${countOpen()} jobs of a full queue never end`);
    await Promise.all(running.map((one) => one.close()));
    return null;
  }

  async #fill(worker: Worker): Promise<void> {
    const { prng } = worker;
    const flows = [{ name: "splitter" }, { name: "plain", children: createChildren(worker) }];
    const addJob = () =>
      getQueue(worker).push(DATA, {
        ...(this.#queues.length > 1 ? prng.pick(flows) : { name: prng.pick(NAMES) }),
        attempts: 1 + prng.below(2),
        maxRunMs: 1e9 + prng.below(1e6), // Each different value takes memory for the options of its job.
      });
    await this.#tryToAdd(Promise.all(Array.from({ length: BULK }, addJob)));
  }

  async #tryToAdd(call: Promise<unknown>): Promise<void> {
    try {
      await call;
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      this.#context.count(this.#limit === "disk" ? "diskQuotaRejections" : "quotaRejections");
      this.#isFull = true;
    }
  }

  #startWorker(worker: Worker, name = QUEUE): QueueWorker {
    const { report, getZeroQuotaRejections } = this.#context;
    const queue = getQueue(worker, name);
    const addJobs = async (job: Job<string>): Promise<void> => {
      if (job.name === "pusher") await queue.push(DATA, { id: `after ${job.id}`, name: "plain", from: job });
      else if (name === QUEUE && job.name !== "plain" && (await job.getChildren()).length === 0) {
        const child = { data: "", name: job.name === "parent" ? "plain" : "parent" };
        await job.waitForChildren(job.name === "splitter" ? createChildren(worker) : [child]);
      }
    };
    const run = async (job: Job<string>): Promise<string> => {
      const rejectionsBefore = getZeroQuotaRejections();
      await addJobs(job).catch((error: unknown) => {
        const mayBeFull = this.#usesBallast || getZeroQuotaRejections() > rejectionsBefore;
        const isAllowed = hasCode(error, "QUOTA_EXCEEDED") ? mayBeFull : isExpected(error) || job.signal.aborted;
        if (!isAllowed) report("backlog-drains", `job ${job.id} fails: ${error}`);
        throw error;
      });
      return this.#usesBallast ? RESULT : "";
    };
    return this.#starts.work(worker, queue, run, { visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS, onError: () => {} });
  }

  #checkResults(event: ObservedMachineEvent): void {
    if (event.type !== "command" || event.name !== "ack") return;
    for (const { id, result } of (event.args as { readonly acks: readonly Ack[] }).acks) {
      if (result === undefined) this.#context.report("backlog-drains", `job ${id} has lost its result`);
    }
  }
}
