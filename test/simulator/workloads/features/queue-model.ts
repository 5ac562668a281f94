/**
 * A model of queues with groups and flows, as the guides describe them. The model follows the commands in the log, and
 * is compared with the state machine after each command. The ids of jobs must be unique across all of its queues.
 */

import { decodeData } from "../../../../src/features/queue/data.ts";
import type { Drained, DrainRequest } from "../../../../src/features/queue/machine/drain.ts";
import type { BulkEntry, NewJob } from "../../../../src/features/queue/machine/producers.ts";
import type { JobAnswer, JobCounts } from "../../../../src/features/queue/machine/queries.ts";
import type { TakeAnswer, TakeRequest } from "../../../../src/features/queue/machine/take.ts";
import type { Ack, Failure, JobLimits, JobState, OfJob, OfTaker } from "../../../../src/features/queue/records.ts";
import { joinNames } from "../../../../src/features/shared/checks.ts";
import type { FeatureContext } from "./feature.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";
import type { ModelJob } from "./model-job.ts";
import { StartChecker } from "./start-checker.ts";

/** The fields of the arguments of all commands. */
type Args = NewJob &
  Ack &
  Failure &
  TakeRequest &
  DrainRequest & {
    readonly jobs: readonly BulkEntry[];
    readonly acks: readonly Ack[];
    readonly isPaused: boolean;
    readonly limits: JobLimits;
  };

const OPEN_STATES: readonly JobState[] = ["waiting", "delayed", "waiting-children", "active"];

const isOpen = ({ state }: ModelJob): boolean => OPEN_STATES.includes(state as JobState);
const failedChildrenOf = ({ children }: ModelJob): ModelJob[] =>
  children.filter(({ outcome, isOptional }) => outcome?.state === "failed" && !isOptional);

const rootsOf = (args: Args): NewJob[] =>
  args.jobs?.flatMap((job) => [
    job,
    ...(job.similar ?? []).map(([id, data, delayMs]) => ({ ...job, id, data, delayMs })),
  ]) ?? [args];

/**
 * Returns the descendants whose failure has made a job fail, or the job itself. Some of them might have been removed.
 */
function causesOf(job: ModelJob): ModelJob[] {
  const failed = job.state === "failed" ? failedChildrenOf(job) : [];
  return failed.length === 0 ? [job] : failed.flatMap(causesOf);
}

export class QueueModel {
  /** By id. */
  readonly jobs = new Map<string, ModelJob>();
  /** By the name of the queue. */
  readonly queues: ReadonlyMap<string, StartChecker>;
  readonly #context: FeatureContext;
  /** The jobs that the current command has changed. */
  readonly #changed = new Set<ModelJob>();
  /** For each call of `drain`, identified by its `lastSerial`, the value of `#order` when the call started. */
  readonly #drains = new Map<number, number>();
  #order = 0;

  constructor(context: FeatureContext, names: readonly string[]) {
    this.#context = context;
    this.queues = new Map(names.map((name) => [name, new StartChecker(context, name)]));
    context.log.on("queues", (event, machine) => {
      if (this.#apply(event, machine)) this.#compare(event.type === "timer" ? event.id : event.name, machine);
    });
  }

  /** The number of jobs that have not finished. */
  get openJobs(): number {
    return [...this.queues.values()].reduce((sum, { jobs }) => sum + jobs.size, 0);
  }

  /** Returns false if the event concerns other queues. */
  #apply(event: ObservedMachineEvent, machine: MachineReader): boolean {
    if (event.type === "timer") return [...this.queues.values()].some((queue) => this.#fire(queue, event.id, machine));
    const { name, result } = event;
    const args = (event.args ?? {}) as Args;
    const queue = this.queues.get(args.queue);
    if (queue === undefined) return false;
    if (name === "retry")
      this.#retry(args, result.type === "rejected" ? result.code : result.type === "done" && result.value);
    else if (result.type !== "done") return true;
    else if (name === "drain") this.#drain(queue, args, result.value as Drained, machine);
    else if (name === "take") this.#take(queue, args, result.value as TakeAnswer);
    else this.#applyCommand(queue, name, args, result.value);
    return true;
  }

  #applyCommand(queue: StartChecker, name: string, args: Args, result: unknown): void {
    const job = this.jobs.get(args.id);
    const isTaken = job?.state === "active" && job.token === args.token;
    if (name === "push" || name === "pushBulk") for (const root of rootsOf(args)) this.#push(args.queue, root);
    else if (name === "ack" || name === "ackBulk") for (const ack of args.acks ?? [args]) this.#ack(ack);
    else if (name === "leave") this.#leave(queue, args);
    else if (name === "setPaused") queue.isPaused = args.isPaused;
    else if (name === "setLimits") queue.setLimits(null, args.limits);
    else if (name === "setGroupLimits") queue.setLimits(args.group ?? "", args.limits);
    else if (job === undefined) return;
    else if (name === "nack" && isTaken) this.#failAttempt(job, args, result === "failed");
    else if (name === "moveToDelayed" && isTaken) this.#enqueue(job, args.delayMs);
    else if (name === "changeDelay" && ["waiting", "delayed"].includes(job.state)) this.#enqueue(job, args.delayMs);
    else if (name === "remove") this.#expect(`remove(${job.id})`, result, this.#remove(job) > 0);
  }

  /** Returns false if the timer or the lease concerns another queue. */
  #fire(queue: StartChecker, id: string, machine: MachineReader): boolean {
    const [ofQueue, name = ""] = id.split("\0");
    const job = this.jobs.get(name);
    if (id === `queue ${queue.name}`) {
      queue.wake();
      for (const one of queue.jobs) {
        if (one.state === "delayed" && one.dueMs < this.#context.log.elapsedMs) this.#setState(one, "waiting");
      }
    } else if (id === `job ${joinNames(queue.name, name)}` && job?.state === "active") {
      this.#failAttempt(job, { delayMs: 0 }, findJob(machine, job)?.state === "failed");
    } else if (ofQueue === queue.name) this.#leave(queue, { queue: queue.name, taker: name });
    else return false;
    return true;
  }

  #push(rootQueue: string, { descendants = [], ...root }: NewJob): void {
    const jobs: ModelJob[] = [];
    for (const options of [{ ...root, queue: rootQueue, parent: -2, isOptional: false }, ...descendants]) {
      const { id, queue, isOptional } = options;
      const parent = jobs[options.parent + 1] ?? null;
      const unused = { order: 0, dueMs: 0, starts: 0, taker: "", token: 0, outcome: null };
      const job: ModelJob = { id, queue, options, parent, isOptional, children: [], state: "removed", ...unused };
      if (this.jobs.has(id)) this.#context.report("flows-exact", `job ${id} is added twice`);
      this.jobs.set(id, job);
      parent?.children.push(job);
      jobs.push(job);
    }
    const addTree = (job: ModelJob): void => {
      job.children.forEach(addTree);
      this.#add(job, job.options.delayMs);
    };
    addTree(jobs[0] as ModelJob);
  }

  #add(job: ModelJob, delayMs: number): void {
    [job.order, job.starts] = [++this.#order, 0];
    if (job.children.some(({ outcome }) => outcome === null)) this.#setState(job, "waiting-children");
    else this.#enqueue(job, delayMs);
  }

  #enqueue(job: ModelJob, delayMs: number): void {
    job.dueMs = this.#context.log.elapsedMs + Math.ceil(delayMs);
    this.#setState(job, delayMs > 0 ? "delayed" : "waiting");
  }

  #take(queue: StartChecker, request: TakeRequest, answer: TakeAnswer): void {
    for (const [i, { id, token, attempt }] of answer.jobs.entries()) {
      const job = this.jobs.get(id);
      if (job?.state === "active" && job.token === token) continue; // The client has repeated its request.
      if (job?.state !== "waiting") {
        const invariant = job?.state === "waiting-children" ? "flows-exact" : "queue-exact";
        this.#context.report(invariant, `job ${id} starts, although it is ${job?.state}`);
        continue;
      }
      queue.start(job);
      [job.taker, job.token] = [`${request.taker} ${(request.first ?? 0) + i}`, token];
      if (attempt > ++job.starts) this.#context.report("jobs-exact", `job ${id} has attempt ${attempt} too early`);
      this.#setState(job, "active");
    }
    queue.answer(request.taker, answer);
  }

  #leave(queue: StartChecker, { taker }: OfTaker): void {
    queue.leave(taker);
    for (const job of queue.jobs) if (job.state === "active" && job.taker === taker) this.#enqueue(job, 0);
  }

  #ack({ id, token, result }: Ack): void {
    const job = this.jobs.get(id);
    if (job?.state !== "active" || job.token !== token) return;
    this.#finish(job, { state: "completed", result: decodeData("result", result) });
  }

  /**
   * Fails an attempt. `isLast` comes from the real state machine, because the model does not know whether a stalled
   * attempt counts. Other workloads check that.
   */
  #failAttempt(job: ModelJob, { delayMs, isUnrecoverable }: Failure, isLast: boolean): void {
    if (isLast && isUnrecoverable !== true && job.starts < (job.options.attempts ?? 1)) {
      this.#context.report("jobs-exact", `job ${job.id} has failed after only ${job.starts} attempts`);
    }
    if (isLast) this.#finish(job, { state: "failed" });
    else this.#enqueue(job, delayMs);
  }

  #finish(job: ModelJob, outcome: NonNullable<ModelJob["outcome"]>): void {
    const keep = outcome.state === "completed" ? job.options.removeOnComplete : job.options.removeOnFail;
    this.#setState(job, keep?.count === 0 ? "removed" : outcome.state);
    this.#reportToParent(job, outcome);
  }

  #reportToParent(job: ModelJob, outcome: ModelJob["outcome"]): void {
    const { parent } = job;
    job.outcome = outcome;
    if (parent?.state !== "waiting-children") return;
    if (failedChildrenOf(parent).length > 0) this.#finish(parent, { state: "failed" });
    else if (parent.children.every((child) => child.outcome !== null)) this.#enqueue(parent, parent.options.delayMs);
  }

  #retry({ id }: OfJob, result: unknown): void {
    const job = this.jobs.get(id);
    const causes = job?.state === "failed" ? causesOf(job) : [];
    const needed = [...causes];
    for (let at = causes[0] && job; at?.parent && !at.isOptional; at = at.parent) needed.push(at.parent);
    const expected = needed.some(({ state }) => state === "removed") ? "JOB_NOT_FOUND" : causes.length > 0;
    this.#expect(`retry(${id})`, result, expected);
    if (expected === true) for (const cause of causes) this.#addAgain(cause);
  }

  #addAgain(job: ModelJob): void {
    const { parent, isOptional } = job;
    this.#add(job, 0);
    if (isOptional) return;
    job.outcome = null;
    if (parent?.state === "failed" && failedChildrenOf(parent).length === 0) this.#addAgain(parent);
  }

  /** Returns the number of jobs that were removed. */
  #remove(job: ModelJob): number {
    if (job.state === "active" || job.state === "removed") return 0;
    const wasOpen = isOpen(job);
    this.#setState(job, "removed");
    if (wasOpen) this.#reportToParent(job, { state: "failed" });
    return 1 + this.#removeDescendants(job);
  }

  /**
   * Removes the open descendants. The search stops at a removed job, because the cluster no longer knows its children.
   */
  #removeDescendants({ children }: ModelJob): number {
    let removed = 0;
    for (const child of children) {
      if (child.state !== "removed") removed += isOpen(child) ? this.#remove(child) : this.#removeDescendants(child);
    }
    return removed;
  }

  /**
   * One `drain` command is allowed to miss jobs that change their state while it runs. The client repeats the command
   * until it removes nothing.
   */
  #drain({ name }: StartChecker, { state, group }: DrainRequest, answer: Drained, machine: MachineReader): void {
    const lastOrder = this.#drains.get(answer.lastSerial) ?? this.#order;
    this.#drains.set(answer.lastSerial, lastOrder);
    const isSelected = (job: ModelJob): boolean =>
      job.state === state && job.order <= lastOrder && (group === undefined || group === job.options.group);
    const jobs = [...this.jobs.values()].filter(({ queue }) => queue === name).sort((a, b) => b.order - a.order);
    const findNext = () => jobs.find((job) => isSelected(job) && findJob(machine, job) === null);
    let removed = 0;
    for (let job = findNext(); job !== undefined; job = findNext()) removed += this.#remove(job);
    this.#expect(`the result of draining ${state} jobs`, answer.removed, removed);
    if (removed === 0) this.#expect(`after drain, the number of ${state} jobs`, jobs.filter(isSelected).length, 0);
  }

  #setState(job: ModelJob, state: ModelJob["state"]): void {
    const queue = this.queues.get(job.queue) as StartChecker;
    if (job.state === "waiting") queue.restartTurn(job);
    job.state = state;
    if (isOpen(job)) queue.jobs.add(job);
    else queue.jobs.delete(job);
    this.#changed.add(job);
  }

  #compare(cause: string, machine: MachineReader): void {
    for (const job of this.#changed) {
      const found = findJob(machine, job);
      this.#expect(`after ${cause}, the state of job ${job.id}`, found?.data ? found.state : "removed", job.state);
    }
    this.#changed.clear();
    for (const queue of this.queues.values()) {
      const counts = machine.query("counts", { queue: queue.name }) as JobCounts;
      for (const state of OPEN_STATES) {
        const expected = [...queue.jobs].filter((job) => job.state === state).length;
        this.#expect(`after ${cause}, the number of ${state} jobs in ${queue.name}`, counts[state], expected);
      }
      queue.check(machine);
    }
  }

  #expect(what: string, actual: unknown, expected: unknown): void {
    if (actual !== expected) this.#context.report("flows-exact", `${what} is ${actual} instead of ${expected}`);
  }
}

const findJob = (machine: MachineReader, { queue, id }: OfJob): JobAnswer["job"] =>
  (machine.query("job", { queue, id }) as JobAnswer).job;
