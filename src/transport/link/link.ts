/**
 * One WebSocket connection between two processes. The link opens when its handshake has succeeded (`handshake.ts`). It
 * then joins frames to messages, controls their flow, and sends pings. Whatever the other side does, the link ends in
 * `onClose`, never in an exception.
 */

import { runSoon } from "../../base/async/clock.ts";
import { joinBytes } from "../../base/codec/bytes.ts";
import type { AcceptedSocket, Clock, Network, Socket, Timer } from "../../base/environment.ts";
import { messageOf } from "../../base/errors.ts";
import { CloseCode, type Closing } from "./close.ts";
import { FlowControl } from "./flow-control.ts";
import {
  FIRST_FREE_KIND,
  type Frame,
  HEADER_BYTES,
  LinkKind,
  linkFrame,
  MAX_FRAMES,
  MalformedFrame,
  parseFrames,
  TrafficClass,
  trafficOf,
} from "./frame.ts";
import { Handshake, type HandshakeOwner, type LinkAdmission } from "./handshake.ts";
import { encodeHello, type Hello } from "./hello.ts";
import type { LinkLimits } from "./limits.ts";

export interface LinkOwner extends HandshakeOwner {
  readonly clock: Clock;
  readonly limits: LinkLimits;
  /** The final check of an incoming link, whose `handshake.identity` is known. An admitted link opens at once. */
  admit?(link: Link, remote: Hello): LinkAdmission;
  onOpen(link: Link): void;
  onFrames(link: Link, frames: readonly Frame[]): void;
  /** Called exactly once, after all other callbacks. `link.remote` is null if the handshake did not finish. */
  onClose(link: Link, closing: Closing): void;
}

type State = "connecting" | "handshake" | "open" | "closing" | "closed";

/** Frames of one turn of the event loop are joined to messages of up to this size. Longer frames are split. */
const MAX_JOINED_BYTES = 64 * 1024;

/**
 * The longest interval between checks of a secret's expiry. One long timer would not do, because timers last at most 24
 * days, and the time of day can jump.
 */
const EXPIRY_CHECK_MS = 60_000;

export class Link {
  /** True if this side opened the connection. */
  readonly isDialer: boolean;
  readonly handshake: Handshake;
  readonly #owner: LinkOwner;
  readonly #socket: Socket;
  #state: State;
  /** Receives all messages in place of this link. See `divert`. */
  #diverted: ((message: Uint8Array) => void) | null = null;
  #isConnected = false;
  #hasOpened = false;
  /** Frames that leave at the end of this turn of the event loop. */
  #batch: Uint8Array[] = [];
  #batchBytes = 0;
  readonly #data: FlowControl;
  #closing: Closing | null = null;
  #lastReceivedMs: number;
  /** When a ping was sent; null if none was sent after the most recent message arrived. */
  #pingSentMs: number | null = null;
  /** When the oldest ping without a pong was sent. */
  #pongDueSinceMs: number | null = null;
  #timer: Timer;
  #expiryTimer: Timer | null = null;

  private constructor(owner: LinkOwner, isDialer: boolean, timeoutMs: number, open: (link: Link) => Socket) {
    this.#owner = owner;
    this.isDialer = isDialer;
    this.#state = isDialer ? "connecting" : "handshake";
    this.#lastReceivedMs = owner.clock.nowMs();
    this.#data = new FlowControl({
      clock: owner.clock,
      maxFrameBytes: owner.limits.maxMessageBytes,
      maxPartBytes: MAX_JOINED_BYTES - 2 * HEADER_BYTES,
      send: (frame) => this.#post(frame),
      isBatched: () => this.#socket.isBatched === true,
      flush: () => this.#flush(),
    });
    this.handshake = new Handshake(owner, {
      isDialer,
      getSocket: () => this.#socket,
      admit: (remote) => owner.admit?.(this, remote),
      open: () => this.#open(),
      close: (code, reason) => this.#shut(code, reason),
      fail: (error) => this.#fail(error),
    });
    this.#timer = this.#openWithin(timeoutMs);
    this.#socket = open(this);
  }

  /** Connects to the process that listens at `url`. */
  static dial(owner: LinkOwner, network: Network, url: string): Link {
    const options = { maxMessageBytes: owner.limits.maxMessageBytes, security: owner.security };
    // Once TCP is connected, allow the longer `handshakeTimeoutMs`. Many simultaneous TLS handshakes take longer than
    // `connectTimeoutMs`, and none would finish if all were restarted.
    const onConnect = (link: Link): void => {
      if (link.#state !== "connecting") return;
      link.#isConnected = true;
      link.#timer.cancel();
      link.#timer = link.#openWithin(owner.limits.handshakeTimeoutMs);
    };
    const onOpen = (link: Link): void => {
      if (link.#state !== "connecting") return;
      onConnect(link);
      link.#state = "handshake";
      link.handshake.sendHello();
    };
    return new Link(owner, true, owner.limits.connectTimeoutMs, (link) =>
      network.connect(url, options, {
        ...link.#handlers(),
        onConnect: () => onConnect(link),
        onOpen: () => onOpen(link),
      }),
    );
  }

  /** Creates a link from a connection that a listener has accepted. */
  static accept(owner: LinkOwner, socket: AcceptedSocket): Link {
    const link = new Link(owner, false, owner.limits.handshakeTimeoutMs, () => socket);
    socket.handle(link.#handlers());
    link.handshake.expectHello(socket);
    return link;
  }

  /** The hello of the other side; null until the link has opened. */
  get remote(): Hello | null {
    return this.#hasOpened ? this.handshake.claimed : null;
  }

  /** Whether the host that this side has dialed has accepted the TCP connection. */
  get isConnected(): boolean {
    return this.#isConnected;
  }

  get isOpen(): boolean {
    return this.#state === "open";
  }

  /** How many bytes wait in this process to be sent. */
  get bufferedBytes(): number {
    return this.#batchBytes + this.#data.waitingBytes + this.#socket.bufferedBytes;
  }

  /** The progress of the link's data, and its round trip. */
  get flow(): Readonly<Pick<FlowControl, "progressMs" | "transferMs" | "roundTripMs">> {
    return this.#data;
  }

  /**
   * Sends a frame that `endFrame` has returned. All frames of a turn of the event loop leave together.
   *
   * @returns false if the frame will not arrive: the link is not open, or the frame is too large
   */
  send(frame: Uint8Array): boolean {
    const { maxMessageBytes, maxSendBufferBytes } = this.#owner.limits;
    if (this.#state !== "open" || frame.byteLength > maxMessageBytes) return false;
    if (trafficOf(frame) === TrafficClass.control) this.#post(frame);
    else this.#data.push(frame);
    if (this.bufferedBytes > maxSendBufferBytes)
      this.#shut(CloseCode.sendBufferFull, "the other side reads too slowly");
    return this.isOpen;
  }

  /** Sends everything that waits, then closes. */
  close(code: number, reason: string): void {
    this.#data.drain();
    this.#flush();
    this.#shut(code, reason);
  }

  /** Breaks the connection at once, to free the memory of its buffers. */
  terminate(reason: string): void {
    this.#shut(CloseCode.sendBufferFull, reason);
    this.#socket.terminate();
  }

  /**
   * For a `Relay`: passes all further messages to `receive` unread, and stops the link's own pings. Returns the socket,
   * on which the relay sends.
   */
  divert(receive: (message: Uint8Array) => void): Socket {
    this.#timer.cancel();
    this.#diverted = receive;
    return this.#socket;
  }

  /** For a `Relay`: opens the diverted link of a client, and tells the client which node serves it. */
  acceptFor({ remote }: Link): void {
    if (this.#state !== "handshake" || remote === null) return;
    this.#socket.send(linkFrame(LinkKind.accepted, 0, encodeHello(remote)));
    this.#hasOpened = true;
    this.#state = "open";
  }

  #openWithin(timeoutMs: number): Timer {
    return this.#owner.clock.setTimer(timeoutMs, () => {
      this.#shut(CloseCode.handshakeTimeout, "the handshake did not finish in time");
    });
  }

  #handlers() {
    return {
      onMessage: (message: Uint8Array) => this.#receive(message),
      onText: () => this.#shut(CloseCode.unsupportedData, "text messages are not supported"),
      onClose: (code: number, reason: string) => this.#closed(code, reason),
    };
  }

  /** Handles a message. An exception closes this link and nothing else. */
  #receive(message: Uint8Array): void {
    if (this.#state === "closed" || (this.#state === "closing" && !this.#isReplaced)) return;
    const nowMs = this.#owner.clock.nowMs();
    if (this.handshake.expectsResponse) this.#data.addRoundTrip(nowMs - this.#lastReceivedMs);
    this.#lastReceivedMs = nowMs;
    this.#pingSentMs = null;
    try {
      if (this.#state === "connecting") throw new MalformedFrame("a message came before the hello of this side");
      if (this.#state === "handshake") this.handshake.receive(message);
      else if (this.#diverted === null) this.#deliver(message);
      else this.#diverted(message);
    } catch (error) {
      this.#fail(error);
    }
  }

  /**
   * True while this link closes because another link to the same process replaces it. Messages that still arrive on
   * this link are delivered.
   */
  get #isReplaced(): boolean {
    return this.#closing?.code === CloseCode.duplicate && this.remote !== null;
  }

  #fail(error: unknown): void {
    const isMalformed = error instanceof MalformedFrame;
    this.#shut(isMalformed ? CloseCode.protocolError : CloseCode.internalError, messageOf(error));
  }

  #open(): void {
    this.handshake.end();
    this.#timer.cancel();
    this.#hasOpened = true;
    this.#state = "open";
    this.#checkSilence();
    this.#checkExpiry();
    this.#owner.onOpen(this);
  }

  /** Closes the link when the secret of the other side expires. */
  #checkExpiry(): void {
    const { clock } = this.#owner;
    const { expiresAt } = this.handshake.identity;
    if (expiresAt === Number.POSITIVE_INFINITY) return;
    const leftMs = expiresAt - clock.timeMs();
    if (leftMs <= 0) this.#shut(CloseCode.secretExpired, "the secret has expired");
    else {
      const timers = clock.test ?? clock;
      this.#expiryTimer = timers.setTimer(Math.min(leftMs, EXPIRY_CHECK_MS), () => this.#checkExpiry());
    }
  }

  #deliver(message: Uint8Array): void {
    const forOwner: Frame[] = [];
    let isPinged = false;
    let isMarked = false;
    for (const frame of parseFrames(message)) {
      switch (frame.kind) {
        case LinkKind.ping:
          isPinged = true;
          break;
        case LinkKind.pong:
          if (this.#pongDueSinceMs !== null) this.#data.addRoundTrip(this.#lastReceivedMs - this.#pongDueSinceMs);
          this.#pongDueSinceMs = null;
          break;
        case LinkKind.mark:
          if (this.#data.receiveMark(frame)) isMarked = true;
          break;
        case LinkKind.acknowledgement:
          this.#data.receiveAcknowledgement(frame);
          break;
        default: {
          if (frame.kind < FIRST_FREE_KIND) throw new MalformedFrame(`a frame of kind ${frame.kind} is not expected`);
          const whole = this.#data.receive(frame);
          if (whole !== null) forOwner.push(whole);
        }
      }
    }
    if (isPinged || isMarked) {
      this.#acknowledge();
      if (isPinged) this.#post(linkFrame(LinkKind.pong));
    }
    if (forOwner.length > 0) this.#owner.onFrames(this, forOwner);
  }

  #acknowledge(): void {
    const acknowledgement = this.#data.takeAcknowledgement();
    if (acknowledgement !== null) this.#post(acknowledgement);
  }

  #post(frame: Uint8Array): void {
    this.#acknowledge();
    const maxBytes = Math.min(MAX_JOINED_BYTES, this.#owner.limits.maxMessageBytes);
    if (this.#batchBytes + frame.byteLength > maxBytes || this.#batch.length === MAX_FRAMES) this.#flush();
    if (this.#batch.push(frame) === 1) runSoon(() => this.#flush());
    this.#batchBytes += frame.byteLength;
  }

  #flush(): void {
    if (this.#batch.length === 0) return;
    const message = joinBytes(this.#batch);
    this.#batch = [];
    this.#batchBytes = 0;
    if (this.#state === "open") this.#socket.send(message);
  }

  #checkSilence(): void {
    const { clock, limits } = this.#owner;
    const nowMs = clock.nowMs();
    const silentMs = nowMs - this.#lastReceivedMs;
    if (silentMs >= limits.pingAfterMs && this.#pingSentMs === null) {
      this.#pingSentMs = nowMs;
      this.#pongDueSinceMs ??= nowMs;
      this.#post(linkFrame(LinkKind.ping));
    }
    // Measure from the ping instead of from the most recent message. After a stall of the event loop, the ping is late,
    // and the other side still needs time to respond.
    const leftMs = (this.#pingSentMs ?? Infinity) + limits.silenceMaxMs - limits.pingAfterMs - nowMs;
    if (leftMs <= 0) {
      this.#shut(CloseCode.silent, `nothing was received for ${Math.round(silentMs)} ms`);
      return;
    }
    const nextMs = this.#pingSentMs === null ? limits.pingAfterMs - silentMs : Math.min(limits.pingAfterMs, leftMs);
    // Defer the check, so that waiting messages are read first. After a stall of the event loop, this timer fires
    // before the socket is read.
    this.#timer = clock.setTimer(nextMs, () =>
      clock.defer(() => {
        if (this.#state === "open") this.#checkSilence();
      }),
    );
  }

  /**
   * Closes the link from this side. The socket cuts the connection if the other side does not respond to the WebSocket
   * close frame.
   */
  #shut(code: number, reason: string): void {
    if (this.#state === "closed" || this.#state === "closing") return;
    const isConnecting = this.#state === "connecting";
    this.#state = "closing";
    this.handshake.end();
    this.#closing = { code, reason, byUs: true };
    if (isConnecting || code === CloseCode.silent) this.#socket.terminate();
    else this.#socket.close(code, reason);
  }

  #closed(code: number, reason: string): void {
    if (this.#state === "closed") return;
    // Believe "secret expired" only from a peer that has proved to be a node, because that error permanently ends the
    // client's workers and other loops.
    const isUnproven = code === CloseCode.secretExpired && !this.handshake.hasVerifiedNode && !this.#hasOpened;
    this.#state = "closed";
    this.handshake.end();
    this.#timer.cancel();
    this.#expiryTimer?.cancel();
    this.#batch = [];
    this.#data.clear();
    this.#owner.onClose(
      this,
      this.#closing ?? { code: isUnproven ? CloseCode.wrongSecret : code, reason, byUs: false },
    );
  }
}
