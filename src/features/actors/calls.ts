/** Calls of actors. Each is sent to the process that runs the actor, and again to the next one if that has changed. */

import { abortedError, closedError, invalidArgument } from "../../client/errors.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import type { CallOptions } from "../../client/options.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { decodeValue, encodeValue } from "../../platform/codec/value-codec.ts";
import { ConclaveError, hasCode, isErrorCode, messageOf } from "../../platform/errors.ts";
import { onAbort } from "../../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { type TraceContexts, tracing } from "../../platform/runtime/tracing.ts";
import { RETRY_MS, retryUntilAvailable } from "../shared/retry.ts";
import type { Caller } from "./caller.ts";
import type { ActorHost } from "./host.ts";
import { Lanes } from "./lanes.ts";
import type { actors } from "./machine.ts";
import {
  type ActorAnswer,
  type ActorCall,
  type AnswerMessage,
  answerTopic,
  type CallMessage,
  callTopic,
  type FailedCall,
  idOf,
  type Messenger,
  REPEAT_MS,
} from "./messages.ts";
import type { Placement } from "./placement.ts";
import { GENERATION_MS } from "./saved-calls.ts";
import { splitName } from "./state.ts";

export interface ActorCallsOptions {
  readonly environment: ClientEnvironment;
  readonly placement: Placement;
  readonly messenger: Messenger;
  /** Runs actors in this process; null if it runs none. */
  readonly host: ActorHost | null;
  machine(): ClientOf<typeof actors>;
}

interface Method extends Pick<ActorCall, "name" | "version" | "method"> {
  /** The method that makes the call; null if none does. */
  readonly caller: Caller | null;
}

interface OpenCall extends Omit<ActorCall, "attempt" | "sinceMs" | "token" | "timeoutMs"> {
  readonly id: string;
  /** That of the options, and that of the method that makes the call. */
  readonly signals: readonly AbortSignal[];
  readonly timeoutMs: number;
  readonly deadlineMs: number;
  attempt: number;
  /** Null until the first attempt. */
  sinceMs: number | null;
  /** The fencing token of the owner that has the last attempt; null without one. */
  token: number | null;
  /** When the call is sent again. */
  repeatMs: number;
  /** The delay before that if the owner does not run the actor yet. It doubles each time, until the owner changes. */
  delayMs: number;
  /** The number of attempts that may have reached an actor. */
  sent: number;
  /** Only the first `resolve` or `reject` has an effect. */
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

const DEFAULT_TIMEOUT_MS = 30_000;
/** The cluster has to know the result for as long as the caller may repeat the call. */
const TIMEOUT_MS_MAX = GENERATION_MS / 2;
/** The shortest delay if no process has received the call: the owner has probably crashed. Its actors soon get a new one. */
const UNREACHABLE_MS = 200;
const CHECK_MS = 25;
const CALLS_MAX = 100_000;

export class ActorCalls {
  readonly #options: ActorCallsOptions;
  readonly #open = new Map<string, OpenCall>();
  readonly #lanes: Lanes;
  readonly #id: string;
  /** The subscriptions to the answers of each type of actors. */
  readonly #subscribed = new Map<string, Promise<unknown>>();
  #isWatching = false;
  #isChecking = false;
  #isReadingGeneration = false;
  #isClosed = false;

  constructor(options: ActorCallsOptions) {
    this.#options = options;
    this.#id = options.environment.random.id();
    this.#lanes = new Lanes(options.environment, options.machine);
  }

  /** Runs a method of an actor, wherever that is. */
  async call(called: Method, args: readonly unknown[], options: CallOptions): Promise<unknown> {
    const { name, method } = called;
    const trace: TraceContexts["conclave.actor"] = { phase: "call", name, method, traceparent: null };
    return tracing.actor.trace(trace, () => this.#call({ ...called, ...trace }, args, options));
  }

  async #call(
    { name, version, method, caller, traceparent }: Method & Pick<OpenCall, "traceparent">,
    args: readonly unknown[],
    { timeoutMs: requestedMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions,
  ): Promise<unknown> {
    const { environment, placement } = this.#options;
    const nowMs = environment.clock.nowMs();
    const timeoutMs = Math.min(requestedMs, Math.max(0, (caller?.deadlineMs ?? Number.POSITIVE_INFINITY) - nowMs));
    if (this.#isClosed) throw closedError();
    const signals = [signal, caller?.getSignal()].filter((one) => one !== undefined);
    for (const one of signals) if (one.aborted) throw abortedError(one);
    if (!(timeoutMs >= 0 && timeoutMs <= TIMEOUT_MS_MAX)) {
      throw invalidArgument(
        `The timeout of a call to an actor must be from 0 to ${TIMEOUT_MS_MAX} ms, not ${timeoutMs}.`,
      );
    }
    if (this.#open.size >= CALLS_MAX) throw new ConclaveError("BUSY", `This client has ${CALLS_MAX} open calls.`);
    const encoded = encodeArgs(`${name}.${method}`, args);
    if (!this.#isWatching) placement.onChange(() => this.#ownersChanged());
    this.#isWatching = true;
    const place = caller?.placeOf(name, method, encoded) ?? this.#lanes.take();
    const id = idOf(place);
    const earlier = this.#open.get(id);
    earlier?.reject(unknownOutcome(earlier, "the method that has made the call runs again"));
    return new Promise((resolve, reject) => {
      const call: OpenCall = {
        id,
        lane: place.lane,
        number: place.number,
        sinceMs: caller?.sinceMs ?? null,
        timer: caller?.timer ?? null,
        signals,
        name,
        version,
        method,
        args: encoded,
        chain: caller?.chain ?? [],
        traceparent,
        timeoutMs,
        deadlineMs: nowMs + timeoutMs,
        // If the calling method runs again, the cluster may know the result.
        attempt: (caller?.attempt ?? 1) - 1,
        token: null,
        repeatMs: 0,
        delayMs: RETRY_MS,
        sent: 0,
        resolve: (value) => end() && resolve(value),
        reject: (error) => end() && reject(error),
      };
      const end = (): boolean => {
        for (const removeListener of removeListeners) removeListener();
        return this.#open.get(id) === call && this.#open.delete(id);
      };
      this.#open.set(call.id, call);
      const removeListeners = signals.map((one) =>
        onAbort(one, () => call.reject(call.sent > 0 ? unknownOutcome(call, "it was aborted") : abortedError(one))),
      );
      this.#send(call);
      this.#checkLater();
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const call of this.#open.values()) {
      call.reject(call.sent > 0 ? unknownOutcome(call, "the client was closed") : closedError());
    }
  }

  /** Sends a call to the owner of the actor, if there is one. */
  #send(call: OpenCall): void {
    const { environment, placement, host } = this.#options;
    const { owner, token } = placement.find(call.name) ?? { owner: null, token: 0 };
    const nowMs = environment.clock.nowMs();
    if (owner === null) {
      call.token = null;
      call.repeatMs = Number.POSITIVE_INFINITY; // Until the placement changes.
      return;
    }
    call.sinceMs ??= this.#lanes.sinceMs;
    if (call.sinceMs === null) {
      call.repeatMs = nowMs + REPEAT_MS;
      void this.#readGeneration(call.name);
      return;
    }
    // After a pause the event of a signal is late, and another process may have made this call minutes ago.
    if (call.signals.some(({ aborted }) => aborted)) return;
    const attempt = ++call.attempt;
    call.token = token;
    call.repeatMs = nowMs + REPEAT_MS * attempt;
    const { id, lane, number, sinceMs, timer, name, version, method, args, chain, traceparent } = call;
    const timeoutMs = call.deadlineMs - nowMs;
    const request = {
      lane,
      number,
      attempt,
      sinceMs,
      timer,
      name,
      version,
      method,
      args,
      token,
      timeoutMs,
      chain,
      traceparent,
    };
    if (host?.id === owner) {
      call.sent++;
      void host.handle(request).then((answer) => this.#receive({ call: id, attempt, answer }));
    } else void this.#publish(call, owner, { ...request, replyTo: answerTopic(splitName(name)[0], this.#id) });
  }

  /**
   * Reads the generation, and sends the calls that wait for it. After an error, they ask again when they are repeated.
   */
  async #readGeneration(name: string): Promise<void> {
    if (this.#isReadingGeneration) return;
    this.#isReadingGeneration = true;
    try {
      await this.#lanes.readGeneration(name);
    } catch {
      return;
    } finally {
      this.#isReadingGeneration = false;
    }
    for (const call of [...this.#open.values()]) if (call.sinceMs === null) this.#send(call);
  }

  async #publish(call: OpenCall, owner: string, message: CallMessage): Promise<void> {
    const { messenger } = this.#options;
    const [type] = splitName(call.name);
    let ownSent = 0;
    try {
      await this.#subscribe(type, message.replyTo);
      if (this.#open.get(call.id) !== call) return; // Its caller was notified that it has not been sent.
      call.sent++;
      ownSent = 1;
      const receivers = await messenger.publish(callTopic(type, owner), message);
      if (receivers > 0) return;
      call.sent--;
      call.delayMs = Math.max(call.delayMs, UNREACHABLE_MS);
      this.#repeatSoon(call, message.attempt);
    } catch (error) {
      if (hasCode(error, "TOO_LARGE", "FORBIDDEN", "CLOSED", "NOT_SUPPORTED")) {
        call.reject(call.sent > ownSent ? unknownOutcome(call, `it could not be repeated (${error.code})`) : error);
      } else this.#repeatSoon(call, message.attempt);
    }
  }

  #repeatSoon(call: OpenCall, attempt: number): void {
    if (call.attempt !== attempt) return;
    const { clock, random } = this.#options.environment;
    call.repeatMs = clock.nowMs() + call.delayMs * (0.5 + random.next());
    call.delayMs = Math.min(2 * call.delayMs, REPEAT_MS);
  }

  /** Subscribes to the answers of all actors of a type, once. */
  #subscribe(type: string, topic: string): Promise<unknown> {
    const { environment, messenger } = this.#options;
    const present = this.#subscribed.get(type);
    if (present !== undefined) return present;
    const receive = (message: AnswerMessage): void => this.#receive(message);
    const onGap = (): void => {
      for (const call of [...this.#open.values()]) if (call.token !== null) this.#send(call);
    };
    const subscribed = retryUntilAvailable(environment, () => messenger.subscribe(topic, receive, { onGap }));
    this.#subscribed.set(type, subscribed);
    subscribed.catch(() => this.#subscribed.delete(type));
    return subscribed;
  }

  /** @param message can be anything: others can publish to the topic */
  #receive(message: Partial<AnswerMessage> | null): void {
    const { call: id = "", attempt, answer } = message ?? {};
    const call = this.#open.get(id);
    if (call === undefined || answer === undefined) return;
    // After a later attempt was sent, only a saved result is final: the later attempt gets the same one.
    const isFinal = answer.type === "done" && answer.isSaved;
    if (!isFinal && attempt !== call.attempt) return;
    if (answer.type === "moved") {
      const present = this.#options.placement.find(call.name);
      if (present !== null && present.token !== call.token) {
        this.#send(call);
        return;
      }
      this.#repeatSoon(call, call.attempt);
      return;
    }
    if (call.chain.length === 0) this.#lanes.free(call.lane);
    try {
      call.resolve(readAnswer(answer));
    } catch (error) {
      const isSaved = answer.type === "done" && answer.isSaved;
      call.reject(isSaved ? unknownOutcome(call, `its result can't be read (${messageOf(error)})`) : error);
    }
  }

  /** Sends the calls again whose actors have new owners. */
  #ownersChanged(): void {
    for (const call of [...this.#open.values()]) {
      const present = this.#options.placement.find(call.name);
      if (present === null || present.owner === null || present.token === call.token) continue;
      call.delayMs = RETRY_MS;
      this.#send(call);
    }
  }

  /** Checks deadlines and repetitions at intervals, as long as there are calls. */
  #checkLater(): void {
    if (this.#isChecking) return;
    this.#isChecking = true;
    const { clock } = this.#options.environment;
    clock.setTimer(CHECK_MS, () => {
      this.#isChecking = false;
      const nowMs = clock.nowMs();
      for (const call of [...this.#open.values()]) {
        if (nowMs >= call.deadlineMs) this.#timedOut(call);
        else if (nowMs >= call.repeatMs) this.#send(call);
      }
      if (this.#open.size > 0) this.#checkLater();
    });
  }

  #timedOut(call: OpenCall): void {
    const [type] = splitName(call.name);
    const { placement } = this.#options;
    const error = placement.errorOf(type);
    if (call.sent === 0 && hasCode(error, "NO_LEADER", "FORBIDDEN", "KEY_REQUIRED", "WRONG_KEY", "KEY_EXPIRED")) {
      call.reject(error);
      return;
    }
    const waited = `within ${Math.round(call.timeoutMs)} ms`;
    let reason = `No process runs actors of the type "${type}": pass it to \`join\` or \`connect\` in \`actors\``;
    if (placement.find(call.name)?.owner != null) reason = `"${call.name}" could not be reached`;
    else if (error !== undefined) reason = `The cluster has not said which process runs "${call.name}"`;
    call.reject(
      call.sent > 0
        ? unknownOutcome(call, `there was no answer ${waited}`)
        : new ConclaveError("TIMEOUT", `${reason}, ${waited}.`),
    );
  }
}

const unknownOutcome = ({ name, method }: OpenCall, why: string): ConclaveError =>
  new ConclaveError("UNKNOWN_OUTCOME", `${name}.${method} was sent, but ${why}. It may take effect or not.`);

/** @throws ConclaveError `INVALID_ARGUMENT` */
function encodeArgs(method: string, args: readonly unknown[]): Uint8Array {
  try {
    return encodeValue(args);
  } catch (cause) {
    throw invalidArgument(`${method}: ${messageOf(cause)}`, cause);
  }
}

/** Returns the result of a method, or throws its error. */
function readAnswer(answer: Exclude<ActorAnswer, { readonly type: "moved" }>): unknown {
  if (answer.type === "done") return decodeValue(answer.result);
  const { isRejection, code, message, details }: FailedCall = answer.error;
  if (isRejection) throw new Rejection(code, details, message);
  throw new ConclaveError(isErrorCode(code) ? code : "ACTOR_FAILED", message, { details: { ...(details as object) } });
}
