/**
 * An actor in the memory of the process that runs it. It handles its calls one after the other, and saves their changes.
 *
 * While a save is in progress, the next calls already run, and their changes are saved together. No caller gets an answer, and no
 * subscriber a message, before everything that it depends on is saved.
 */

import type { ClientOf } from "../../client/machine-client.ts";
import type { CallOptions } from "../../client/options.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { decodeState } from "../../platform/codec/value-codec.ts";
import { ConclaveError, checkSize, hasCode, invalidArgument, messageOf, shorten } from "../../platform/errors.ts";
import { ANSWER_BYTES_MAX } from "../../platform/limits.ts";
import { Backoff, isRetryable, retryUntilAvailable } from "../../platform/retry.ts";
import { keepBuiltIns, noteArguments, restoreBuiltIns } from "../../platform/runtime/built-ins.ts";
import type { ClientEnvironment, Timer } from "../../platform/runtime/environment.ts";
import { type TraceContexts, tracing } from "../../platform/runtime/tracing.ts";
import { HANDLED_BYTES_PER_MS } from "../../platform/security/shares.ts";
import { linkExpiringSignal } from "../shared/expiring-signal.ts";
import { translateRejection } from "../shared/rejections.ts";
import { CallContext, type CallEffects, encode } from "./call-context.ts";
import { CallingMethod } from "./calling-method.ts";
import { checkCall } from "./check-call.ts";
import type { Actor, ActorClient, AnyActor } from "./definition.ts";
import type { actors } from "./machine.ts";
import { type ActorAnswer, type ActorCall, type AwakeActorStatus, attemptOf, failed, idOf, MOVED } from "./messages.ts";
import type { ActorTimer, DueCall } from "./state.ts";

export interface AwakeActorOptions {
  readonly environment: ClientEnvironment;
  readonly definition: AnyActor;
  /** The type and the id, as in `room/lobby`. */
  readonly name: string;
  readonly id: string;
  /** The fencing token of its slot. */
  readonly token: number;
  /** Aborted before another process can run the actor. */
  readonly lease: AbortSignal;
  machine(): ClientOf<typeof actors>;
  /** Sends an encoded message to the subscribers. */
  broadcast(message: Uint8Array): void;
  /** Returns another actor for a method of this one. */
  getActor<State, M>(
    definition: Actor<State, M>,
    id: string,
    options: CallOptions,
    from: CallingMethod,
  ): ActorClient<M>;
  /** The actor has stopped: it was idle, or is lost. */
  onStopped(): void;
}

type QueuedCall = ({ readonly call: ActorCall; readonly deadlineMs: number } | { readonly due: DueCall }) & {
  readonly resolve: (answer: ActorAnswer) => void;
};

/** A call that has ended, and waits until everything before it is saved. */
interface PendingAnswer {
  /** Null for a timer. */
  readonly call: ActorCall | null;
  readonly answer: ActorAnswer;
  readonly broadcasts: readonly Uint8Array[];
  readonly resolve: (answer: ActorAnswer) => void;
}

/** The largest encoded state. */
export const STATE_BYTES_MAX = 1024 * 1024;
/** The largest encoded result of a call that changes the state. */
const RESULT_BYTES_MAX = 256 * 1024;
/** While more bytes of results wait for a save, the actor handles no other calls. */
const UNSAVED_BYTES_MAX = 256 * 1024;
const WAITING_MAX = 10_000;
/** The text of an error may quote the arguments. A status has those of many actors. */
const ERROR_LENGTH_MAX = 1_000;
const IDLE_AFTER_MS = 60_000;
const IDLE_CHECK_MS_MIN = 10;
/** A scheduled call that fails is repeated after 1 s. The delay doubles each time, up to an hour. */
export const repeatDelayMs = (failures: number): number => Math.min(1_000 * 2 ** failures, 3_600_000);

export class AwakeActor {
  readonly #options: AwakeActorOptions;
  /** Created when a method uses its signal. */
  #controller: AbortController | null = null;
  #signal: AbortSignal | null = null;
  #hasStopped = false;
  readonly #waiting: QueuedCall[] = [];
  /** The result of the last call, saved or not. */
  #state: object = {};
  #bytes: Uint8Array = new Uint8Array();
  #timers: readonly ActorTimer[] = [];
  #revision = 0;
  /** The state as it was saved last, for methods that interleave. */
  #savedBytes: Uint8Array = new Uint8Array();
  #hasChanged = false;
  /** The account of the calls that are not saved yet. Each save has one, so that it fails only for its own share. */
  #account: string | null = null;
  #isDestroyed = false;
  #pendingAnswers: PendingAnswer[] = [];
  #unsavedBytes = 0;
  #saving: Promise<void> | null = null;
  #working: Promise<void> | null = null;
  #running: ActorCall | null = null;
  readonly #loading: Promise<void>;
  #hasLoaded = false;
  /** 1 while it loads, and 1 for each call that interleaves. */
  #busy = 1;
  #idleTimer: Timer | null = null;
  #usedMs: number;
  #calls = 0;
  #lastError: string | null = null;

  constructor(options: AwakeActorOptions) {
    this.#options = options;
    this.#usedMs = options.environment.clock.nowMs();
    this.#loading = this.#load();
    const ended = (): void => void this.#busy--;
    this.#loading.then(ended, ended); // The calls report an error.
    this.#checkIdle();
  }

  /** Another process can run the actor, or this one runs it again. */
  get #isLost(): boolean {
    return this.#hasStopped || this.#options.lease.aborted;
  }

  get status(): AwakeActorStatus {
    const { name } = this.#options;
    const running = this.#running?.method ?? null;
    return { name, running, waiting: this.#waiting.length, calls: this.#calls, lastError: this.#lastError };
  }

  /** Runs a method. Never rejects. */
  async handle(call: ActorCall): Promise<ActorAnswer> {
    const { definition, name, environment } = this.#options;
    if (this.#isLost) return MOVED;
    const isMissing = !Object.hasOwn(definition.methods, call.method);
    if (isMissing && call.version > (definition.version ?? 1)) return MOVED; // A process with the new version takes over soon.
    this.#usedMs = environment.clock.nowMs();
    if (definition.interleave?.includes(call.method) === true) return this.#interleave(call);
    if (this.#running !== null && this.isAwaiting(call.chain)) {
      const cycle = `${name}.${this.#running.method} has led to a call of ${name}.${call.method}, which would wait for it`;
      return failed(
        new ConclaveError("CALL_CYCLE", `${cycle}. Let the method interleave, or do not wait for the call.`),
      );
    }
    if (this.#waiting.length >= WAITING_MAX) {
      return failed(new ConclaveError("BUSY", `${WAITING_MAX} calls already wait for "${name}".`));
    }
    return new Promise((resolve) => {
      this.#waiting.push({ call, deadlineMs: this.#usedMs + call.timeoutMs, resolve });
      this.#work();
    });
  }

  /** Runs a scheduled call. Resolves with false if the actor has stopped, and its outcome may not be saved. */
  async handleDue(due: DueCall): Promise<boolean> {
    this.#usedMs = this.#options.environment.clock.nowMs();
    await new Promise((resolve) => {
      this.#waiting.push({ due, resolve });
      this.#work();
    });
    return !this.#isLost;
  }

  /** Whether the method that runs waits for a call with this chain. */
  isAwaiting(chain: readonly string[]): boolean {
    return this.#running !== null && chain.includes(idOf(this.#running));
  }

  /** Ends the present call, and no others, and saves its changes. Afterwards another process can run the actor. */
  async drain(): Promise<void> {
    this.#rejectWaiting();
    while (this.#working !== null || this.#saving !== null) await (this.#working ?? this.#saving);
    this.stop();
  }

  /** Stops at once. The changes of calls without an answer are lost, unless their save is in progress. */
  stop(): void {
    if (this.#hasStopped) return;
    this.#hasStopped = true;
    this.#controller?.abort(this.#lostError());
    this.#idleTimer?.cancel();
    this.#rejectWaiting();
    for (const { resolve } of this.#pendingAnswers.splice(0)) resolve(MOVED);
    this.#options.onStopped();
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

  async #load(): Promise<void> {
    const { definition, name, environment, machine, lease: signal } = this.#options;
    const { version = 1, upgrade } = definition;
    const { actor, revision } = await retryUntilAvailable(
      environment,
      () => machine().load({ name }, { signal }),
      signal,
    );
    this.#revision = revision;
    if (actor === null) this.#state = definition.state();
    else if (actor.version === version) this.#state = decodeState(actor.state) as object;
    else if (actor.version < version && upgrade !== undefined) {
      this.#state = keepBuiltIns(() => upgrade(decodeState(actor.state) as never, actor.version));
    } else {
      const versions = `has saved its state with version ${actor.version}, and this process has version ${version}`;
      throw new ConclaveError("MACHINE_MISSING", `"${name}" ${versions} without a matching \`upgrade\`.`);
    }
    this.#bytes = this.#encodeState(this.#state);
    this.#state = decodeState(this.#bytes) as object; // The program may use the same object for several actors.
    this.#savedBytes = this.#bytes;
    this.#timers = actor?.timers ?? [];
    this.#hasLoaded = true;
  }

  /** Handles the waiting calls, unless that is in progress. */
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
      const account = "call" in next ? next.call.account : null;
      if (account !== this.#account && this.#saving !== null) {
        await this.#saving;
        continue;
      }
      this.#account = account;
      this.#waiting.shift();
      const { resolve } = next;
      if ("due" in next) await this.#runDue(next.due, resolve);
      else if (clock.nowMs() >= next.deadlineMs || !this.#payFor(next.call)) resolve(MOVED);
      else await this.#run(next.call, next.deadlineMs, null, resolve);
      if (this.#unsavedBytes > UNSAVED_BYTES_MAX) await this.#saving;
    }
  }

  /** Charges the account of a call for encoding the state. Returns false if it has used up its share of the time. */
  #payFor({ time }: ActorCall): boolean {
    if (time !== undefined && time.waitMs > 0) return false;
    time?.charge(this.#bytes.byteLength / HANDLED_BYTES_PER_MS);
    return true;
  }

  async #run(
    call: ActorCall,
    deadlineMs: number,
    timer: ActorTimer | null,
    resolve: (answer: ActorAnswer) => void,
  ): Promise<void> {
    const sent = timer === null ? call : null;
    this.#calls++;
    this.#running = call;
    const from = new CallingMethod(call, deadlineMs, sent?.sinceMs ?? null, () => this.#getSignal());
    const context = this.#contextOf(
      call,
      from,
      this.#state,
      this.#timers.filter((other) => other !== timer),
    );
    let ended: PendingAnswer;
    try {
      const { result, state: changed, effects } = await this.#callMethod(call, context, timer !== null);
      if (this.#isLost) return resolve(MOVED);
      const state = effects.isDestroyed ? this.#options.definition.state() : changed;
      const bytes = this.#encodeState(state);
      // A user could repeat a call that is not saved, and only some of the method's calls would take effect again.
      const mustSave = timer !== null || (call.account !== null && from.hasCalled);
      const hasChanged = mustSave || effects.hasTimers || effects.isDestroyed || !isSame(bytes, this.#bytes);
      if (hasChanged) checkSize("result of a call that changes the state", result.byteLength, RESULT_BYTES_MAX);
      this.#state = effects.isDestroyed ? (decodeState(bytes) as object) : state;
      this.#bytes = bytes;
      this.#timers = effects.timers;
      if (hasChanged) this.#isDestroyed = effects.isDestroyed;
      this.#hasChanged ||= hasChanged;
      if (hasChanged) this.#unsavedBytes += result.byteLength;
      const answer = { type: "done", result, isSaved: hasChanged } as const;
      ended = { call: sent, answer, broadcasts: effects.broadcasts, resolve };
    } catch (error) {
      if (this.#isLost) return resolve(MOVED);
      this.#lastError = shorten(`${call.method}: ${messageOf(error)}`, ERROR_LENGTH_MAX);
      this.#state = decodeState(this.#bytes) as object;
      if (timer !== null) this.#repeatLater(timer);
      ended = { call: sent, answer: failed(error, `${this.#options.name}.${call.method}`), broadcasts: [], resolve };
    } finally {
      this.#running = null;
    }
    this.#pendingAnswers.push(ended);
    this.#saveSoon();
  }

  /** Saves and answers the calls that have ended, unless that is in progress. */
  #saveSoon(): void {
    this.#saving ??= this.#saveAndAnswer().finally(() => {
      this.#saving = null;
      if (this.#pendingAnswers.length > 0) this.#saveSoon();
    });
  }

  #contextOf(
    { caller }: ActorCall,
    from: CallingMethod,
    state: object,
    timers: readonly ActorTimer[] | null,
  ): CallContext {
    const { id, token, definition, environment, getActor } = this.#options;
    return new CallContext({
      id,
      caller,
      token,
      state,
      timers,
      methods: definition.methods,
      getSignal: from.getSignal,
      createId: () => environment.random.id(),
      getActor: (other, otherId, options) => getActor(other, otherId, options, from),
    });
  }

  async #callMethod(
    call: ActorCall,
    context: CallContext,
    isScheduled = false,
  ): Promise<{ readonly result: Uint8Array; readonly state: object; readonly effects: CallEffects }> {
    const { definition, environment } = this.#options;
    const { name, method, traceparent, time } = call;
    const startMs = environment.clock.nowMs();
    let args: readonly unknown[];
    try {
      args = checkCall(definition, call, isScheduled);
    } finally {
      time?.charge(environment.clock.nowMs() - startMs);
    }
    const body = definition.methods[method] as (context: unknown, ...args: readonly unknown[]) => unknown;
    noteArguments(call.args);
    const run = async (): Promise<unknown> => keepBuiltIns(() => body(context, ...args));
    const trace: TraceContexts["conclave.actor"] = { phase: "run", name, method, traceparent };
    try {
      const value = await tracing.actor.trace(trace, () => trace.around?.(run) ?? run()).finally(restoreBuiltIns);
      const result = encode("result", value, ANSWER_BYTES_MAX);
      time?.charge(result.byteLength / HANDLED_BYTES_PER_MS);
      return { result, state: context.state, effects: context.effects };
    } finally {
      context.end();
    }
  }

  /** Runs a method that can't change the state, beside others. */
  async #interleave(call: ActorCall): Promise<ActorAnswer> {
    const from = new CallingMethod(call, this.#usedMs + call.timeoutMs, call.sinceMs, () => this.#getSignal());
    this.#busy++;
    try {
      await this.#loading;
      if (!this.#payFor(call)) return MOVED;
      const saved = this.#savedBytes;
      const context = this.#contextOf(call, from, decodeState(saved) as object, null);
      const { result, state, effects } = await this.#callMethod(call, context);
      if (this.#isLost) return MOVED;
      if (!isSame(this.#encodeState(state), saved)) {
        const why = "it interleaves, so it can't change the state. Call another method for that";
        throw invalidArgument(`${this.#options.name}.${call.method}: ${why}.`);
      }
      for (const message of effects.broadcasts) this.#options.broadcast(message);
      return { type: "done", result, isSaved: false };
    } catch (error) {
      if (this.#isLost) return MOVED;
      if (!this.#hasLoaded) this.stop();
      return failed(error, `${this.#options.name}.${call.method}`);
    } finally {
      this.#busy--;
    }
  }

  /** Saves the changes of all calls that have ended, and answers them. Repeats that for those that end in between. */
  async #saveAndAnswer(): Promise<void> {
    while (this.#pendingAnswers.length > 0) {
      const ended = this.#pendingAnswers.splice(0);
      if (this.#hasChanged) {
        this.#hasChanged = false;
        this.#unsavedBytes = 0;
        try {
          await this.#save(ended);
        } catch (error) {
          const isRepeated = error instanceof Rejection && ["LOST", "REPEATED"].includes(error.code);
          const isLost = this.#isLost || isRepeated || hasCode(error, "CLOSED", "UNKNOWN_OUTCOME");
          for (const { resolve } of ended) resolve(isLost ? MOVED : failed(translateRejection(error)));
          this.stop();
          return;
        }
      }
      // A read, too, is only valid as long as no other process can have changed the actor.
      const isValid = !this.#isLost;
      for (const { answer, broadcasts, resolve } of ended) {
        const isFinal = isValid || (answer.type === "done" && answer.isSaved);
        if (isFinal) for (const message of broadcasts) this.#options.broadcast(message);
        resolve(isFinal ? answer : MOVED);
      }
    }
  }

  async #save(ended: readonly PendingAnswer[]): Promise<void> {
    const { definition, name, token, environment, machine } = this.#options;
    const state = this.#bytes;
    const results = ended.flatMap(({ call, answer }) =>
      call !== null && answer.type === "done" && answer.isSaved ? [[attemptOf(call), answer.result] as const] : [],
    );
    const actor = this.#isDestroyed ? null : { version: definition.version ?? 1, state, timers: this.#timers };
    const saveId = Math.floor(environment.random.next() * 2 ** 48);
    const request = {
      name,
      token,
      revision: this.#revision,
      saveId,
      actor,
      results,
      account: this.#account,
      timeMs: environment.clock.timeMs(),
    };
    const backoff = new Backoff(environment);
    for (let unknown: unknown = null; ; ) {
      try {
        this.#revision = await machine().save(request);
        this.#savedBytes = state;
        return;
      } catch (error) {
        // After an unknown outcome, the machine recognizes the same save.
        if (hasCode(error, "UNKNOWN_OUTCOME")) unknown = error;
        if (!isRetryable(error) || this.#isLost) throw unknown ?? error;
        await backoff.wait(error);
      }
    }
  }

  /** @throws ConclaveError `TOO_LARGE` */
  #encodeState(state: object): Uint8Array {
    return encode(`state of "${this.#options.name}"`, state, STATE_BYTES_MAX);
  }

  /** Runs a scheduled call, unless it was cancelled, or has run since it was reported. */
  async #runDue(due: DueCall, resolve: (answer: ActorAnswer) => void): Promise<void> {
    const find = () => this.#timers.find(({ id, failures }) => id === due.id && failures === due.failures);
    // If the save of its cancellation fails, the call is still due.
    while (find() === undefined && this.#saving !== null) await this.#saving;
    const timer = find();
    if (timer === undefined || this.#isLost) return resolve(MOVED);
    const { id, method, args, failures } = timer;
    const { name, token, definition } = this.#options;
    // It may have run before, in a process that has crashed.
    const attempt = { lane: id, number: 0, attempt: 2, sinceMs: 0, timer: { name, id, failures } };
    const call = { ...attempt, method, args, timeoutMs: 0, chain: [], traceparent: null, caller: null, account: null };
    const deadlineMs = Number.POSITIVE_INFINITY;
    await this.#run({ ...call, name, version: definition.version ?? 1, token }, deadlineMs, timer, resolve);
  }

  #repeatLater(timer: ActorTimer): void {
    const atMs = this.#options.environment.clock.timeMs() + repeatDelayMs(timer.failures);
    const later = { ...timer, atMs, failures: timer.failures + 1 };
    this.#timers = this.#timers.map((other) => (other === timer ? later : other));
    this.#hasChanged = true;
  }

  /** Stops the actor if it had no calls for some time. */
  #checkIdle(): void {
    const { clock } = this.#options.environment;
    const { idleAfterMs = IDLE_AFTER_MS } = this.#options.definition;
    const leftMs = this.#usedMs + idleAfterMs - clock.nowMs();
    const isBusy = this.#busy > 0 || this.#working !== null || this.#saving !== null;
    if (leftMs <= 0 && !isBusy) {
      this.stop();
      return;
    }
    const delayMs = Math.max(leftMs > 0 ? leftMs : idleAfterMs, IDLE_CHECK_MS_MIN);
    this.#idleTimer = clock.setTimer(delayMs, () => this.#checkIdle());
  }
}

function isSame(one: Uint8Array, other: Uint8Array): boolean {
  if (one.byteLength !== other.byteLength) return false;
  for (let i = 0; i < one.byteLength; i++) if (one[i] !== other[i]) return false;
  return true;
}
