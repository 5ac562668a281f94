/**
 * Workflows that sleep through snapshots, so that their packed steps come back from payload files. Faults damage these
 * files, and cut the power while they are written. At times, the journals take more capacity than is free.
 */

import { MIN_PAYLOAD_BYTES } from "../../../../src/base/codec/payload.ts";
import type { Job, Queue, QueueWorker } from "../../../../src/client.ts";
import { encodeData } from "../../../../src/features/queue/data.ts";
import type { JournalPage } from "../../../../src/features/queue/journal.ts";
import type { JobResponse } from "../../../../src/features/queue/machine/queries.ts";
import type { JobState } from "../../../../src/features/queue/records.ts";
import type { Worker } from "../../workload.ts";
import type { FeatureContext, FeatureWorkload } from "./feature.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";
import type { ArgsOf } from "./queue-commands/random-commands.ts";
import { Shortage } from "./queue-model/shortage.ts";
import type { LoggedTransition } from "./queue-model/transition-log.ts";

const QUEUE = "journals";
const VISIBILITY_TIMEOUT_MS = 1_000;
/** Jobs never use up their attempts, so only damage lets them fail. */
const OPTIONS = {
  defaultJobOptions: { attempts: 1_000, removeOnComplete: true, removeOnFail: true },
};
const MAX_OPEN_JOBS = 8;
const SLEEPS = 2;
const STEPS_BEFORE_SLEEP = 3;
const MAX_SLEEP_MS = 1_500;
const MAX_WORK_MS = 1_000;

interface ObservedJob {
  state: JobState | null;
  /** The token of the run that has stored each finished step, by the name of the step. */
  readonly tokens: Map<string, number>;
  hasSteps: boolean;
  packs: readonly Uint8Array[];
}

const getQueue = ({ client }: Worker): Queue<number> => client.queue<number>(QUEUE, OPTIONS);

/** One result of each job is a payload by itself. */
const resultOf = (id: string, step: string, token: number | undefined): string =>
  `${id} ${step} ${token}`.padEnd(step === "0.1" ? MIN_PAYLOAD_BYTES : 0);

export class JournalWorkload implements FeatureWorkload {
  readonly microtaskTurns = 64;
  readonly faultKinds: FeatureWorkload["faultKinds"];
  readonly prefersLoneNode: boolean;
  readonly #context: FeatureContext;
  readonly #shortage: Shortage;
  /** In the order in which they were added. */
  readonly #jobs = new Map<string, ObservedJob>();
  #lastWorker: QueueWorker | null = null;

  constructor(context: FeatureContext) {
    const { prng, log, transitions } = context;
    this.#context = context;
    this.#shortage = new Shortage(log);
    this.faultKinds = (["payload-damage", "snapshot-crash", "crash"] as const).filter(() => prng.chance(0.7));
    this.prefersLoneNode = prng.chance(0.25);
    transitions.on((event, emitted, machine) => {
      for (const transition of emitted) this.#followTransition(transition, machine);
      this.#followCommand(event);
    });
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    const choice = prng.next();
    if (choice < 0.15) await this.#shortage.set(worker, prng.chance(0.5));
    else if (choice < 0.7 && this.#open.length < MAX_OPEN_JOBS)
      await getQueue(worker).push(prng.below(MAX_SLEEP_MS), { group: prng.below(3), priority: prng.below(3) });
    else {
      const running = this.#startWorker(worker, 1 + prng.below(3));
      await worker.sleep(prng.between(0, MAX_WORK_MS));
      await running.close({ timeoutMs: MAX_WORK_MS }); // A job might wait for the copy of a node that is down.
    }
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    this.#lastWorker ??= this.#startWorker(worker, MAX_OPEN_JOBS);
    if (this.#shortage.isOn) await this.#shortage.set(worker, false);
    return this.#open.length === 0 ? null : `${this.#open.length} workflows have not ended`;
  }

  async finish(): Promise<void> {
    await this.#lastWorker?.close();
  }

  get #open(): ObservedJob[] {
    return [...this.#jobs.values()].filter(({ state }) => state !== "completed" && state !== "failed");
  }

  #startWorker(worker: Worker, concurrency: number): QueueWorker {
    const run = async (job: Job<number>): Promise<void> => {
      for (let sleep = 0; sleep < SLEEPS; sleep++) {
        for (let step = 0; step < STEPS_BEFORE_SLEEP; step++) await this.#runStep(job, `${sleep}.${step}`);
        await job.sleep("pause", job.data);
      }
    };
    return getQueue(worker).work(run, {
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
      concurrency,
      backoff: 0,
      onError: () => {},
    });
  }

  async #runStep(job: Job<number>, name: string): Promise<void> {
    const { report } = this.#context;
    const { id, fencingToken } = job;
    const { tokens } = this.#jobs.get(id) as ObservedJob;
    const result = await job.step(name, () => {
      if ((tokens.get(name) ?? fencingToken) < fencingToken) report("steps-once", `job ${id} repeats step ${name}`);
      return resultOf(id, name, fencingToken);
    });
    if (result !== resultOf(id, name, tokens.get(name)))
      report("replays-equal", `job ${id} gets "${result}" from step ${name}`);
  }

  #followTransition({ id, type, to }: LoggedTransition, machine: MachineReader): void {
    const job = this.#jobs.get(id) ?? { state: null, tokens: new Map(), hasSteps: false, packs: [] };
    this.#jobs.set(id, job);
    const begun = this.#shortage.isOn ? this.#open.filter(({ hasSteps }) => hasSteps) : [];
    if (type === "started" && begun.length > 0) {
      this.#context.count("heldBackStarts");
      if (job !== begun.find(({ state }) => state === "waiting"))
        this.#context.report("begun-work-first", `job ${id} starts, but it is not the oldest job with steps`);
    }
    job.state = to;
    if (type === "added") {
      const reason = (machine.query("job", { queue: QUEUE, id }) as JobResponse).job?.waitingFor;
      if (reason !== (begun.length > 0 ? "capacity" : "worker"))
        this.#context.report("begun-work-first", `the new job ${id} waits for "${reason}"`);
    }
    if (type !== "returned") return;
    const request = { queue: QUEUE, id, firstStep: 0, firstPack: 0, firstMessage: 0, withValues: false };
    const packs = (machine.query("journal", request) as JournalPage).packs.flat() as Uint8Array[];
    this.#context.count("journalsPacked", packs.length - job.packs.length);
    job.packs = packs;
  }

  #followCommand(event: ObservedMachineEvent): void {
    if (event.type !== "command" || event.result.type !== "done" || event.result.value === null) return;
    if (event.name === "nack") this.#checkFailure(event.args as ArgsOf<"nack">, event.result.value);
    if (event.name !== "recordSteps") return;
    const { id, token, steps } = event.args as ArgsOf<"recordSteps">;
    const job = this.#jobs.get(id) as ObservedJob;
    job.hasSteps ||= steps.length > 0;
    for (const { name, order } of steps) if (order !== undefined && !job.tokens.has(name)) job.tokens.set(name, token);
  }

  /** A job fails at once if a part of its journal is damaged on every node, and no attempt fails for another reason. */
  #checkFailure({ id, reason = "" }: ArgsOf<"nack">, state: unknown): void {
    const { report, checkDamaged, count } = this.#context;
    const { packs, tokens } = this.#jobs.get(id) as ObservedJob;
    if (state !== "failed" || !reason.includes("was damaged on the disk"))
      report("payloads-exact", `job ${id} is ${state} after "${reason}"`);
    const results = Array.from(tokens, ([name, token]) => encodeData("result", resultOf(id, name, token)));
    checkDamaged(`the journal of job ${id}`, reason.includes("journal") ? packs : results, true);
    count("jobsDamaged");
  }
}
