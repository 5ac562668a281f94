/**
 * The one socket of a browser, and its token. The connection never gives up: after each failure it dials again, with
 * one back-off for all causes.
 *
 * A hidden tab runs its timers only once a minute, but gets its messages at once. So everything that the server waits
 * for, which is a heartbeat and a new token, is also sent in response to a message.
 */

import { Alarm } from "../base/async/alarm.ts";
import type { ClientEnvironment, Network, Socket, Timer } from "../base/environment.ts";
import { ConclaveError, type ErrorCode } from "../base/errors.ts";
import {
  ChunkReader,
  ChunkWriter,
  CLOSE_CODES,
  FROM_BROWSER_CODEC,
  type FromBrowser,
  HEARTBEAT_MS,
  MARK_BYTES,
  MAX_CHUNK_BYTES,
  MIN_WINDOW_BYTES,
  PROTOCOL_VERSION,
  TO_BROWSER_CODEC,
  type ToBrowser,
  wireBytesOf,
} from "../gateway/protocol.ts";

/**
 * The state of a browser's connection.
 *
 * - `connecting`: the first attempt to connect has not ended.
 * - `connected`: the server has accepted the token.
 * - `offline`: the network, the server or the function `accessToken` has failed, or the client is closed.
 * - `unauthorized`: the server has rejected a new token, or the function `accessToken` has returned null.
 */
export type ConnectionState = "connecting" | "connected" | "offline" | "unauthorized";

export interface BrowserEnvironment extends Pick<ClientEnvironment, "clock" | "random"> {
  readonly network: Pick<Network, "connect">;
}

export interface ConnectionOptions {
  readonly environment: BrowserEnvironment;
  readonly urls: readonly string[];
  getToken(): unknown;
  onState(state: ConnectionState): void;
}

/** The browser's requests. */
export interface ConnectionUser {
  /** Whether a response is due, so that a short silence is suspicious. */
  readonly isWaiting: boolean;
  /** Passes the requests that can be sent now to `Connection.add`. */
  fill(): void;
  receive(message: ToBrowser): void;
  /** The attempt to get a newer token has ended without one. */
  handleNoToken(): void;
  /**
   * @param mayHaveStarted false if the gateway has rejected the connection, and so has started none of its requests
   * @param rejection the reason if the browser is unauthorized
   */
  handleLost(mayHaveStarted: boolean, rejection: ConclaveError | null): void;
}

interface Token {
  readonly text: string;
  /** The value of `Connection.fetchCount` at its fetch. */
  readonly serial: number;
  /** Times of day, because the monotonic clock stops while a phone sleeps. Null until the token is accepted. */
  times: { renewAt: number; readonly expiresAt: number } | null;
}

/** One attempt to connect, and its connection. */
interface Attempt {
  socket: Socket | null;
  phase: "dialing" | "open" | "accepted";
  readonly outbox: ChunkWriter<FromBrowser>;
  readonly startMs: number;
  sentMs: number;
  /** The time at which the silence of the server leads to a probe, or after a probe to a new connection. */
  silentAtMs: number;
  isProbing: boolean;
  /** The next token while it is fetched, and then until the gateway has responded. */
  renewal: Token | "fetching" | null;
  /** The volatile messages that the gateway has not confirmed, and those of them that no `mark` follows yet. */
  unconfirmedBytes: number;
  unmarkedBytes: number;
}

const FIRST_DELAY_MS = 500;
const MAX_DELAY_MS = 30_000;
/** Events and requests shorten the back-off to no less than this. */
const MIN_HURRIED_MS = 3_000;
/** The back-off starts again after a connection of this duration. */
const STABLE_MS = 10_000;
/** The time limit for the function `accessToken`. It is long, so that retries add no load to a slow login. */
const TOKEN_MS = 60_000;
const DIAL_MS = 20_000;
/** A browser that waits for a response probes the server after this silence. An idle browser waits for a heartbeat. */
const PROBE_AFTER_MS = 4_000;
const IDLE_PROBE_AFTER_MS = HEARTBEAT_MS + 10_000;
const PROBE_MS = 8_000;
/** A token is renewed this long before it expires, so that a hidden tab gets two heartbeats in between. */
const RENEW_BEFORE_MS = 60_000;
const MIN_RENEW_MS = 1_000;
const MAX_TOKEN_LENGTH = 15 * 1024;
/** RFC 6455, section 7.4.1. */
const NORMAL_CLOSURE = 1000;

/** Browsers hide from scripts why a connection has failed. */
const DIAL_REMEDY =
  "Check the network, that the server passes this path to Conclave, and that its proxies pass WebSockets on. If the server rejects this page, it prints a warning.";

const isTokenError = ({ code }: ConclaveError): boolean => code.includes("SECRET");

export class Connection {
  state: ConnectionState = "connecting";
  /** The reason why the browser is not connected. Null while it is connected, and during its first attempt. */
  error: ConclaveError | null = null;
  token: Token | null = null;
  /** The number of calls of the function `accessToken`. */
  fetchCount = 0;
  /** The most recent time at which a part of a large message has crossed the connection. */
  transferMs = Number.NEGATIVE_INFINITY;
  readonly #options: ConnectionOptions;
  readonly #user: ConnectionUser;
  readonly #alarm: Alarm;
  #attempt: Attempt | null = null;
  #attemptCount = 0;
  #failures = 0;
  #failedAtMs = 0;
  #dialAtMs = 0;
  #willFlush = false;
  #tokenTimer: Timer | null = null;

  constructor(options: ConnectionOptions, user: ConnectionUser) {
    this.#options = options;
    this.#user = user;
    this.#alarm = new Alarm(options.environment.clock, () => this.#checkTime());
    void this.#dial();
  }

  get isAccepted(): boolean {
    return this.#attempt?.phase === "accepted";
  }

  get #nowMs(): number {
    return this.#options.environment.clock.nowMs();
  }

  /** Queues a message for the next flush. Without an open socket, the message is dropped. */
  add(message: FromBrowser): void {
    if (this.#attempt?.phase !== "dialing") this.#attempt?.outbox.add(message);
  }

  /** Sends a message unless the browser is offline, or its link is so slow that the message would delay others. */
  sendVolatile(message: Extract<FromBrowser, { type: "volatile" }>): void {
    const attempt = this.#attempt;
    if (attempt?.phase !== "accepted" || attempt.unconfirmedBytes >= MIN_WINDOW_BYTES) return;
    const bytes = wireBytesOf(message.value) + message.name.length + message.tabId.length;
    attempt.outbox.add(message);
    attempt.unconfirmedBytes += bytes;
    attempt.unmarkedBytes += bytes;
    if (attempt.unmarkedBytes >= MARK_BYTES) {
      attempt.outbox.add({ type: "mark", bytes: attempt.unmarkedBytes });
      attempt.unmarkedBytes = 0;
    }
    this.flush();
  }

  /** Sends the queued messages and the waiting requests, together with all others of this task. */
  flush(): void {
    if (this.#willFlush) return;
    this.#willFlush = true;
    void Promise.resolve().then(() => {
      this.#willFlush = false;
      const attempt = this.#attempt;
      if (attempt === null || attempt.phase === "dialing") return;
      // No request follows a new token at once, because it could overtake a request that the old token has not allowed.
      if (attempt.renewal === null || attempt.renewal === "fetching") this.#user.fill();
      if (attempt.outbox.byteLength > 0) attempt.sentMs = this.#nowMs;
      while (attempt.outbox.byteLength > 0) attempt.socket?.send(attempt.outbox.takeChunk());
      if (attempt.phase === "accepted" && this.#user.isWaiting) this.#probeWithin(attempt, PROBE_AFTER_MS);
    });
  }

  /** Probes the connection, or dials soon. Call it when the network or the user's login might have changed. */
  hurry(): void {
    if (this.#attempt?.phase === "accepted") this.#probeWithin(this.#attempt, 0);
    if (this.#attempt !== null || !Number.isFinite(this.#dialAtMs)) return;
    const soonMs = this.#nowMs + FIRST_DELAY_MS * this.#options.environment.random.next();
    this.#dialAtMs = Math.min(this.#dialAtMs, Math.max(soonMs, this.#failedAtMs + MIN_HURRIED_MS));
    this.#alarm.setFor(this.#dialAtMs);
  }

  /** Fetches a new token, and hands it to the gateway over the open socket. */
  async renew(): Promise<void> {
    const attempt = this.#attempt;
    if (attempt?.phase !== "accepted" || attempt.renewal !== null) return;
    attempt.renewal = "fetching";
    const token = await this.#fetchToken();
    if (attempt !== this.#attempt) return;
    if (token instanceof ConclaveError || !this.#isWorthSending(token)) return this.#keepToken(attempt);
    attempt.renewal = token;
    this.add({ type: "token", token: token.text });
    this.flush();
  }

  close(error: ConclaveError): void {
    const attempt = this.#attempt;
    while (attempt !== null && attempt.outbox.byteLength > 0) attempt.socket?.send(attempt.outbox.takeChunk());
    this.#attempt = null;
    this.#dialAtMs = Number.POSITIVE_INFINITY;
    this.#alarm.cancel();
    this.#tokenTimer?.cancel();
    attempt?.socket?.close(NORMAL_CLOSURE, "");
    this.#setState("offline", error);
  }

  async #dial(): Promise<void> {
    const { urls, environment } = this.#options;
    const attempt: Attempt = {
      socket: null,
      phase: "dialing",
      outbox: new ChunkWriter(FROM_BROWSER_CODEC),
      startMs: this.#nowMs,
      sentMs: 0,
      silentAtMs: Number.POSITIVE_INFINITY,
      isProbing: true,
      renewal: null,
      unconfirmedBytes: 0,
      unmarkedBytes: 0,
    };
    this.#attempt = attempt;
    const isExpired = environment.clock.timeMs() >= (this.token?.times?.expiresAt ?? Number.POSITIVE_INFINITY);
    const token = this.token === null || isExpired ? await this.#fetchToken() : this.token;
    if (attempt !== this.#attempt) return;
    if (token instanceof ConclaveError) return this.#fail(attempt, token);
    this.token = token;
    const url = urls[this.#attemptCount++ % urls.length] as string;
    const inbox = new ChunkReader(TO_BROWSER_CODEC, Number.POSITIVE_INFINITY);
    const fail = (code: ErrorCode, message: string): void => this.#fail(attempt, new ConclaveError(code, message));
    const onMessage = (chunk: Uint8Array | null): void => {
      let messages: ToBrowser[];
      try {
        messages = inbox.add(chunk as Uint8Array);
      } catch {
        fail("BAD_MESSAGE", `The server at ${url} is not Conclave. Check that no other handler serves this path.`);
        return;
      }
      if (inbox.isReceiving) this.transferMs = this.#nowMs;
      for (const message of messages) if (attempt === this.#attempt) this.#receive(attempt, message);
      if (attempt === this.#attempt) this.#handleSignOfLife(attempt);
    };
    const onOpen = (): void => {
      attempt.phase = "open";
      attempt.outbox.add({ type: "hello", version: PROTOCOL_VERSION, token: token.text });
      this.flush();
    };
    const onClose = (closeCode: number, reason: string): void => {
      const [code] = Object.entries(CLOSE_CODES).find(([, known]) => known === closeCode) ?? [];
      if (code !== undefined) this.#fail(attempt, new ConclaveError(code as ErrorCode, reason), true);
      else if (attempt.phase === "accepted") fail("UNREACHABLE", "The connection to the server was lost.");
      else
        fail(
          "UNREACHABLE",
          `The server at ${url} can't be reached. ${token.times ? "It might be down, or the device offline." : DIAL_REMEDY}`,
        );
    };
    attempt.silentAtMs = this.#nowMs + DIAL_MS;
    this.#alarm.setFor(attempt.silentAtMs);
    try {
      const handlers = { onOpen, onMessage, onClose, onText: () => onMessage(null) };
      attempt.socket = environment.network.connect(url, { maxMessageBytes: MAX_CHUNK_BYTES }, handlers);
    } catch (error) {
      fail("UNREACHABLE", `The browser does not allow a connection to ${url}: ${error}`);
    }
  }

  /** Never rejects. */
  async #fetchToken(): Promise<Token | ConclaveError> {
    const serial = ++this.fetchCount;
    let text: unknown;
    try {
      text = await new Promise((resolve, reject) => {
        this.#tokenTimer?.cancel();
        this.#tokenTimer = this.#options.environment.clock.setTimer(TOKEN_MS, () => reject("it has not returned"));
        Promise.resolve(this.#options.getToken()).then(resolve, reject);
      });
    } catch (cause) {
      return new ConclaveError("UNREACHABLE", `The function \`accessToken\` has failed: ${cause}`, { cause });
    } finally {
      if (serial === this.fetchCount) this.#tokenTimer?.cancel();
    }
    if (typeof text !== "string" || text.trim() === "" || text.length > MAX_TOKEN_LENGTH) {
      return new ConclaveError("SECRET_REQUIRED", "`accessToken` has given no token. Log the user in.");
    }
    if (!text.includes("conclave-secret-")) return { text: text.trim(), serial, times: null };
    const remedy = "Replace that secret, and give pages only tokens from `client.accessToken`.";
    return new ConclaveError("SECRET_INVALID", `\`accessToken\` has given the secret of the server. ${remedy}`);
  }

  #receive(attempt: Attempt, message: ToBrowser): void {
    if (message.type === "confirm") attempt.unconfirmedBytes -= message.bytes;
    if (message.type === "mark") {
      this.add({ type: "confirm", bytes: message.bytes });
      this.flush();
    }
    if (message.type === "failed" && message.id === 0) this.#keepToken(attempt);
    if (message.type === "heartbeat" && message.isReceiving) this.transferMs = this.#nowMs;
    if (message.type === "accepted") {
      const token = (attempt.renewal ?? this.token) as Token;
      const { expiresInMs } = message;
      const expiresAt = this.#options.environment.clock.timeMs() + expiresInMs;
      token.times ??= { expiresAt, renewAt: expiresAt - Math.min(expiresInMs / 2, RENEW_BEFORE_MS) };
      this.token = token;
      attempt.phase = "accepted";
      attempt.renewal = null;
    }
    this.#user.receive(message);
    if (message.type === "accepted" && attempt === this.#attempt) this.#setState("connected", null);
  }

  #handleSignOfLife(attempt: Attempt): void {
    attempt.isProbing = false;
    attempt.silentAtMs = this.#nowMs + (this.#user.isWaiting ? PROBE_AFTER_MS : IDLE_PROBE_AFTER_MS);
    if (this.#nowMs - attempt.sentMs > HEARTBEAT_MS / 2) {
      this.add({ type: "heartbeat", needsResponse: false });
      this.flush();
    }
    this.#checkTime();
  }

  /** An unchanged token is sent again when its renewal is due, because `authenticate` might extend it. */
  #isWorthSending({ text }: Token): boolean {
    if (text !== this.token?.text) return true;
    const { times } = this.token;
    const timeMs = this.#options.environment.clock.timeMs();
    return times !== null && timeMs >= times.renewAt && timeMs < times.expiresAt - MIN_RENEW_MS;
  }

  /** Continues with the current token. If its renewal is due, tries again when half of its remaining time has passed. */
  #keepToken(attempt: Attempt): void {
    const times = this.token?.times;
    const timeMs = this.#options.environment.clock.timeMs();
    if (times && timeMs >= times.renewAt)
      times.renewAt = timeMs + Math.max((times.expiresAt - timeMs) / 2, MIN_RENEW_MS);
    attempt.renewal = null;
    this.#user.handleNoToken();
    // An idle gateway would notice the expiry only at its next heartbeat.
    if (times && timeMs >= times.expiresAt)
      this.#fail(attempt, new ConclaveError("SECRET_EXPIRED", "The token has expired."));
    else this.#checkTime();
    this.flush();
  }

  #probeWithin(attempt: Attempt, delayMs: number): void {
    if (!attempt.isProbing) attempt.silentAtMs = Math.min(attempt.silentAtMs, this.#nowMs + delayMs);
    this.#alarm.setFor(attempt.silentAtMs);
  }

  #checkTime(): void {
    const attempt = this.#attempt;
    const nowMs = this.#nowMs;
    if (attempt === null && nowMs >= this.#dialAtMs) void this.#dial();
    else if (attempt === null) this.#alarm.setFor(this.#dialAtMs);
    else if (attempt.isProbing && nowMs >= attempt.silentAtMs) {
      this.#fail(attempt, new ConclaveError("UNREACHABLE", "The server does not respond. Check the network."));
    } else this.#maintain(attempt, nowMs);
  }

  /** Probes a silent server, and renews a token that expires soon. */
  #maintain(attempt: Attempt, nowMs: number): void {
    if (nowMs >= attempt.silentAtMs) {
      attempt.isProbing = true;
      attempt.silentAtMs = nowMs + PROBE_MS;
      this.add({ type: "heartbeat", needsResponse: true });
      this.flush();
    }
    this.#alarm.setFor(attempt.silentAtMs);
    if (attempt.phase !== "accepted" || attempt.renewal !== null || !this.token?.times) return;
    const leftMs = this.token.times.renewAt - this.#options.environment.clock.timeMs();
    if (leftMs > 0) this.#alarm.setFor(nowMs + leftMs);
    else void this.renew();
  }

  /** @param isFromGateway whether the gateway has closed the connection with this error */
  #fail(attempt: Attempt, error: ConclaveError, isFromGateway = false): void {
    if (attempt !== this.#attempt) return;
    this.#attempt = null;
    attempt.socket?.terminate();
    const wasAccepted = attempt.phase === "accepted";
    // The rejection of an old token says nothing about the user yet.
    const isUnauthorized = isTokenError(error) && (attempt.socket === null || this.token?.times === null);
    if (isTokenError(error)) this.token = null;
    if (wasAccepted && this.#nowMs - attempt.startMs > STABLE_MS) this.#failures = 0;
    const delayMs = Math.min(FIRST_DELAY_MS * 1.5 ** this.#failures++, MAX_DELAY_MS);
    this.#failedAtMs = this.#nowMs;
    this.#dialAtMs = this.#nowMs + delayMs * (1 - 0.75 * this.#options.environment.random.next());
    this.#alarm.setFor(this.#dialAtMs);
    this.#user.handleLost(wasAccepted || !isFromGateway, isUnauthorized ? error : null);
    this.#setState(isUnauthorized ? "unauthorized" : "offline", error);
  }

  #setState(state: ConnectionState, error: ConclaveError | null): void {
    const before = this.state;
    this.state = state;
    this.error = error;
    if (state !== before) this.#options.onState(state);
  }
}
