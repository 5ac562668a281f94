/** The machine of queues without a cluster. */

import type { Pushed } from "../../../src/features/queue/machine/deduplication.ts";
import type { JobCursor } from "../../../src/features/queue/machine/job-list.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { OperationStatus, RemovalScope } from "../../../src/features/queue/machine/operation-records.ts";
import type { NewJob } from "../../../src/features/queue/machine/producers.ts";
import type { ScheduleRequest } from "../../../src/features/queue/machine/schedules.ts";
import { State } from "../../../src/features/queue/machine/state.ts";
import { DEFAULT_RETENTION } from "../../../src/features/queue/options.ts";
import { type AssignedJob, consumerOf } from "../../../src/features/queue/protocol.ts";
import type { JobState } from "../../../src/features/queue/records.ts";
import type { QueueChange } from "../../../src/features/queue/transitions.ts";
import { TestMachine } from "../test-machine.ts";

export const VISIBILITY_TIMEOUT_MS = 1_000;
export const TAKE_OPTIONS = { first: 0, count: 1, visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS, defaultAttempts: 2 };
export const DEFAULTS = { retention: DEFAULT_RETENTION };
export const LIMITS = { maxJobs: 1_000, maxBytes: 1_000_000 };
export const WITHOUT_LIMITS = { concurrency: null, rateLimit: null, group: { concurrency: null, rateLimit: null } };

/** The machine, with methods for commands on the queue "q". */
export class TestQueues extends TestMachine<typeof queues.commands, typeof queues.queries> {
  /** By the token of the job that each has taken. */
  readonly #consumers = new Map<number, string>();
  readonly #reported = new Set<string>();

  /** @param batchSize a small size makes small queues need several commands */
  constructor(batchSize?: number) {
    super(
      batchSize === undefined ? queues : { ...queues, state: () => new State({ batchSize, flowBatchSize: batchSize }) },
    );
    this.onQueueChange = (queue) => this.#reported.add(queue);
  }

  /** Returns the number of jobs for which a leader would notify idle workers, after the commands since the last call. */
  offeredJobs(): number {
    return this.#reported.delete("q") ? this.countJobs("q") : 0;
  }

  /** Returns all transitions of the queue "q" so far, each as its type and the id of its job. */
  events(): string[] {
    return (this.changes("q") as QueueChange[])
      .flatMap((change) => (change.type === "transitions" ? change.transitions : []))
      .map(([type, id]) => `${type} ${id}`);
  }

  /** Continues an operation to its end. */
  finish(first: OperationStatus, queue = "q"): OperationStatus {
    let progress = first;
    while (!progress.isDone) progress = this.command("continueOperation", { queue, id: first.id }) as OperationStatus;
    return progress;
  }

  cancel(id: string): boolean {
    return this.finish(this.command("cancel", { queue: "q", id })).count > 0;
  }

  remove(id: string, scope: RemovalScope = "unstarted"): boolean {
    return this.finish(this.command("remove", { queue: "q", id, scope })).count > 0;
  }

  retry(id: string): boolean {
    return this.finish(this.command("retry", { queue: "q", id, state: "failed" })).count > 0;
  }

  /** Sends only the first command. */
  retryAll(): OperationStatus {
    return this.command("sweep", { queue: "q", action: "retry", states: ["failed"], isSelective: true });
  }

  /** Adds a flow whose children are in the queue "q" too. */
  pushFlow(id: string, children: readonly string[], options: Partial<NewJob> = {}): void {
    const child = {
      ...DEFAULTS,
      ...options,
      ...LIMITS,
      data: "0",
      delayMs: 0,
      queue: "q",
      parent: -1,
      isOptional: false,
    };
    this.pushWith(id, { ...options, descendants: children.map((id) => ({ ...child, id })) });
  }

  /** Returns false for a duplicate. */
  push(id: string, delayMs = 0, queue = "q"): boolean {
    return !this.pushWith(id, { delayMs }, queue).isDuplicate;
  }

  pushWith(id: string, { maxJobs = LIMITS.maxJobs, ...options }: Partial<NewJob & { maxJobs: number }>, queue = "q") {
    const job = { id, data: new Uint8Array([1, 2, 3]), delayMs: 0, ...DEFAULTS, ...options };
    return this.command("push", { queue, ...LIMITS, maxJobs, jobs: [job] })[0] as Pushed;
  }

  pushWithPriority(id: string, priority: number, delayMs = 0): void {
    this.pushWith(id, { priority, delayMs });
  }

  take(consumer: string, queue = "q"): AssignedJob | null {
    return this.#remember(consumer, this.command("take", { queue, consumer, ...TAKE_OPTIONS }).jobs[0] ?? null);
  }

  /** Takes a job that waits. */
  takeReady(consumer: string): AssignedJob {
    const job = this.take(consumer);
    if (job === null) throw new Error("no job waits");
    return job;
  }

  /** Takes all jobs that may start, each with a consumer of its own. */
  takeAll(): AssignedJob[] {
    const job = this.take(`consumer ${this.#consumers.size}`);
    return job === null ? [] : [job, ...this.takeAll()];
  }

  /**
   * Completes one job after the other, as long as any may start. Returns their ids. A job that runs ahead of its children
   * can't complete, so it fails.
   */
  runAll(): string[] {
    const ids: string[] = [];
    for (let job = this.take("runner"); job !== null; job = this.take("runner")) {
      if (this.ack(job)) ids.push(job.id);
      else this.command("nack", { ...this.taken(job), delayMs: 0, isUnrecoverable: true });
    }
    return ids;
  }

  /** Returns the job of a consumer. */
  giveBack(consumer: string): boolean {
    return this.command("giveBack", { queue: "q", consumer: consumerOf(consumer, 0) });
  }

  moveToDelayed(job: AssignedJob, delayMs: number): boolean {
    return this.command("giveBack", { queue: "q", consumer: this.taken(job).consumer, hasStarted: true, delayMs });
  }

  ack(job: AssignedJob, result?: Uint8Array): boolean {
    const { queue, ...ack } = this.taken(job);
    return this.command("ack", { queue, acks: [{ ...ack, result }] })[0] === true;
  }

  nack(job: AssignedJob, delayMs = 0): boolean {
    return this.command("nack", { ...this.taken(job), delayMs }) !== null;
  }

  extend(job: AssignedJob): boolean {
    return this.command("extend", this.taken(job)) === "extended";
  }

  #remember(consumer: string, job: AssignedJob | null): AssignedJob | null {
    if (job !== null) this.#consumers.set(job.token, consumerOf(consumer, 0));
    return job;
  }

  taken({ id, serial, token }: AssignedJob) {
    return { queue: "q", id, serial, consumer: this.#consumers.get(token) ?? "", token };
  }

  /** Returns null, or the time after which the client has to try again. */
  schedule(timeMs: number, options: Partial<ScheduleRequest> = {}): number | null {
    const request = { cron: "* * * * *", timeZone: "UTC", missed: "last", priority: 0, ...options } as const;
    const job = { queue: "q", id: "s", data: new Uint8Array([4]), ...DEFAULTS };
    return this.command("schedule", { ...job, timeMs, gapMs: 60_000, ...request })?.doneMs ?? null;
  }

  continueSchedule(lastMs: number, nextMs: number): boolean {
    return this.command("continueSchedule", { queue: "q", id: "s", lastMs, nextMs, gapMs: 60_000 });
  }

  /** Advances the clock and the time of day. */
  pass(ms: number, stepMs = 100): void {
    for (const endMs = this.timeMs + ms; this.timeMs < endMs;) {
      this.timeMs += stepMs;
      this.advance(stepMs);
    }
  }

  /** The numbers of the jobs that are not completed. */
  counts(queue = "q") {
    const { completed, ...counts } = this.query("counts", { queue });
    return counts;
  }

  job(id: string, serial?: number) {
    return this.query("job", { queue: "q", id, serial }).job;
  }

  /** Lists the jobs in a state, in pages of this size. */
  ids(state: JobState, limit = 1_000, queue = "q"): string[] {
    const ids: string[] = [];
    let cursor: JobCursor | null = null;
    do {
      const page: { jobs: { id: string }[]; next: JobCursor | null } = this.query("jobs", {
        queue,
        state,
        cursor,
        limit,
      });
      ids.push(...page.jobs.map(({ id }) => id));
      cursor = page.next;
    } while (cursor !== null);
    return ids;
  }
}

export const EMPTY = { waiting: 0, delayed: 0, "waiting-children": 0, active: 0, failed: 0 };
