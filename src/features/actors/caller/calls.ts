/**
 * The caller's side of calls. Each call is sent to the process that owns the actor, and is sent again if the owner
 * changes, or if a `KeepAlive` shows that the call or its response is lost.
 */

import { type CallStart, Calls, type OpenOptions, OWN_REQUEST } from "../../../client/call.ts";
import { abortedError, closedError, describeTransfer, toConclaveError } from "../../../client/errors.ts";
import type { CallOptions } from "../../../client/options.ts";
import { nameCaller, nameCallerIfAwaited } from "../../../platform/caller.ts";
import { convertValue } from "../../../platform/codec/program-values.ts";
import { decodeValue, encodeValue } from "../../../platform/codec/value-codec.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../../platform/errors.ts";
import { Backoff, isRetryable, outcomeOf, retryUntilAvailable } from "../../../platform/retry.ts";
import { onAbort } from "../../../platform/runtime/async/abort.ts";
import { Alarm } from "../../../platform/runtime/async/alarm.ts";
import { type TraceContexts, tracing } from "../../../platform/runtime/process/tracing.ts";
import { ATTEMPT_MS, HANDLED_BYTES_PER_MS, TokenRate } from "../../../platform/security/token-limits.ts";
import { RESPONSES } from "../../topics/protocol.ts";
import type { ActorExecutor, ExecutorRegistration } from "../executor/executor.ts";
import type { MethodRun } from "../executor/method-run.ts";
import { GENERATION_MS } from "../machine/saved-calls.ts";
import { splitName } from "../machine/state.ts";
import {
  type ActorAccess,
  type ActorCall,
  type CallMessage,
  DEFAULT_TIMEOUT_MS,
  errorOfResponse,
  FROM_THIS_PROCESS,
  idOf,
  isResponseMessage,
  KEEP_ALIVE_MS,
  type KeepAlive,
  MAX_KEEP_ALIVE_MS,
  type Messenger,
  methodOf,
  type ResponseMessage,
  type Sending,
} from "../messages.ts";
import type { Placement } from "../placement.ts";
import { isStreamItems, type StreamRequest } from "../stream-messages.ts";
import { Conversations } from "./conversations.ts";
import { describeMissingExecutor, MissingExecutors } from "./missing-executors.ts";
import { Call, type CallOwner, type SequenceLink } from "./open-call.ts";
import { holdBack, Sequences } from "./sequences.ts";
import { asIterable, StreamReader } from "./stream-reader.ts";
import type { StreamReceiver } from "./stream-receiver.ts";

export interface ActorCallsOptions extends ActorAccess {
  readonly placement: Placement;
  readonly messenger: Messenger;
  /** Runs actors in this process; null if it runs none. */
  getExecutor(): ActorExecutor | null;
}

interface Method extends Pick<ActorCall, "kind" | "name" | "version" | "method"> {
  /** The running method that makes the call; null if the caller is not an actor. */
  readonly from: MethodRun | null;
  /** Whether the call has to take effect after the earlier calls of its caller. */
  readonly isOrdered: boolean;
  /** Whether the method streams, or the caller does not know that. */
  readonly canStream?: boolean;
}

/**
 * A call with a longer timeout is a long call: it might still be open when the cluster deletes the generation in which
 * it began. See `saved-calls.ts`.
 */
const LONG_MS = GENERATION_MS / 2;
/** The minimum delay of the timer for repetitions and keep-alives, so that one timer serves many calls. */
const CHECK_MS = 25;
const MAX_CALLS = 100_000;

const WITHDRAWN = new ConclaveError("ABORTED", "The attempt is no longer needed.");

export class ActorCalls implements CallOwner {
  readonly #options: ActorCallsOptions;
  readonly #calls: Calls;
  readonly #open = new Map<string, Call>();
  readonly #alarm: Alarm;
  readonly #conversations: Conversations;
  readonly #missingExecutors: MissingExecutors;
  readonly #sequences = new Sequences();
  /**
   * The methods, such as `room/read`, that an executor has reported as interleaving although the caller's definition
   * does not say so.
   */
  readonly #interleaving = new Set<string>();
  /** The open streams, by the id of their call. */
  readonly #readers = new Map<string, StreamReceiver>();
  /** The rate of each user's retries. A gateway counts only the first attempt of a call. */
  readonly #repetitions: TokenRate;
  #isClosed = false;
  #isSubscribed = false;
  /**
   * The requests that have to finish before calls can be sent, by their purpose. They are aborted when no call is open
   * any longer.
   */
  readonly #preparations = new Map<string, AbortController>();
  /**
   * For each unreachable executor, which is a process that runs actors, the one call that is repeated soon to test it.
   * The other calls to that executor are sent when the test call has reached it.
   */
  readonly #probes = new Map<string, Call>();

  constructor(options: ActorCallsOptions) {
    const { environment, placement } = options;
    this.#options = options;
    this.#calls = new Calls({ environment, timeoutMs: DEFAULT_TIMEOUT_MS, maxCalls: MAX_CALLS });
    this.#alarm = new Alarm(environment.clock, () => this.#sendDue());
    this.#repetitions = new TokenRate(environment.clock);
    this.#conversations = new Conversations(options);
    this.#missingExecutors = new MissingExecutors(options, (type) => this.#waitsForOtherExecutor(type));
    placement.onChange((isAfterCrash) => this.#ownersChanged(isAfterCrash));
  }

  /** Calls a method of an actor, in whichever process the actor runs. */
  call(called: Method, args: readonly unknown[], options: CallOptions): Promise<unknown> {
    const { name, method, from, canStream } = called;
    const trace: TraceContexts["conclave.actor"] = { phase: "call", name, method, traceparent: null };
    const result = tracing.actor.trace(trace, () => this.#call({ ...called, ...trace }, args, options));
    // An unhandled rejection would crash the process. A method might not await its call, and the `for await` that gets
    // the error of a stream might start later.
    return asIterable(from === null && canStream !== true ? nameCaller(result) : nameCallerIfAwaited(result));
  }

  async #call(
    { kind, name, version, method, from, isOrdered, traceparent }: Method & Pick<ActorCall, "traceparent">,
    given: readonly unknown[],
    { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions,
  ): Promise<unknown> {
    if (from?.signal.aborted === true) throw abortedError(from.signal);
    // An executor would drop such a call without a response.
    if (!method.isWellFormed()) throw invalidArgument("The name of a method must not contain a lone surrogate.");
    const args = convertValue(`arguments of ${name}.${method}`, () => encodeValue(given));
    return this.open({ timeoutMs, signal }, isOrdered, (start) => {
      const { conversation, number } = from?.placeOf(name, method, args) ?? this.#conversations.take();
      const timer = from?.timer ?? null;
      const root = isOwnConversation({ number }) && timeoutMs > LONG_MS ? idOf({ conversation, number }) : from?.root;
      const chain = from?.chain ?? [];
      const viewer = from?.call.isViewer && { isViewer: true };
      const fields = { kind, conversation, number, timer, name, version, method, args, chain, traceparent, ...viewer };
      return new Call(start, this, root === undefined ? fields : { ...fields, root }, from, signal);
    });
  }

  /** Creates a call, and sends it. It replaces an open call with the same id. */
  open(options: OpenOptions<Call>, isOrdered: boolean, create: (start: CallStart<unknown>) => Call): Promise<unknown> {
    return this.#calls.open({ ...options, onOpen: (call: Call) => this.#send(call) }, (start: CallStart<unknown>) => {
      const call = create(start);
      this.#open.get(call.id)?.supersede();
      this.#open.set(call.id, call);
      if (isOrdered && !this.#isInterleaving(call)) this.#sequences.add(call);
      return call;
    });
  }

  #isInterleaving(call: Call): boolean {
    return this.#interleaving.size > 0 && this.#interleaving.has(methodOf(call.fields));
  }

  close(): void {
    this.#isClosed = true;
    for (const reader of [...this.#readers.values()]) reader.end(closedError());
    this.#calls.close();
    for (const call of [...this.#open.values()]) call.release();
    this.#alarm.cancel();
  }

  remove(call: Call): void {
    this.#open.delete(call.id);
    if (call.forPage === null) this.removeFromSequence(call);
    if (this.#open.size > 0) return;
    this.#missingExecutors.endChecks();
    if (this.#preparations.size === 0) return;
    for (const controller of this.#preparations.values()) controller.abort();
    this.#preparations.clear();
  }

  /** For the call of a page, this waits until the page has the outcome. See `user-call.ts`. */
  removeFromSequence(call: Call): void {
    const next = this.#sequences.remove(call);
    // Skips an expired call. Calls that were made together expire together, and should not be sent just before they
    // fail.
    if (next !== null && this.#options.environment.clock.nowMs() < next.getExpiryMs()) this.#send(next);
  }

  /** Fails the calls to actors of this type that wait to be sent. */
  cancelWaiting(type: string, error: ConclaveError): void {
    for (const call of [...this.#open.values()]) {
      if (call.isWaiting && splitName(call.fields.name)[0] === type) call.cancel(error);
    }
  }

  /** Whether a call waits for actors of a type that this process does not run. */
  #waitsForOtherExecutor(type: string): boolean {
    if (this.#options.getExecutor()?.runs(type) === true) return false;
    return [...this.#open.values()].some((call) => !call.hasEnded && splitName(call.fields.name)[0] === type);
  }

  describeTransfer(): string | null {
    const { messenger, environment } = this.#options;
    return describeTransfer(messenger.transferMs ?? Number.NEGATIVE_INFINITY, environment.clock.nowMs());
  }

  timeoutError({ fields: { name }, timeoutMs }: Call): ConclaveError {
    const [type] = splitName(name);
    const { placement, getExecutor } = this.#options;
    const error = placement.errorOf(type);
    if (error instanceof ConclaveError && error.code !== "TIMEOUT") return error;
    const time = `${Math.round(timeoutMs)} ms`;
    let message = `${describeMissingExecutor(type)} The call has waited for ${time}, and was not sent.`;
    if (placement.find(name)?.owner != null) message = `"${name}" could not be reached, within ${time}.`;
    else if (error !== undefined || getExecutor()?.runs(type) === true)
      message = `The cluster has not said which process runs "${name}", within ${time}.`;
    const transfer = this.describeTransfer();
    return new ConclaveError("TIMEOUT", transfer === null ? message : `${message} ${transfer}`);
  }

  /** Sends a call, and then the later calls of its sequence that have waited for it to be sent. */
  #send(first: Call): void {
    for (let call: Call | undefined = first; call !== undefined; ) {
      this.#sendAttempt(call);
      if (call.isWaiting) return;
      let next: SequenceLink | null | undefined = call.link?.next;
      while (next?.call.hasEnded === true && !next.call.isWaiting) next = next.next;
      call = next?.call.isWaiting === true ? next.call : undefined;
    }
  }

  /** Sends a call to the owner of the actor. If the actor has no owner, the call waits until the placement changes. */
  #sendAttempt(call: Call): void {
    const { environment, placement } = this.#options;
    const { id, fields } = call;
    const { owner, token } = placement.find(fields.name) ?? { owner: null, token: 0 };
    call.withdraw?.();
    call.token = null;
    call.deadExecutor = null;
    call.dueMs = Number.POSITIVE_INFINITY;
    call.isHeldBack = false;
    if (owner === null && !call.hasEnded) this.#missingExecutors.check(fields.name);
    if (owner === null || this.#isClosed || !call.canBeSent || this.#sequences.mustWait(call)) return;
    if (!this.#admitAttempt(call)) return;
    // As long as no attempt could have reached an actor, the call may switch to a newer generation.
    if (call.sent === 0) call.sinceMs = call.from?.sinceMs ?? this.#conversations.sinceMs;
    const local = this.#findLocal(call, owner);
    if (call.sinceMs === null) {
      void this.#prepare("generation", call, (signal) => this.#conversations.readGeneration(signal));
      return;
    }
    if (local === null && !this.#isSubscribed) {
      void this.#prepare("responses", call, (signal) => this.#subscribe(signal));
      return;
    }
    const nowMs = environment.clock.nowMs();
    const attempt = ++call.attempt;
    call.token = token;
    call.executor = owner;
    if (call.forPage?.isStreaming === true) {
      this.#read(call);
      return;
    }
    const { name, ...stated } = fields;
    const place = this.#sequences.placeOf(call);
    const timeoutMs = call.deadlineMs - nowMs;
    const message = { ...stated, place, attempt, sinceMs: call.sinceMs, token, timeoutMs };
    if (local !== null) {
      call.sent++;
      this.#markReceived(call, token);
      this.#keepAliveLater(call, attempt, 1);
      const request = { ...message, name, caller: environment.security?.caller ?? null, ...FROM_THIS_PROCESS };
      void local.handle(request).then((response) => this.#receive({ call: id, attempt, response }));
    } else void this.#sendToExecutor(call, owner, message);
  }

  /** Counts a retry toward the rate of its user. Above that rate, it plans the retry for later, and returns false. */
  #admitAttempt(call: Call): boolean {
    const { onBehalfOf, args } = call.fields;
    if (onBehalfOf === undefined || call.executor === "") return true;
    const waitMs = this.#repetitions.waitMs(onBehalfOf.subject);
    call.keepAlive = null;
    if (waitMs > 0) this.#setDue(call, this.#options.environment.clock.nowMs() + waitMs);
    else this.#repetitions.add(onBehalfOf.subject, ATTEMPT_MS + args.length / HANDLED_BYTES_PER_MS);
    return waitMs <= 0;
  }

  /**
   * Returns the executor with this id if it is in this process, and can get the call directly. The calls of users always
   * go through the leader, which adds what the executor needs for their limits.
   */
  #findLocal(call: Call, id: string): ExecutorRegistration | null {
    const local = this.#options.getExecutor()?.registration;
    return local?.id === id && call.forPage === null ? local : null;
  }

  /**
   * Runs a request that has to finish before calls can be sent, and then sends these calls. If the request fails
   * permanently, only the call that has started it fails.
   */
  async #prepare(purpose: string, call: Call, request: (signal: AbortSignal) => Promise<void>): Promise<void> {
    if (this.#preparations.has(purpose)) return;
    const controller = new AbortController();
    const { signal } = controller;
    this.#preparations.set(purpose, controller);
    const error = await retryUntilAvailable(this.#options.environment, () => request(signal), signal).then(
      () => null,
      toConclaveError,
    );
    if (signal.aborted) return;
    this.#preparations.delete(purpose);
    if (error !== null) call.cancel(error);
    this.#sendWaiting();
  }

  #sendWaiting(): void {
    for (const call of [...this.#open.values()]) if (call.isWaiting) this.#send(call);
  }

  /** Subscribes to the responses of executors. The signal only cancels the setup, and does not end the subscription. */
  async #subscribe(signal: AbortSignal): Promise<void> {
    const receive = (message: unknown): void => {
      if (isResponseMessage(message)) this.#receive(message);
      else if (isStreamItems(message)) this.#readers.get(message.stream)?.receive(message);
    };
    const onGap = (): void => {
      for (const reader of this.#readers.values()) reader.repeat();
      for (const call of [...this.#open.values()]) if (!call.isWaiting) this.restart(call);
    };
    const pending = new AbortController();
    const removeListener = onAbort(signal, () => pending.abort());
    const options = { onGap, signal: pending.signal };
    await this.#options.messenger
      .listen({ kind: "response", topic: RESPONSES }, receive, options)
      .finally(removeListener);
    if (!pending.signal.aborted) this.#isSubscribed = true;
  }

  async #sendToExecutor(call: Call, executor: string, message: CallMessage): Promise<void> {
    let isSent = true;
    call.sent++;
    const markUnsent = (): void => {
      if (isSent) call.sent--;
      isSent = false;
    };
    const onOpen = (publication: Sending): void => {
      call.withdraw = () => {
        if (!publication.mayHaveEffect) markUnsent();
        publication.cancel(WITHDRAWN);
      };
    };
    try {
      const options = { timeoutMs: Number.POSITIVE_INFINITY, onOpen };
      const route = { type: "call", topic: call.fields.name, id: executor } as const;
      if ((await this.#options.messenger.send(route, message, options)) > 0) {
        this.#markReceived(call, message.token);
        this.#keepAliveLater(call, message.attempt, 1);
        return this.#received(executor);
      }
      markUnsent();
      if (call.attempt === message.attempt) this.#notReceived(call, executor);
    } catch (error) {
      if (outcomeOf(error) !== "unknown") markUnsent();
      // Counts the call as received, because the executor might also be the leader, and this call might have crashed
      // it.
      else this.#markReceived(call, message.token);
      if (error === WITHDRAWN || call.attempt !== message.attempt) return;
      if (isRetryable(error)) this.#repeatSoon(call, message.attempt);
      else call.cancel(toConclaveError(error));
    }
  }

  #markReceived(call: Call, token: number): void {
    if (this.#options.placement.find(call.fields.name)?.token === token) call.receivedBy = token;
  }

  #received(executor: string): void {
    if (!this.#probes.delete(executor)) return;
    for (const call of [...this.#open.values()]) if (call.deadExecutor === executor) this.#send(call);
  }

  /**
   * Handles a call that the leader could not deliver. The owner is either reconnecting, or has crashed. After a crash,
   * its actors get a new owner only when its lease has expired.
   */
  #notReceived(call: Call, executor: string): void {
    if (call.isWaiting || holdBack(call)) return;
    call.deadExecutor = executor;
    const probe = this.#probes.get(executor) ?? call;
    if (probe === call || probe.isReleased) {
      this.#probes.set(executor, call);
      this.#repeatSoon(call, call.attempt);
      return;
    }
    // The test call might end before it has reached the executor.
    call.keepAlive = null;
    this.#setDue(call, this.#options.environment.clock.nowMs() + MAX_KEEP_ALIVE_MS);
  }

  #receive({ call: id, attempt, response }: ResponseMessage): void {
    const call = this.#open.get(id);
    if (call === undefined) return;
    if (response.type === "moved" && response.isLost !== true) call.receivedBy = null;
    // Ignores the response to an earlier attempt, because the latest attempt might still take effect. A saved result is
    // final, because every attempt gets the same result.
    const isSaved = response.type === "done" && response.isSaved;
    if (!isSaved && attempt !== call.attempt) return;
    const { name, conversation } = call.fields;
    if (response.type === "moved") {
      const current = this.#options.placement.find(name);
      if (call.isWaiting) return;
      if (current !== null && current.token !== call.token) this.#send(call);
      else this.#repeatSoon(call, call.attempt);
      return;
    }
    if (response.type === "interleaves") {
      this.#interleaving.add(response.method);
      if (this.#isInterleaving(call)) this.removeFromSequence(call);
      this.#send(call);
      return;
    }
    if (isOwnConversation(call.fields) && call.forPage === null) this.#conversations.free(conversation);
    if (call.fields.kind === "cancel") call.release();
    if (call.hasEnded) return;
    try {
      if (response.type === "done" && response.isStream === true) this.#read(call);
      // See `OMITTED_RESULT`.
      else if (isSaved && response.result.byteLength === 0)
        call.rejectAsUnknown("its response was lost, and its user had no capacity left to save the result");
      else if (call.forPage !== null) call.resolve(response);
      else if (response.type === "failed") call.reject(errorOfResponse(response.error));
      else call.resolve(decodeValue(response.result));
    } catch (error) {
      if (isSaved) call.rejectAsUnknown(`its result can't be read (${messageOf(error)})`);
      else call.reject(error as Error);
    }
  }

  /** Resolves the call of a streaming method with a reader for its items. */
  #read(call: Call): void {
    const { environment, placement, messenger } = this.#options;
    const { id, executor, from, forPage, timeoutMs } = call;
    const { name, method, isViewer } = call.fields;
    const local = this.#findLocal(call, executor)?.streams;
    const send = (given: StreamRequest): Promise<unknown> | undefined => {
      const request = isViewer ? { ...given, isViewer } : given;
      if (!local) return messenger.send({ type: "signal", topic: name, id: executor }, request, OWN_REQUEST);
      return void local.read(name, request, (items) => void this.#readers.get(id)?.receive(items));
    };
    const source = {
      clock: environment.clock,
      id,
      name,
      title: `${name}.${method}`,
      hasMoved: () => placement.find(name)?.owner !== executor,
      send,
      onClose: () => {
        if (this.#readers.get(id) === receiver) this.#readers.delete(id);
        from?.openCalls?.delete(id);
      },
    };
    const signals = [call.signal, from?.signal, from?.getLostSignal()].filter((signal) => signal !== undefined);
    const stream = forPage?.receiveStream(source) ?? new StreamReader({ ...source, timeoutMs, signals });
    const receiver: StreamReceiver = stream instanceof StreamReader ? stream.receiver : stream;
    this.#readers.set(id, receiver);
    call.resolve(stream);
    from?.openCalls?.set(id, name);
    receiver.repeat();
  }

  /** Sends each open call again whose actor has a new owner. */
  #ownersChanged(isAfterCrash: boolean): void {
    this.#missingExecutors.forget((type) => this.#options.placement.find(`${type}/`)?.owner != null);
    for (const [executor, probe] of this.#probes) if (probe.isReleased) this.#probes.delete(executor);
    for (const call of [...this.#open.values()]) {
      const current = this.#options.placement.find(call.fields.name);
      if (current?.owner == null && !call.hasEnded) this.#missingExecutors.check(call.fields.name);
      if (call.receivedBy !== null && call.receivedBy !== current?.token) {
        call.receivedBy = null;
        if (isAfterCrash && !call.countCrash()) continue;
      }
      if (current !== null && current.owner !== null && current.token !== call.token) this.restart(call);
    }
  }

  /** Sends a call again at once, and resets its back-off. */
  restart(call: Call): void {
    call.backoff = null;
    this.#send(call);
  }

  #repeatSoon(call: Call, attempt: number): void {
    if (call.attempt !== attempt || call.isReleased || call.isWaiting || holdBack(call)) return;
    const { environment } = this.#options;
    call.backoff ??= new Backoff(environment);
    call.backoff.fail(null);
    call.keepAlive = null;
    this.#setDue(call, environment.clock.nowMs() + call.backoff.remainingMs);
  }

  /** Has no effect if the attempt is outdated, or if the call is about to be sent again. */
  #keepAliveLater(call: Call, attempt: number, number: number): void {
    if (call.attempt !== attempt || call.isReleased || call.isWaiting || Number.isFinite(call.dueMs)) return;
    call.keepAlive = number;
    this.#setDue(call, this.#options.environment.clock.nowMs() + Math.min(KEEP_ALIVE_MS * number, MAX_KEEP_ALIVE_MS));
  }

  /** Plans the next keep-alive only when the leader has this one, so that they do not pile up on a slow link. */
  async #sendKeepAlive(call: Call, number: number): Promise<void> {
    const { messenger } = this.#options;
    const { id, attempt, executor, fields } = call;
    call.dueMs = Number.POSITIVE_INFINITY;
    if (!call.canBeSent) return;
    const local = this.#findLocal(call, executor);
    if (local !== null) local.keepAlive(id);
    else {
      const message: KeepAlive = { call: id, attempt };
      const count = await messenger
        .send({ type: "call", topic: fields.name, id: executor }, message)
        .catch(toConclaveError);
      if (call.attempt !== attempt || call.isReleased) return;
      if (count === 0) return this.#notReceived(call, executor);
      if (count instanceof ConclaveError && !isRetryable(count)) return call.cancel(count);
    }
    this.#keepAliveLater(call, attempt, number + 1);
  }

  #setDue(call: Call, atMs: number): void {
    call.dueMs = atMs;
    this.#alarm.setFor(Math.max(atMs, this.#options.environment.clock.nowMs() + CHECK_MS));
  }

  #sendDue(): void {
    const nowMs = this.#options.environment.clock.nowMs();
    for (const call of [...this.#open.values()]) {
      if (call.dueMs > nowMs) this.#setDue(call, call.dueMs);
      else if (call.keepAlive !== null) void this.#sendKeepAlive(call, call.keepAlive);
      else if (nowMs < call.getExpiryMs() || call.hasEnded) this.#send(call);
    }
  }
}

/**
 * Whether a call has a conversation from `Conversations`. Otherwise its conversation is from `MethodRun.placeOf`,
 * and has only this call, with the number 0.
 */
const isOwnConversation = ({ number }: Pick<ActorCall, "number">): boolean => number !== 0;
