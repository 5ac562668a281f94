/**
 * The gateway of browsers: it verifies their tokens, checks each request against the token's rights and limits, and
 * executes the request with the client of this process. Behind the gateway there are only trusted programs.
 */

import { linkAbort } from "../base/async/abort.ts";
import { Alarm } from "../base/async/alarm.ts";
import type { AcceptedSocket } from "../base/environment.ts";
import { ConclaveError } from "../base/errors.ts";
import { DEFAULT_LIMITS } from "../base/limits.ts";
import { ownFields } from "../base/own-fields.ts";
import type { Client, GatewayContext } from "../features/client.ts";
import type { SocketReceiver } from "../os/network/acceptor.ts";
import type { Security } from "../security/security.ts";
import { TOKEN_LIMITS, TokenLimit } from "../security/token-limits.ts";
import { SharedRate, TokenRate } from "../security/token-rates.ts";
import { type Authenticate, TokenVerifier } from "../security/tokens.ts";
import type { ActorEvent } from "../transport/actor-system/index.ts";
import { ActorTypes } from "./actor-types.ts";
import { BrowserSession, type Shared } from "./browser-session.ts";
import { ClusterView } from "./cluster-view.ts";
import { Feeds } from "./feeds.ts";
import { HEARTBEAT_MS, MAX_CHUNK_BYTES, MAX_OPENING_BYTES } from "./protocol.ts";
import { UserReports } from "./user-reports.ts";
import { VolatileMessages } from "./volatile.ts";

export interface BrowserGatewayOptions {
  readonly authenticate?: Authenticate | undefined;
  /** Checks the tokens. Default: the security from which the client derives its tokens. */
  readonly security?: Security | undefined;
  /** Browsers get three quarters of these connections. */
  readonly maxConnections?: number | undefined;
  /** Gets the rejections of browsers, and of their requests. It must not throw. */
  readonly onEvent?: ((event: ActorEvent) => void) | undefined;
}

/** The longest time for which the gateway works before it lets the program run. */
const TURN_MS = 5;
/**
 * The interval at which browsers that wait for a limit or for their socket are tried again. No event announces these.
 */
const POLL_MS = 20;
/** One timer serves all heartbeats within this time. */
const BEAT_PRECISION_MS = 250;
/** The buffers of all browsers together, without those up to `SMALL_BUFFER_BYTES`. See `updateBuffers`. */
const MAX_BUFFERED_BYTES = 64 * 1024 * 1024;
const SMALL_BUFFER_BYTES = 16 * 1024;
/** Extra space for the headers of WebSocket frames, and for control frames. */
const FRAMING_BYTES = 8 * 1024;
const MAX_EVENTS_PER_MINUTE = 100;
const MINUTE_MS = 60_000;

const CLOSING = "The server is closing.";

/** `Shared` documents the members that are for its browsers. */
export class BrowserGateway implements Shared {
  readonly context: GatewayContext;
  readonly cluster: ClusterView;
  readonly feeds: Feeds;
  readonly users: UserReports;
  readonly actorTypes: ActorTypes;
  readonly volatile: VolatileMessages;
  readonly verifier: TokenVerifier;
  readonly limits: Shared["limits"];
  readonly work: SharedRate;
  readonly receiving: TokenRate;
  readonly sending: TokenRate;
  readonly joining: TokenRate;
  readonly #onEvent: BrowserGatewayOptions["onEvent"];
  readonly #closing = new AbortController();
  /** All browsers, in the order of their next heartbeats. */
  readonly #browsers = new Set<BrowserSession>();
  /** The browsers that have work for the next turn, and those that are tried again at the next poll. */
  readonly #due = new Set<BrowserSession>();
  readonly #blocked = new Set<BrowserSession>();
  readonly #buffers = new Map<BrowserSession, number>();
  readonly #beatAlarm: Alarm;
  readonly #pollAlarm: Alarm;
  #bufferedBytes = 0;
  #hasTurn = false;
  #events = { endMs: Number.NEGATIVE_INFINITY, count: 0 };

  /** @throws ConclaveError `SECRET_REQUIRED` */
  constructor(client: Client, options: BrowserGatewayOptions = {}) {
    const { security, authenticate, maxConnections = DEFAULT_LIMITS.maxConnections, onEvent } = ownFields(options);
    const context = client["gatewayContext"];
    const getSecurity = () => security ?? context.getTokenSecurity();
    if (getSecurity()?.verifyToken === undefined) throw new ConclaveError("SECRET_REQUIRED", NEEDS_SECRET);
    const { clock } = context.environment;
    const signal = linkAbort(this.#closing, context.closed);
    this.context = { ...context, closed: signal };
    this.verifier = new TokenVerifier(clock, getSecurity, authenticate);
    this.limits = {
      connections: new TokenLimit(TOKEN_LIMITS.connections(maxConnections)),
      requests: new TokenLimit(TOKEN_LIMITS.requests(maxConnections)),
      requestBytes: new TokenLimit(TOKEN_LIMITS.requestBytes),
      reads: new TokenLimit(TOKEN_LIMITS.reads),
      subscriptions: new TokenLimit(TOKEN_LIMITS.subscriptions),
      reportBytes: new TokenLimit(TOKEN_LIMITS.reportBytes),
    };
    this.work = new SharedRate(clock);
    this.receiving = new TokenRate(clock);
    this.sending = new TokenRate(clock);
    this.joining = new TokenRate(clock);
    this.#onEvent = onEvent;
    this.#beatAlarm = new Alarm(clock, () => this.#beat());
    this.#pollAlarm = new Alarm(clock, () => this.#wakeAll(this.#blocked));
    const listener = {
      // Each browser checks its token before it sends anything.
      onRevoked: () => this.#wakeAll(this.#browsers),
      onCurrent: () => this.#wakeAll(this.#due),
      onLost: (canBrowsersWait: boolean) => {
        for (const browser of this.#browsers) {
          if (canBrowsersWait && browser.subject !== null) browser.keepAlive();
          else browser.sendAway();
        }
      },
    };
    this.cluster = new ClusterView(this.context, listener, signal);
    this.users = new UserReports(this.context);
    this.actorTypes = new ActorTypes(this.context);
    this.volatile = new VolatileMessages(this);
    this.feeds = new Feeds(this.context, this.cluster, this.volatile);
    signal.addEventListener("abort", () => {
      for (const browser of this.#browsers) browser.close("UNREACHABLE", CLOSING);
    });
  }

  /** Whether the gateway reaches the cluster. */
  get isReady(): boolean {
    return this.cluster.isCurrent;
  }

  /** Takes the WebSockets that the server of the program has upgraded for browsers. */
  get receiver(): SocketReceiver {
    const accept = (socket: AcceptedSocket): void => this.acceptSocket(socket);
    return { maxMessageBytes: MAX_CHUNK_BYTES, maxHandshakeBytes: MAX_OPENING_BYTES + FRAMING_BYTES, accept };
  }

  acceptSocket(socket: AcceptedSocket): void {
    const browser = new BrowserSession(this, socket);
    if (this.#closing.signal.aborted) {
      browser.close("UNREACHABLE", CLOSING);
      return;
    }
    this.#planBeat(browser);
  }

  /** Closes the connections of all browsers, which then connect to another server. */
  close(): void {
    this.#closing.abort();
  }

  handleClosed(browser: BrowserSession): void {
    for (const browsers of [this.#browsers, this.#due, this.#blocked]) browsers.delete(browser);
    this.#setBuffered(browser, 0);
    if (this.#browsers.size > 0) return;
    this.#beatAlarm.cancel();
    this.#pollAlarm.cancel();
  }

  wake(browser: BrowserSession): void {
    this.#due.add(browser);
    if (this.#hasTurn) return;
    this.#hasTurn = true;
    this.context.environment.clock.defer(() => this.#takeTurn());
  }

  /** If all buffers are too large, closes browsers of the users with the most, until a quarter of the limit is free. */
  updateBuffers(browser: BrowserSession): void {
    this.#setBuffered(browser, browser.bufferedBytes);
    if (this.#bufferedBytes <= MAX_BUFFERED_BYTES) return;
    for (const other of this.#buffers.keys()) this.#setBuffered(other, other.bufferedBytes);
    // A buffer ranks by its size plus the smaller buffers of its user, so that many connections do not hide a user.
    const totals = new Map<string | null, number>();
    const ranked = [...this.#buffers]
      .sort(([, a], [, b]) => a - b)
      .map(([other, bytes]) => {
        const total = (totals.get(other.subject) ?? 0) + bytes;
        totals.set(other.subject, total);
        return [other, total] as const;
      });
    for (const [largest] of ranked.sort(([, a], [, b]) => b - a)) {
      if (this.#bufferedBytes > (3 / 4) * MAX_BUFFERED_BYTES) largest.terminate();
    }
  }

  report(event: ActorEvent): void {
    const nowMs = this.context.environment.clock.nowMs();
    if (nowMs >= this.#events.endMs) this.#events = { endMs: nowMs + MINUTE_MS, count: 0 };
    if (++this.#events.count <= MAX_EVENTS_PER_MINUTE) this.#onEvent?.(event);
  }

  #wakeAll(browsers: ReadonlySet<BrowserSession>): void {
    for (const browser of browsers) this.wake(browser);
  }

  /** Nothing is sent while a revocation might be missing. */
  #takeTurn(): void {
    const { clock } = this.context.environment;
    const endMs = clock.nowMs() + TURN_MS;
    // A browser that wakes itself goes to the end of the set, and has to wait for the next turn.
    let left = this.#due.size;
    for (const browser of this.#due) {
      if (!this.cluster.isCurrent || left-- === 0 || clock.nowMs() >= endMs) break;
      this.#due.delete(browser);
      if (browser.work()) this.#blocked.add(browser);
      else this.#blocked.delete(browser);
    }
    if (this.#blocked.size > 0) this.#pollAlarm.setFor(clock.nowMs() + POLL_MS);
    this.#hasTurn = this.#due.size > 0 && this.cluster.isCurrent;
    if (this.#hasTurn) clock.defer(() => this.#takeTurn());
  }

  #planBeat(browser: BrowserSession): void {
    browser.beatAtMs = this.context.environment.clock.nowMs() + HEARTBEAT_MS;
    this.#browsers.delete(browser);
    this.#browsers.add(browser);
    this.#beatAlarm.setFor(browser.beatAtMs);
  }

  #beat(): void {
    const nowMs = this.context.environment.clock.nowMs();
    void this.cluster.refreshIfOld();
    for (const browser of this.#browsers) {
      if (browser.beatAtMs > nowMs) break;
      this.#planBeat(browser);
      browser.beat();
    }
    const [next] = this.#browsers;
    if (next !== undefined) this.#beatAlarm.setFor(Math.max(next.beatAtMs, nowMs + BEAT_PRECISION_MS));
  }

  #setBuffered(browser: BrowserSession, bytes: number): void {
    const counted = bytes > SMALL_BUFFER_BYTES ? bytes : 0;
    if (counted === 0 && this.#buffers.size === 0) return;
    this.#bufferedBytes += counted - (this.#buffers.get(browser) ?? 0);
    if (counted > 0) this.#buffers.set(browser, counted);
    else this.#buffers.delete(browser);
  }
}

const NEEDS_SECRET =
  "A gateway checks the tokens of pages with the secret of its client. Set CONCLAVE_SECRET in all processes to the " +
  'output of "npx --no-install conclave secret".';
