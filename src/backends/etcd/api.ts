/**
 * Calls of etcd's HTTP API: endpoints, retries, the token of the etcd user, and what an error says about the
 * outcome.
 */

import { isAborted, linkAbort, onAbort } from "../../base/async/abort.ts";
import { Alarm } from "../../base/async/alarm.ts";
import { RetryBackoff } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { abortedError, ConclaveError, type ErrorCode, hasCode, invalidArgument, messageOf } from "../../base/errors.ts";
import { checkTimeout } from "../../client/call.ts";
import { closedError } from "../../client/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import { type HttpClient, HttpFailure, type HttpRequest } from "../../os/network/http.ts";
import { EtcdClock } from "./clock.ts";

export interface EtcdApiOptions {
  readonly environment: ClientEnvironment;
  readonly http: HttpClient;
  /** The URLs of the members of the cluster. */
  readonly urls: readonly URL[];
  readonly user: { readonly name: string; readonly password: string } | undefined;
  readonly timeoutMs: number;
  readonly maxCalls: number;
}

export interface UrgentCallOptions extends CallOptions {
  /** Other calls of this client neither delay the request, nor make it fail with `BUSY`. For the renewals of leases. */
  readonly isUrgent?: boolean;
}

export interface ApiCallOptions extends UrgentCallOptions {
  /** The request has the same effect if etcd receives it twice, so it is repeated until the deadline. */
  readonly isRepeatable: boolean;
}

interface AttemptOptions {
  /** Includes the time until there is a free connection. */
  readonly timeoutMs: number;
  readonly responseTimeoutMs: number;
  readonly isUrgent: boolean;
  readonly signal: AbortSignal | undefined;
}

/** An error that etcd reports. `code` is that of gRPC. */
interface Reported {
  readonly code: number;
  readonly message: string;
}

/** The codes of gRPC, as in google.golang.org/grpc/codes. */
const Grpc = {
  canceled: 1,
  invalidArgument: 3,
  permissionDenied: 7,
  resourceExhausted: 8,
  failedPrecondition: 9,
  outOfRange: 11,
  unauthenticated: 16,
} as const;

/** The gRPC codes that prove that a request had no effect. `toError` recognizes two more rejections by their text. */
const REJECTED: readonly number[] = [
  Grpc.invalidArgument,
  Grpc.permissionDenied,
  Grpc.resourceExhausted,
  Grpc.failedPrecondition,
  Grpc.outOfRange,
];
/**
 * A missing lease is recognized by its text. Its gRPC code is also the response for an unknown path, as from a proxy or
 * a starting member.
 */
const NO_LEASE = /lease not found/;
const OUTDATED_TOKEN = /invalid auth token|auth store is old/;
/** The errors of requests without a token after etcd's authentication was enabled. */
const NEEDS_TOKEN = /user name is empty|permission denied/;
/** The member had no leader, or is still starting, and has done nothing. */
const NO_LEADER = /no leader|proposal dropped|not leader|not capable|not supported for learner/;
const CERTIFICATE_WITH_NAME =
  "An etcd cluster with users rejects the certificate of this client, because it has a common name. Use one without, and the option `user`.";
const FULL_DISK_HINT =
  "Compact and defragment etcd, or raise its --quota-backend-bytes. Then run `etcdctl alarm disarm`.";
/** A request that is not repeatable is not sent again with less time than this. */
const MIN_ATTEMPT_MS = 50;
/**
 * If a member does not respond to a repeatable request in this time, the next member is tried. The time doubles with
 * each attempt.
 */
const ATTEMPT_TIMEOUT_MS = 1_500;

/** While a watch is open, its member has to respond to a test request at this interval, and within this timeout. */
const CHECK_MS = 5_000;
const CHECK_TIMEOUT_MS = 3_000;

/** A failed attempt, which can be repeated if the request is repeatable or `mayTakeEffect` is false. */
class AttemptFailure extends Error {
  readonly mayTakeEffect: boolean;
  readonly hasNoLeader: boolean;

  constructor(message: string, mayTakeEffect: boolean, hasNoLeader = false) {
    super(message);
    this.mayTakeEffect = mayTakeEffect;
    this.hasNoLeader = hasNoLeader;
  }
}

export class EtcdApi {
  /** The environment of the options, with a signal `closed` that is aborted by `close`. */
  readonly environment: ClientEnvironment;
  readonly clock: EtcdClock;
  readonly #options: EtcdApiOptions;
  readonly #closing = new AbortController();
  #current = 0;
  #openCalls = 0;
  #token: Promise<string | null> | null = null;

  constructor(options: EtcdApiOptions) {
    this.#options = options;
    this.environment = { ...options.environment, closed: this.#closing.signal };
    this.clock = new EtcdClock(options.environment.clock);
    this.#current = Math.floor(options.environment.random.next() * options.urls.length);
  }

  /**
   * Sends a request and returns the response.
   *
   * @throws ConclaveError `UNKNOWN_OUTCOME` if a request that is not repeatable might have taken effect
   */
  async call<Response>(path: string, request: object, options: ApiCallOptions): Promise<Response> {
    const { environment, maxCalls } = this.#options;
    const { timeoutMs = this.#options.timeoutMs, signal, isRepeatable, isUrgent = false } = options;
    checkTimeout(timeoutMs);
    if (this.#closing.signal.aborted) throw closedError();
    if (isAborted(signal)) throw abortedError(signal);
    if (this.#openCalls >= maxCalls && !isUrgent) throw tooManyCalls(maxCalls);
    const body = JSON.stringify(request);
    const deadlineMs = environment.clock.nowMs() + timeoutMs;
    let last = new AttemptFailure("no member has responded", false);
    const backoff = new RetryBackoff(this.environment);
    this.#openCalls++;
    try {
      for (let attemptMs = ATTEMPT_TIMEOUT_MS; ; attemptMs *= 2) {
        const leftMs = deadlineMs - environment.clock.nowMs();
        // Skips an attempt that has too little time left. It would only turn a certain failure into `UNKNOWN_OUTCOME`.
        const isLast = attemptMs > ATTEMPT_TIMEOUT_MS && !isRepeatable && leftMs < MIN_ATTEMPT_MS;
        if (leftMs <= 0 || isLast) throw lateError(timeoutMs, last);
        try {
          const responseTimeoutMs = isRepeatable ? attemptMs : timeoutMs;
          return await this.#attempt<Response>(path, body, { timeoutMs: leftMs, responseTimeoutMs, isUrgent, signal });
        } catch (error) {
          if (!(error instanceof AttemptFailure)) throw error;
          // An attempt that has timed out has no message, so the message of the previous failure is kept.
          const { message, mayTakeEffect } = error;
          last = message === "" ? new AttemptFailure(last.message, mayTakeEffect, last.hasNoLeader) : error;
        }
        if (last.mayTakeEffect && !isRepeatable) throw unknownOutcome(last, signal);
        if (!this.#closing.signal.aborted) await backoff.wait(null, signal, deadlineMs);
        if (this.#closing.signal.aborted) throw closedError();
        if (isAborted(signal)) throw abortedError(signal);
      }
    } finally {
      this.#openCalls--;
    }
  }

  /**
   * Sends a request and yields the messages of the response until it ends.
   *
   * @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN`; Error if the connection is lost
   */
  async *stream<Message>(path: string, request: object, signal: AbortSignal): AsyncGenerator<Message, void, undefined> {
    const controller = new AbortController();
    linkAbort(controller, signal, this.#closing.signal);
    void this.#checkMember(controller);
    const member = this.#current;
    try {
      if (this.#closing.signal.aborted) throw closedError();
      signal.throwIfAborted();
      const token = await this.#getToken(controller.signal);
      const options = { signal: controller.signal, isStream: true, responseTimeoutMs: CHECK_TIMEOUT_MS };
      const response = await this.#post(path, JSON.stringify(request), token, options);
      let rest = "";
      const decoder = new TextDecoder();
      for await (const chunk of response) {
        const lines = (rest + decoder.decode(chunk as Uint8Array, { stream: true })).split("\n");
        rest = lines.pop() ?? "";
        for (const line of lines) if (line !== "") yield this.#read<Message>(line, token);
      }
      if (rest !== "") yield this.#read<Message>(rest, token);
    } catch (error) {
      if (this.#closing.signal.aborted) throw closedError();
      signal.throwIfAborted();
      this.#leaveMember(member);
      throw error;
    } finally {
      controller.abort();
    }
  }

  /**
   * Aborts a stream when its member no longer responds to other requests: the member's process might be paused. Ends
   * with the stream.
   */
  async #checkMember(stream: AbortController): Promise<void> {
    const { signal } = stream;
    const url = this.#options.urls[this.#current];
    const timeout = new Alarm(this.environment.clock, () => stream.abort());
    try {
      for (;;) {
        await sleep(this.environment.clock, CHECK_MS, signal);
        signal.throwIfAborted();
        timeout.setFor(this.environment.clock.nowMs() + CHECK_TIMEOUT_MS);
        // Any response counts, even an error.
        for await (const _ of await this.#post("kv/range", "{}", null, { signal, isStream: true }, url));
        timeout.cancel();
      }
    } catch {
      timeout.cancel();
      stream.abort();
    }
  }

  close(): void {
    this.#closing.abort(closedError());
    this.#options.http.close();
  }

  /** @throws AttemptFailure, ConclaveError */
  async #attempt<Response>(
    path: string,
    body: string,
    { timeoutMs, responseTimeoutMs, isUrgent, signal }: AttemptOptions,
  ): Promise<Response> {
    const controller = new AbortController();
    const abort = (): void => controller.abort();
    const timer = this.#options.environment.clock.setTimer(timeoutMs, abort);
    const removeListeners = [signal, this.#closing.signal].map((one) =>
      one === undefined ? null : onAbort(one, abort),
    );
    const member = this.#current;
    try {
      const options = { signal: controller.signal, isStream: false, isUrgent, responseTimeoutMs };
      const token = path === "auth/authenticate" ? null : await this.#getToken(controller.signal);
      const response = await this.#post(path, body, token, options);
      const decoder = new TextDecoder();
      let text = "";
      try {
        for await (const chunk of response) text += decoder.decode(chunk as Uint8Array, { stream: true });
      } catch (error) {
        throw new AttemptFailure(controller.signal.aborted ? "" : messageOf(error), true);
      }
      if (controller.signal.aborted) throw new AttemptFailure("", true);
      return this.#read<Response>(text, token);
    } catch (error) {
      if (error instanceof AttemptFailure) this.#leaveMember(member);
      throw error;
    } finally {
      timer.cancel();
      for (const remove of removeListeners) remove?.();
    }
  }

  /** @throws AttemptFailure if there is no response */
  async #post(
    path: string,
    body: string,
    token: string | null,
    options: Omit<HttpRequest, "headers" | "body">,
    url = this.#options.urls[this.#current],
  ): Promise<AsyncIterable<unknown>> {
    const { http } = this.#options;
    if (url === undefined) throw invalidArgument("There is no URL.");
    const headers = {
      // With this header, a member without a leader fails a request at once, and ends its watches.
      "grpc-metadata-hasleader": "true",
      ...(token === null ? {} : { authorization: token }),
    };
    try {
      const sentMs = this.environment.clock.nowMs();
      const response = await http.post(new URL(`/v3/${path}`, url), { ...options, headers, body });
      this.clock.observe(response.headers.date, sentMs);
      return response;
    } catch (error) {
      const mayTakeEffect = !(error instanceof HttpFailure) || error.mayBeReceived;
      throw new AttemptFailure(options.signal.aborted ? "" : `${url.host}: ${messageOf(error)}`, mayTakeEffect);
    }
  }

  /** Calls share the request for a token, but each has its own deadline. @throws AttemptFailure, ConclaveError */
  async #getToken(signal: AbortSignal): Promise<string | null> {
    const { user } = this.#options;
    if (user === undefined) return null;
    if (signal.aborted) throw new AttemptFailure("", false);
    let removeListener = (): void => {};
    const late = new Promise<never>((_, reject) => {
      removeListener = onAbort(signal, () => reject(new AttemptFailure("", false)));
    });
    try {
      return await Promise.race([this.#authenticate(user), late]);
    } catch (error) {
      if (!hasCode(error, "TIMEOUT", "NO_LEADER")) throw error;
      throw new AttemptFailure(error.message, false, error.code === "NO_LEADER");
    } finally {
      removeListener();
    }
  }

  #authenticate({ name, password }: { readonly name: string; readonly password: string }): Promise<string | null> {
    this.#token ??= this.call<{ readonly token: string }>(
      "auth/authenticate",
      { name, password },
      { isRepeatable: true, isUrgent: true }, // Urgent, because the renewals of leases wait for the token.
    ).then(
      ({ token }) => token,
      (error) => {
        if (grpcCodeOf(error) === Grpc.failedPrecondition) return null; // etcd's authentication is off.
        this.#token = null;
        throw error;
      },
    );
    return this.#token;
  }

  /** Decodes the response to a request with this token. @throws AttemptFailure, ConclaveError if it is an error */
  #read<Message>(text: string, token: string | null): Message {
    if (/^CommonName/.test(text)) throw new ConclaveError("FORBIDDEN", CERTIFICATE_WITH_NAME);
    const message = parseResponse<Message>(text);
    if (message.result !== undefined) {
      // In a stream, etcd reports an outdated token as a result with a `cancel_reason`, and not as an error.
      const { cancel_reason: reason = "" } = message.result as { readonly cancel_reason?: string };
      if (this.#needsNewToken(reason, token)) this.#renewToken(reason);
      return message.result;
    }
    if (message.header !== undefined || message.token !== undefined) return message as Message;
    // The format of an error differs between single calls and streams, and between versions of etcd.
    const inner = ((typeof message.error === "object" && message.error) || message) as {
      readonly code?: number;
      readonly grpc_code?: number;
      readonly message?: string;
    };
    const reported = { code: inner.grpc_code ?? inner.code ?? 0, message: inner.message ?? "unknown error" };
    // A proxy reports its errors as JSON too, but without a code, or with an HTTP status as the code.
    if (!(reported.code >= Grpc.canceled && reported.code <= Grpc.unauthenticated)) throw notFromEtcd(text);
    if (reported.code === Grpc.unauthenticated || this.#needsNewToken(reported.message, token)) {
      this.#renewToken(reported.message);
    }
    throw toError(reported);
  }

  #needsNewToken(reason: string, token: string | null): boolean {
    const isAnonymous = this.#options.user !== undefined && token === null;
    return OUTDATED_TOKEN.test(reason) || (isAnonymous && NEEDS_TOKEN.test(reason));
  }

  /** The next attempt gets a new token. */
  #renewToken(reason: string): never {
    this.#token = null;
    throw new AttemptFailure(reason, false);
  }

  /** The next attempt uses another member, unless another call has already switched members. */
  #leaveMember(member: number): void {
    if (this.#current === member) this.#current = (this.#current + 1) % this.#options.urls.length;
  }
}

interface Reply<Message> {
  /** A message of a stream. */
  readonly result?: Message;
  /** Every other response has a header, or the token of a user. */
  readonly header?: unknown;
  readonly token?: unknown;
  readonly error?: unknown;
  readonly message?: string;
  readonly code?: number;
}

/** @throws AttemptFailure */
function parseResponse<Message>(text: string): Reply<Message> {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    throw notFromEtcd(text);
  }
}

const notFromEtcd = (text: string): AttemptFailure =>
  new AttemptFailure(`The server did not respond like etcd: ${text.slice(0, 100)}`, true);

/** Returns the gRPC code of an error that etcd has reported; null for other errors. */
const grpcCodeOf = (error: unknown): unknown =>
  error instanceof ConclaveError ? (error.details["grpcCode"] ?? null) : null;

/** True if a lease with the same id exists, or etcd's authentication is not enabled. */
export const isFailedPrecondition = (error: unknown): boolean => grpcCodeOf(error) === Grpc.failedPrecondition;

function toError({ code, message }: Reported): Error {
  if (NO_LEADER.test(message)) return new AttemptFailure(message, false, true);
  if (!REJECTED.includes(code) && !NO_LEASE.test(message)) return new AttemptFailure(message, true);
  const ownCode = errorCodeOf({ code, message });
  const text = ownCode === "DISK_FULL" ? `${message}. ${FULL_DISK_HINT}` : message;
  return new ConclaveError(ownCode, text, { details: { grpcCode: code } });
}

function errorCodeOf({ code, message }: Reported): ErrorCode {
  if (/space exceeded/.test(message)) return "DISK_FULL";
  if (/too large|larger than max|too many operations/.test(message)) return "TOO_LARGE";
  if (/authentication failed|user name is empty/.test(message)) return "FORBIDDEN";
  if (NO_LEASE.test(message)) return "LOST";
  switch (code) {
    case Grpc.permissionDenied:
      return "FORBIDDEN";
    case Grpc.resourceExhausted:
      return "BUSY";
    case Grpc.outOfRange:
      return "COMPACTED";
    default:
      return "INVALID_ARGUMENT";
  }
}

export const tooManyCalls = (maxCalls: number): ConclaveError =>
  new ConclaveError(
    "BUSY",
    `This client has ${maxCalls} open calls, which is its limit. Start fewer calls at once, or raise \`maxCalls\`.`,
  );

const unknownOutcome = (failure: AttemptFailure, signal: AbortSignal | undefined): ConclaveError =>
  new ConclaveError("UNKNOWN_OUTCOME", `The command was sent, but etcd did not confirm it: ${failure.message}`, {
    cause: isAborted(signal) ? abortedError(signal) : undefined,
  });

const lateError = (timeoutMs: number, { hasNoLeader, message }: AttemptFailure): ConclaveError =>
  new ConclaveError(hasNoLeader ? "NO_LEADER" : "TIMEOUT", `etcd did not respond within ${timeoutMs} ms: ${message}`);
