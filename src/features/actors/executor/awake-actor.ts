/**
 * An awake actor, which is an actor that is loaded into the process that runs it. It decides when each call starts,
 * and when the actor stops. Its `MethodRunner` runs the methods, and its `ActorStore` saves their changes.
 */

import { waitAtMost } from "../../../base/async/wait.ts";
import { ConclaveError, messageOf } from "../../../base/errors.ts";
import { warn } from "../../../base/warning.ts";
import type { TakenCall } from "../machine/state.ts";
import {
  type ActorCall,
  type ActorResponse,
  type AwakeActorStatus,
  chargedUserOf,
  failed,
  InvalidCall,
  idOf,
  MOVED,
  methodOf,
} from "../messages.ts";
import { ActorStore, type PendingResponse, type StoreOwner } from "./actor-store.ts";
import type { AcceptedCalls, CallSequencer } from "./call-sequencer.ts";
import { DeadlockDetector, type DetectorOwner } from "./deadlocks.ts";
import { type IdleActor, IdleTimer } from "./idle-timer.ts";
import { givenUpError, type MethodRun } from "./method-run.ts";
import { type DueTimer, MethodRunner, type MethodRunnerOptions, type RunnerOwner } from "./method-runner.ts";
import type { PresentUsers } from "./present-users.ts";
import { hasHooks, UserHooks } from "./user-hooks.ts";

export interface AwakeActorOptions extends MethodRunnerOptions, Pick<DetectorOwner, "sendProbe"> {
  readonly sequencer: CallSequencer;
  /** The users of all actors of this type. */
  readonly presentUsers: PresentUsers;
  /**
   * Called when the actor has stopped, because it was idle, has moved, or this process has lost it.
   *
   * @param isUncertain true if it has stopped because a save might or might not have taken effect
   */
  onStopped(isUncertain: boolean): void;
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
  readonly resolve: (response: ActorResponse) => void;
};

const MAX_WAITING = 10_000;
/** A move waits this long for a save of joins, so that the last process of a cluster does not wait for its lease to end. */
const MAX_SAVING_JOINS_MS = 2_000;

/**
 * The life of an awake actor. It moves only forward in this list, and can skip phases.
 *
 * - `active`: it runs every call.
 * - `moving`: another process is to run it. It stops as soon as no method runs and all changes are saved.
 * - `closing`: like `moving`, but this process closes. Once `lastRuns` have ended, even methods that interleave are left
 *   to the next process, because overlapping calls could otherwise keep the actor here forever.
 * - `stopped`: this object no longer acts for the actor.
 */
type Phase =
  | { readonly type: "active" }
  | { readonly type: "moving"; readonly stopped: Promise<void> }
  | { readonly type: "closing"; readonly stopped: Promise<void>; readonly lastRuns: readonly MethodRun[] }
  | { readonly type: "stopped" };

export class AwakeActor implements StoreOwner, RunnerOwner, IdleActor {
  readonly #options: AwakeActorOptions;
  readonly #store: ActorStore;
  readonly #runner: MethodRunner;
  /** Settles when the actor is loaded. */
  readonly loading: Promise<void>;
  readonly #idleTimer: IdleTimer;
  readonly #waiting: QueuedCall[] = [];
  #phase: Phase = { type: "active" };
  /** The loop that handles the waiting calls; null while no call waits or runs. */
  #working: Promise<void> | null = null;
  /**
   * Identifies this actor for `CallSequencer`. It is replaced when a save is rejected, so that later calls can't
   * continue the order of the calls that were dropped.
   */
  #identity = Symbol();
  /** Lets `#drain` continue when a stream or a method that interleaves has ended. */
  #resumeDrain: (() => void) | null = null;
  // These parts are created on first use, because most actors need none of them.
  #deadlocks: DeadlockDetector | null = null;
  #hooks: UserHooks | null = null;
  /** True if the actor moves, and stops within seconds, because only the save of its joins is left. */
  isSavingJoins = false;

  constructor(options: AwakeActorOptions) {
    this.#options = options;
    const { environment, definition } = options;
    // The parts get this object as their owner, because a closure for each of their callbacks would add 1 kB to an actor.
    this.#store = new ActorStore(options, this);
    this.#runner = new MethodRunner(options, this.#store, this);
    // A type that has lost its hooks in a deployment still has to delete its saved joins.
    this.loading = this.#store
      .load()
      .then((joins) => (joins.users.length > 0 ? this.#ensureHooks().restore(joins) : undefined));
    this.loading.catch(() => {}); // If loading fails, the waiting calls get the error.
    this.#idleTimer = new IdleTimer(environment.clock, definition.idleAfterMs, this);
    if (hasHooks(definition)) this.#ensureHooks();
  }

  #ensureHooks(): UserHooks {
    this.#hooks ??= new UserHooks(this.#options, () => this.#work());
    return this.#hooks;
  }

  getHooks(): UserHooks | null {
    return this.#hooks;
  }

  getUsers(): string[] {
    return this.#hooks?.users ?? this.#options.presentUsers.usersOf(this.#options.id);
  }

  owesLeave(user: string): boolean {
    return this.#options.definition.onLeave !== undefined && this.#hooks?.hasJoined(user) === true;
  }

  isFormer(user: string): boolean {
    return this.#hooks?.isFormer(user) === true;
  }

  /** Whether a call or a hook waits. */
  get #hasWaiting(): boolean {
    return this.#waiting.length > 0 || (this.#hooks?.hasDue === true && !this.isLost() && !this.#isMovingFor(false));
  }

  /** See `StreamsOwner`. A scheduled call counts as another caller, because it belongs to the actor. */
  hasOtherCallers(user: string | undefined): boolean {
    const isOfOthers = (queued: QueuedCall): boolean =>
      "call" in queued ? chargedUserOf(queued.call) !== user : queued.due.some(({ sent }) => sent?.causedBy !== user);
    return this.#waiting.some(isOfOthers) || this.#hooks?.hasDueExcept(user) === true;
  }

  /**
   * Whether this object may no longer act for the actor, because it has stopped or the lease under which this process
   * runs actors has ended.
   */
  isLost(): boolean {
    return this.#phase.type === "stopped" || this.#options.lease.aborted;
  }

  /** Whether a call waits or runs, a stream is open, or a save is in progress. */
  get #hasWork(): boolean {
    return this.#working !== null || this.#store.saving !== null || !this.#runner.isIdle;
  }

  isBusy(): boolean {
    return this.#store.phase === "loading" || this.#hasWork || this.#hooks?.isEmpty === false;
  }

  get status(): AwakeActorStatus {
    const { name } = this.#options;
    const running = this.#runner.running?.method ?? null;
    return { name, running, waiting: this.#waiting.length, ...this.#runner.history };
  }

  get deadlocks(): DeadlockDetector {
    this.#deadlocks ??= new DeadlockDetector({
      environment: this.#options.environment,
      sendProbe: this.#options.sendProbe,
      runs: this.#runner.runs,
      getRunning: () => this.#runner.running,
      reject: (call, error) => {
        const index = this.#waiting.findIndex((queued) => "call" in queued && queued.call === call);
        if (index >= 0) this.#waiting.splice(index, 1)[0]?.resolve(failed(error));
      },
    });
    return this.#deadlocks;
  }

  /** Runs a method. Never rejects. */
  async handle(call: ActorCall): Promise<ActorResponse> {
    const { definition, name, environment } = this.#options;
    if (this.isLost()) return MOVED;
    this.#idleTimer.restart();
    const deadlineMs = environment.clock.nowMs() + call.timeoutMs;
    // The call of a viewer always interleaves, so that it can neither change the actor nor make other calls wait.
    if (call.isViewer || definition.interleave?.includes(call.method) === true) {
      if (call.place !== null && !call.isViewer) return { type: "interleaves", method: methodOf(call) };
      if (this.#isMovingFor(true) && !this.isAwaiting(call.chain)) return MOVED;
      return this.#runner.interleave(call, deadlineMs, this.loading);
    }
    if (this.#waiting.length >= MAX_WAITING) {
      const remedy = "Retry later, or spread the work over more actors.";
      return failed(new ConclaveError("BUSY", `${MAX_WAITING} calls already wait for "${name}". ${remedy}`));
    }
    const accepted = this.#options.sequencer.accept(this.#identity, call);
    if (accepted === null) return MOVED;
    const mayDeadlock = call.chain.length > 0 && this.#working !== null;
    const response = new Promise<ActorResponse>((resolve) => {
      this.#waiting.push({ call, deadlineMs, accepted, resolve: accepted.track(call, resolve) });
      this.#work();
    });
    if (mayDeadlock) this.deadlocks.add(call, response);
    return response;
  }

  /**
   * Runs scheduled and one-way calls. Resolves with false if some of them might not have run, or might not be saved.
   */
  async handleDue(due: QueuedDue["due"]): Promise<boolean> {
    this.#idleTimer.restart();
    const identity = this.#identity;
    const response = await new Promise((resolve) => {
      this.#waiting.push({ due, resolve });
      this.#work();
    });
    // Waits for the save, so that this process does not fetch the finished calls from the cluster as due calls again.
    if (response === MOVED) await this.#store.saving;
    return response !== MOVED && !this.isLost() && identity === this.#identity;
  }

  /** Called when a user joins or leaves. */
  updateUser(user: string): void {
    if (this.#hooks !== null) this.#idleTimer.restart();
    this.#hooks?.update(user);
  }

  /**
   * Whether a running method of this actor waits, directly or through other actors, for the call that has this `chain`.
   */
  isAwaiting(chain: readonly string[]): boolean {
    return [...this.#runner.runs].some(({ call }) => chain.includes(idOf(call)));
  }

  /** Ends a call that waits or runs, because its caller no longer waits. */
  cancel(call: ActorCall): void {
    const isSame = ({ conversation, number }: ActorCall): boolean =>
      number === call.number && conversation === call.conversation;
    for (const run of this.#runner.runs) if (isSame(run.call)) run.cancel(call.timeoutMs <= 0);
    const index = this.#waiting.findIndex((queued) => "call" in queued && isSame(queued.call));
    if (index >= 0) this.#waiting.splice(index, 1)[0]?.resolve(failed(givenUpError(call)));
  }

  /** Aborts the running methods for `client.actors.abort`. Returns how many were aborted. */
  abort(): number {
    const abort = (run: MethodRun): boolean =>
      run.abort(new InvalidCall("ABORTED", `An operator has aborted ${run.call.name}.${run.call.method}.`));
    return [...this.#runner.runs].filter(abort).length;
  }

  /**
   * Stops the actor as soon as no method runs and all changes are saved, so that another process can run it. Until
   * then, the actor still handles the calls that do not delay the stop.
   *
   * @param isClosing true if this process closes, see `Phase`
   */
  drain(isClosing: boolean): Promise<void> {
    if (!this.#hasWork && this.#hooks === null) this.stop();
    const phase = this.#phase;
    if (phase.type === "stopped") return Promise.resolve();
    if (phase.type === "closing") return phase.stopped;
    const stopped = phase.type === "moving" ? phase.stopped : this.#drain();
    this.#phase = isClosing
      ? { type: "closing", stopped, lastRuns: [...this.#runner.runs] }
      : { type: "moving", stopped };
    if (isClosing) this.#runner.streams.limit(this.#options.environment.clock.nowMs());
    return stopped;
  }

  async #drain(): Promise<void> {
    while (this.#phase.type !== "stopped" && this.#hasWork) {
      await (this.#working ?? this.#store.saving ?? new Promise<void>((end) => (this.#resumeDrain = end)));
    }
    if (this.#hooks !== null) await this.#saveJoins(this.#hooks);
    this.stop();
  }

  onInterleavedEnd(): void {
    this.#resumeDrain?.();
  }

  /** Saves the joins, so that the next process continues with the same users. */
  async #saveJoins(hooks: UserHooks): Promise<void> {
    this.isSavingJoins = true;
    if (this.#store.phase === "rejected") this.#store.rollBack();
    const users = hooks.users.filter((user) => hooks.hasJoined(user));
    while (!this.isLost() && this.#store.saving === null) {
      const saving = this.#store.saveJoins(users);
      if (saving === null) return;
      await waitAtMost(this.#options.environment.clock, MAX_SAVING_JOINS_MS, saving);
    }
  }

  /**
   * Whether a new call is left to the next process that runs the actor, because running it here would delay the move.
   */
  #isMovingFor(interleaves: boolean): boolean {
    const phase = this.#phase;
    if (interleaves && phase.type === "closing") return !phase.lastRuns.some((run) => this.#runner.runs.has(run));
    return phase.type !== "active" && this.#runner.isIdle;
  }

  /**
   * Stops at once. Changes that are not saved yet are lost, unless their save is already in progress.
   *
   * @param isUncertain see `onStopped`
   */
  stop(isUncertain = false): void {
    if (this.#phase.type === "stopped") return;
    this.#phase = { type: "stopped" };
    this.#runner.stop();
    this.#idleTimer.cancel();
    this.#rejectWaiting();
    this.#store.stop();
    this.#hooks?.stop();
    this.#options.onStopped(isUncertain);
  }

  /**
   * After a rejected save, drops the waiting calls and aborts the running call, whose callers then send them again.
   * Methods that interleave continue, because they read only the saved state.
   */
  dropUnsaved(): void {
    this.#identity = Symbol();
    this.#rejectWaiting();
    const run = [...this.#runner.runs].find(({ call }) => call === this.#runner.running);
    run?.abort(new ConclaveError("LOST", `An earlier change of "${this.#options.name}" could not be saved.`));
  }

  #rejectWaiting(): void {
    for (const { resolve } of this.#waiting.splice(0)) resolve(MOVED);
  }

  /** Starts the loop that handles the waiting calls, unless it is already running. */
  #work(): void {
    this.#working ??= this.#handleWaiting().finally(() => {
      this.#working = null;
      if (this.#hasWaiting) this.#work();
    });
  }

  async #handleWaiting(): Promise<void> {
    try {
      await this.loading;
    } catch (error) {
      this.#runner.history.lastError = messageOf(error);
      if (this.#hooks?.hasDue === true && !this.isLost()) warnOfUnloaded(this.#options, error);
      // A later call tries again to load the state.
      const response = this.isLost() ? MOVED : failed(error, this.#options.name);
      for (const { resolve } of this.#waiting.splice(0)) resolve(response);
      this.stop();
      return;
    }
    for (let wasHook = false; this.#hasWaiting;) {
      if (this.#isMovingFor(false)) return this.#rejectWaiting();
      const next = this.#chooseNext(wasHook);
      const isCall = typeof next !== "string" && "call" in next;
      const delay = isCall
        ? (this.#waitForLeave(next.call) ?? this.#runner.waitToStart(next.call))
        : this.#options.turns.wait("due");
      if (delay !== null) {
        await delay;
        continue;
      }
      if (this.#store.phase === "rejected") this.#store.rollBack();
      wasHook = typeof next === "string";
      await (typeof next === "string" ? this.#runHook(next) : this.#runQueued(this.#waiting.shift() as QueuedCall));
      if (this.#store.isFull) await this.#store.saving;
    }
  }

  /**
   * Returns the next call, or the user whose hook runs next. Calls and hooks take turns, so that neither can starve the
   * other, but a user's own hook precedes that user's call.
   */
  #chooseNext(wasHook: boolean): QueuedCall | string {
    const [call] = this.#waiting;
    const user = call !== undefined && "call" in call ? call.call.user : null;
    if (user !== null && this.#hooks?.isDue(user) === true) return user;
    return (wasHook ? (call ?? this.#hooks?.firstDue) : (this.#hooks?.firstDue ?? call)) as QueuedCall | string;
  }

  /** Returns the save of a returning user's `onLeave`, which has to precede the user's `onJoin`, and so the call. */
  #waitForLeave({ user }: ActorCall): Promise<void> | null {
    return user !== null && this.#hooks?.isReturning(user) === true ? this.#store.saving : null;
  }

  #runQueued(next: QueuedCall): Promise<void> | void {
    const { resolve } = next;
    if ("due" in next) return this.#runDue(next, resolve);
    if (this.#options.environment.clock.nowMs() >= next.deadlineMs) return resolve(failed(givenUpError(next.call)));
    if (next.accepted.isBroken || !this.#runner.admit(next.call)) return resolve(MOVED);
    this.#deadlocks?.delete(next.call);
    return this.#runner.run(next.call, next.deadlineMs, null, resolve, next.accepted);
  }

  #runHook(user: string): Promise<void> | void {
    const hooks = this.#ensureHooks();
    const hook = hooks.begin(user);
    if (hook === null) return;
    return this.#runner.runHook(hook, user, (response) => hooks.end(user, response.type === "done"));
  }

  /**
   * Runs the first of a batch of scheduled and one-way calls, unless it was cancelled. The rest of the batch goes to
   * the end of the queue, so that the calls of clients get their turn.
   */
  async #runDue({ due: [first, ...due] }: QueuedDue, resolve: PendingResponse["resolve"]): Promise<void> {
    if (first === undefined) return resolve(MOVED);
    const { id, failures, sent, isDiscarded } = first;
    const find = (): DueTimer | undefined =>
      sent === null
        ? this.#store.timers.find((timer) => timer.id === id && timer.failures === failures)
        : { ...sent, id, failures, atMs: 0 };
    // A method seems to have cancelled the call. Waits until the cancellation is saved, because the call is still due
    // if the save fails.
    while (find() === undefined && this.#store.saving !== null) await this.#store.saving;
    if (this.#runner.isStale) return resolve(MOVED);
    const timer = find();
    const onSaved = due.length === 0 ? resolve : () => {};
    if (timer === undefined) onSaved(MOVED);
    else if (isDiscarded) this.#store.discard(timer, onSaved);
    else await this.#runner.runTimer(timer, onSaved);
    if (this.#store.phase === "rejected") resolve(MOVED);
    else if (due.length > 0) this.#waiting.push({ due, resolve });
  }
}

function warnOfUnloaded({ environment, definition, name }: AwakeActorOptions, error: unknown): void {
  const message = `The hooks of "${name}" can't run, because the actor can't be loaded: ${messageOf(error)}`;
  (environment.warn ?? warn)(`hooks-unloaded ${definition.name}`, message);
}
