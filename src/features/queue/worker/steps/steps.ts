/**
 * The steps of one run of a job. This class runs in the thread of the job's function.
 *
 * The function's calls are only collected. `#advance` acts on them once the function has nothing left to do, and does
 * one thing at a time. Above all, it hands over one outcome at a time, in the order of the journal. So every run sees
 * the same outcomes in the same order, and takes the same path.
 *
 * A run ends early when nothing runs and the function can't continue: it waits, a step needs another attempt, or the
 * job is interrupted. The function's promises then never settle, so that no `catch` can swallow that end.
 */

import { encodeText } from "../../../../platform/codec/bytes.ts";
import { type DateObject, isDateObject } from "../../../../platform/codec/plain-value.ts";
import { sha256 } from "../../../../platform/codec/sha256.ts";
import { ConclaveError, invalidArgument } from "../../../../platform/errors.ts";
import { checkOptions } from "../../../../platform/options.ts";
import { isAborted, onAbort } from "../../../../platform/runtime/async/abort.ts";
import { bindContext, newContextVariable } from "../../../../platform/runtime/async/async-context.ts";
import { type Resolvers, withResolvers } from "../../../../platform/runtime/async/resolvers.ts";
import type { Clock } from "../../../../platform/runtime/environment.ts";
import { checkDuration, toTimeMs, type When } from "../../../../platform/when.ts";
import { isName, NAME_RULE } from "../../../shared/checks.ts";
import { MAX_JOURNAL_BYTES, MAX_MESSAGES, MAX_STEPS } from "../../bounds.ts";
import { keyOfStep, type Step } from "../../journal.ts";
import { type Job, RECEIVE_OPTIONS, type ReceiveOptions, type StepContext } from "../job.ts";
import { isUnrecoverable, markUnrecoverable, UnrecoverableError } from "../unrecoverable.ts";
import type { JournalAccess } from "./journal-client.ts";
import { JournalCopy, type WaitEnd } from "./journal-copy.ts";
import { decodeOutcome, type Ending, encodeStepError, encodeStepResult, toStepReason } from "./outcomes.ts";
import { StepPromise } from "./step-promise.ts";

const NEVER = Number.POSITIVE_INFINITY;

export interface StepsHost {
  readonly job: Pick<Job<unknown>, "id" | "createdAt" | "attempt" | "maxAttempts" | "signal"> & {
    readonly queue: string;
  };
  readonly journal: JournalAccess;
  readonly clock: Pick<Clock, "defer">;
  /** Aborted when the worker begins to close. */
  readonly closing: AbortSignal | undefined;
  /** Returns true if a call such as `ack` has ended the attempt. */
  hasEnded(): boolean;
  /** Ends the run as if the function had ended in this way. It is called once. */
  onEnd(ending: Ending): void;
  warn(kind: string, text: string): void;
}

/** Passes the function of a step to `start`, in the async context of the step's caller. */
type Work = (start: (run: (context: StepContext) => unknown) => unknown) => unknown;

/** A call of `step`, `sleep` or `receive`. */
interface Call {
  step: Step;
  /**
   * - `busy`: its function runs, or it is being stored.
   * - `ending`: its function has made a call that ends the attempt.
   * - `failed`: it needs another attempt.
   */
  state: "new" | "busy" | "ending" | "waiting" | "failed" | "finished";
  /** The function of a step, or the end of a wait. */
  readonly work: Work | When;
  /** The `dueMs` of a waiting call, and the error of a failed one. */
  dueMs: number;
  error?: unknown;
  /** The number of outcomes that the function had received when it made this call. */
  readonly round: number;
  readonly outcome: Resolvers<unknown>;
  readonly promise: StepPromise<unknown>;
}

/** The call whose function is running. */
const currentCall = newContextVariable<readonly [Steps, Call]>();

const hasLost = ({ promise }: Call): boolean => promise.interest === "lost";
const isUnused = ({ promise }: Call): boolean => promise.interest === "none";
const isAwaited = ({ promise }: Call): boolean => promise.interest === "awaited";

export class Steps {
  readonly #host: StepsHost;
  #state: "unread" | "reading" | "running" | "suspended" | "ended" = "unread";
  #isAdvanceDue = false;
  #isPolling = false;
  /** Set once the function has returned or thrown. */
  #ending: Ending | null = null;
  readonly #copy = new JournalCopy();
  /** The number of outcomes that the function has received, and the highest `order` of a failure among them. */
  #receivedCount = 0;
  #failureOrder = 0;
  readonly #occurrences = new Map<string, number>();
  /** The calls whose promises have not settled. The next four collections are parts of it. */
  readonly #open = new Set<Call>();
  /** The calls that `#advance` has not seen yet. */
  readonly #called: Call[] = [];
  /** The calls that are new, waiting or failed. One that has lost a race returns here if it is awaited again. */
  readonly #pending = new Set<Call>();
  readonly #running = new Set<Call>();
  /** The finished calls, by `order`. One that the function has not used yet returns here when it is awaited. */
  readonly #finished: Call[] = [];
  #writeCount = 0;
  /** The number of the function's other calls of the job, such as `log`, that have not ended. */
  #otherCallCount = 0;
  /** Resolves when no step runs or is being stored. */
  #idle: Resolvers<void> | null = null;

  constructor(host: StepsHost) {
    this.#host = host;
  }

  step<R>(name: string, run: (context: StepContext) => R | Promise<R>, options?: never): Promise<R> {
    return this.#call("step", name, () => {
      if (options !== undefined)
        throw invalidArgument(`Step "${name}" has no options. It uses \`attempts\` and \`backoff\` of its job.`);
      if (typeof run !== "function") throw invalidArgument(`Step "${name}" needs a function, and not its result.`);
      return bindContext<Parameters<Work>, unknown>((start) => start(run));
    });
  }

  sleep(name: string, duration: number | DateObject): Promise<void> {
    return this.#call("sleep", name, () =>
      isDateObject(duration)
        ? { at: toTimeMs(`The end of sleep "${name}"`, duration) }
        : toWait(`sleep "${name}"`, duration),
    );
  }

  receive<M>(name: string, options: ReceiveOptions = {}): Promise<M | null> {
    return this.#call("receive", name, () => {
      checkOptions("job.receive", options, RECEIVE_OPTIONS);
      return toWait(`receive "${name}"`, options.timeoutMs ?? NEVER);
    });
  }

  /** Holds the run back until another call of the job has ended, because the function might await it between steps. */
  track<R>(call: Promise<R>): Promise<R> {
    return this.#findOuterCall() === undefined ? this.#holdUntil(call) : call;
  }

  /** Makes a call that ends the attempt, once the running steps are stored. A step that makes the call is not stored. */
  endAttempt(method: string, send: () => Promise<void>): Promise<void> {
    const outer = this.#findOuterCall();
    if (outer !== undefined && method === "waitForChildren") {
      const remedy = "Call it between steps, and only if `getChildren` does not have these children yet.";
      const error = invalidArgument(`job.waitForChildren was called inside step "${outer.step.name}". ${remedy}`);
      return Promise.reject(markUnrecoverable(error));
    }
    if (outer !== undefined && this.#running.has(outer)) outer.state = "ending";
    if (!this.#isBusy) return this.#holdUntil(send());
    this.#idle ??= withResolvers();
    return this.#holdUntil(this.#idle.promise.then(send));
  }

  /** Ends the run after the function has ended, as soon as its steps are stored. */
  finish(ending: Ending): void {
    if (this.#state === "suspended") this.#warnOfLateWork("has ended");
    this.#ending ??= ending;
    if (this.#occurrences.size === 0) this.#end(ending);
    else this.#requestAdvance();
  }

  /** @param toWork checks the arguments */
  #call<R>(type: Step["type"], name: string, toWork: () => Call["work"]): Promise<R> {
    let work: Call["work"];
    try {
      this.#checkCall(type, name);
      work = toWork();
    } catch (error) {
      return Promise.reject(markUnrecoverable(error as Error));
    }
    if (this.#state === "suspended") this.#warnOfLateWork(`has called ${type} "${name}"`);
    if (this.#occurrences.size === 0) onAbort(this.#host.job.signal, () => this.#requestAdvance());
    const occurrence = this.#occurrences.get(`${type} ${name}`) ?? 0;
    this.#occurrences.set(`${type} ${name}`, occurrence + 1);
    const outcome = withResolvers<unknown>();
    const promise = new StepPromise(outcome.promise, () => {
      if (!this.#open.has(call)) return;
      if (call.state === "finished") this.#setFinished(call, call.step);
      else if (call.state !== "busy" && call.state !== "ending") this.#pending.add(call);
      this.#requestAdvance();
    });
    const step = { type, name, occurrence, after: this.#failureOrder };
    const call: Call = { step, state: "new", work, dueMs: NEVER, outcome, promise, round: this.#receivedCount };
    this.#open.add(call);
    this.#called.push(call);
    this.#requestAdvance();
    return promise as Promise<R>;
  }

  #checkCall(type: Step["type"], name: string): void {
    if (!isName(name) || !name.isWellFormed())
      throw invalidArgument(`The first argument of job.${type} is a name: ${NAME_RULE}.`);
    const outer = this.#findOuterCall();
    if (outer !== undefined) {
      const remedy = "Call it before or after that step, whose function does not run again once its result is stored.";
      throw invalidArgument(`job.${type}("${name}") was called inside step "${outer.step.name}". ${remedy}`);
    }
    if (this.#state === "suspended" || this.#state === "ended" || this.#host.job.signal.aborted) return;
    if (this.#host.hasEnded() && this.#open.size === 0) {
      const remedy = "Return after `ack`, `nack`, `moveToDelayed` or `waitForChildren`.";
      throw invalidArgument(`job.${type}("${name}") was called after the attempt had ended. ${remedy}`);
    }
  }

  #findOuterCall(): Call | undefined {
    const [steps, call] = currentCall.getStore() ?? [];
    return steps === this ? call : undefined;
  }

  #holdUntil<R>(call: Promise<R>): Promise<R> {
    this.#otherCallCount++;
    return call.finally(() => {
      this.#otherCallCount--;
      this.#requestAdvance();
    });
  }

  get #isBusy(): boolean {
    if (this.#writeCount > 0) return true;
    for (const { state } of this.#running) if (state !== "ending") return true;
    return false;
  }

  /** True if the attempt is interrupted or has ended. A step that ends after that might have only a partial result. */
  get #isOver(): boolean {
    return this.#host.job.signal.aborted || this.#host.hasEnded();
  }

  #requestAdvance(): void {
    if (this.#isAdvanceDue || this.#occurrences.size === 0) return;
    this.#isAdvanceDue = true;
    this.#host.clock.defer(() => {
      this.#isAdvanceDue = false;
      this.#advance();
    });
  }

  #advance(): void {
    if (!this.#isBusy) {
      this.#idle?.resolve();
      this.#idle = null;
    }
    if (this.#state === "suspended" || this.#state === "ended" || this.#otherCallCount > 0) return;
    if (this.#isOver) this.#stop();
    else if (this.#state === "reading") return;
    else if (this.#ending !== null && "error" in this.#ending) this.#endWhenStored(this.#ending);
    else if (this.#state === "unread" || this.#copy.hasUnreadMessages) void this.#read();
    else {
      for (const call of this.#called.splice(0)) this.#lookUp(call);
      if (this.#ending !== null) this.#endWhenStored(this.#ending);
      else if (this.#finished.length > 0) this.#handOver(this.#finished.shift() as Call);
      else this.#servePending();
    }
  }

  async #read(): Promise<void> {
    this.#state = "reading";
    try {
      const { steps, messages, ...status } = await this.#host.journal.read(this.#copy.messages.length);
      this.#copy.add(steps, messages);
      this.#copy.updateStatus(status);
    } catch (error) {
      this.#fail(error);
    }
    if (this.#state === "reading") this.#state = "running";
    this.#requestAdvance();
  }

  /** Continues a call from where earlier runs have left it. */
  #lookUp(call: Call): void {
    const stored = this.#copy.replay(call.step);
    if (stored?.order !== undefined) this.#setFinished(call, stored);
    else if (this.#copy.stepCount > MAX_STEPS) this.#failAtLimit(call, `${MAX_STEPS} steps`);
    else {
      call.step = { ...call.step, attempts: stored?.attempts, failures: stored?.failures, reason: stored?.reason };
      if (stored?.dueMs !== undefined) [call.state, call.dueMs] = ["waiting", stored.dueMs];
      this.#pending.delete(call); // An `await` might have added it, but steps start in the order of their calls.
      this.#pending.add(call);
    }
  }

  #setFinished(call: Call, step: Step): void {
    [call.state, call.step] = ["finished", step];
    this.#pending.delete(call);
    const index = this.#finished.findLastIndex((other) => (other.step.order as number) < (step.order as number));
    this.#finished.splice(index + 1, 0, call);
  }

  #handOver(call: Call): void {
    this.#requestAdvance();
    if (isUnused(call) || !this.#open.delete(call)) return;
    try {
      const ending = decodeOutcome(call.step, this.#copy.messages);
      this.#receivedCount++;
      if (call.step.hasFailed) this.#failureOrder = Math.max(this.#failureOrder, call.step.order as number);
      if ("error" in ending) call.outcome.reject(ending.error);
      else call.outcome.resolve(ending.value);
    } catch (error) {
      this.#fail(markUnrecoverable(error as Error));
    }
  }

  /** Ends a wait that is over, or starts new calls, or else ends the run. */
  #servePending(): void {
    const select = (isWanted: (call: Call) => boolean): Call[] => [...this.#pending].filter(isWanted);
    for (const call of select(hasLost)) this.#pending.delete(call);
    for (const call of select(({ state, step }) => state === "new" && step.type !== "step"))
      void this.#write(call, call.step, "waiting", call.work as When);
    const waits = select((call) => call.state === "waiting" && isAwaited(call));
    const ends = waits.flatMap((call) => {
      const end = this.#copy.findEnd(call.step, call.dueMs);
      return end === null ? [] : { ...end, call };
    });
    const [first] = ends.sort(compareEnds);
    if (first !== undefined) {
      const { call, message } = first;
      // A step that is being stored might still win a race against this wait.
      if (this.#writeCount === 0) void this.#write(call, { ...call.step, message }, "finished");
      return;
    }
    // A closing worker leaves the next steps to another worker.
    const [steps, { closing }] = [select(({ state }) => state === "new"), this.#host];
    if (!isAborted(closing)) for (const call of steps) void this.#run(call);
    if (this.#running.size > 0 && waits.length > 0) void this.#poll(waits);
    if (this.#running.size > 0 || this.#writeCount > 0 || this.#ending !== null) return;
    const [failed] = select(({ state }) => state === "failed");
    if (failed !== undefined) this.#end({ error: failed.error });
    else if (isAborted(closing) && steps.length > 0) this.#suspend([]);
    else if (waits.length > 0) this.#suspend(waits);
  }

  async #poll(waits: readonly Call[]): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    const dueMs = Math.min(...waits.map((call) => call.dueMs));
    const needsMessages = waits.some(({ step }) => step.type === "receive");
    await this.#host.journal.poll(dueMs, needsMessages).then(
      (status) => this.#copy.updateStatus(status),
      (error) => this.#fail(error),
    );
    this.#isPolling = false;
    this.#requestAdvance();
  }

  async #run(call: Call): Promise<void> {
    const { job, journal } = this.#host;
    if (this.#copy.resultBytes >= MAX_JOURNAL_BYTES)
      return this.#failAtLimit(call, `${MAX_JOURNAL_BYTES} bytes of results`);
    const attempt = (call.step.attempts ?? 0) + 1;
    const step = { ...call.step, attempts: attempt };
    const identity = JSON.stringify([job.queue, job.id, job.createdAt, keyOfStep(step)]);
    const idempotencyKey = sha256(encodeText(identity)).slice(0, 32);
    call.state = "busy";
    this.#pending.delete(call);
    this.#running.add(call);
    let next: Step;
    let state: "finished" | "failed" = "finished";
    try {
      const result = await (call.work as Work)((run) => {
        const around = journal.begin(step) ?? ((inner) => inner());
        return currentCall.run([this, call], () => around(() => run({ idempotencyKey, attempt })));
      });
      next = { ...step, value: encodeStepResult(step, result), failures: undefined };
    } catch (error) {
      // `job.attempt` is not enough, because other steps can finish, and so reset it.
      const failures = (step.failures ?? 0) + 1;
      const isFinal = isUnrecoverable(error) || Math.max(failures, job.attempt) >= job.maxAttempts;
      next = { ...step, reason: toStepReason(error), failures };
      if (isFinal) next = { ...next, value: encodeStepError(error), hasFailed: true };
      else [state, call.error] = ["failed", error];
    }
    this.#running.delete(call);
    if (this.#isOver || this.#state === "ended") this.#requestAdvance();
    else await this.#write(call, next, state);
  }

  /** Stores the next version of a call, which then enters a state. */
  async #write(call: Call, next: Step, state: "waiting" | "failed" | "finished", until?: When): Promise<void> {
    const step = state === "finished" ? this.#copy.finish(next) : next;
    // A step with a changing name would otherwise give a failing job new attempts in each run.
    const resetsAttempts = state === "finished" && this.#copy.hasCaughtUp;
    call.state = "busy";
    this.#pending.delete(call);
    this.#writeCount++;
    try {
      const { dueMs = NEVER, ...status } = await this.#host.journal.write({ step, until, resetsAttempts });
      this.#copy.updateStatus(status);
      [call.state, call.dueMs] = [state, dueMs];
      if (state === "finished") this.#setFinished(call, step);
      else this.#pending.add(call);
    } catch (error) {
      this.#fail(error);
    }
    this.#writeCount--;
    this.#requestAdvance();
  }

  #suspend(waits: readonly Call[]): void {
    const { journal, onEnd } = this.#host;
    this.#state = "suspended";
    const steps = waits.map(({ step }) => step);
    journal.suspend(steps, this.#copy.messages.length).then(
      () => onEnd({ value: undefined }),
      (error) => onEnd({ error }),
    );
  }

  /** Fails the attempt with an error that the function can't catch. */
  #fail(error: unknown): void {
    if (!this.#isOver) this.#ending = { error };
    this.#requestAdvance();
  }

  /** A function that has returned does not wait for the losers of its races, because it will not run again. */
  #endWhenStored(ending: Ending): void {
    const hasReturned = "value" in ending;
    for (const call of hasReturned ? this.#pending : [])
      if (call.state === "new" && call.step.type === "step" && !hasLost(call)) void this.#run(call);
    if (this.#writeCount > 0 || [...this.#running].some((call) => !hasReturned || !hasLost(call))) return;
    const forgotten = hasReturned ? [...this.#open].filter(isUnused) : [];
    const sleep = forgotten.find(({ step }) => step.type === "sleep")?.step.name;
    if (sleep !== undefined)
      this.#host.warn(
        "job-sleep-unused",
        `Job "${this.#host.job.id}" has skipped sleep "${sleep}". Put \`await\` before it.`,
      );
    const failed = forgotten.find(({ state, step }) => state === "failed" || step.hasFailed);
    if (failed === undefined) this.#end(this.#ending ?? ending);
    else if (failed.state === "failed") this.#end({ error: failed.error });
    else this.#end({ error: new UnrecoverableError(`Step "${failed.step.name}" has failed: ${failed.step.reason}`) });
  }

  /** Ends a run whose attempt is over, unless a step or the function itself is still cleaning up. */
  #stop(): void {
    const { signal } = this.#host.job;
    if (this.#running.size > 0 || (this.#ending === null && ![...this.#open].some(isAwaited))) return;
    this.#end(this.#ending ?? (signal.aborted ? { error: signal.reason } : { value: undefined }));
  }

  #end(ending: Ending): void {
    if (this.#state === "suspended" || this.#state === "ended") return;
    this.#state = "ended";
    this.#host.onEnd(ending);
  }

  #failAtLimit({ step }: Call, limit: string): void {
    const problem = `Job "${this.#host.job.id}" can't start ${step.type} "${step.name}"`;
    const text = `${problem}, because its journal has reached the limit of ${limit}. Let a new job continue the work.`;
    this.#fail(markUnrecoverable(new ConclaveError("TOO_LARGE", text)));
  }

  #warnOfLateWork(what: string): void {
    const problem = `The function of job "${this.#host.job.id}" ${what} after the job was suspended`;
    const remedy = "It has awaited something outside of a step. Move that into `job.step`.";
    this.#host.warn("job-went-on", `${problem}, so the job might never wake up. ${remedy}`);
  }
}

/** The earliest end comes first. Of several calls for one message, the function has probably given up the older ones. */
const compareEnds = (a: WaitEnd & { call: Call }, b: WaitEnd & { call: Call }): number =>
  a.atMs - b.atMs || (a.message ?? MAX_MESSAGES) - (b.message ?? MAX_MESSAGES) || b.call.round - a.call.round;

function toWait(owner: string, delayMs: number): When {
  if (typeof delayMs !== "number")
    throw invalidArgument(`The time of ${owner} must be milliseconds, or a date object.`);
  checkDuration(`The time of ${owner}`, delayMs);
  return { delayMs };
}
