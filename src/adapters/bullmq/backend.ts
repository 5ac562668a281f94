/**
 * The last layer of the backend: the attempts of workers, and the events for `QueueEvents`.
 *
 * BullMQ names an attempt by a token of its own, which the cluster stores as the attempt's label. Commands name it by
 * its fencing token, so a worker that has lost its job can't end the next attempt.
 */

import type {
  IQueueBackend,
  JobJson,
  MinimalJob,
  MoveToDelayedOpts,
  MoveToWaitingChildrenOpts,
  RetryJobOpts,
  StreamReadRaw,
} from "bullmq";
import { addAsyncStacks } from "../../base/api/async-stacks.ts";
import { isAborted, linkAbort } from "../../base/async/abort.ts";
import { programTimeMs } from "../../base/async/clock.ts";
import { delayAfter, mayHaveEffect } from "../../base/async/retry.ts";
import { sleep, untilAborted } from "../../base/async/wait.ts";
import { encodeValue } from "../../base/codec/value-codec.ts";
import { hasCode } from "../../base/errors.ts";
import { URGENT_COMMAND } from "../../client/call.ts";
import type { Client } from "../../features/client.ts";
import { isLackOfCapacity, MAX_DELAY_MS, sendWhenItFits } from "../../features/queue/capacity.ts";
import { limitData, resultNotStored } from "../../features/queue/data.ts";
import type { ReturnRequest } from "../../features/queue/machine/attempts.ts";
import type { JobRecordView } from "../../features/queue/machine/bullmq/commands.ts";
import type { JobFailure, OfConsumer, OfTakenJob, Report } from "../../features/queue/protocol.ts";
import { batchAcks } from "../../features/queue/worker/completions.ts";
import { toReason } from "../../features/queue/worker/failures.ts";
import { translateRejections } from "../../features/shared/rejections.ts";
import type { Options } from "./base.ts";
import type { QueuesClient } from "./connection.ts";
import { bullError } from "./errors.ts";
import { EventStream } from "./events.ts";
import { type Fetched, Fetcher, toAttempt, toLockMs } from "./fetcher.ts";
import { Getters } from "./getters.ts";
import { Producer } from "./producer.ts";
import { Schedulers } from "./schedulers.ts";
import { type Retention, toDelayMs, toFailure, toKeepJobs, toQueueName } from "./translate.ts";

/** A job with its id, the time for which the rate limit lets none start, and the time of the next delayed job. */
type NextJob = [job: JobJson | null, id: string | null, throttledMs: number, dueAt: 0];

type FailureReport = Omit<Report & JobFailure, keyof OfTakenJob | "cause">;

/** An attempt of this worker. The options are those that the cluster has stored. */
interface Held extends Partial<Record<"removeOnComplete" | "removeOnFail", Retention>> {
  readonly attempt: OfTakenJob;
  readonly label: string;
  /** The number of times that the job had stalled before. */
  readonly stalls: number;
  /** The time at which the job was first due, in milliseconds since 1970. */
  readonly dueAt?: number;
  /** The time of this process at which the lock expires. An attempt that another object has ended is no longer renewed. */
  lockedUntilMs: number;
  /** Set when the worker begins to end the attempt. */
  isEnding?: true;
}

/** The token with which BullMQ ends an attempt without having its lock. */
const ANY_TOKEN = "0";
/** Bounds what a worker remembers of jobs that other processes end. It looks up an attempt that it has forgotten. */
const MAX_REMEMBERED = 10_000;
/** The pause after a failed request for a job, because BullMQ asks again at once. */
const ERROR_PAUSE_MS = 1_000;
/** A client that closes checks at this interval whether the jobs of a worker have ended. */
const CLOSE_CHECK_MS = 10;
/** The cluster's statistics cover an hour. */
const MAX_DATA_POINTS = 60;
const MAX_RUN_IGNORED = "A worker of BullMQ ignores `maxRunMs` of a job. Run such jobs with `work` of `client.queue`.";

export class QueueBackend extends Schedulers implements IQueueBackend {
  readonly #fetcher = new Fetcher(this.link, this.options, () => this.#held.size);
  readonly #sendAck = batchAcks(this.link.queues, this.queue, this.#fetcher, this.link.defer);
  readonly #held = new Map<string, Held>();
  /** The ids of the jobs that this worker has taken after they had stalled, until BullMQ asks for them. */
  readonly #stalled: string[] = [];
  /** Aborted while the worker closes or pauses. */
  #stopping = new AbortController();
  #events: EventStream | undefined;

  static {
    for (const layer of [Getters, Producer, Schedulers, QueueBackend]) addAsyncStacks(layer.prototype);
  }

  constructor(client: Client, name: string, options: Options, isWorker: boolean) {
    super(client, name, options, isWorker);
    if (!isWorker) return;
    this.link.addWorker(this.#held);
    void this.#finishAtClose();
    this.ready = this.appear(this.clientName(options.name ? `:w:${options.name}` : ""));
    if ((options.metrics?.maxDataPoints ?? 0) > MAX_DATA_POINTS) {
      this.link.warn(
        "max-data-points",
        "`getMetrics` covers only the last hour. For more, collect the cluster's metrics.",
      );
    }
  }

  /** Makes `close` of the client wait for the jobs of this worker, because a backend can't close BullMQ's worker. */
  async #finishAtClose(): Promise<void> {
    const { closed, queues } = this.link;
    const { work, environment } = queues;
    const endWork = work.add(`jobs of the queue "${this.queue}"`);
    const stopped = linkAbort(new AbortController(), work.closing, closed);
    await untilAborted(stopped);
    if (!closed.aborted) await this.disconnectBlocking();
    while (!closed.aborted && !isAborted(environment.closed) && this.#isBusy)
      await sleep(environment.clock, CLOSE_CHECK_MS);
    endWork();
  }

  get #isBusy(): boolean {
    const nowMs = this.#nowMs;
    return this.#fetcher.isFetching || [...this.#held.values()].some(({ lockedUntilMs }) => lockedUntilMs > nowMs);
  }

  /** True while the client waits for its running jobs. Afterwards, the calls of the worker fail with `CLOSED`. */
  get #isClientClosing(): boolean {
    const { work, environment } = this.link.queues;
    return work.closing.aborted && !isAborted(environment.closed);
  }

  get #nowMs(): number {
    return this.link.queues.environment.clock.nowMs();
  }

  forQueue(name: string, prefix?: string): IQueueBackend {
    return new QueueBackend(this.conclave, name, this.optionsWith(prefix), false);
  }

  async disconnect(): Promise<void> {
    this.#fetcher.interrupt();
    this.#events?.close();
  }

  /** BullMQ calls this before it waits for the active jobs of a worker that closes or pauses. */
  async disconnectBlocking(): Promise<void> {
    this.#stopping.abort();
    this.#fetcher.interrupt();
  }

  /** The next wait for a job begins by itself. */
  async reconnectBlocking(): Promise<void> {
    if (this.#stopping.signal.aborted) this.#stopping = new AbortController();
  }

  /** BullMQ asks for a job after the score 0. After Infinity, it only waits again, so an idle worker does not poll. */
  async waitForJob(timeoutSeconds: number): Promise<{ member: string; score: number }> {
    if (this.#isClientClosing) {
      await sleep(this.link.queues.environment.clock, CLOSE_CHECK_MS);
      return { member: "0", score: Number.POSITIVE_INFINITY };
    }
    const hasJob = await this.#fetcher.wait(timeoutSeconds * 1_000).catch((error) => this.#throwAfterPause(error));
    return { member: "0", score: hasJob ? 0 : Number.POSITIVE_INFINITY };
  }

  async moveToActive(token: string): Promise<NextJob> {
    if (this.#isClientClosing) return [null, null, 0, 0];
    try {
      return await this.#start(await this.#fetcher.fetchForSlot(token), token);
    } catch (error) {
      return this.#throwAfterPause(error);
    }
  }

  async #throwAfterPause(error: unknown): Promise<never> {
    await sleep(this.link.queues.environment.clock, ERROR_PAUSE_MS, this.link.closed);
    throw error;
  }

  async #start(fetched: Fetched, label: string): Promise<NextJob> {
    if (fetched.job === undefined) return [null, null, fetched.throttledMs, 0];
    const { record, json: job } = fetched.job;
    const attempt = toAttempt(this.queue, record);
    if (record.options?.maxRunMs !== undefined) this.link.warn("max-run-ignored", MAX_RUN_IGNORED);
    if (this.#held.size >= MAX_REMEMBERED) this.#held.delete(this.#held.keys().next().value as string);
    this.#held.set(job.id, {
      attempt,
      label,
      stalls: record.stalls,
      dueAt: job.timestamp + (job.opts.delay ?? 0),
      removeOnComplete: job.opts.removeOnComplete,
      removeOnFail: job.opts.removeOnFail,
      lockedUntilMs: this.#nowMs + toLockMs(this.options.lockDuration),
    });
    if (record.cause === "stalled") await this.#noteStall(record, job);
    return [job, job.id, 0, 0];
  }

  /**
   * Tells BullMQ to let a job fail instead of running it, if it has stalled too often. A scheduler's job has no limit.
   */
  async #noteStall({ id, stalls }: JobRecordView, job: JobJson): Promise<void> {
    if (this.#stalled.length < MAX_REMEMBERED) this.#stalled.push(id);
    if (stalls <= (this.options.maxStalledCount ?? 1)) return;
    if (job.repeatJobKey !== undefined && (await this.isJobScheduler(job.repeatJobKey))) return;
    job.deferredFailure ??= "job stalled more than allowable limit";
  }

  /** The cluster itself recovers a job as soon as its lock expires. This only reports such jobs. */
  async moveStalledJobsToWait(): Promise<string[]> {
    return this.#stalled.splice(0);
  }

  /**
   * Sends a command that ends an attempt, until the cluster responds.
   *
   * @param send returns false if the cluster has refused
   * @param check throws if the job's children explain a refusal
   * @throws BullMQ's errors for a missing job or lock
   */
  async #end(
    id: string,
    label: string,
    operation: string,
    send: (machine: QueuesClient, held: Held) => Promise<boolean>,
    check?: (record: JobRecordView) => void,
  ): Promise<void> {
    const known = this.#held.get(id);
    const held = known?.label === label ? known : await this.#findHeld(id, label);
    if (held !== undefined) held.isEnding = true;
    let isResponseLost = false;
    const noteLoss = (error: unknown): never => {
      isResponseLost ||= mayHaveEffect(error);
      throw error;
    };
    const isDone = held !== undefined && (await this.link.insist((machine) => send(machine, held).catch(noteLoss)));
    const record = isDone ? null : await this.link.insist(() => this.findJob(id));
    if (record !== null) check?.(record);
    // The last child can have finished since the refusal.
    if (held !== undefined && record?.taken?.token === held.attempt.token)
      throw bullError("pendingChildren", id, operation);
    if (this.#held.get(id)?.attempt.token === held?.attempt.token) this.#held.delete(id);
    // The cluster rejects a retry. Unless the job has stalled, the command whose response was lost has ended the
    // attempt.
    if (isDone || (isResponseLost && (record === null || record.stalls === held?.stalls))) return;
    const lock = record?.taken !== undefined ? "otherLock" : label === ANY_TOKEN ? "otherState" : "noLock";
    throw bullError(record === null ? "noJob" : lock, id, operation);
  }

  /** Looks up an attempt that another object has started, or that this one has forgotten. */
  async #findHeld(id: string, label: string): Promise<Held | undefined> {
    const record = await this.link.insist(() => this.findJob(id));
    const isOwn = record?.taken !== undefined && (label === ANY_TOKEN || label === record.taken.label);
    return isOwn
      ? { attempt: toAttempt(this.queue, record), label, stalls: record.stalls, lockedUntilMs: 0 }
      : undefined;
  }

  /**
   * Ends an attempt, and takes the next job if `fetchesNext` is set. Both commands leave at once, so they take one
   * round trip, and share their batches with those of the worker's other jobs. An unknown attempt has to end first.
   */
  async #endAndFetch(
    ending: Promise<void>,
    id: string,
    label: string,
    fetchesNext: boolean | undefined,
  ): Promise<NextJob | undefined> {
    if (!fetchesNext || this.closing !== undefined || this.#isClientClosing) return ending.then(() => undefined);
    if (this.#held.get(id)?.label !== label) await ending;
    const fetching = this.#fetcher.fetch(label).catch((): Fetched => ({ throttledMs: 0 })); // `moveToActive` reports it.
    try {
      await ending;
    } catch (error) {
      const { job } = await fetching;
      if (job !== undefined)
        await this.link.queues.openJobs.giveBack({ queue: this.queue, consumer: job.record.taken?.consumer ?? "" });
      throw error;
    }
    return this.#start(await fetching, label).catch(() => undefined);
  }

  /** Returns the retention for the end of a job. A job's function can have changed the stored option. */
  #keepOf(
    held: Held,
    option: "removeOnComplete" | "removeOnFail",
    ofJob: Retention,
  ): Pick<Report, "keep" | "workerKeep"> {
    return {
      keep: ofJob === held[option] ? undefined : toKeepJobs(ofJob),
      workerKeep: toKeepJobs(this.options[option]),
    };
  }

  async moveToCompleted<T, R, N extends string>(
    job: MinimalJob<T, R, N>,
    value: R,
    retention: Retention,
    token: string,
    fetchesNext: boolean,
  ): Promise<{ result: NextJob | undefined; finishedOn: number }> {
    const { id = "" } = job;
    const json = JSON.stringify(value);
    const at = programTimeMs();
    const ack = (_: QueuesClient, held: Held): Promise<boolean> => {
      const request = { ...held.attempt, at, ...this.#keepOf(held, "removeOnComplete", retention) };
      return this.#ack(request, json, job.parentKey !== undefined);
    };
    const end = (): Promise<void> =>
      this.#end(id, token, "moveToFinished", ack, ({ children }) => {
        if (children?.pending) throw bullError("pendingChildren", id, "moveToFinished");
        if (children?.aborts) throw bullError("failedChildren", id, "moveToFinished");
      });
    const { queues, closed } = this.link;
    let fetches = fetchesNext;
    // Renews the lock of a job that waits, because BullMQ has stopped doing so.
    const beforeDelay = async () => {
      fetches = false;
      await this.extendLock(id, token, toLockMs(this.options.lockDuration) + MAX_DELAY_MS);
      return [closed, this.#stopping.signal];
    };
    try {
      const send = () => this.#endAndFetch(end(), id, token, fetches);
      return { result: await sendWhenItFits(queues.environment, this.queue, send, beforeDelay), finishedOn: at };
    } catch (error) {
      if (!isLackOfCapacity(error)) throw error;
      await this.#giveBack(id, token, "moveToFinished", { hasStarted: true });
      // BullMQ knows by this name that the attempt has ended without a failure.
      throw Object.assign(new Error(`Job "${id}" was given back. ${error.message}`), { name: "DelayedError" });
    }
  }

  /**
   * Completes a job. If its result is too large, the job completes without it, because an error would
   * make BullMQ repeat work that is done. Only the attempt of a child fails then, because its parent needs the result.
   */
  async #ack(request: Report, json: string | undefined, hasParent: boolean): Promise<boolean> {
    for (let missing: { readonly resultError: string } | null = null; ;) {
      try {
        const outcome =
          missing ?? (json === undefined ? {} : { result: limitData(this.link.queues, encodeValue(json), "result") });
        const isDone = await translateRejections(this.#sendAck({ ...request, ...outcome }));
        if (isDone && missing !== null) this.emit("error", resultNotStored(request.id, missing.resultError));
        return isDone;
      } catch (error) {
        if (hasParent || missing !== null || !hasCode(error, "TOO_LARGE")) throw error;
        missing = { resultError: toReason(error.message) };
      }
    }
  }

  /** Ends an attempt that has failed. */
  #nack(id: string, token: string, operation: string, toReport: (held: Held) => FailureReport): Promise<void> {
    return this.#end(id, token, operation, async (machine, held) => {
      return (await this.link.sendInBatch(() => machine.nack({ ...held.attempt, ...toReport(held) }))) !== null;
    });
  }

  /** Ends an attempt without counting it. */
  #giveBack(id: string, token: string, operation: string, how: Omit<ReturnRequest, keyof OfConsumer>): Promise<void> {
    return this.#end(id, token, operation, (machine, { attempt: { queue, consumer } }) =>
      this.link.sendInBatch(() => machine.giveBack({ queue, consumer, ...how })),
    );
  }

  /** After an error, BullMQ neither runs the job that it has taken, nor gives it back. */
  override async updateJobSchedulerNextMillis(...args: Parameters<Schedulers["updateJobSchedulerNextMillis"]>) {
    try {
      return await super.updateJobSchedulerNextMillis(...args);
    } catch (error) {
      const [, , , , takenId = ""] = args;
      const held = this.#held.get(takenId);
      if (held?.dueAt === undefined || !isLackOfCapacity(error)) throw error;
      const delayMs = delayAfter(programTimeMs() - held.dueAt, ERROR_PAUSE_MS, MAX_DELAY_MS);
      await this.#giveBack(takenId, held.label, "updateJobScheduler", { delayMs });
      throw error;
    }
  }

  async moveToFailed<T, R, N extends string>(
    { id = "" }: MinimalJob<T, R, N>,
    failedReason: string,
    retention: Retention,
    token: string,
    fetchesNext: boolean,
    fields?: Record<string, string>,
  ): Promise<{ result: NextJob | undefined; finishedOn: number }> {
    const end = { ...toFailure({ ...fields, failedReason }), delayMs: 0, isUnrecoverable: true, at: programTimeMs() };
    const toReport = (held: Held) => ({ ...end, ...this.#keepOf(held, "removeOnFail", retention) });
    const ending = this.#nack(id, token, "moveToFinished", toReport);
    return { result: await this.#endAndFetch(ending, id, token, fetchesNext), finishedOn: end.at };
  }

  retryJob(id: string, lifo: boolean, token = ANY_TOKEN, options: RetryJobOpts = {}): Promise<void> {
    const failure = { ...toFailure(options.fieldsToUpdate), delayMs: 0, isFirst: Boolean(lifo) };
    return this.#nack(id, token, "retryJob", () => failure);
  }

  /** Ends an attempt that has failed and has a back-off, or one that the job has ended itself with `skipAttempt`. */
  async moveToDelayed(id: string, at: number, delay: number, token = ANY_TOKEN, options: MoveToDelayedOpts = {}) {
    const end = { delayMs: toDelayMs(delay), at: Math.floor(at) };
    const ending = options.skipAttempt
      ? this.#giveBack(id, token, "moveToDelayed", { ...end, hasStarted: true })
      : this.#nack(id, token, "moveToDelayed", () => ({ ...end, ...toFailure(options.fieldsToUpdate) }));
    const next = await this.#endAndFetch(ending, id, token, options.fetchNext);
    return next?.[0] ? next : [];
  }

  /** Returns the time for which the worker has to pause. */
  async moveJobFromActiveToWait(id: string, token = ANY_TOKEN): Promise<number> {
    await this.#giveBack(id, token, "moveJobFromActiveToWait", { hasStarted: true, delayMs: 0, isFirst: true });
    return Math.ceil((await this.tally()).throttle?.leftMs ?? 0);
  }

  async moveToWaitingChildren(id: string, token: string, options: MoveToWaitingChildrenOpts = {}): Promise<boolean> {
    const operation = "moveToWaitingChildren";
    const child = options.child && { queue: toQueueName(options.child.queue), id: options.child.id };
    let isWaiting = false;
    await this.#end(id, token ?? ANY_TOKEN, operation, async (machine, { attempt }) => {
      const response = await machine.waitForChildren({ ...attempt, child });
      if (response === "aborted") throw bullError("failedChildren", id, operation);
      isWaiting = response !== "no-children";
      return response === "waiting" || response === "no-children";
    });
    return isWaiting;
  }

  async extendLock(id: string, token: string, duration: number): Promise<number> {
    const known = this.#held.get(id);
    const held = known?.label === token ? known : await this.#findHeld(id, token);
    if (held === undefined || token === ANY_TOKEN) return 0;
    const request = { ...held.attempt, durationMs: toLockMs(duration) };
    held.lockedUntilMs = this.#nowMs + request.durationMs;
    return Number((await this.link.insist((machine) => machine.extend(request, URGENT_COMMAND))) === "extended");
  }

  /**
   * Returns the ids of the jobs that the worker has lost. After an outage, the end of a job can overtake its renewal.
   */
  async extendLocks(ids: string[], tokens: string[], duration: number): Promise<string[]> {
    const held = ids.map((id) => this.#held.get(id));
    const extended = await Promise.all(ids.map((id, i) => this.extendLock(id, tokens[i] ?? "", duration)));
    return ids.filter((_, i) => extended[i] === 0 && !held[i]?.isEnding);
  }

  /** `QueueEvents` calls this when it begins to run, which is the time from which it wants events. */
  async setName(name: string): Promise<void> {
    this.ready = Promise.allSettled([this.#openEvents().opened, this.appear(name)]);
  }

  #openEvents(): EventStream {
    this.#events ??= new EventStream(this.link, (error) => this.emit("error", error));
    return this.#events;
  }

  async readEvents(afterId: string): Promise<StreamReadRaw> {
    const entries = await this.#openEvents().read(afterId);
    if (entries !== null) return [[this.toKey("events"), entries]];
    // After `disconnect` without `close`, BullMQ reads again at once.
    await sleep(this.link.queues.environment.clock, ERROR_PAUSE_MS, this.link.closed);
    return null as never;
  }
}
