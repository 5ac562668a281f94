/**
 * Jobs that add several times more jobs to another queue than the memory quota, the disk quota or `maxJobs` allows.
 * They have to wait in place. A job that adds to its own full queue has to get an error instead.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Job, Queue, QueueWorker } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { ballast, diskBytesFor, type Limit, quotaFor } from "./ballast.ts";
import { type FeatureContext, type FeatureWorkload, isExpected } from "./feature.ts";
import { StartCounter } from "./start-counter.ts";

const SOURCES = "fan-outs";
const TARGETS = "fanned out";
const REMOVED = { removeOnComplete: true, removeOnFail: true };
const VISIBILITY_TIMEOUT_MS = 2_000;
/** Crashes never use up the attempts of a target, so each target has to run. */
const OPTIONS = { defaultJobOptions: { ...REMOVED, attempts: 1_000 } };
/** A quota then holds about 15 targets. A larger ballast could leave no capacity for the first job of a queue. */
const BALLAST = 0.78;
const MAX_JOBS = 8;
/** Only the data for the disk quota is large enough to be a payload. */
const DATA_LENGTHS = { memory: 240, disk: 300, maxJobs: 0 };
const TARGET_COUNT = 48;
const MAX_OPEN_SOURCES = 2;
const FULL_DISK_CHANCE = 0.25;
const WAIT_MS = 500;
/** Longer than the longest delay after which a waiting job tries again. */
const MAX_IDLE_MS = 40_000;

const isFull = (error: unknown): boolean =>
  hasCode(error, "QUOTA_EXCEEDED", "DISK_FULL") || (hasCode(error, "BUSY") && "items" in error.details);

export class FanOutWorkload implements FeatureWorkload {
  readonly machines = [ballast];
  /** One message holds all targets of a call of `pushBulk`, and the sessions of dead clients end soon. */
  readonly limits = { maxMessageBytes: 64 * 1024, sessionTimeoutMs: 5_000 };
  readonly faultKinds: FeatureWorkload["faultKinds"];
  readonly #context: FeatureContext;
  readonly #starts: StartCounter;
  readonly #limit: Limit;
  /** The worker for the sources of each client. It outlasts the operations, because a fan-out takes long. */
  readonly #running = new Map<Worker["client"], QueueWorker>();
  /** The id of each target that has run, by its data. The data names the attempt that has added the target. */
  readonly #ids = new Map<string, string>();
  /** The data of the targets of all fan-outs that have ended without an error. */
  readonly #owed: string[] = [];
  #hasBallast = false;
  #excusedMs = 0;

  constructor(context: FeatureContext) {
    this.#context = context;
    this.#starts = new StartCounter(context);
    this.#limit = context.prng.pick<Limit>(["memory", "disk", "maxJobs"]);
    this.faultKinds = context.prng.chance(FULL_DISK_CHANCE) ? ["full-disk"] : [];
    const added = new Set<string>();
    context.transitions.on((_, emitted) => {
      for (const { id } of emitted.filter(({ type }) => type === "added")) {
        if (added.has(id)) this.#report(`job ${id} is added twice`);
        added.add(id);
      }
    });
  }

  quotaOf(): number {
    return quotaFor(this.#limit);
  }

  diskBytesOf(): number | undefined {
    return diskBytesFor(this.#limit);
  }

  async work(worker: Worker): Promise<void> {
    const { client, prng } = worker;
    if (!this.#hasBallast) await client.machine(ballast).resize(BALLAST);
    this.#hasBallast = true;
    if (!this.#running.has(client) || prng.chance(0.02)) this.#restartWorker(worker);
    if (this.#context.transitions.countOpen(SOURCES) < MAX_OPEN_SOURCES) return this.#addSource(worker);
    await using _running = this.#runTargets(worker);
    await worker.sleep(prng.skewed(0, WAIT_MS));
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    const { transitions } = this.#context;
    // An idle session keeps its last responses. After an outage, these can take all that the ballast leaves.
    for (const client of this.#running.keys()) client.delete("nothing").catch(() => {});
    this.#restartWorker(worker);
    await using _running = this.#runTargets(worker);
    const countOpen = () => transitions.countOpen(SOURCES) + transitions.countOpen(TARGETS);
    for (let idleMs = 0; countOpen() > 0 && idleMs < MAX_IDLE_MS; idleMs += WAIT_MS) {
      const before = this.#ids.size;
      await worker.sleep(WAIT_MS);
      if (this.#ids.size > before) idleMs = 0;
      this.#excusedMs += WAIT_MS;
    }
    if (countOpen() > 0) this.#report(`${transitions.countOpen(SOURCES)} fan-outs, and their targets, never end`);
    const missing = this.#owed.find((data) => !this.#ids.has(data));
    if (missing !== undefined) this.#report(`${missing.trim()} has never run`);
    return null;
  }

  getExcusedMs(): number {
    return this.#excusedMs;
  }

  async #addSource({ client, prng }: Worker): Promise<void> {
    const options = { name: prng.pick(["push", "pushBulk", "pushBulk", "own queue"]), attempts: 1 + prng.below(2) };
    try {
      await client.queue(SOURCES, { ...OPTIONS, maxJobs: MAX_OPEN_SOURCES }).push(null, options);
    } catch (error) {
      if (!isFull(error)) throw error;
    }
  }

  #restartWorker(worker: Worker): void {
    void this.#running.get(worker.client)?.close(worker.prng.chance(0.5) ? { timeoutMs: WAIT_MS } : {});
    const run = (job: Job<unknown>): Promise<void> =>
      job.name === "own queue"
        ? this.#addToOwnQueue(worker, job)
        : this.#fanOut(worker, job).catch((error: unknown) => {
            const isClosing = this.#running.get(worker.client) !== running || worker.client.work.closing.aborted;
            const isStopped = job.signal.aborted || isClosing;
            if (!isStopped && (isFull(error) || !isExpected(error))) this.#report(`job ${job.id} fails: ${error}`);
            throw error;
          });
    const running = this.#starts.work(worker, worker.client.queue(SOURCES, OPTIONS), run, {
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
      onError: () => {},
    });
    this.#running.set(worker.client, running);
  }

  /** Always throws, because the job itself fills its queue. */
  async #addToOwnQueue({ client }: Worker, job: Job<unknown>): Promise<void> {
    await client.queue(SOURCES, { ...OPTIONS, maxJobs: 1 }).push(null, { from: job });
  }

  async #fanOut(worker: Worker, job: Job<unknown>): Promise<void> {
    const targets = this.#getTargets(worker);
    const all = Array.from({ length: TARGET_COUNT }, (_, i) => ({
      data: `target ${i} of token ${job.fencingToken}`.padEnd(DATA_LENGTHS[this.#limit]),
      maxRunMs: 1e9 + i, // Each different value takes memory for the options of its job.
    }));
    if (job.name === "pushBulk") await targets.pushBulk(all, { from: job });
    else for (const { data, ...options } of all) await targets.push(data, { ...options, from: job });
    this.#owed.push(...all.map(({ data }) => data));
    this.#context.count("fanOuts");
  }

  #runTargets(worker: Worker): QueueWorker {
    const run = ({ id, data }: Job<string>): void => {
      if ((this.#ids.get(data) ?? id) !== id) this.#report(`${data.trim()} is added with two ids`);
      this.#ids.set(data, id);
    };
    return this.#starts.work(worker, this.#getTargets(worker), run, {
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
      concurrency: MAX_JOBS / 2,
      onError: () => {},
    });
  }

  #getTargets({ client }: Worker): Queue<string> {
    return client.queue(TARGETS, { ...OPTIONS, ...(this.#limit === "maxJobs" && { maxJobs: MAX_JOBS }) });
  }

  #report(detail: string): void {
    this.#context.report("fan-outs-complete", detail);
  }
}
