/** The calls that end the attempt of a taken job: those of the program, of the job's steps, and of its worker. */

import type { Delay } from "../../../base/api/delay.ts";
import { checkOptions } from "../../../base/api/options.ts";
import { delayOf, requireDelay, type TimeObject } from "../../../base/api/when.ts";
import { isAborted } from "../../../base/async/abort.ts";
import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { abortedError, ConclaveError, hasCode, invalidArgument } from "../../../base/errors.ts";
import type { CallOptions } from "../../../client/options.ts";
import { translateRejections } from "../../shared/rejections.ts";
import { checkBounds, isLackOfCapacity, mayWaitFor, type OriginJob, sendWhenItFits } from "../capacity.ts";
import type { QueueClientOptions } from "../context.ts";
import { decodeData, type EncodedResult, limitData } from "../data.ts";
import type { QueueDefinition } from "../definition.ts";
import type { ReturnRequest } from "../machine/attempts.ts";
import type { RecordedSteps, StepsRequest } from "../machine/journal.ts";
import type { Descendant } from "../machine/new-jobs.ts";
import { type ChildJob, DELAY_OPTIONS, type DelayOptions, toDuration } from "../options.ts";
import type { Ack, Report, Suspension } from "../protocol.ts";
import type { Backoff, JobState } from "../records.ts";
import { readResult } from "../schemas.ts";
import { type Failures, type Thrown, toReason, toThrown } from "./failures.ts";
import { NACK_OPTIONS, type NackOptions } from "./job.ts";
import type { Interruption, JobSignal } from "./job-signal.ts";
import type { EndCalls, ProgramJob } from "./program-job.ts";
import type { Reservation } from "./reservation.ts";
import type { JobSpan } from "./span.ts";
import type { JournalClient } from "./steps/journal-client.ts";

const NO_REASON = "`nack` was called without a reason";
const NO_CHILDREN = "job.waitForChildren needs an array with at least one child. If there is none, skip the call.";
const CHILD_HAS_FAILED =
  "can't wait for more children, because a child that BullMQ has added has failed. Retry that child.";

/**
 * - `open`: no call has ended the attempt. The job might be lost, though.
 * - `completing`, `suspending`, `adding-children`: a command will end it, or make it `open` again by failing.
 * - `completed`: the cluster has stored the result.
 * - `returned`: the job was given back, and the attempt does not count.
 * - `failed`: a failure was sent. `isReported` says whether the program has been told.
 */
type State =
  | { readonly name: "open" | "completing" | "suspending" | "returned" }
  | { readonly name: "adding-children"; readonly thrown: Promise<Thrown | null> }
  | { readonly name: "completed"; readonly result: EncodedResult }
  | { readonly name: "failed"; readonly isReported: Promise<boolean> };

/** The parts of `TakenJob` that these calls need. */
export interface AttemptOwner<T> extends OriginJob {
  readonly id: string;
  readonly job: ProgramJob<T>;
  readonly definition: QueueDefinition;
  readonly reservation: Reservation;
  readonly jobSignal: JobSignal;
  readonly span: JobSpan | null;
  readonly failures: Failures<T>;
  readonly journal: Pick<JournalClient, "failedAttempts"> | null;
  readonly requests: { readonly unstoredProgress: Uint8Array | undefined };
  readonly backoff: Backoff | undefined;
  readonly interruption: ConclaveError | null;
  readonly ended: AbortSignal;
  readonly closing: AbortSignal | undefined;
  readonly hasStarted: boolean;
  readonly hasEnded: boolean;
  readonly isCancelled: boolean;
  readonly isAbandoned: boolean;
  readonly canRepeat: boolean;
  toDescendants(children: readonly ChildJob[]): readonly Descendant[];
  toError(code: Interruption): ConclaveError;
  update(): void;
}

export class AttemptEnd<T> implements EndCalls {
  readonly #client: QueueClientOptions;
  readonly #taken: AttemptOwner<T>;
  #state: State = { name: "open" };

  constructor(client: QueueClientOptions, taken: AttemptOwner<T>) {
    this.#client = client;
    this.#taken = taken;
  }

  get isOpen(): boolean {
    return this.#state.name === "open";
  }

  /** The result that the cluster has stored. Null unless the job is completed. */
  get completion(): EncodedResult | null {
    return this.#state.name === "completed" ? this.#state.result : null;
  }

  /** Set while a call of `waitForChildren` is in progress. Resolves with the error of that call, or with null. */
  get openWait(): Promise<Thrown | null> | null {
    return this.#state.name === "adding-children" ? this.#state.thrown : null;
  }

  /** Waits for the call that has ended the attempt. Returns true if it has reported a failure. Never rejects. */
  async whenEnded(): Promise<boolean> {
    return this.#state.name === "failed" && this.#state.isReported;
  }

  async ack(options: CallOptions, result: Uint8Array | undefined): Promise<void> {
    // Otherwise the cluster decides. It completes a job that was cancelled, but is still active.
    if (this.#taken.interruption?.code === "TIMEOUT" || this.#taken.isAbandoned) return this.#rejectLateCall();
    const send = async ({ queue, ...ack }: Ack): Promise<boolean> =>
      (await this.#client.machine().ack({ queue, acks: [ack] }, options))[0] === true;
    await this.complete(result === undefined ? {} : { result }, send, options.timeoutMs === undefined);
  }

  async nack(given: NackOptions = {}): Promise<void> {
    checkOptions("job.nack", given, NACK_OPTIONS);
    const taken = this.#taken;
    const { at: _at, delayMs: _delayMs, reason: givenReason, unrecoverable: isUnrecoverable, ...options } = given;
    const delay = delayOf("job.nack", given, this.#client.environment.clock.timeMs());
    const stopped = this.failIfStopped();
    if (stopped !== null || taken.isAbandoned) return void (await stopped);
    if (isAborted(options.signal)) throw abortedError(options.signal);
    const reason = toReason(givenReason || NO_REASON);
    const thrown = { error: new ConclaveError("JOB_FAILED", reason), reason, isUnrecoverable };
    const reported = this.#sendFailure(thrown, options, delay).then((state) => {
      const isFinal = state === "failed" && !taken.isCancelled;
      if (isFinal) taken.failures.reportAttempt(taken.job, thrown, true);
      return isFinal;
    });
    if (!this.#isDecided) this.#state = { name: "failed", isReported: reported.catch(() => false) };
    await reported;
  }

  async moveToDelayed(when: DelayOptions | TimeObject): Promise<void> {
    const nowMs = this.#client.environment.clock.timeMs();
    const [delay, options] = requireDelay("job.moveToDelayed", when, DELAY_OPTIONS, nowMs);
    await this.#return(delay, options);
  }

  waitForChildren(children: readonly ChildJob[]): Promise<void> {
    const waiting = this.#waitForChildren(children);
    return waiting.finally(this.#beginToEnd({ name: "adding-children", thrown: waiting.then(() => null, toThrown) }));
  }

  /** Gives the job back between two steps. Without a suspension, the job returns to its position. */
  suspend(request: Pick<ReturnRequest, "suspension" | "isUndone">): Promise<void> {
    return this.#return(request, this.#untilExpiry);
  }

  /** Sends steps together with a suspension. The attempt stays open unless the cluster suspends the job. */
  async suspendWithSteps(
    suspension: Suspension,
    send: (request: Omit<StepsRequest, "steps">) => Promise<RecordedSteps | null>,
  ): Promise<RecordedSteps | null> {
    const { interruption, jobSignal, reservation } = this.#taken;
    if (interruption !== null) return send(reservation.job);
    jobSignal.suspend();
    const reopen = this.#beginToEnd({ name: "suspending" });
    let recorded: RecordedSteps | null = null;
    try {
      recorded = await send({ ...this.#toReport(), suspension });
      return recorded;
    } finally {
      if (recorded?.isSuspended) {
        this.#setReturned();
        reservation.stop("finished");
      } else jobSignal.resume();
      reopen();
    }
  }

  /**
   * Completes the job with an encoded result.
   *
   * @param send sends the acknowledgement, either alone or in a batch
   * @param mayWait false if the call fails when the result does not fit
   */
  async complete(given: EncodedResult, send: (ack: Ack) => Promise<boolean>, mayWait = true): Promise<void> {
    const { jobSignal, reservation, span } = this.#taken;
    const outcome = this.#checkResult(given);
    limitData(this.#client, outcome.result, "result");
    jobSignal.suspend();
    const reopen = this.#beginToEnd({ name: "completing" });
    try {
      const isDone = await this.sendResult(() => send(Object.assign(this.#toReport(), outcome)), mayWait);
      reservation.stop(isDone ? "finished" : "lost");
      if (!isDone) throw this.#taken.toError("LOST");
    } catch (error) {
      jobSignal.resume();
      reopen();
      throw error;
    }
    // The acknowledgement arrived first, even if the job was given back while it was in flight.
    this.#state = { name: "completed", result: this.completion ?? outcome };
    span?.end("completed");
  }

  /** Fails the attempt, unless a call has already ended it, and reports the failure. Never rejects. */
  fail(thrown: Thrown): Promise<boolean> {
    if (!this.#isDecided) this.#state = { name: "failed", isReported: this.#failAndReport(thrown) };
    return this.whenEnded();
  }

  /** Fails the attempt after a timeout or a cancellation. Returns null if the job has had neither. */
  failIfStopped(): Promise<boolean> | null {
    const error = this.#taken.interruption;
    if (error?.code !== "TIMEOUT" && error?.code !== "ABORTED") return null;
    return this.fail({ error, reason: error.message, cause: error.code === "TIMEOUT" ? "timeout" : undefined });
  }

  /** Gives the job back, unless the attempt has ended. The attempt does not count, but a job that can't repeat fails. */
  async release(): Promise<void> {
    if (!this.#client.openJobs.holders.has(this)) return;
    const { hasStarted, canRepeat, span } = this.#taken;
    const isFinal = hasStarted && !canRepeat;
    if (isFinal) span?.end("failed", this.#taken.toError("RELEASED"));
    await this.giveBack({ hasStarted, isFinal });
  }

  /** Gives the job back. If the program has never seen it, the attempt does not count even if it has timed out. */
  giveBack(request: Pick<ReturnRequest, "hasStarted" | "isFinal" | "delayMs"> = {}): Promise<void> {
    const { reservation } = this.#taken;
    this.#setReturned();
    reservation.stop("released");
    const { queue, consumer } = reservation.job;
    return this.#client.openJobs.giveBack({ queue, consumer, ...request });
  }

  /**
   * Waits until the result of the job or of a step fits, and gives the job back if its worker closes before that. Only
   * the job of a worker waits, because nothing would extend a job of `take`.
   */
  async sendResult<R>(send: () => Promise<R>, mayWait: boolean): Promise<R> {
    const taken = this.#taken;
    const waits = mayWait && taken.closing !== undefined;
    const closing = waits && taken.canRepeat ? taken.closing : undefined;
    const getStops = () => (waits && !taken.isCancelled ? [taken.ended, closing] : null);
    try {
      return await sendWhenItFits(this.#client.environment, taken.queue, () => translateRejections(send()), getStops);
    } catch (error) {
      if (!isLackOfCapacity(error) || !isAborted(closing)) throw error;
      await this.release();
      throw taken.ended.reason;
    }
  }

  /** Replaces a result that does not match its schema with the reason. The job is completed, so that it does not run again. */
  #checkResult(outcome: EncodedResult): EncodedResult {
    const { id, definition } = this.#taken;
    if (definition.result === undefined || outcome.resultError !== undefined) return outcome;
    const [, problem] = readResult(definition, decodeData("result", outcome.result));
    if (problem === null) return outcome;
    this.#taken.failures.warn("job-result-invalid", `Job "${id}" completes without its result. ${problem}`);
    return { resultError: toReason(problem) };
  }

  async #return(
    until: Pick<ReturnRequest, keyof Delay | "suspension" | "isUndone">,
    options: CallOptions,
  ): Promise<void> {
    const taken = this.#taken;
    if (this.failIfStopped() !== null || taken.isAbandoned) return this.#rejectLateCall();
    if (isAborted(options.signal)) throw abortedError(options.signal);
    this.#setReturned();
    taken.reservation.stop("finished");
    taken.jobSignal.suspend();
    const { queue, consumer, progress } = this.#toReport();
    const request = { queue, consumer, progress, ...until, hasStarted: true };
    const returned = this.#client.openJobs.track(this.#client.machine().giveBack(request, options));
    if (!(await translateRejections(returned))) throw taken.toError("LOST");
  }

  async #waitForChildren(children: readonly ChildJob[]): Promise<void> {
    if (!Array.isArray(children) || children.length === 0) throw invalidArgument(NO_CHILDREN);
    const taken = this.#taken;
    const descendants = taken.toDescendants(children);
    const stops = mayWaitFor(taken, descendants) ? taken.stops : null;
    if (stops !== null) checkBounds(descendants);
    const send = () => this.#addChildren(descendants);
    try {
      await sendWhenItFits(this.#client.environment, taken.queue, send, () => stops);
    } catch (error) {
      const isInterrupted = isLackOfCapacity(error) || hasCode(error, "ABORTED", "UNKNOWN_OUTCOME");
      throw (isInterrupted && taken.interruption) || error;
    }
  }

  /**
   * Sends the children until the cluster responds, or the job is lost. The command is idempotent, because the attempt's
   * token is no longer valid once the children are added.
   */
  async #addChildren(descendants: readonly Descendant[]): Promise<void> {
    const taken = this.#taken;
    if (this.failIfStopped() !== null || taken.isAbandoned || taken.hasEnded) return this.#rejectLateCall();
    const { environment, machine } = this.#client;
    const { ended, jobSignal, reservation } = taken;
    // A call that times out would lose its response, so this call outlasts the reservation.
    const options = { ...this.#untilExpiry, signal: ended };
    const send = () => machine().waitForChildren({ ...this.#toReport(), descendants }, options);
    jobSignal.suspend();
    try {
      const response = await translateRejections(retryUntilAvailable(environment, send, ended));
      if (response === "aborted") throw new ConclaveError("JOB_FAILED", `Job "${taken.id}" ${CHILD_HAS_FAILED}`);
      if (response === "cancelled") reservation.cancel();
      reservation.stop(response === "waiting" ? "finished" : "lost");
      if (response !== "lost") this.#setReturned();
      if (response !== "waiting") throw taken.toError(taken.isCancelled ? "ABORTED" : "LOST");
    } catch (error) {
      jobSignal.resume();
      throw error;
    }
  }

  /** Returns true if it has reported the failure. A cancellation is not reported. */
  async #failAndReport(thrown: Thrown): Promise<boolean> {
    const taken = this.#taken;
    const state = await this.#sendFailure(
      thrown,
      this.#untilExpiry,
      taken.isCancelled ? { delayMs: 0 } : undefined,
    ).catch(() => null);
    if (taken.isCancelled) return false;
    // Without a response, the error might not be stored, and the attempt might have been the final one.
    taken.failures.reportAttempt(taken.job, thrown, state === "failed" || state === null);
    return true;
  }

  /** Returns the new state of the job, or null if this client had already lost the job. */
  async #sendFailure(thrown: Thrown, options: CallOptions, given: Delay | undefined): Promise<JobState | null> {
    const taken = this.#taken;
    const { job } = taken;
    // A step that fails permanently resets the attempts for its compensation. If the job fails instead, they count
    // again.
    const attempts = thrown.isUnrecoverable ? taken.journal?.failedAttempts : undefined;
    job.attempt = thrown.stepAttempt ?? Math.max(job.attempt, attempts ?? 0);
    const delayMs = given?.delayMs ?? taken.failures.delayMs(job, taken.backoff, thrown);
    taken.reservation.stop("finished");
    taken.jobSignal.suspend();
    const { reason, stack, isUnrecoverable, cause } = thrown;
    const failure = { reason: toReason(reason), stack, isUnrecoverable, cause, ...given, delayMs: toDuration(delayMs) };
    if (attempts !== undefined) Object.assign(failure, { attempts: job.attempt });
    if (thrown.isBlocking) Object.assign(failure, { isBlocking: true });
    if (thrown.stepAttempt !== undefined) Object.assign(failure, { isCountedByStep: true });
    let state: JobState | null = null;
    try {
      const { machine, openJobs } = this.#client;
      state = await translateRejections(openJobs.track(machine().nack({ ...this.#toReport(), ...failure }, options)));
      return state;
    } finally {
      taken.span?.end(state === null ? "lost" : state === "failed" ? "failed" : "attempt-failed", thrown.error, reason);
    }
  }

  /** Rejects a call that comes too late to end the attempt, once a timeout or a cancellation is reported. */
  async #rejectLateCall(): Promise<never> {
    await this.failIfStopped();
    throw this.#taken.interruption ?? this.#taken.toError("LOST");
  }

  get #isDecided(): boolean {
    const { name } = this.#state;
    return name === "completed" || name === "returned" || name === "failed";
  }

  /** If the cluster does not respond within this time, another worker gets the job. */
  get #untilExpiry(): CallOptions {
    return { timeoutMs: this.#taken.reservation.delivery.visibilityTimeoutMs };
  }

  /** Enters the state of a command that might fail. Returns a function that leaves it, unless the attempt is decided. */
  #beginToEnd(state: State): () => void {
    if (this.isOpen) this.#state = state;
    return () => {
      if (this.#state === state) this.#state = { name: "open" };
      this.#taken.update();
    };
  }

  #setReturned(): void {
    const taken = this.#taken;
    if (!this.#isDecided) this.#state = { name: "returned" };
    if (taken.isCancelled) taken.span?.end("failed", taken.toError("ABORTED"));
    else taken.span?.end("returned");
  }

  /** Returns the arguments of a command that ends the attempt, with the latest progress. */
  #toReport(): Report {
    const { job } = this.#taken.reservation;
    const progress = this.#taken.requests.unstoredProgress;
    // A progress that the cluster refuses must not keep the attempt from ending.
    return progress && this.#client.version.accepts(progress) ? { ...job, progress } : { ...job };
  }
}
