/**
 * The state of an awake actor: it is loaded once, and saved after the calls that change it.
 *
 * While a save is in progress, the next calls already run, and their changes are saved together. No caller gets an
 * answer, and no subscriber a message, before everything that it depends on is saved. A save has only what has changed
 * since the last one: see `changes.ts`.
 *
 * Each call gets a copy of the state that equals the decoded one, and that no earlier call can reach. So a method can't
 * tell whether its actor has slept.
 */

import type { ClientOf } from "../../client/machine-client.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { textBytes } from "../../platform/codec/bytes.ts";
import { copyOfPlain } from "../../platform/codec/plain-value.ts";
import { decodeState } from "../../platform/codec/value-codec.ts";
import { checkSize, hasCode } from "../../platform/errors.ts";
import { Backoff, isRetryable, retryUntilAvailable } from "../../platform/retry.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { translateRejection } from "../shared/rejections.ts";
import type { MethodOutcome } from "./call-method.ts";
import type { AcceptedCalls } from "./call-order.ts";
import { describeChange } from "./changes.ts";
import type { AnyActor } from "./definition.ts";
import type { actors } from "./machine.ts";
import { type ActorAnswer, type ActorCall, attemptOf, failed, InvalidCall, MOVED } from "./messages.ts";
import type { OvertakenCall } from "./saved-calls.ts";
import { encodeState, readState, writeState } from "./saved-state.ts";
import type { Receipt } from "./sent-calls.ts";
import { type ActorTimer, isSentCall, type SavedActor, type SentCall, toSaved } from "./state.ts";

export interface ActorStoreOptions {
  readonly environment: ClientEnvironment;
  readonly definition: AnyActor;
  /** The type and the id, as in `room/lobby`. */
  readonly name: string;
  /** The fencing token of its slot. */
  readonly token: number;
  /** Aborted before another process can run the actor. */
  readonly lease: AbortSignal;
  machine(): ClientOf<typeof actors>;
  /** Sends an encoded message to the subscribers. */
  broadcast(message: Uint8Array): void;
}

interface StoreOwner {
  /** Whether another process can run the actor, or this one runs it again. */
  isLost(): boolean;
  /** Stops the actor, because the cluster may have another state. */
  stop(): void;
  /** The cluster has rejected a save. The calls that wait must not overtake those whose changes are dropped. */
  onRejected(): void;
}

/** A call that has ended, and waits until everything before it is saved. */
export interface PendingAnswer {
  /** Null for a timer. */
  readonly call: ActorCall | null;
  readonly answer: ActorAnswer;
  readonly broadcasts: readonly Uint8Array[];
  readonly resolve: (answer: ActorAnswer) => void;
}

/** The largest encoded result of a call that changes the state. */
const MAX_RESULT_BYTES = 256 * 1024;
/** While more bytes of results and one-way calls wait for a save, the actor handles no other calls. */
const MAX_UNSAVED_BYTES = 256 * 1024;
/** About the size of an overtaken call in a save, without its answer. */
const OVERTAKEN_BYTES = 200;
const OVERTAKEN_MESSAGE =
  "The call has changed nothing. Its answer was lost, and it can't run again after later calls. Make a new call.";
/** A scheduled call that fails is repeated after 1 s. The delay doubles each time, up to an hour. */
const repeatDelayMs = (failures: number): number => Math.min(1_000 * 2 ** failures, 3_600_000);

export class ActorStore {
  readonly #options: ActorStoreOptions;
  readonly #owner: StoreOwner;
  /** The result of the last call, saved or not. Null if it has to be decoded. */
  #state: object | null = null;
  #bytes: Uint8Array = new Uint8Array();
  timers: readonly ActorTimer[] = [];
  #revision = 0;
  /** The state as it was saved last, for methods that interleave. Null if the actor has none. */
  #savedBytes: Uint8Array | null = null;
  /** The base of the next save. Its state differs from `#savedBytes` if another version has saved it. */
  #stored: SavedActor | null = null;
  #hasChanged = false;
  /** The account of the calls that are not saved yet. Each save has one, so that it fails only for its own share. */
  account: string | null = null;
  /** The actor has no state: no call has changed it, or the last change was `destroy`. */
  #isDestroyed = true;
  #pendingAnswers: PendingAnswer[] = [];
  /** The one-way calls that the actor has sent and run since its last save began. */
  readonly #sent: SentCall[] = [];
  readonly #receipts: Receipt[] = [];
  readonly #overtaken: OvertakenCall[] = [];
  readonly #setAside: Pick<ActorTimer, "id" | "failures">[] = [];
  /** The ids that revoke the secrets whose calls have made changes since the last save began. */
  readonly #secretIds = new Set<string>();
  #unsavedBytes = 0;
  saving: Promise<void> | null = null;
  hasLoaded = false;
  /** A save was rejected. Until `rollBack`, the state has changes that will never be saved. */
  isRejected = false;

  constructor(options: ActorStoreOptions, owner: StoreOwner) {
    this.#options = options;
    this.#owner = owner;
  }

  /** The size of the encoded state. */
  get byteLength(): number {
    return this.#bytes.byteLength;
  }

  /** The encoded state for a method that interleaves. */
  get savedBytes(): Uint8Array {
    return this.#savedBytes ?? this.#encodeState(this.#options.definition.state());
  }

  /** Whether the next call has to wait for the save. */
  get isFull(): boolean {
    return this.#unsavedBytes > MAX_UNSAVED_BYTES;
  }

  async load(): Promise<void> {
    const { definition, name, environment, machine, lease: signal } = this.#options;
    const { actor, revision } = await retryUntilAvailable(
      environment,
      () => machine().load({ name }, { signal }),
      signal,
    );
    this.#revision = revision;
    this.#savedBytes = actor && readState(definition, name, actor);
    this.#stored = actor;
    this.rollBack();
    this.hasLoaded = true;
  }

  /** Returns to the last save. Neither a save nor a method that can change the state may be in progress. */
  rollBack(): void {
    this.#isDestroyed = this.#savedBytes === null;
    this.#bytes = this.#savedBytes ?? this.#bytes;
    this.#state = null;
    this.timers = this.#stored?.timers ?? [];
    this.#hasChanged = false;
    this.#unsavedBytes = 0;
    this.isRejected = false;
    this.#secretIds.clear();
    for (const list of [this.#sent, this.#receipts, this.#overtaken, this.#setAside]) list.length = 0;
  }

  /** Returns the state for the next method. Its changes are dropped, unless `commit` follows. */
  takeState(): object {
    if (this.#isDestroyed) this.#bytes = this.#encodeState(this.#options.definition.state());
    const state = this.#state ?? (decodeState(this.#bytes) as object);
    this.#state = null;
    return state;
  }

  /** Keeps the changes of a method that has returned. Returns whether its call is saved. @throws `TOO_LARGE` */
  commit({ result, state, effects }: MethodOutcome, mustSave: boolean, call: ActorCall): boolean {
    const bytes = effects.isDestroyed ? new Uint8Array() : this.#encodeState(state);
    const hasEffects = effects.hasTimers || effects.isDestroyed || effects.sent.length > 0;
    const hasChanged = mustSave || hasEffects || !isSame(bytes, this.#bytes);
    if (hasChanged && call.isOvertaken) throw new InvalidCall("ANSWER_TOO_LARGE", OVERTAKEN_MESSAGE);
    if (hasChanged) checkSize("result of a call that changes the state", result.byteLength, MAX_RESULT_BYTES);
    this.#bytes = bytes;
    this.timers = effects.timers;
    if (hasChanged) this.#isDestroyed = effects.isDestroyed;
    if (!this.#isDestroyed) this.#state = copyOfPlain(state) as object;
    this.#hasChanged ||= hasChanged;
    if (hasChanged) this.#unsavedBytes += result.byteLength + effects.sentBytes;
    if (hasChanged) this.#addSecretIds(call);
    for (const sent of effects.sent) this.#sent.push(sent);
    return hasChanged;
  }

  #addSecretIds({ secretIds = [] }: ActorCall): void {
    for (const id of secretIds) {
      if (!this.#secretIds.has(id)) this.#unsavedBytes += textBytes(id);
      this.#secretIds.add(id);
    }
  }

  /** Saves the outcome of a one-way call that this actor has run. */
  addReceipt({ id, failures }: ActorTimer, hasFailed: boolean): void {
    this.#receipts.push({ id, failures, repeatMs: hasFailed ? repeatDelayMs(failures) : null });
    this.#hasChanged = true;
  }

  repeatLater(timer: ActorTimer): void {
    const atMs = this.#options.environment.clock.timeMs() + repeatDelayMs(timer.failures);
    const later = { ...timer, atMs, failures: timer.failures + 1 };
    this.timers = this.timers.map((other) => (other === timer ? later : other));
    this.#hasChanged = true;
  }

  /** Keeps a call that has just failed from being repeated. */
  setAside({ id, failures }: ActorTimer): void {
    this.#setAside.push({ id, failures: failures + 1 });
  }

  /** Deletes a scheduled or one-way call that has not run. */
  discard(timer: ActorTimer, resolve: PendingAnswer["resolve"]): void {
    if (isSentCall(timer.id)) this.addReceipt(timer, false);
    this.timers = this.timers.filter((other) => other !== timer);
    this.#hasChanged = true;
    const answer = { type: "done", result: new Uint8Array(), isSaved: true } as const;
    this.answer({ call: null, answer, broadcasts: [], resolve });
  }

  /** Answers a call that has ended, as soon as everything before it is saved. @param accepted the calls of its caller */
  answer(ended: PendingAnswer, accepted?: AcceptedCalls): void {
    if (this.isRejected) {
      ended.resolve(MOVED);
      return;
    }
    for (const call of accepted?.end(ended.call, ended.answer) ?? []) {
      this.#overtaken.push(call);
      this.#unsavedBytes += OVERTAKEN_BYTES + call[1].byteLength;
    }
    this.#pendingAnswers.push(ended);
    this.#saveSoon();
  }

  /** Ends the calls whose save has not begun. */
  stop(): void {
    for (const { resolve } of this.#pendingAnswers.splice(0)) resolve(MOVED);
  }

  /** Whether a state has this encoding. @throws ConclaveError `TOO_LARGE` */
  isEqual(state: object, bytes: Uint8Array): boolean {
    return isSame(this.#encodeState(state), bytes);
  }

  /** Saves and answers the calls that have ended, unless that is in progress. */
  #saveSoon(): void {
    this.saving ??= this.#saveAndAnswer().finally(() => {
      this.saving = null;
      if (this.#pendingAnswers.length > 0) this.#saveSoon();
    });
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
          const code = error instanceof Rejection ? error.code : null;
          const isLost = this.#owner.isLost() || code === "LOST" || hasCode(error, "CLOSED", "UNKNOWN_OUTCOME");
          // Only one of the calls may be at fault. The callers of the others send them again.
          const canRetry = isLost || code === "REPEATED" || code === "REVOKED";
          for (const { resolve } of ended) resolve(canRetry ? MOVED : failed(translateRejection(error)));
          this.isRejected = true;
          this.stop();
          if (isLost) this.#owner.stop();
          else this.#owner.onRejected();
          return;
        }
      }
      // A read, too, is only valid as long as no other process can have changed the actor.
      const isValid = !this.#owner.isLost();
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
    const saved = this.#isDestroyed ? null : writeState(definition, name, state, environment.warn);
    const actor = saved && { ...saved, timers: this.timers };
    const saveId = Math.floor(environment.random.next() * 2 ** 48);
    const request = {
      name,
      token,
      revision: this.#revision,
      saveId,
      actor: actor && describeChange(this.#stored, actor),
      results,
      account: this.account,
      timeMs: environment.clock.timeMs(),
      ...(this.#secretIds.size > 0 && { secretIds: [...this.#secretIds] }),
      ...(this.#overtaken.length > 0 && { overtaken: this.#overtaken.splice(0) }),
      ...(this.#sent.length > 0 && { sent: this.#sent.splice(0) }),
      ...(this.#receipts.length > 0 && { receipts: this.#receipts.splice(0) }),
      ...(this.#setAside.length > 0 && { setAside: this.#setAside.splice(0) }),
    };
    this.#secretIds.clear();
    const backoff = new Backoff(environment);
    for (let unknown: unknown = null; ; ) {
      try {
        this.#revision = await machine().save(request);
        this.#savedBytes = actor === null ? null : state;
        this.#stored = actor && toSaved(actor, { revision: this.#revision, saveId });
        return;
      } catch (error) {
        // After an unknown outcome, the machine recognizes the same save.
        if (hasCode(error, "UNKNOWN_OUTCOME")) unknown = error;
        if (!isRetryable(error) || this.#owner.isLost()) throw unknown ?? error;
        await backoff.wait(error);
      }
    }
  }

  /** @throws ConclaveError `TOO_LARGE` */
  #encodeState(state: object): Uint8Array {
    return encodeState(this.#options.name, state);
  }
}

function isSame(one: Uint8Array, other: Uint8Array): boolean {
  if (one.byteLength !== other.byteLength) return false;
  for (let i = 0; i < one.byteLength; i++) if (one[i] !== other[i]) return false;
  return true;
}
