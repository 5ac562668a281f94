/** Jobs that a client has taken from a queue. */

/// <reference lib="esnext.disposable" preserve="true" />

import { released, safeTtlMs } from "../../../client/lease.ts";
import { CALL_OPTIONS, type CallOptions } from "../../../client/options.ts";
import { ConclaveError, hasCode, invalidArgument } from "../../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../../platform/options.ts";
import { retryUntilAvailable } from "../../../platform/retry.ts";
import type { Timer } from "../../../platform/runtime/environment.ts";
import { type TraceContexts, tracing } from "../../../platform/runtime/tracing.ts";
import { ExpiringSignal } from "../../shared/expiring-signal.ts";
import { translateRejections } from "../../shared/rejections.ts";
import { traceUntilAborted } from "../../shared/trace.ts";
import type { QueueClientOptions } from "../context.ts";
import { encodeData, readData } from "../data.ts";
import { MAX_REASON_LENGTH } from "../machine/arguments.ts";
import { toDuration } from "../options.ts";
import {
  type Ack,
  type AssignedJob,
  type Backoff,
  BRIEF_REASON_LENGTH,
  type Failure,
  type JobResult,
  type JobState,
  MAX_PROGRESS_BYTES,
  type OfTaker,
  type PendingSchedule,
  type Report,
  type TakeOptions,
} from "../records.ts";
import { type ChildResult, fetchChildren, type SentChild, toChildResult, toChildValue } from "./child-results.ts";
import { ProgressSender } from "./progress.ts";

/** Options of `nack`. */
export interface NackOptions extends CallOptions {
  /** The delay before the next attempt. Default: the delay that the job's `backoff` option gives, or 0 without it. */
  readonly delayMs?: number;
  /** Why the attempt has failed, for `failedReason`. At most 1,000 characters are kept. */
  readonly reason?: string;
  /** If true, the job fails now, even if it has attempts left. */
  readonly isUnrecoverable?: boolean;
}

const NACK_OPTIONS: OptionTypes<NackOptions> = {
  ...CALL_OPTIONS,
  delayMs: "number?",
  reason: "string?",
  isUnrecoverable: "boolean?",
};

/** Options of `ack`. */
export interface AckOptions extends CallOptions {
  /** The result of the job, of up to 1 MiB. `Queue.result` returns it. */
  readonly result?: unknown;
}

const ACK_OPTIONS: OptionTypes<AckOptions> = { ...CALL_OPTIONS, result: "unknown?" };

/** Options of `moveToDelayed`. */
export interface MoveToDelayedOptions extends CallOptions {
  /** The job can be taken again after this time. */
  readonly delayMs: number;
}

const MOVE_TO_DELAYED_OPTIONS: OptionTypes<MoveToDelayedOptions> = { ...CALL_OPTIONS, delayMs: "number" };

/** A job that this client has taken. */
export interface Job<T> {
  readonly id: string;
  /** The option `name` with which the job was added, or "". */
  readonly name: string;
  /** The option `group` with which the job was added, or null. */
  readonly group: string | null;
  readonly data: T;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /**
   * A number that is larger than in every earlier attempt. Send it along with your writes, so that a database can
   * reject late writes of an earlier attempt.
   */
  readonly fencingToken: number;
  /** Aborted before another client can get the job, and when this attempt has ended. See `Lock.signal`. */
  readonly signal: AbortSignal;
  /** Completes the job. @throws ConclaveError `LOST` if `visibilityTimeoutMs` has passed, and the job was taken away */
  ack(options?: AckOptions): Promise<void>;
  /**
   * Reports the progress of the job to `getJob`, `watchJob` and subscribers. The value can be any data of up to 64 KiB.
   * Call this as often as you like: only the latest value is sent, up to four times a second and when the attempt ends.
   * The call waits for the cluster for at most 50 ms.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`. It never fails because the cluster is unavailable
   */
  progress(value: unknown): Promise<void>;
  /** Reports that this attempt has failed. The job is tried again after a delay, unless this was its final attempt. */
  nack(options?: NackOptions): Promise<void>;
  /** Gives the job back, to run again after a delay. This attempt does not count. @throws ConclaveError `LOST` */
  moveToDelayed(options: MoveToDelayedOptions): Promise<void>;
  /** Restarts `visibilityTimeoutMs`, so that this client keeps the job for longer. @throws ConclaveError `LOST` */
  extend(options?: CallOptions): Promise<void>;
  /**
   * Returns the results of this job's children, in the order of the option `children`. The result of an optional child
   * that has failed is undefined. A job without children gets an empty array.
   *
   * @throws ConclaveError `LOST`; `RESULT_NOT_STORED` if the result of a child could not be stored
   */
  getChildrenValues<R = unknown>(): Promise<R[]>;
  /**
   * Like `getChildrenValues`, but returns each child with its id, its state, and its result or error.
   *
   * @throws ConclaveError `LOST`
   */
  getChildren<R = unknown>(): Promise<ChildResult<R>[]>;
  /** Calls `nack`, unless this attempt has already ended. */
  [Symbol.asyncDispose](): Promise<void>;
}

const MAX_DOUBLED_MS = 24 * 60 * 60 * 1_000;
/** `keep` extends a job when this fraction of its `visibilityTimeoutMs` is left. */
const EXTENSION_AT_REMAINING = 2 / 3;

export class TakenJob<T> implements Job<T> {
  readonly id: string;
  readonly name: string;
  readonly group: string | null;
  readonly data: T;
  /** The error message if the job's data can't be decoded. Otherwise null. */
  readonly dataProblem: string | null;
  readonly attempt: number;
  readonly fencingToken: number;
  /** The schedule that has added this job, if it waits for this client to compute its next time. */
  readonly schedule: PendingSchedule | undefined;
  /** False with `maxAttempts: 1`, which means that the program does not want a job to start again after a crash. */
  readonly canRepeat: boolean;
  readonly #trace: TraceContexts["conclave.job"];
  readonly #client: QueueClientOptions;
  readonly #taker: OfTaker;
  readonly #serial: number;
  readonly #backoff: Backoff | undefined;
  readonly #hasChildren: boolean;
  readonly #visibilityTimeoutMs: number;
  readonly #expiringSignal: ExpiringSignal;
  #extensionTimer: Timer | null = null;
  #progress: ProgressSender | null = null;

  constructor(
    client: QueueClientOptions,
    taker: OfTaker,
    assigned: AssignedJob,
    { visibilityTimeoutMs, maxAttempts }: TakeOptions,
    requestedMs: number,
  ) {
    const { id, serial, name = "", data, backoff, attempt, token, schedule, traceparent } = assigned;
    this.id = id;
    this.name = name;
    this.group = assigned.group ?? null;
    [this.data, this.dataProblem] = readData<T>(`data of job "${id}"`, data);
    this.attempt = attempt;
    this.fencingToken = token;
    this.schedule = schedule;
    this.canRepeat = maxAttempts > 1;
    this.#client = client;
    this.#taker = taker;
    this.#serial = serial;
    this.#backoff = backoff;
    this.#hasChildren = assigned.hasChildren === true;
    this.#visibilityTimeoutMs = visibilityTimeoutMs;
    const { clock } = client.environment;
    const { holders } = client.openJobs;
    holders.add(this);
    this.#expiringSignal = new ExpiringSignal(
      clock,
      requestedMs + safeTtlMs(visibilityTimeoutMs),
      this.#lostError,
      () => {
        holders.delete(this);
        this.#extensionTimer?.cancel();
      },
    );
    this.#trace = { queue: taker.queue, id, attempt, ...(traceparent !== undefined && { traceparent }) };
  }

  /**
   * Starts the tracing span of the job. It must be called in the async context of the caller of `take`. The constructor
   * can't start it, because one request to the cluster fetches the jobs of many callers.
   */
  startTrace(): this {
    traceUntilAborted(tracing.job, this.#trace, this);
    return this;
  }

  /** Calls the worker's function, within the job's tracing span if there is one. */
  runTraced(run: (job: this) => unknown): unknown {
    const { around } = this.#trace;
    return around === undefined ? run(this) : around(() => run(this));
  }

  get signal(): AbortSignal {
    return this.#expiringSignal.signal;
  }

  /** Like `signal.aborted`, but avoids the cost of creating the signal. */
  get hasEnded(): boolean {
    return this.#expiringSignal.hasExpired;
  }

  /** The time until the signal is aborted, unless the job is extended. */
  get remainingMs(): number {
    return this.#expiringSignal.remainingMs;
  }

  async ack(given: AckOptions = {}): Promise<void> {
    checkOptions("job.ack", given, ACK_OPTIONS);
    const { result, ...options } = given;
    const outcome = result === undefined ? {} : { result: encodeData("result", result) };
    await this.complete(outcome, (ack) => this.#client.machine().ack(ack, options));
  }

  /** Completes the job with an encoded result. `send` sends the acknowledgement, either alone or in a batch. */
  async complete(
    outcome: Pick<JobResult, "result" | "resultError">,
    send: (ack: Ack) => Promise<boolean>,
  ): Promise<void> {
    const isDone = await this.#end((report) => send(Object.assign(report, outcome)));
    this.#expiringSignal.abort(isDone ? this.#releasedError : this.#lostError);
    if (!isDone) throw this.#lostError();
  }

  async progress(value: unknown): Promise<void> {
    const bytes = encodeData("progress", value, MAX_PROGRESS_BYTES);
    const { signal } = this;
    this.#progress ??= new ProgressSender({
      clock: this.#client.environment.clock,
      signal,
      store: (progress) => this.#client.machine().progress({ ...this.#takenJob, progress }),
    });
    await this.#progress.set(bytes);
  }

  async getChildrenValues<R>(): Promise<R[]> {
    return (await this.fetchChildren()).map(toChildValue<R>);
  }

  async getChildren<R>(): Promise<ChildResult<R>[]> {
    return (await this.fetchChildren()).map(toChildResult<R>);
  }

  /** Returns the children with their results still encoded. @throws the reason of `signal` */
  async fetchChildren(): Promise<readonly SentChild[]> {
    if (!this.#hasChildren) return [];
    const parent = { queue: this.#taker.queue, id: this.id, serial: this.#serial };
    const children = await fetchChildren(this.#client.environment, this.#client.machine(), parent, this.signal);
    if (children === null) throw this.#lostError();
    return children;
  }

  async nack(given: NackOptions = {}): Promise<void> {
    checkOptions("job.nack", given, NACK_OPTIONS);
    const { delayMs = this.backoffMs(0), reason, isUnrecoverable, ...options } = given;
    await this.fail({ delayMs, reason, isUnrecoverable }, options);
  }

  /** Like `nack`. Returns the new state of the job, or null if this client had already lost the job. */
  async fail({ delayMs, reason, stack, isUnrecoverable }: Failure, options: CallOptions): Promise<JobState | null> {
    this.#expiringSignal.abort(this.#releasedError);
    const failure = { delayMs: toDuration(delayMs), reason: reason && toReason(reason), isUnrecoverable };
    return this.#end((report, isBrief) => {
      const brief = isBrief && reason !== undefined && { reason: toReason(reason.slice(0, BRIEF_REASON_LENGTH)) };
      return this.#client.machine().nack({ ...report, ...failure, ...(brief || { stack }) }, options);
    });
  }

  /**
   * Returns the delay before the next attempt.
   *
   * @param firstMs for a job without the option `backoff`: the delay after the first attempt, which then doubles
   */
  backoffMs(firstMs: number): number {
    return this.#delayOf(this.#backoff ?? { type: "exponential", delayMs: firstMs });
  }

  #delayOf({ type, delayMs, jitter = 0 }: Backoff): number {
    const doubledMs = Math.min(delayMs * 2 ** Math.min(this.attempt - 1, 64), MAX_DOUBLED_MS);
    const fullMs = type === "fixed" ? delayMs : Math.max(delayMs, doubledMs);
    return jitter === 0 ? fullMs : fullMs * (1 - jitter * this.#client.environment.random.next());
  }

  async moveToDelayed(given: MoveToDelayedOptions): Promise<void> {
    checkOptions("job.moveToDelayed", given, MOVE_TO_DELAYED_OPTIONS);
    const { delayMs, ...options } = given;
    if (Number.isNaN(delayMs)) throw invalidArgument("delayMs of job.moveToDelayed must not be NaN.");
    this.#expiringSignal.abort(this.#releasedError);
    const delay = { delayMs: toDuration(delayMs) };
    const isMoved = await this.#end((report) => this.#client.machine().moveToDelayed({ ...report, ...delay }, options));
    if (!isMoved) throw this.#lostError();
  }

  async extend(options: CallOptions = {}): Promise<void> {
    checkOptions("job.extend", options, CALL_OPTIONS);
    const { environment } = this.#client;
    if (this.hasEnded) throw this.#lostError();
    const requestedMs = environment.clock.nowMs();
    const answer = await this.#client.machine().extend(this.#takenJob, options);
    if (answer === "extended") this.#expiringSignal.extend(requestedMs + safeTtlMs(this.#visibilityTimeoutMs));
    else this.#expiringSignal.abort(this.#lostError);
    if (this.hasEnded) throw this.#lostError();
  }

  /** Keeps extending the job in the background, until it is acknowledged, given back or lost. */
  keep(): void {
    if (this.hasEnded) return;
    const { environment } = this.#client;
    const timeoutMs = this.#visibilityTimeoutMs;
    // The visibility timeout counts from when the most recent `take` or `extend` was sent. After a slow answer, less of
    // it is left.
    const delayMs = Math.max(0, this.remainingMs - timeoutMs * EXTENSION_AT_REMAINING);
    this.#extensionTimer = environment.clock.setTimer(delayMs, () => {
      const { signal } = this;
      retryUntilAvailable(environment, () => this.extend({ signal, timeoutMs }), signal).then(
        () => this.keep(),
        () => {}, // The job has ended, or is lost. Its signal says which.
      );
    });
  }

  /** Gives the job back to its queue, unless the attempt has ended. The attempt does not count. */
  async release(): Promise<void> {
    if (this.#client.openJobs.holders.has(this)) await this.releaseUnstarted();
  }

  /** Gives back a job that the program has never seen. The attempt does not count, even if it has timed out. */
  releaseUnstarted(): Promise<void> {
    this.#expiringSignal.abort(this.#releasedError);
    return this.#client.openJobs.leave(this.#taker);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.hasEnded) await this.nack();
  }

  get #takenJob() {
    const { queue, taker } = this.#taker;
    return { queue, taker, id: this.id, serial: this.#serial, token: this.fencingToken };
  }

  /**
   * Sends the command that ends the attempt, together with the latest progress. If the cluster has no memory for it,
   * sends the command again without the progress, and with `isBrief` set.
   */
  async #end<R>(send: (report: Report, isBrief: boolean) => Promise<R>): Promise<R> {
    const progress = this.#progress?.unstored;
    try {
      return await translateRejections(send(progress ? { ...this.#takenJob, progress } : this.#takenJob, false));
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      return translateRejections(send(this.#takenJob, true));
    }
  }

  readonly #releasedError = (): Error => released(`Job "${this.id}"`) as Error;

  readonly #lostError = (): ConclaveError =>
    new ConclaveError("LOST", `Job "${this.id}" was not acknowledged in time. Another client may have it.`);
}

/** Shortens an error message to the length that the cluster stores. */
export const toReason = (text: string): string => text.slice(0, MAX_REASON_LENGTH).toWellFormed();
