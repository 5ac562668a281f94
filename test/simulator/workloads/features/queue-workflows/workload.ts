/**
 * Clients that add random workflows, send them messages, and cancel, retry and remove them. Workers come and go, and some
 * of them have old code, or code with a bug.
 */

import { hasCode } from "../../../../../src/base/errors.ts";
import type { Job, Queue, QueueWorker } from "../../../../../src/client.ts";
import { decodeData } from "../../../../../src/features/queue/data.ts";
import type { RecordedSteps } from "../../../../../src/features/queue/machine/journal.ts";
import type { JobResponse } from "../../../../../src/features/queue/machine/queries.ts";
import type { TakeResponse } from "../../../../../src/features/queue/machine/take.ts";
import { type AssignedJob, consumerOf } from "../../../../../src/features/queue/protocol.ts";
import { UNSTARTED } from "../../../../support/job-states.ts";
import type { Worker } from "../../../workload.ts";
import { type FeatureContext, type FeatureWorkload, isExpected } from "../feature.ts";
import type { MachineReader, ObservedMachineEvent } from "../log-observer.ts";
import type { ArgsOf } from "../queue-commands/random-commands.ts";
import type { LoggedTransition } from "../queue-model/transition-log.ts";
import { MAX_ATTEMPTS, type SentMessage, WorkflowChecker } from "./checker.ts";
import { BUGS, CHANGES, type Code, pad, Run } from "./run.ts";
import { createProgram } from "./workflow.ts";

const QUEUE = "workflows";
/** Few jobs are open or kept, so that snapshots stay small. */
const MAX_OPEN_JOBS = 8;
const VISIBILITY_TIMEOUT_MS = 1_000;
const OPTIONS = {
  defaultJobOptions: { attempts: MAX_ATTEMPTS, removeOnComplete: 2, removeOnFail: 3 },
};
const BACKOFF_MS = 50;
const MAX_WORK_MS = 1_500;
/** Some steps take longer than this. */
const MAX_RUN_MS = 400;
const MAX_SENDS = 3;
/** The chance that the patches of a function are deployed before a run, or are rolled back. */
const RELEASE_CHANCE = 0.4;
/** After the recovery, one of the open jobs has to make progress within this time. */
const MAX_STANDSTILL_MS = 10_000;
const CHECK_INTERVAL_MS = 200;

const getQueue = ({ client }: Worker): Queue<null> => client.queue<null>(QUEUE, OPTIONS);

export class WorkflowWorkload implements FeatureWorkload {
  /** A worker hands over one outcome in each turn of the event loop, and expects that the function has then reacted. */
  readonly microtaskTurns = 64;
  readonly #context: FeatureContext;
  readonly #jobs = new Map<string, WorkflowChecker>();
  /** The job that each consumer has taken most recently. */
  readonly #consumers = new Map<string, WorkflowChecker>();
  #messageCount = 0;
  #excusedMs = 0;
  #hasRecovered = false;

  constructor(context: FeatureContext) {
    this.#context = context;
    context.transitions.on((event, emitted, machine) => this.#follow(event, emitted, machine));
  }

  start(worker: Worker): void {
    if (worker.prng.chance(0.5)) this.#startWorker(worker);
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    const [choice, open] = [prng.next(), this.#open];
    const recent = [...this.#jobs.values()].slice(-2 * MAX_OPEN_JOBS);
    const failed = recent.filter(({ state, isHeld }) => state === "failed" || isHeld);
    if (choice < 0.15) return this.#workForAWhile(worker);
    if (open.length === 0 || (choice < 0.45 && open.length < MAX_OPEN_JOBS)) return this.#push(worker);
    const job = prng.pick(prng.chance(0.85) ? open : recent);
    if (choice < 0.76) return this.#send(worker, job, prng.pick(job.program.messageNames));
    if (choice < 0.81) await getQueue(worker).cancel(job.id);
    else if (choice < 0.82) await getQueue(worker).drain({ states: UNSTARTED });
    else if (choice < 0.83) {
      job.isUnwanted = true;
      await getQueue(worker).remove(job.id);
    } else if (choice < 0.87) await this.#checkTimeline(worker, job);
    else await getQueue(worker).retry((failed.length > 0 ? prng.pick(failed) : job).id);
  }

  getExcusedMs(): number {
    return this.#excusedMs;
  }

  /** Runs all jobs to their ends. A job gets help only if it can't continue by itself. */
  async findUnreleased(worker: Worker): Promise<null> {
    this.#hasRecovered = true;
    await using _running = this.#startWorker(worker, MAX_OPEN_JOBS);
    const getProgress = (): number => [...this.#jobs.values()].reduce((sum, { progress }) => sum + progress, 0);
    for (let standstillMs = 0; this.#open.length > 0;) {
      const [progress, startMs] = [getProgress(), this.#context.nowMs()];
      for (const job of this.#open) await this.#help(worker, job);
      await worker.sleep(CHECK_INTERVAL_MS);
      // Most jobs end only now, so the other calls of `retry` reach few failures.
      for (const job of [...this.#jobs.values()].filter(({ state, wasRetried }) => state === "failed" && !wasRetried)) {
        job.wasRetried = true;
        await getQueue(worker).retry(job.id);
      }
      this.#excusedMs += this.#context.nowMs() - startMs;
      standstillMs = getProgress() > progress ? 0 : standstillMs + CHECK_INTERVAL_MS;
      const [stuck] = standstillMs > MAX_STANDSTILL_MS ? this.#open : [];
      if (stuck === undefined) continue;
      this.#context.report("waits-on-time", `job ${stuck.id} stays ${stuck.state}: ${JSON.stringify(stuck.waits)}`);
      break;
    }
    return null;
  }

  async #help(worker: Worker, job: WorkflowChecker): Promise<void> {
    const { id, waits, suspendedBy: run } = job;
    const receive = waits.find(({ type }) => type === "receive");
    if (job.isHeld) await getQueue(worker).retry(id);
    // A function can end after its job was suspended. If its client ends too, only the job's waits would wake it.
    else if (run !== undefined && run.state !== "running" && run.worker !== worker)
      await getQueue(worker).changeDelay(id, { delayMs: 0 });
    else if (receive !== undefined && waits.every(({ ms }) => ms > MAX_STANDSTILL_MS))
      await this.#send(worker, job, receive.name);
  }

  get #open(): WorkflowChecker[] {
    return [...this.#jobs.values()].filter(({ isOpen }) => isOpen);
  }

  #startWorker(
    worker: Worker,
    concurrency = 1 + worker.prng.below(4),
    limit = {},
    bug: Code["bug"] = null,
  ): QueueWorker {
    const run = (job: Job<null>): Promise<string> => {
      const checker = this.#jobs.get(job.id) as WorkflowChecker;
      const one = new Run(worker, job, this.#pickCode(worker, checker, bug), checker);
      checker.addRun(one);
      return one.start(checker.program);
    };
    const onError = (error: unknown, job: unknown): void => {
      if (job === null) this.#context.report("no-unexpected-error", `a worker of ${worker.name} stops: ${error}`);
    };
    return getQueue(worker).work(run, {
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
      concurrency,
      backoff: BACKOFF_MS,
      onError,
      ...limit,
    });
  }

  #pickCode({ prng }: Worker, job: WorkflowChecker, bug: Code["bug"]): Code {
    const { journal, program } = job;
    // A new name at a new place would be a correct change, and its rollback would not.
    const canChange = CHANGES.some((change) => change === bug) && journal.replayable.length > 0;
    const changed = canChange ? prng.pick(journal.replayable) : undefined;
    const isRelease = prng.chance(RELEASE_CHANCE) && (program.hasUniqueNames || !job.hasPatches);
    const code = { hasPatches: job.hasPatches !== isRelease, bug, changed };
    return this.#hasRecovered && !journal.fits(code) ? { ...code, hasPatches: !code.hasPatches } : code;
  }

  async #workForAWhile(worker: Worker): Promise<void> {
    const { prng, sleep } = worker;
    const limit = prng.chance(0.2) ? { maxRunMs: MAX_RUN_MS } : {};
    const running = this.#startWorker(worker, undefined, limit, prng.chance(0.4) ? prng.pick(BUGS) : null);
    await sleep(prng.between(0, MAX_WORK_MS));
    await running.close(prng.chance(0.3) ? { timeoutMs: prng.between(0, MAX_RUN_MS) } : {});
  }

  async #push(worker: Worker): Promise<void> {
    const id = `w${this.#jobs.size}`;
    this.#jobs.set(id, new WorkflowChecker(this.#context, id, createProgram(worker.prng)));
    await getQueue(worker).push(null, { id });
  }

  /** A message with an id is sent again after an unknown outcome, and sometimes without a reason. */
  async #send(worker: Worker, job: WorkflowChecker, name: string): Promise<void> {
    const value = `message ${++this.#messageCount}`;
    const options = worker.prng.chance(0.6) ? { id: this.#messageCount } : {};
    for (let sends = 1; ; sends++) {
      const mayRepeat = "id" in options && sends < MAX_SENDS;
      try {
        const isNew = await getQueue(worker).send(job.id, name, pad(worker, value), options);
        const count = job.messages.filter((message) => message.value === value).length;
        if (count !== 1 || (!isNew && sends === 1))
          this.#context.report("messages-exact", `send returns ${isNew}, and job ${job.id} has ${count} of "${value}"`);
        if (!mayRepeat || worker.prng.chance(0.7)) return;
      } catch (error) {
        if (hasCode(error, "JOB_FINISHED", "JOB_NOT_FOUND")) return;
        if (!mayRepeat || !isExpected(error)) throw error;
      }
    }
  }

  async #checkTimeline(worker: Worker, job: WorkflowChecker): Promise<void> {
    const before = job.completedCalls;
    const timeline = await getQueue(worker).getJobSteps(job.id);
    const count = timeline?.filter(({ type, state }) => type !== "message" && state === "completed").length ?? before;
    if (count < before || count > job.completedCalls)
      this.#context.report("jobs-exact", `the timeline of job ${job.id} has ${count} of ${before} completed calls`);
  }

  #follow(event: ObservedMachineEvent, emitted: readonly LoggedTransition[], machine: MachineReader): void {
    const command = event.type === "command" ? event : null;
    const failure = command?.name === "nack" ? (command.args as ArgsOf<"nack">) : null;
    for (const transition of emitted.filter(({ queue }) => queue === QUEUE)) {
      const { id, type } = transition;
      const job = this.#jobs.get(id) ?? this.#addChild(id);
      job.follow(transition, command === null ? "stalled" : failure);
      if (type === "failed") job.checkFailed((machine.query("job", { queue: QUEUE, id }) as JobResponse).job?.reason);
      if (type === "retried") job.retry(false);
      if (type === "rescheduled" && command?.name === "retry") job.retry(true);
    }
    if (event.type !== "command" || event.result.type !== "done") return;
    if ((event.args as { queue?: string } | undefined)?.queue === QUEUE)
      this.#followCommand(event.name, event.args, event.result.value, machine, emitted.length > 0);
  }

  /** Reverses `idOfChild`. */
  #addChild(id: string): WorkflowChecker {
    const [, parent = "", key = "", token] = /^(.*)\/(.*)\/(.*)$/.exec(id) ?? [];
    const child = (this.#jobs.get(parent) as WorkflowChecker).addChild(id, key, Number(token));
    this.#jobs.set(id, child);
    return child;
  }

  #followCommand(
    command: string,
    args: unknown,
    response: unknown,
    machine: MachineReader,
    hasTransitions: boolean,
  ): void {
    if (command === "take") {
      const { consumer, first } = args as ArgsOf<"take">;
      for (const [i, assigned] of (response as TakeResponse).jobs.entries()) {
        const job = this.#jobs.get(assigned.id) as WorkflowChecker;
        job.take(assigned);
        this.#consumers.set(consumerOf(consumer, first + i), job);
      }
    } else if (command === "takeAgain" && response !== null) {
      const { id, token } = args as ArgsOf<"takeAgain">;
      this.#jobs.get(id)?.take((response as { job: AssignedJob }).job, token);
      this.#context.count("lateEnds");
    } else if (command === "cancel") {
      const job = this.#jobs.get((args as ArgsOf<"cancel">).id) as WorkflowChecker;
      job.mayFail ||= job.isOpen;
    } else if (command === "nack" && response !== null) {
      const failure = args as ArgsOf<"nack">;
      this.#jobs.get(failure.id)?.nack(failure.token, failure);
    } else if (command === "recordSteps" && response !== null) {
      const { id, token, steps } = args as ArgsOf<"recordSteps">;
      this.#jobs.get(id)?.record(token, steps);
      // A repeated command gets the same response, but has no transition.
      if ((response as RecordedSteps).isSuspended && hasTransitions) this.#jobs.get(id)?.suspend();
    } else if (command === "log") {
      const { id, line } = args as ArgsOf<"log">;
      this.#jobs.get(id)?.log(line);
    } else if (command === "progress") {
      const { id, progress } = args as ArgsOf<"progress">;
      this.#jobs.get(id)?.log(decodeData("progress", progress));
    } else if (command === "giveBack" && response === true) {
      const { consumer, suspension } = args as ArgsOf<"giveBack">;
      if (suspension !== undefined) this.#consumers.get(consumer)?.suspend();
    } else if (command === "send") {
      const { id, name, value, messageId } = args as ArgsOf<"send">;
      const message: SentMessage = { name, messageId, value: String(decodeData("message", value)).trimEnd() };
      const page = machine.query("journal", {
        queue: QUEUE,
        id,
        firstStep: 0,
        firstPack: 0,
        firstMessage: 0,
        withValues: false,
      });
      this.#jobs.get(id)?.send(message, response, page !== null);
    }
  }
}
