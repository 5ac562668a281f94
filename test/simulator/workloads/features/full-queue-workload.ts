/**
 * Clients keep a queue at its memory quota or its disk quota. Its jobs add children or push further jobs, and return
 * results. Other data takes the remaining room for a while. No job may lose an attempt or its result, and the queue has
 * to drain by itself.
 */

import type { Job, Queue } from "../../../../src/client.ts";
import type { Ack } from "../../../../src/features/queue/records.ts";
import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../../src/machine/typed/tables.ts";
import { hasCode } from "../../../../src/platform/errors.ts";
import type { Worker } from "../../workload.ts";
import { type FeatureContext, type FeatureWorkload, isExpected } from "./feature.ts";
import type { ObservedMachineEvent } from "./log-observer.ts";
import type { LoggedTransition } from "./queue-model/transition-log.ts";

const QUEUE = "full";
/** Crashes of clients cost attempts, but never all of them. Kept jobs need room for their results. */
const OPTIONS = { visibilityTimeoutMs: 1_000, maxAttempts: 1_000, defaultJobOptions: { removeOnComplete: 2 } };
const QUOTA_BYTES = 160 * 1024;
const LARGE_QUOTA_BYTES = 64 * 1024 * 1024;
/** The nodes choose a disk quota of about `QUOTA_BYTES` for this size. */
const DISK_BYTES = 540 * 1024;
const DATA = "d".repeat(800);
const RESULT = "r".repeat(1_200);
const NAMES = ["grandparent", "parent", "pusher", "plain", "plain"];
const BULK = 3;
const WAIT_MS = 500;
const MAX_DRAIN_MS = 25_000;

class Ballast extends Tables {
  readonly rows = this.addTable<{ readonly id: string; readonly bytes: number }>({ sizeOf: ({ bytes }) => bytes });
}

/** Takes a share of the quota, but no space in messages and snapshots. */
const ballast = defineMachine({
  name: "ballast",
  state: () => new Ballast(),
  kinds: { resize: "accepted" },
  commands: {
    resize: ({ rows }, share: number) => rows.put(NO_NAME, { id: "", bytes: Math.floor(share * QUOTA_BYTES) }),
  },
});
/** A few jobs fill the room that the first size leaves. Their results then have no room beside the second size. */
const BALLAST = { usual: 0.55, large: 0.62 };

const getQueue = ({ client }: Worker): Queue<string> => client.queue<string>(QUEUE, OPTIONS);

export class FullQueueWorkload implements FeatureWorkload {
  readonly machines = [ballast];
  readonly #context: FeatureContext;
  readonly #isOnDisk: boolean;
  #isFull = false;
  #hasBallast = false;
  /** The number of jobs that are not finished, according to the log. */
  #backlog = 0;

  constructor(context: FeatureContext) {
    this.#context = context;
    this.#isOnDisk = context.prng.chance(0.5);
    context.transitions.on((event, emitted) => {
      for (const transition of emitted) this.#checkTransition(transition);
      this.#checkResults(event);
    });
  }

  quotaOf(): number {
    return this.#isOnDisk ? LARGE_QUOTA_BYTES : QUOTA_BYTES;
  }

  diskBytesOf(): number | undefined {
    return this.#isOnDisk ? DISK_BYTES : undefined;
  }

  async work(worker: Worker): Promise<void> {
    const { client, prng } = worker;
    if (!this.#hasBallast) await client.machine(ballast).resize(BALLAST.usual);
    this.#hasBallast = true;
    if (!this.#isFull || prng.chance(0.6)) return this.#fill(worker);
    if (prng.chance(0.2)) await this.#tryToAdd(client.machine(ballast).resize(prng.pick(Object.values(BALLAST))));
    await using _running = this.#startWorker(worker);
    await worker.sleep(prng.skewed(0, WAIT_MS));
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    await worker.client.machine(ballast).resize(BALLAST.usual);
    await using _running = this.#startWorker(worker);
    for (let i = 0; i < MAX_DRAIN_MS / WAIT_MS && this.#backlog > 0; i++) await worker.sleep(WAIT_MS);
    if (this.#backlog > 0) this.#context.report("jobs-only-delayed", `${this.#backlog} jobs of a full queue never end`);
    return null;
  }

  async #fill(worker: Worker): Promise<void> {
    const { prng } = worker;
    // Each different `maxRunMs` takes memory for the options of its job.
    const addJob = () => getQueue(worker).push(DATA, { name: prng.pick(NAMES), maxRunMs: 1e9 + prng.below(1e6) });
    await this.#tryToAdd(Promise.all(Array.from({ length: BULK }, addJob)));
  }

  async #tryToAdd(call: Promise<unknown>): Promise<void> {
    try {
      await call;
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      this.#context.count(this.#isOnDisk ? "diskQuotaRejections" : "quotaRejections");
      this.#isFull = true;
    }
  }

  #startWorker(worker: Worker): AsyncDisposable {
    const queue = getQueue(worker);
    const run = async (job: Job<string>): Promise<string> => {
      if (job.name === "pusher") await queue.push(DATA, { id: `after ${job.id}`, name: "plain" });
      else if (job.name !== "plain" && (await job.getChildren()).length === 0) {
        await job.waitForChildren([{ data: DATA, name: job.name === "parent" ? "plain" : "parent" }]);
      }
      return RESULT;
    };
    // Only a lack of room reaches the worker as an error.
    const runOrReturn = (job: Job<string>) =>
      run(job).catch((error: unknown) =>
        isExpected(error) ? job.moveToDelayed({ delayMs: 0 }) : Promise.reject(error),
      );
    return queue.work(runOrReturn, { onError: () => {} });
  }

  #checkTransition({ id, type, cause }: LoggedTransition): void {
    this.#backlog += Number(type === "added") - Number(type === "completed");
    if (cause === "error") this.#context.report("jobs-only-delayed", `job ${id} has lost an attempt`);
  }

  #checkResults(event: ObservedMachineEvent): void {
    if (event.type !== "command" || !event.name.startsWith("ack")) return;
    const args = event.args as Ack & { readonly acks?: readonly Ack[] };
    for (const { id, result } of args.acks ?? [args]) {
      if (result === undefined) this.#context.report("jobs-only-delayed", `job ${id} has lost its result`);
    }
  }
}
