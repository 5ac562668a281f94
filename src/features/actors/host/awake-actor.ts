/**
 * An awake actor, which is an actor that is loaded into the process that runs it. It handles its calls one after the
 * other. Its `ActorStore` saves their changes.
 */

import type { CallOptions } from "../../../client/options.ts";
import { sizeOf } from "../../../machine/size.ts";
import { decodeState } from "../../../platform/codec/value-codec.ts";
import { ConclaveError, invalidArgument, messageOf, shorten } from "../../../platform/errors.ts";
import type { Timer } from "../../../platform/runtime/environment.ts";
import { linkExpiringSignal } from "../../shared/expiring-signal.ts";
import type { Turns } from "../../shared/turns.ts";
import { isCrashError } from "../caller/open-call.ts";
import type { Actor, ActorClient } from "../definition.ts";
import { type ActorTimer, isSentCall, type TakenCall } from "../machine/state.ts";
import {
  type ActorAnswer,
  type ActorCall,
  type AwakeActorStatus,
  FROM_THIS_PROCESS,
  failed,
  InvalidCall,
  idOf,
  MOVED,
} from "../messages.ts";
import { ActorStore, type ActorStoreOptions, type PendingAnswer } from "./actor-store.ts";
import { ActorStreams } from "./actor-streams.ts";
import { CallContext } from "./call-context.ts";
import { callMethod, warnOfFailure } from "./call-method.ts";
import type { AcceptedCalls, CallOrder } from "./call-order.ts";
import { DeadlockDetector, type DetectorOwner } from "./deadlocks.ts";
import { givenUpError, MethodRun, type RunOwner } from "./method-run.ts";
import type { Revocations } from "./revocations.ts";
import type { Streams } from "./streams.ts";

export interface AwakeActorOptions extends ActorStoreOptions, Pick<DetectorOwner, "sendProbe"> {
  readonly id: string;
  readonly order: CallOrder;
  readonly streams: Streams;
  readonly turns: Turns;
  readonly revocations: Revocations;
  /** Returns the client through which a method of this actor calls another actor. */
  getActor<State, M>(definition: Actor<State, M>, id: string, options: CallOptions, from: MethodRun): ActorClient<M>;
  /** Called when the actor has stopped, because it was idle, has moved, or this process has lost it. */
  onStopped(): void;
}

interface QueuedDue {
  /** Scheduled and one-way calls, in their order. */
  readonly due: readonly TakenCall[];
}

interface QueuedMessage {
  readonly call: ActorCall;
  readonly deadlineMs: number;
  readonly accepted: AcceptedCalls;
}

type QueuedCall = (QueuedMessage | QueuedDue) & {
  readonly resolve: (answer: ActorAnswer) => void;
};

const MAX_WAITING = 10_000;
/** Limits `lastError`, because an error may quote large arguments, and a status lists the errors of many actors. */
const MAX_ERROR_LENGTH = 1_000;
const IDLE_AFTER_MS = 60_000;
const MIN_IDLE_CHECK_MS = 10;

export class AwakeActor {
  readonly #options: AwakeActorOptions;
  readonly #runOwner: RunOwner;
  /**
   * Identifies this actor for `CallOrder`. It is replaced when a save is rejected, so that later calls can't continue
   * the order of the calls that were dropped.
   */
  #identity = Symbol();
  /** All running methods: at most one ordinary method, and any number of methods that interleave. */
  readonly #runs = new Set<MethodRun>();
  /** Created when a method uses its signal. */
  #controller: AbortController | null = null;
  #signal: AbortSignal | null = null;
  #hasStopped = false;
  /** Resolves when the actor has stopped after its final call. Null until `drain` is called. */
  #drained: Promise<void> | null = null;
  /** The methods that were running when this process began to close; null before that. */
  #lastRuns: readonly MethodRun[] | null = null;
  #onInterleavedEnd: (() => void) | null = null;
  readonly #waiting: QueuedCall[] = [];
  readonly #store: ActorStore;
  #working: Promise<void> | null = null;
  #running: ActorCall | null = null;
  readonly #loading: Promise<void>;
  /** Keeps the actor awake while it is above 0. Loading the state counts 1, and so does each call that interleaves. */
  #busy = 1;
  #idleTimer: Timer | null = null;
  #usedMs: number;
  #calls = 0;
  #lastError: string | null = null;
  #createdStreams: ActorStreams | null = null;
  #deadlocks: DeadlockDetector | null = null;

  constructor(options: AwakeActorOptions) {
    this.#options = options;
    const { environment, definition } = options;
    this.#runOwner = { clock: environment.clock, definition, getLostSignal: () => this.#getSignal() };
    this.#usedMs = options.environment.clock.nowMs();
    const onRejected = (): void => this.#dropUnsaved();
    this.#store = new ActorStore(options, { isLost: () => this.#isLost, stop: () => this.stop(), onRejected });
    this.#loading = this.#store.load();
    const ended = (): void => void this.#busy--;
    this.#loading.then(ended, ended); // If loading fails, the waiting calls get the error.
    this.#checkIdle();
  }

  /**
   * Whether this object may no longer act for the actor, because it has stopped or the lease under which this process
   * runs actors has ended.
   */
  get #isLost(): boolean {
    return this.#hasStopped || this.#options.lease.aborted;
  }

  /** Whether the changes of the running method can no longer be saved. */
  get #isStale(): boolean {
    return this.#isLost || this.#store.isRejected;
  }

  get #hasStreams(): boolean {
    return this.#createdStreams !== null && this.#createdStreams.open.size > 0;
  }

  get #streams(): ActorStreams {
    const { streams, broadcast } = this.#options;
    const [isLost, onClose] = [() => this.#isLost, () => this.#onInterleavedEnd?.()];
    this.#createdStreams ??= new ActorStreams({ streams, store: this.#store, broadcast, isLost, onClose });
    return this.#createdStreams;
  }

  get status(): AwakeActorStatus {
    const { name } = this.#options;
    const running = this.#running?.method ?? null;
    return { name, running, waiting: this.#waiting.length, calls: this.#calls, lastError: this.#lastError };
  }

  /** Created on first use, because most actors never keep a call from another actor waiting. */
  get deadlocks(): DeadlockDetector {
    this.#deadlocks ??= new DeadlockDetector({
      environment: this.#options.environment,
      sendProbe: this.#options.sendProbe,
      runs: this.#runs,
      getRunning: () => this.#running,
      reject: (call, error) => {
        const index = this.#waiting.findIndex((queued) => "call" in queued && queued.call === call);
        if (index >= 0) this.#waiting.splice(index, 1)[0]?.resolve(failed(error));
      },
    });
    return this.#deadlocks;
  }

  /** Runs a method. Never rejects. */
  async handle(call: ActorCall): Promise<ActorAnswer> {
    const { definition, name, environment } = this.#options;
    if (this.#isLost) return MOVED;
    this.#usedMs = environment.clock.nowMs();
    if (definition.interleave?.includes(call.method) === true) {
      if (call.place !== null) return { type: "interleaves" };
      return this.#isMovingFor(true) && !this.isAwaiting(call.chain) ? MOVED : this.#interleave(call);
    }
    if (this.#waiting.length >= MAX_WAITING) {
      const remedy = "Retry later, or spread the work over more actors.";
      return failed(new ConclaveError("BUSY", `${MAX_WAITING} calls already wait for "${name}". ${remedy}`));
    }
    const accepted = this.#options.order.accept(this.#identity, call);
    if (accepted === null) return MOVED;
    const mayDeadlock = call.chain.length > 0 && this.#working !== null;
    const answer = new Promise<ActorAnswer>((resolve) => {
      const deadlineMs = this.#usedMs + call.timeoutMs;
      this.#waiting.push({ call, deadlineMs, accepted, resolve: accepted.watch(call, resolve) });
      this.#work();
    });
    if (mayDeadlock) this.deadlocks.add(call, answer);
    return answer;
  }

  /**
   * Runs scheduled and one-way calls. Resolves with false if some of them might not have run, or might not be saved.
   */
  async handleDue(due: QueuedDue["due"]): Promise<boolean> {
    this.#usedMs = this.#options.environment.clock.nowMs();
    const identity = this.#identity;
    const answer = await new Promise((resolve) => {
      this.#waiting.push({ due, resolve });
      this.#work();
    });
    // Waits for the save, so that this process does not fetch the finished calls from the cluster as due calls again.
    if (answer === MOVED) await this.#store.saving;
    return answer !== MOVED && !this.#isLost && identity === this.#identity;
  }

  /**
   * Whether a running method of this actor waits, directly or through other actors, for the call that has this `chain`.
   */
  isAwaiting(chain: readonly string[]): boolean {
    return [...this.#runs].some(({ call }) => chain.includes(idOf(call)));
  }

  /** Ends a call that waits or runs, because its caller no longer waits. */
  cancel(call: ActorCall): void {
    const isSame = ({ lane, number }: ActorCall): boolean => number === call.number && lane === call.lane;
    for (const run of this.#runs) if (isSame(run.call)) run.cancel(call.timeoutMs <= 0);
    const index = this.#waiting.findIndex((queued) => "call" in queued && isSame(queued.call));
    if (index >= 0) this.#waiting.splice(index, 1)[0]?.resolve(failed(givenUpError(call)));
  }

  /** Aborts the running methods for `client.actors.abort`. Returns how many were aborted. */
  abort(): number {
    const abort = (run: MethodRun): boolean =>
      run.abort(new InvalidCall("ABORTED", `An operator has aborted ${run.call.name}.${run.call.method}.`));
    return [...this.#runs].filter(abort).length;
  }

  /**
   * Stops the actor as soon as no method runs and all changes are saved, so that another process can run it. Until
   * then, the actor still answers the calls that do not delay the stop.
   *
   * @param isClosing true if the process is closing. New calls of methods that interleave are then refused once the
   * methods that run now have ended. Otherwise overlapping calls could keep the actor here forever
   */
  drain(isClosing: boolean): Promise<void> {
    if (isClosing) this.#lastRuns ??= [...this.#runs];
    const { clock } = this.#options.environment;
    if (isClosing && (this.#runs.size > 0 || this.#hasStreams)) this.#streams.limit(clock.nowMs());
    this.#drained ??= this.#drain();
    return this.#drained;
  }

  async #drain(): Promise<void> {
    while (
      !this.#hasStopped &&
      (this.#working !== null || this.#store.saving !== null || this.#runs.size > 0 || this.#hasStreams)
    ) {
      await (this.#working ?? this.#store.saving ?? new Promise<void>((end) => (this.#onInterleavedEnd = end)));
    }
    this.stop();
  }

  /**
   * Whether a new call is left to the next process that runs the actor, because running it here would delay the move.
   */
  #isMovingFor(interleaves: boolean): boolean {
    if (interleaves && this.#lastRuns !== null) return !this.#lastRuns.some((run) => this.#runs.has(run));
    return this.#drained !== null && this.#runs.size === 0 && !this.#hasStreams;
  }

  /** Stops at once. Changes that are not saved yet are lost, unless their save is already in progress. */
  stop(): void {
    if (this.#hasStopped) return;
    this.#hasStopped = true;
    this.#controller?.abort(this.#lostError());
    for (const run of this.#runs) run.abort(this.#lostError());
    this.#idleTimer?.cancel();
    this.#rejectWaiting();
    this.#store.stop();
    this.#options.onStopped();
  }

  /**
   * After a rejected save, drops the waiting calls and aborts the running call, whose callers then send them again.
   * Methods that interleave continue, because they read only the saved state.
   */
  #dropUnsaved(): void {
    this.#identity = Symbol();
    this.#rejectWaiting();
    const run = [...this.#runs].find(({ call }) => call === this.#running);
    run?.abort(new ConclaveError("LOST", `An earlier change of "${this.#options.name}" could not be saved.`));
  }

  #lostError(): ConclaveError {
    return new ConclaveError("LOST", `Another process can run "${this.#options.name}" now.`);
  }

  #getSignal(): AbortSignal {
    this.#controller ??= new AbortController();
    this.#signal ??= linkExpiringSignal(this.#options.lease, this.#controller.signal);
    if (this.#hasStopped) this.#controller.abort(this.#lostError());
    return this.#signal;
  }

  #rejectWaiting(): void {
    for (const { resolve } of this.#waiting.splice(0)) resolve(MOVED);
  }

  /** Starts the loop that handles the waiting calls, unless it is already running. */
  #work(): void {
    this.#working ??= this.#handleWaiting().finally(() => {
      this.#working = null;
      if (this.#waiting.length > 0) this.#work();
    });
  }

  async #handleWaiting(): Promise<void> {
    const { clock } = this.#options.environment;
    try {
      await this.#loading;
    } catch (error) {
      this.#lastError = messageOf(error);
      // A later call tries again to load the state.
      const answer = this.#isLost ? MOVED : failed(error, this.#options.name);
      for (const { resolve } of this.#waiting.splice(0)) resolve(answer);
      this.stop();
      return;
    }
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      if (this.#isMovingFor(false)) return this.#rejectWaiting();
      const delay = "due" in next ? this.#options.turns.wait("due") : this.#waitToStart(next.call);
      if (delay !== null) {
        await delay;
        continue;
      }
      if (this.#store.isRejected) this.#store.rollBack();
      this.#waiting.shift();
      const { resolve } = next;
      if ("due" in next) await this.#runDue(next, resolve);
      else if (clock.nowMs() >= next.deadlineMs) resolve(failed(givenUpError(next.call)));
      else if (next.accepted.isBroken || !this.#admit(next.call)) resolve(MOVED);
      else await this.#run(next.call, next.deadlineMs, null, resolve, next.accepted);
      if (this.#store.isFull) await this.#store.saving;
    }
  }

  /**
   * Returns null if a call can start now. Otherwise returns a promise, after which this function has to be called
   * again.
   */
  #waitToStart(call: ActorCall): Promise<void> | null {
    return this.#options.revocations.wait(call) ?? this.#options.turns.wait("call");
  }

  /**
   * Returns whether a call may run. It must not run if its caller's secret is revoked, or if its caller is a user who
   * has reached a limit while the call waited. The time to encode the state counts toward that user's rate.
   */
  #admit(call: ActorCall): boolean {
    if (!this.#options.revocations.check(call) || call.usage?.canStart === false) return false;
    call.usage?.addBytes(this.#store.byteLength);
    return true;
  }

  async #run(
    call: ActorCall,
    deadlineMs: number,
    timer: ActorTimer | null,
    resolve: (answer: ActorAnswer) => void,
    accepted?: AcceptedCalls,
  ): Promise<void> {
    const sent = timer === null ? call : null;
    this.#calls++;
    this.#running = call;
    this.#deadlocks?.delete(call);
    const from = new MethodRun(this.#runOwner, call, deadlineMs, sent?.sinceMs ?? null);
    this.#runs.add(from);
    let answer: ActorAnswer;
    let broadcasts: PendingAnswer["broadcasts"] = [];
    try {
      const timers = this.#store.timers.filter((other) => other !== timer);
      const context = this.#contextOf(call, from, this.#store.takeState(), timers);
      const produce =
        sent && ((items: AsyncIterable<unknown>) => this.#streams.produce(items, { from, context, resolve }, accepted));
      const outcome = await callMethod(this.#options, from, context, produce);
      if (this.#isStale) return (from.stream?.end ?? resolve)(MOVED);
      // A scheduled or one-way call is always saved, because the save deletes it. A call from a user with an access
      // token is saved if its method has called other actors. Otherwise the user could repeat it, and only some of the
      // method's calls would take effect again.
      const mustSave = timer !== null || (call.user !== null && from.hasCalled && from.stream === null);
      answer = {
        type: "done",
        result: outcome.result,
        isSaved: this.#store.commit(outcome, mustSave, call),
      };
      broadcasts = outcome.effects.broadcasts;
    } catch (error) {
      if (this.#isStale) return (from.stream?.end ?? resolve)(MOVED);
      const text = shorten(`${call.method}: ${messageOf(error)}`, MAX_ERROR_LENGTH);
      if (from.stream?.hasLeft !== true) this.#lastError = text;
      if (timer !== null && !isSentCall(timer.id)) this.#store.repeatLater(timer);
      if (timer !== null) warnOfFailure(this.#options, call, error);
      // A call that this method makes to another actor seems to crash processes. Each repetition would crash more of
      // them.
      if (timer !== null && timer.failures > 0 && isCrashError(error)) this.#store.setAside(timer);
      answer = failed(error, `${this.#options.name}.${call.method}`);
    } finally {
      this.#running = null;
      this.#runs.delete(from);
    }
    if (timer !== null && isSentCall(timer.id)) this.#store.addReceipt(timer, answer.type === "failed");
    const { stream } = from;
    const ended = { call: stream === null ? sent : null, answer, broadcasts, resolve: stream?.end ?? resolve };
    this.#store.answer(ended, accepted);
  }

  #contextOf({ caller }: ActorCall, from: MethodRun, state: object, timers: readonly ActorTimer[] | null): CallContext {
    const { id, token, definition, environment, getActor } = this.#options;
    return new CallContext({
      id,
      caller,
      token,
      now: environment.clock.timeMs(),
      state,
      timers,
      methods: definition.methods,
      run: from,
      createId: () => environment.random.id(),
      getActor: (other, otherId, options) => getActor(other, otherId, options, from),
    });
  }

  /** Runs a method that interleaves: it starts without waiting for other calls, and can't change the state. */
  #interleave(call: ActorCall): Promise<ActorAnswer> {
    const from = new MethodRun(this.#runOwner, call, this.#usedMs + call.timeoutMs, call.sinceMs);
    return new Promise((resolve) => {
      void this.#runBeside(from, resolve).then((answer) => (from.stream?.end ?? resolve)(answer));
    });
  }

  async #runBeside(from: MethodRun, resolve: (answer: ActorAnswer) => void): Promise<ActorAnswer> {
    const { call } = from;
    this.#runs.add(from);
    this.#busy++;
    try {
      await this.#loading;
      for (let delay = this.#waitToStart(call); delay !== null; delay = this.#waitToStart(call)) await delay;
      if (!this.#admit(call)) return MOVED;
      const saved = this.#store.savedBytes;
      const context = this.#contextOf(call, from, decodeState(saved) as object, null);
      call.usage?.addMemory(sizeOf(context.state));
      const produce = (items: AsyncIterable<unknown>) => this.#streams.produceBeside(items, { from, context, resolve });
      const { result, state, effects } = await callMethod(this.#options, from, context, produce);
      if (this.#isLost) return MOVED;
      if (!this.#store.isEqual(state, saved)) {
        const why = "it interleaves, so it can't change the state. Call another method for that";
        throw invalidArgument(`${this.#options.name}.${call.method}: ${why}.`);
      }
      for (const message of effects.broadcasts) this.#options.broadcast(message);
      return { type: "done", result, isSaved: false };
    } catch (error) {
      if (this.#isLost) return MOVED;
      if (!this.#store.hasLoaded) this.stop();
      return failed(error, `${this.#options.name}.${call.method}`);
    } finally {
      this.#busy--;
      this.#runs.delete(from);
      this.#onInterleavedEnd?.();
    }
  }

  /**
   * Runs the first of a batch of scheduled and one-way calls, unless it was cancelled. The rest of the batch goes to
   * the end of the queue, so that the calls of clients get their turn.
   */
  async #runDue({ due: [first, ...due] }: QueuedDue, resolve: PendingAnswer["resolve"]): Promise<void> {
    if (first === undefined) return resolve(MOVED);
    const { id, failures, sent, isDiscarded } = first;
    const find = (): ActorTimer | undefined =>
      sent === null
        ? this.#store.timers.find((timer) => timer.id === id && timer.failures === failures)
        : { ...sent, id, failures, atMs: 0 };
    // A method seems to have cancelled the call. Waits until the cancellation is saved, because the call is still due
    // if the save fails.
    while (find() === undefined && this.#store.saving !== null) await this.#store.saving;
    if (this.#isStale) return resolve(MOVED);
    const timer = find();
    const onSaved = due.length === 0 ? resolve : () => {};
    if (timer === undefined) onSaved(MOVED);
    else if (isDiscarded) this.#store.discard(timer, onSaved);
    else await this.#runTimer(timer, onSaved);
    if (this.#store.isRejected) resolve(MOVED);
    else if (due.length > 0) this.#waiting.push({ due, resolve });
  }

  async #runTimer(timer: ActorTimer, resolve: (answer: ActorAnswer) => void): Promise<void> {
    const { id, method, args, failures } = timer;
    const { name, token, definition } = this.#options;
    // Counts as a second attempt, because the call might have run before in a process that has crashed.
    const attempt = { lane: id, number: 0, attempt: 2, sinceMs: 0, timer: { name, id, failures } };
    const call = {
      ...attempt,
      method,
      args,
      timeoutMs: 0,
      chain: [],
      traceparent: null,
      caller: null,
      ...FROM_THIS_PROCESS,
    };
    const deadlineMs = Number.POSITIVE_INFINITY;
    await this.#run(
      { ...call, kind: "call", place: null, name, version: definition.version ?? 1, token },
      deadlineMs,
      timer,
      resolve,
    );
  }

  /** Stops the actor if it has had no calls for `idleAfterMs`. Otherwise sets a timer to check again. */
  #checkIdle(): void {
    const { clock } = this.#options.environment;
    const { idleAfterMs = IDLE_AFTER_MS } = this.#options.definition;
    const leftMs = this.#usedMs + idleAfterMs - clock.nowMs();
    const isBusy = this.#busy > 0 || this.#hasStreams || this.#working !== null || this.#store.saving !== null;
    if (leftMs <= 0 && !isBusy) {
      this.stop();
      return;
    }
    const delayMs = Math.max(leftMs > 0 ? leftMs : idleAfterMs, MIN_IDLE_CHECK_MS);
    this.#idleTimer = clock.setTimer(delayMs, () => this.#checkIdle());
  }
}
