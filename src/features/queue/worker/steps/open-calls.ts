/** The calls of one run whose promises have not settled. It runs and stores them when `replay.ts` says so. */

import { newContextVariable } from "../../../../base/async/async-context.ts";
import { type CountedPromise, countHandlers } from "../../../../base/async/handlers.ts";
import { emptyTree } from "../../../../base/collections/tree.ts";
import { describeThrown } from "../../../../base/stack.ts";
import { MAX_JOURNAL_BYTES, MAX_STEPS } from "../../bounds.ts";
import { keyOfStep, type Step, type StepName, timeOfDayOf } from "../../journal.ts";
import { hashOf, runAttempt, toFailedStep } from "./attempt.ts";
import type { RunRequest, StepRequest, WaitRequest } from "./calls.ts";
import type { DataVersions } from "./data-versions.ts";
import * as errors from "./errors.ts";
import type { StepsHost } from "./host.ts";
import type { PlannedSuspension, StepWrite } from "./journal-client.ts";
import type { JournalCopy } from "./journal-copy.ts";
import { encodeStepResult, type FailedEnding, toBug, toStepReason } from "./outcomes.ts";

/** A wait for a time of day beside a running step reads the leader's clock this often, because that clock can jump. */
const CLOCK_CHECK_MS = 15_000;

const NEVER = Number.POSITIVE_INFINITY;

/** A call of the function, or an undo. */
export interface StepCall {
  step: Step;
  /**
   * - `busy`: its function runs, or it is being stored.
   * - `ending`: its function has made a call that ends the attempt.
   * - `failed`: it needs another attempt.
   */
  state: "new" | "busy" | "ending" | "waiting" | "failed" | "finished";
  readonly request: StepRequest;
  /** The `dueMs` of a waiting call. */
  dueMs: number;
  /** The end of a wait for a time of day, by the leader's clock. `poll` adjusts `dueMs` to it. */
  timeOfDay?: number;
  /** The error of a call that has failed, and the misuse that the function of a busy call has committed. */
  error?: unknown;
  /** The signal that the function of the call has got. */
  signal?: AbortSignal;
  readonly outcome: PromiseWithResolvers<unknown> & { readonly promise: CountedPromise<unknown> };
}

/** The parts of `Replay` that its calls need. */
interface CallsOwner {
  readonly isOver: boolean;
  readonly data: Pick<DataVersions, "takeFirstMarks" | "takeChange">;
  stop(ending: FailedEnding): void;
  requestAdvance(): void;
}

const toStartedWait = ({ step, request }: StepCall): Step => ({
  ...step,
  messageOccurrence: (request as WaitRequest).messageOccurrence,
});

/** The call whose function is running. */
const currentCall = newContextVariable<readonly [OpenStepCalls, StepCall]>();

export class OpenStepCalls {
  count = 0;
  /** False until the function gets an outcome while another call is open. Until then, no call can have lost a race. */
  mayHaveRaced = false;
  /** The calls that have failed after the function had ended, so that it can't have awaited them. */
  readonly lateFailures: StepCall[] = [];
  /** The calls that have failed before that. */
  readonly failures: StepCall[] = [];
  hasStoredSteps: boolean;
  /** True if a write has shown that the job is cancelled. The run then only waits for its interruption. */
  isCancelled = false;
  /** Set while a write is in flight that might suspend the job, and once it has done that. */
  suspension: "sent" | "stored" | null = null;
  /** The calls that are new, waiting or failed. */
  readonly pending = new Set<StepCall>();
  /** The calls that `lookUp` has not seen yet. */
  readonly #added: StepCall[] = [];
  readonly #running = new Set<StepCall>();
  /** The finished calls, by `order`. */
  readonly #finished = emptyTree<number, StepCall>();
  /** The arguments of the replayed steps that have an undo, by `keyOfStep`. */
  readonly #undoable = new Map<string, RunRequest>();
  #writeCount = 0;
  #isPolling = false;
  /** True once a step has timed out. Its function might still run, and must not reach a later attempt. */
  #hasTimedOut = false;
  /** Resolves when no step runs or is being stored. */
  #idle: PromiseWithResolvers<void> | null = null;
  readonly #host: StepsHost;
  readonly #copy: JournalCopy;
  readonly #owner: CallsOwner;

  constructor(host: StepsHost, copy: JournalCopy, owner: CallsOwner) {
    this.#host = host;
    this.#copy = copy;
    this.#owner = owner;
    this.hasStoredSteps = host.hasSteps;
  }

  get isRunning(): boolean {
    return this.#running.size > 0;
  }

  get isWorking(): boolean {
    return this.isRunning || this.#writeCount > 0;
  }

  /** True once the job has started a call, in any run. */
  get hasStarted(): boolean {
    return this.hasStoredSteps || this.isWorking;
  }

  /** False if the calls can't go into a new attempt. Only a replay reads the new `dueMs` of a wait for a time of day. */
  get canContinue(): boolean {
    return (
      !this.#isPolling && !this.#hasTimedOut && this.pending.values().every((call) => call.timeOfDay === undefined)
    );
  }

  /** The call whose function has caused the current code to run. */
  get outer(): StepCall | undefined {
    const [calls, call] = currentCall.getStore() ?? [];
    return calls === this ? call : undefined;
  }

  select(state: StepCall["state"]): StepCall[] {
    return [...this.pending].filter((call) => call.state === state);
  }

  add(name: StepName, request: StepRequest): CountedPromise<unknown> {
    const step = { ...name, after: this.#copy.receivedOrder };
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    promise.catch(() => {}); // The function might await it only later.
    const outcome = { promise: countHandlers(promise), resolve, reject };
    this.count++;
    this.#added.push({ step, state: "new", request, dueMs: NEVER, outcome });
    this.#owner.requestAdvance();
    return outcome.promise;
  }

  /** Continues the added calls from where earlier runs have left them. */
  lookUp(): void {
    for (const call of this.#added.splice(0)) {
      const stored = this.#copy.replay(call.step);
      if (stored === undefined) {
        if (++this.#copy.stepCount > MAX_STEPS && !this.#host.isUndoing)
          this.#block(errors.journalIsFull(call.step, `${MAX_STEPS} steps`));
        this.#setState(call, "new");
        continue;
      }
      if (this.#copy.isMisplaced(call.step, stored)) this.#block(errors.isMisplaced(stored));
      const { order, attempts, failures, reason, hasUndo, isInDoubt, functionHash, messageOccurrence, dueMs } = stored;
      const isHeld = functionHash === undefined || functionHash === hashOf(call.request) ? stored.isHeld : undefined;
      if (hasUndo) this.#undoable.set(keyOfStep(stored), call.request as RunRequest);
      const step = { ...call.step, attempts, failures, reason, hasUndo, isInDoubt, isHeld, messageOccurrence };
      if (stored.isTimeOfDay) call.timeOfDay = timeOfDayOf(stored);
      if (order !== undefined) this.#setState(call, "finished", stored);
      else this.#setState(call, dueMs === undefined || isHeld ? "new" : "waiting", step, dueMs);
    }
  }

  /** Removes the call whose outcome is next. @param hasEnded is true if the function has already ended */
  takeFinished(hasEnded: boolean): StepCall | undefined {
    const call = this.#finished.get(this.#finished.minKey() as number);
    if (call === undefined) return undefined;
    this.#finished.delete(call.step.order as number);
    this.#copy.markReceived(call.step);
    const hasOthers = --this.count > 0;
    this.mayHaveRaced ||= hasOthers && !hasEnded;
    if (call.step.hasFailed) (hasEnded ? this.lateFailures : this.failures).push(call);
    return call;
  }

  /** Drops all calls. Returns the steps with an undo, the oldest first, each with the arguments of its call. */
  takeUndoable(): (readonly [Step, RunRequest])[] {
    for (const calls of [this.pending, this.#finished]) calls.clear();
    this.count = 0;
    return this.#copy.selectUndoable().map((step) => [step, this.#undoable.get(keyOfStep(step)) as RunRequest]);
  }

  /** Returns the suspension that would follow once the new waits are stored. Undefined if the run has more to do. */
  planSuspension(): PlannedSuspension | undefined {
    const calls = [...this.pending];
    const isWait = ({ request, step }: StepCall): boolean => "until" in request && !step.isHeld;
    if (this.isWorking || this.#copy.hasUnreadMessages || !calls.every(isWait)) return undefined;
    const waits = calls.map((call) => (call.state === "new" ? { ...call, step: toStartedWait(call) } : call));
    if (this.#copy.findEnds(waits).length > 0) return undefined;
    return { waits: waits.map(({ step }) => step), messageCount: this.#copy.messages.length };
  }

  start(call: StepCall, suspension?: PlannedSuspension): void {
    const { step, request } = call;
    if (step.type !== "undo") this.#writeMarks([...this.#copy.takeUnstored(), ...this.#owner.data.takeFirstMarks()]);
    if (step.isHeld) this.#block(errors.isHeld(step, step.reason));
    else if ("until" in request)
      void this.#write(call, "waiting", {
        step: toStartedWait(call),
        until: request.until,
        child: request.child,
        suspension,
      });
    else if (step.type === "step" && this.#copy.resultBytes >= MAX_JOURNAL_BYTES)
      this.#block(errors.journalIsFull(step, `${MAX_JOURNAL_BYTES} bytes of results`));
    else void this.#run(call, request);
  }

  /** Ends the waits that are over. Returns false if there is none. */
  endWaits(waits: readonly StepCall[]): boolean {
    const ends = this.#copy.findEnds(waits);
    // A step that is being stored might still win a race against these waits.
    for (const { wait, message } of this.#writeCount === 0 ? ends : []) {
      const { childEvent, reason } = this.#copy.messages[message ?? -1] ?? {};
      const failure = childEvent === "failed" && { hasFailed: true as const, reason: toStepReason(reason) };
      if (childEvent === "completed" && reason !== undefined) void this.#blockAt(wait, wait.step, reason);
      else void this.#write(wait, "finished", { step: { ...wait.step, message, ...failure } });
    }
    return ends.length > 0;
  }

  async poll(waits: readonly StepCall[]): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    const checkMs = this.#copy.elapsedMs + CLOCK_CHECK_MS;
    const dueMs = Math.min(
      ...waits.map((call) => (call.timeOfDay === undefined ? call.dueMs : Math.min(call.dueMs, checkMs))),
    );
    const needsMessages = waits.some(({ step }) => step.type !== "sleep");
    await this.#host.journal.poll(dueMs, needsMessages).then(
      (status) => {
        this.#copy.updateStatus(status);
        const { elapsedMs, loggedAt } = status;
        for (const call of waits)
          if (call.timeOfDay !== undefined && loggedAt !== undefined)
            call.dueMs = elapsedMs + call.timeOfDay - loggedAt;
      },
      (error) => this.#owner.stop({ error }),
    );
    this.#isPolling = false;
    this.#owner.requestAdvance();
  }

  /** Calls `send` once the running steps are stored. A step that makes this call is not stored. */
  afterRunningSteps(send: () => Promise<void>): Promise<void> {
    const { outer } = this;
    if (outer !== undefined && this.#running.has(outer)) outer.state = "ending";
    if (!this.#isIdle) this.#idle ??= Promise.withResolvers<void>();
    return this.#idle?.promise.then(send) ?? send();
  }

  notifyIfIdle(): void {
    if (this.#idle === null || !this.#isIdle) return;
    this.#idle.resolve();
    this.#idle = null;
  }

  get #isIdle(): boolean {
    return this.#writeCount === 0 && [...this.#running].every(({ state }) => state === "ending");
  }

  async #run(call: StepCall, request: RunRequest): Promise<void> {
    const hasUndo = request.undo === undefined ? call.step.hasUndo : true;
    const step = { ...call.step, attempts: (call.step.attempts ?? 0) + 1, hasUndo };
    this.#setState(call, "busy");
    this.#running.add(call);
    const traced = this.#host.journal.begin(step) ?? ((inner) => inner());
    // The cluster has to know of an undo before its step has any effect.
    const mayRun =
      !hasUndo || (await this.#write(call, "busy", { step: { ...step, isInDoubt: true }, isRunning: true }));
    const around = (run: () => unknown, signal: AbortSignal) => {
      call.signal = signal;
      return currentCall.run([this, call], () => traced(run));
    };
    const attempted = mayRun && !this.#owner.isOver ? await runAttempt(this.#host, step, request, around) : null;
    this.#running.delete(call);
    if (attempted === null || this.#owner.isOver) return this.#owner.requestAdvance();
    if (call.error !== undefined) return this.#blockAt(call, { ...step, functionHash: hashOf(request) }, call.error);
    if ("value" in attempted) return this.#storeResult(call, step, attempted.value);
    const failed = toFailedStep(this.#host, step, request, attempted);
    call.error = attempted.error;
    this.#hasTimedOut ||= attempted.hasTimedOut === true;
    await this.#write(call, failed.hasFailed ? "finished" : "failed", { step: failed });
  }

  async #storeResult(call: StepCall, step: Step, result: unknown): Promise<void> {
    try {
      const finished = { ...step, value: encodeStepResult(step, result), failures: undefined };
      await this.#write(call, "finished", { step: finished });
    } catch (error) {
      await this.#blockAt(call, step, error);
    }
  }

  /** Blocks the job because of a call that has done its work, and so must not run again by itself. */
  async #blockAt(call: StepCall, step: Step, cause: unknown): Promise<void> {
    const held = { ...step, isHeld: true, isInDoubt: step.hasUndo, reason: toStepReason(cause) } as const;
    this.#block(errors.isHeld(step, describeThrown(cause)));
    await this.#write(call, "new", { step: held });
  }

  /** Stores the next version of a call, which then enters a state. Returns false if that has failed. Never rejects. */
  async #write(call: StepCall, state: StepCall["state"], write: StepWrite): Promise<boolean> {
    if (state === "finished" && call.step.type !== "undo") this.#writeMarks(this.#owner.data.takeChange());
    const step = state === "finished" ? this.#copy.finish(write.step) : write.step;
    this.#setState(call, "busy");
    this.#writeCount++;
    if (write.suspension !== undefined) this.suspension = "sent";
    try {
      const written = await this.#host.journal.write({ ...write, step });
      this.#copy.updateStatus(written);
      this.hasStoredSteps = true;
      this.isCancelled ||= written.isCancelled;
      if (write.suspension !== undefined && written.isSuspended) this.suspension = "stored";
      const { dueMs, elapsedMs, loggedAt } = written;
      if (write.until?.at !== undefined && dueMs !== undefined && loggedAt !== undefined)
        call.timeOfDay = loggedAt + dueMs - elapsedMs;
      this.#setState(call, state, step, dueMs);
      return true;
    } catch (error) {
      if (step.value === undefined || this.#owner.isOver) this.#block(error);
      else await this.#blockAt(call, { ...write.step, value: undefined, hasFailed: undefined }, error);
      return false;
    } finally {
      if (write.suspension !== undefined && this.suspension === "sent") this.suspension = null;
      this.#writeCount--;
      this.#owner.requestAdvance();
    }
  }

  /** The journal stores them before the next call. */
  #writeMarks(marks: readonly Step[]): void {
    for (const step of marks)
      Promise.try(() => this.#host.journal.write({ step })).catch((error) => this.#block(error));
  }

  #setState(call: StepCall, state: StepCall["state"], step = call.step, dueMs = NEVER): void {
    call.state = state;
    call.step = step;
    call.dueMs = dueMs;
    if (state === "busy" || state === "finished") this.pending.delete(call);
    else this.pending.add(call);
    if (state === "finished") this.#finished.set(step.order as number, call);
  }

  #block(error: unknown): void {
    this.#owner.stop(toBug(error));
  }
}
