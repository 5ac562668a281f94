/**
 * The open requests of a browser. They are sent in their order, and are sent again only on a new connection, or with a
 * new token if the old token has not allowed them.
 */

import { Alarm } from "../base/async/alarm.ts";
import { utf8Length } from "../base/codec/bytes.ts";
import { decodeValue } from "../base/codec/value-codec.ts";
import type { Clock } from "../base/environment.ts";
import { abortedError, ConclaveError, type ErrorCode, hasCode, invalidArgument } from "../base/errors.ts";
import {
  type Failure,
  type FromBrowser,
  MAX_OPENING_BYTES,
  MAX_REQUEST_BYTES,
  REQUEST_WINDOW,
  type ToBrowser,
} from "../gateway/protocol.ts";
import { Rejection } from "../machine/typed/definition.ts";
import { Connection, type ConnectionOptions, type ConnectionUser } from "./connection.ts";

/** The part of a request that depends on its kind. */
export interface RequestHandler {
  /** Names the request in errors. */
  readonly title: string;
  /** True for the call of an actor, which is the only request that can have an effect. */
  readonly isCall: boolean;
  /** At least the size of the message, without its fixed fields. */
  readonly bytes: number;
  toMessage(request: GatewayRequest, leftMs: number): FromBrowser;
  onOpened?(value: Uint8Array): void;
  onItem?(value: Uint8Array): void;
  onVolatile?(value: Uint8Array): void;
  onResult?(value: Uint8Array): void;
  onError(error: Error): void;
}

export interface GatewayRequestOptions {
  readonly timeoutMs: number;
  /** A default timeout restarts while a large message is being transferred. */
  readonly hasDefaultTimeout: boolean;
  readonly signal: AbortSignal | undefined;
}

export interface GatewayRequest extends GatewayRequestOptions {
  readonly id: number;
  readonly handler: RequestHandler;
  /** `Connection.fetchCount` when the request was made. Only a later token can know what the request needs. */
  readonly serial: number;
  readonly onAbort: () => void;
  /** `open`: its stream, subscription or watch is active on this connection. */
  phase: "unsent" | "sent" | "open";
  /** Set while the request waits for a new token. */
  refusal: ConclaveError | null;
  /** The start of the current wait for a response or an item; null if the program waits for nothing. */
  waitsSinceMs: number | null;
  wasOpen: boolean;
  /** The program has its outcome. A call then stays until the gateway has cancelled it, so that later calls follow it. */
  hasEnded: boolean;
  /** The call has timed out and is being cancelled, but the program still waits for the reason. */
  isExpired: boolean;
  /** See `UserCall`. */
  repetition: number;
  sinceMs: number;
  /** The subject as which the request was first sent, or the token if its subject was not known yet. */
  user: string;
}

/** A browser waits this long for the response to the cancellation of a call, which says whether the call was sent. */
const GRACE_MS = 500;
const WINDOW_BYTES = 2 * MAX_REQUEST_BYTES;
const SMALL_CALL_BYTES = 2 * 1024;
const FIXED_BYTES = 128;
const MAX_REQUESTS = 100_000;

export const logError = (error: ConclaveError): void => console.error(error);

export class GatewayRequests implements ConnectionUser {
  readonly connection: Connection;
  readonly #clock: Clock;
  readonly #all = new Map<number, GatewayRequest>();
  readonly #alarm: Alarm;
  /** The requests that the program waits for. */
  readonly #waiting = new Set<GatewayRequest>();
  #lastId = 0;
  #subject = "";
  #sinceMs = 0;
  #volatileReason = "";
  #closedError: ConclaveError | null = null;

  constructor(options: ConnectionOptions) {
    this.#clock = options.environment.clock;
    this.#alarm = new Alarm(this.#clock, () => this.#expire());
    this.connection = new Connection(options, this);
  }

  get isWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  /** @throws ConclaveError `CLOSED`, `ABORTED`, `TOO_LARGE`, `BUSY`, `INVALID_ARGUMENT` */
  open(handler: RequestHandler, options: GatewayRequestOptions): GatewayRequest {
    const { signal, timeoutMs } = options;
    const { connection } = this;
    if (this.#closedError !== null) throw this.#closedError;
    if (signal?.aborted) throw abortedError(signal);
    if (!(timeoutMs >= 0)) throw invalidArgument(`timeoutMs must be 0 or more, not ${timeoutMs}.`);
    if (handler.bytes + FIXED_BYTES > MAX_REQUEST_BYTES) {
      throw new ConclaveError("TOO_LARGE", `The request has ${handler.bytes} bytes. A page can send 1 MiB at a time.`);
    }
    if (this.#all.size >= MAX_REQUESTS) throw new ConclaveError("BUSY", `This page has ${MAX_REQUESTS} open requests.`);
    const onAbort = (): void => this.cancel(request, abortedError(signal as AbortSignal));
    const request: GatewayRequest = {
      ...options,
      id: ++this.#lastId,
      handler,
      serial: connection.fetchCount,
      onAbort,
      phase: "unsent",
      refusal: null,
      waitsSinceMs: null,
      wasOpen: false,
      hasEnded: false,
      isExpired: false,
      repetition: 0,
      sinceMs: 0,
      user: "",
    };
    this.#all.set(request.id, request);
    signal?.addEventListener("abort", onAbort);
    this.setWaiting(request, true);
    // The user might have logged in again.
    if (connection.state === "unauthorized") connection.hurry();
    return request;
  }

  /** Starts or stops the timeout of a request. */
  setWaiting(request: GatewayRequest, isWaiting: boolean): void {
    request.waitsSinceMs = isWaiting && !request.hasEnded ? this.#clock.nowMs() : null;
    this.#waiting.delete(request);
    if (request.waitsSinceMs === null) return;
    this.#waiting.add(request);
    this.#alarm.setFor(request.waitsSinceMs + request.timeoutMs);
    this.connection.flush();
  }

  /** Ends a request before its response. A call that might have run fails with `UNKNOWN_OUTCOME`. */
  cancel(request: GatewayRequest, error: ConclaveError | null): void {
    const { id, handler, phase } = request;
    if (request.hasEnded) return;
    if (phase !== "unsent") this.connection.add({ type: "end", id });
    this.connection.flush();
    const isUndecided = this.#mayHaveRun(request) && !request.wasOpen;
    if (!isUndecided) this.#all.delete(id);
    const message = `${error?.message} The call of ${handler.title} was sent, so it may take effect or not.`;
    this.#end(request, isUndecided && error ? new ConclaveError("UNKNOWN_OUTCOME", message, { cause: error }) : error);
  }

  close(): void {
    this.#closedError ??= new ConclaveError("CLOSED", "The client is closed.");
    for (const request of this.#all.values()) {
      // As in a program, the calls that the gateway has started continue.
      const isStarted = request.phase === "sent" && request.handler.isCall;
      if (isStarted) Object.assign(request, { phase: "unsent", repetition: request.repetition + 1 });
      this.cancel(request, this.#closedError);
    }
    this.#all.clear();
    this.#alarm.cancel();
    this.connection.close(this.#closedError);
  }

  fill(): void {
    const { connection } = this;
    const { isAccepted } = connection;
    const token = connection.token?.text ?? "";
    let count = 0;
    let bytesLeft = isAccepted ? WINDOW_BYTES : MAX_OPENING_BYTES - FIXED_BYTES - utf8Length(token);
    for (const request of this.#all.values()) {
      const { handler, phase, repetition, waitsSinceMs } = request;
      if (phase === "open" || request.refusal !== null) continue;
      bytesLeft -= FIXED_BYTES + handler.bytes;
      if (++count > REQUEST_WINDOW || bytesLeft < 0) return;
      if (phase === "sent") continue;
      // The repetition of a call waits for the subject, because for another user it would be a new call.
      if (handler.isCall && repetition > 0 && !isAccepted) return;
      if (repetition === 0)
        Object.assign(request, { sinceMs: this.#sinceMs, user: isAccepted ? this.#subject : token });
      request.phase = "sent";
      const waitedMs = this.#clock.nowMs() - Math.max(waitsSinceMs ?? 0, this.#extendedMs(request));
      connection.add(
        handler.toMessage(request, Math.max(0, request.timeoutMs - (waitsSinceMs === null ? 0 : waitedMs))),
      );
    }
  }

  receive(message: ToBrowser): void {
    if (message.type === "accepted" || message.type === "heartbeat") {
      this.#sinceMs = message.sinceMs;
      if (message.type === "accepted") this.#handleAccepted(message.subject);
      return;
    }
    if (!("id" in message)) return;
    if (message.type === "forbidden" && message.id === 0) this.#reportVolatile(message.reason);
    const request = this.#all.get(message.id);
    if (request === undefined) {
      if (message.type !== "result" && message.type !== "failed") return;
      // The response might belong to a stream that was left. Later calls would wait until its `end`.
      this.connection.add({ type: "end", id: message.id });
      this.connection.flush();
      return;
    }
    try {
      if (message.type === "item") request.handler.onItem?.(message.value);
      else if (message.type === "volatile") request.handler.onVolatile?.(message.value);
      else if (message.type === "forbidden") this.#handleForbidden(request, message.reason);
      else this.#handleResponse(request, message);
    } catch (error) {
      // A value that this browser can't decode ends only its own request.
      if (!hasCode(error, "NOT_SUPPORTED")) throw error;
      if (this.#all.has(request.id)) this.#drop(request, error);
      else this.#end(request, error);
    }
  }

  /** No caller waits for this error. It is not repeated for each move of a cursor. */
  #reportVolatile(reason: string): void {
    if (reason !== this.#volatileReason) logError(new ConclaveError("FORBIDDEN", `sendVolatile has failed. ${reason}`));
    this.#volatileReason = reason;
  }

  #handleResponse(
    request: GatewayRequest,
    message: Extract<ToBrowser, { type: "opened" | "result" | "failed" }>,
  ): void {
    const { id, handler, hasEnded: wasCancelled } = request;
    // The cancellation closes the stream, which must not look complete.
    if (message.type === "opened" && request.isExpired) this.#timeOut(request);
    if (message.type === "opened" && !request.hasEnded) {
      request.phase = "open";
      // A stream that continues on a new connection still waits for its next item.
      if (!request.wasOpen) this.setWaiting(request, false);
      request.wasOpen = true;
      handler.onOpened?.(message.value);
    } else {
      this.#all.delete(id);
      if (handler.isCall) this.connection.add({ type: "end", id });
      if (message.type === "result" && !request.hasEnded) handler.onResult?.(message.value);
      this.#end(request, message.type === "failed" ? toError(decodeValue(message.value) as Failure) : null);
    }
    // After a single small call, nothing waits for the `end`, so it travels with the next message.
    const isLarge = handler.isCall && handler.bytes + message.value.length > SMALL_CALL_BYTES;
    const isSingle = !this.isWaiting && !wasCancelled && this.#all.size < REQUEST_WINDOW;
    if (!isSingle || isLarge || request.wasOpen) this.connection.flush();
  }

  handleNoToken(): void {
    for (const request of this.#all.values()) if (request.refusal !== null) this.#drop(request, request.refusal);
  }

  handleLost(mayHaveStarted: boolean, rejection: ConclaveError | null): void {
    for (const request of this.#all.values()) {
      if (request.phase !== "unsent" && mayHaveStarted) request.repetition++;
      Object.assign(request, { phase: "unsent", refusal: null });
      if (rejection !== null && !request.wasOpen && !this.#mayHaveRun(request)) this.#drop(request, rejection);
    }
  }

  #handleAccepted(subject: string): void {
    const token = this.connection.token?.text;
    this.#subject = subject;
    for (const request of this.#all.values()) {
      request.refusal = null;
      if (!this.#mayHaveRun(request)) continue;
      if (request.user === token && request.repetition === 0) request.sinceMs = this.#sinceMs;
      if (request.user === token || request.user === subject) request.user = subject;
      else
        this.#drop(
          request,
          new ConclaveError("LOST", "A new token has changed the user. Give all tokens of a user one `subject`."),
        );
    }
    this.connection.flush();
  }

  #handleForbidden(request: GatewayRequest, reason: string): void {
    const error = new ConclaveError("FORBIDDEN", reason);
    request.phase = "unsent";
    request.refusal = error;
    if (request.hasEnded || request.isExpired || (this.connection.token?.serial ?? 0) > request.serial)
      this.#drop(request, error);
    else void this.connection.renew();
  }

  /** Ends a request that no gateway can continue. */
  #drop(request: GatewayRequest, error: ConclaveError): void {
    this.cancel(request, error);
    this.#all.delete(request.id);
  }

  #mayHaveRun({ handler, phase, repetition }: GatewayRequest): boolean {
    return handler.isCall && (phase !== "unsent" || repetition > 0);
  }

  #end(request: GatewayRequest, error: Error | null): void {
    if (request.hasEnded) return;
    request.hasEnded = true;
    request.signal?.removeEventListener("abort", request.onAbort);
    this.setWaiting(request, false);
    if (error !== null) request.handler.onError(error);
  }

  #extendedMs({ hasDefaultTimeout }: GatewayRequest): number {
    return hasDefaultTimeout ? this.connection.transferMs : Number.NEGATIVE_INFINITY;
  }

  #expire(): void {
    const nowMs = this.#clock.nowMs();
    for (const request of this.#waiting) {
      const { id, handler, phase, timeoutMs, waitsSinceMs, wasOpen } = request;
      const deadlineMs = Math.max(waitsSinceMs ?? 0, this.#extendedMs(request)) + timeoutMs;
      const graceMs = handler.isCall && phase === "sent" && !wasOpen ? GRACE_MS : 0;
      if (nowMs < deadlineMs) this.#alarm.setFor(deadlineMs);
      else if (nowMs >= deadlineMs + graceMs) this.#timeOut(request);
      else {
        if (!request.isExpired) this.connection.add({ type: "end", id });
        request.isExpired = true;
        this.connection.flush();
        this.#alarm.setFor(deadlineMs + graceMs);
      }
    }
  }

  #timeOut(request: GatewayRequest): void {
    const { handler, timeoutMs, wasOpen, refusal } = request;
    const { code = "UNREACHABLE", message = "The server or the network is slow." } =
      refusal ?? this.connection.error ?? {};
    const text = `${handler.title} got no ${wasOpen ? "item" : "response"} within ${timeoutMs} ms. ${message}`;
    this.cancel(
      request,
      new ConclaveError(wasOpen ? "UNKNOWN_OUTCOME" : code === "UNREACHABLE" ? "TIMEOUT" : code, text),
    );
  }
}

function toError({ isRejection, code, message, details }: Failure): Error {
  if (isRejection) return new Rejection(code, details, message);
  return new ConclaveError(code as ErrorCode, message, { details: { ...(details as object) } });
}
