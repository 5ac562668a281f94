/**
 * One WebSocket connection between two processes: handshake, frames, keep-alive, flow control, close. Whatever the other side
 * does, the link ends in `onClose`, never in an exception.
 *
 *     dialer                      acceptor
 *     hello     ------------->    checks version and cluster
 *               <-------------    hello
 *     verifies the acceptor
 *     proof     ------------->    verifies the dialer
 *     open      <-------------    accepted, open
 *
 * The acceptor's hello and the proof also authenticate their senders (`platform/security/authenticator.ts`). Before
 * `accepted`, each side accepts only these messages, in this order. Each message must be short, and the handshake must
 * finish within `handshakeTimeoutMs`.
 *
 * A gateway connects a client to a node with two links (`relay.ts`). It dials the node after the client's proof. The node
 * answers the gateway's proof by asking for the `Delegation`, and the gateway sends it. The gateway's
 * `accepted` to the client then contains the hello of the node.
 */

import { ConclaveError, messageOf } from "../../platform/errors.ts";
import { runSoon } from "../../platform/runtime/clock.ts";
import type { AcceptedSocket, Clock, Network, Socket, Timer } from "../../platform/runtime/environment.ts";
import { admit } from "../../platform/security/admission.ts";
import {
  type Authenticator,
  type Exchange,
  MAX_SECRET_LENGTH,
  type Verifier,
  WITHOUT_SECRETS,
} from "../../platform/security/authenticator.ts";
import { ownField } from "../../platform/security/own-fields.ts";
import { type Identity, nameOf, UNRESTRICTED } from "../../platform/security/rights.ts";
import { isRejectionCode, REJECTION_CODES, type Security } from "../../platform/security/security.ts";
import { CloseCode, type Closing, type LinkRejection } from "./close.ts";
import { type Delegation, decodeDelegation, encodeDelegation } from "./delegation.ts";
import { FlowControl } from "./flow-control.ts";
import {
  FIRST_FREE_KIND,
  type Frame,
  HEADER_BYTES,
  join,
  LinkKind,
  linkFrame,
  MAX_FRAMES,
  MalformedFrame,
  parseFrames,
  TrafficClass,
  trafficOf,
} from "./frame.ts";
import {
  type Agreement,
  agree,
  decodeHello,
  encodeHello,
  type Hello,
  splitAuthentication,
  withAuthentication,
} from "./hello.ts";
import type { LinkLimits } from "./limits.ts";

export type LinkAdmission =
  /** A "relayed" link does not open yet. Its `Relay` opens or closes it. */
  { readonly type: "admitted" | "relayed" } | ({ readonly type: "rejected" } & LinkRejection);

export interface LinkOwner {
  readonly clock: Clock;
  readonly limits: LinkLimits;
  readonly hello: Hello;
  readonly security: Security | undefined;
  /** The client for which a gateway dials. Requires `hello.isDelegated`. */
  readonly delegation?: Delegation;
  /** Decides whether to talk to a process of the same cluster. The link opens only if both sides return `null`. */
  verify(remote: Hello): Promise<LinkRejection | null>;
  /** The final check of an incoming link, whose `identity` is known. An admitted link opens at once. */
  admit?(link: Link, remote: Hello): LinkAdmission;
  onOpen(link: Link): void;
  onFrames(link: Link, frames: readonly Frame[]): void;
  /** Called exactly once, after all other callbacks. `link.remote` is null if the handshake did not finish. */
  onClose(link: Link, closing: Closing): void;
}

/**
 * In a state with the name of a handshake message, the link waits for that message. In `verifying`, it waits for an
 * asynchronous check of the peer, or for its relay.
 */
type State = "connecting" | HandshakeMessage | "verifying" | "open" | "closing" | "closed";
type HandshakeMessage = "hello" | "proof" | "delegation" | "accepted";

/** The largest message of a handshake. It can contain the grants of a derived secret. */
export const MAX_HANDSHAKE_MESSAGE_BYTES = MAX_SECRET_LENGTH + 1024;
/** Frames of one turn of the event loop are joined to messages of up to this size. Longer frames are split. */
const MAX_JOINED_BYTES = 64 * 1024;

/**
 * The longest interval between checks of a secret's expiry. One long timer would not do, because timers last at most 24
 * days, and the time of day can jump.
 */
const EXPIRY_CHECK_MS = 60_000;

const NO_DELEGATION = { code: CloseCode.wrongIdentity, reason: "only a node can connect on behalf of a client" };
const NOTHING = new Uint8Array(0);

export class Link {
  /** True if this side opened the connection. */
  readonly isDialer: boolean;
  readonly #owner: LinkOwner;
  readonly #socket: Socket;
  /** The same socket, if this side has accepted it. */
  #accepted: AcceptedSocket | null = null;
  /** Null unless this side has accepted the connection, and admitted it. */
  #verifier: Verifier | null = null;
  #state: State;
  #claimed: Hello | null = null;
  #agreement: Agreement | null = null;
  #exchange: Exchange = { dialerHello: NOTHING, acceptorHello: NOTHING, certificate: null };
  /** The authentication data in the acceptor's hello. */
  #response: Uint8Array = NOTHING;
  #identity: Identity = UNRESTRICTED;
  #hasProof = false;
  #remoteAddress: string | null = null;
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
    this.#state = isDialer ? "connecting" : "hello";
    this.#lastReceivedMs = owner.clock.nowMs();
    this.#data = new FlowControl({
      clock: owner.clock,
      maxFrameBytes: owner.limits.maxMessageBytes,
      maxPartBytes: MAX_JOINED_BYTES - 2 * HEADER_BYTES,
      send: (frame) => this.#post(frame),
      isBatched: () => this.#socket.isBatched === true,
      flush: () => this.#flush(),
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
      link.#state = "hello";
      const dialerHello = withAuthentication(encodeHello(owner.hello), link.#authenticator.offer());
      link.#exchange = { ...link.#exchange, dialerHello, certificate: link.#socket.certificate ?? null };
      link.#socket.send(linkFrame(LinkKind.hello, 0, dialerHello));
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
    link.#accepted = socket;
    link.#remoteAddress = socket.channel.address;
    socket.handle(link.#handlers());
    const admission = admit(owner.security, socket.channel);
    if (admission.type === "admitted") link.#verifier = admission.verifier;
    else link.#shut(CloseCode.secretRequired, admission.reason);
    return link;
  }

  /** The hello of the other side; null until the link has opened. */
  get remote(): Hello | null {
    return this.#hasOpened ? this.#claimed : null;
  }

  /** The hello of the other side, verified or not. */
  get claimed(): Hello | null {
    return this.#claimed;
  }

  /** The cluster version and the features that both sides have; null until the other side has said hello. */
  get agreement(): Agreement | null {
    return this.#agreement;
  }

  /** The rights of the other side. Known once it is authenticated. */
  get identity(): Identity {
    return this.#identity;
  }

  /** Whether the side that has dialed has shown a secret. Only the side that has accepted knows that. */
  get hasProof(): boolean {
    return this.#hasProof;
  }

  /** The IP address of the other side, or of the client behind a gateway; null if this side has dialed. */
  get remoteAddress(): string | null {
    return this.#remoteAddress;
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
    if (this.#state !== "verifying" || remote === null) return;
    this.#socket.send(linkFrame(LinkKind.accepted, 0, encodeHello(remote)));
    this.#hasOpened = true;
    this.#state = "open";
  }

  /**
   * On a trusted socket (`Socket.isTrusted`), a process with the cluster's secret sends no proof, because the socket
   * already grants all rights. The two sides can therefore have different secrets.
   */
  get #authenticator(): Authenticator {
    const { security } = this.#owner;
    const isNeeded = security !== undefined && !(this.#socket.isTrusted && security.verifier !== undefined);
    return isNeeded ? security.authenticator : WITHOUT_SECRETS;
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
    // These two messages respond to what this side has sent after the previous message. A gateway's proof does not show
    // the round trip to its client.
    const isResponse = this.#state === "accepted" || (this.#state === "proof" && !this.#claimed?.isDelegated);
    if (isResponse) this.#data.addRoundTrip(nowMs - this.#lastReceivedMs);
    this.#lastReceivedMs = nowMs;
    this.#pingSentMs = null;
    try {
      if (this.#state !== "open" && this.#state !== "closing") this.#continueHandshake(message);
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

  /** @throws MalformedFrame if this is not the message that comes next */
  #continueHandshake(message: Uint8Array): void {
    switch (this.#state) {
      case "hello":
        this.#receiveHello(handshakeBody(message, "hello"));
        break;
      case "proof":
        this.#receiveProof(handshakeBody(message, "proof"));
        break;
      case "delegation":
        this.#receiveDelegation(handshakeBody(message, "delegation"));
        break;
      case "accepted":
        this.#receiveAccepted(handshakeBody(message, "accepted"));
        break;
      default:
        throw new MalformedFrame("a message came before this side had answered the last one");
    }
  }

  #receiveHello(body: Uint8Array): void {
    const remote = this.#agreeWith(body);
    if (remote === null) return;
    if (this.isDialer) this.#proveTo(remote, body);
    else if (this.#verifier !== null) this.#respondTo(body, this.#verifier);
  }

  /** Decodes a hello. Closes the link, and returns null, if the two sides can't have a link. */
  #agreeWith(body: Uint8Array): Hello | null {
    const remote = decodeHello(body);
    if (remote === null) throw new MalformedFrame("the hello is not valid");
    this.#claimed = remote;
    const agreement = agree(this.#owner.hello, remote);
    if ("code" in agreement) {
      this.#shut(agreement.code, agreement.reason);
      return null;
    }
    this.#agreement = agreement;
    return remote;
  }

  /** The acceptor's part: says hello, and proves that it is a node. */
  #respondTo(dialerHello: Uint8Array, verifier: Verifier): void {
    const { hello } = this.#owner;
    this.#state = "proof";
    this.#exchange = { dialerHello, acceptorHello: encodeHello(hello), certificate: this.#socket.certificate ?? null };
    this.#response = verifier.respond(splitAuthentication(dialerHello).data, this.#exchange);
    this.#socket.send(linkFrame(LinkKind.hello, 0, withAuthentication(this.#exchange.acceptorHello, this.#response)));
  }

  /** The dialer's part: checks the acceptor's proof, and sends its own. */
  #proveTo(remote: Hello, body: Uint8Array): void {
    const { hello, data } = splitAuthentication(body);
    const exchange = { ...this.#exchange, acceptorHello: hello };
    this.#verify(async () => {
      const proof = await this.#authenticator.prove(data, exchange);
      const rejection = await this.#owner.verify(remote);
      if (rejection !== null || this.#state !== "verifying") return rejection;
      // A gateway accepts no `accepted` before it has delegated, because the client would get the gateway's rights.
      this.#state = ownField(this.#owner.hello, "isDelegated") ? "delegation" : "accepted";
      this.#socket.send(linkFrame(LinkKind.proof, 0, proof));
      return null;
    });
  }

  #receiveProof(proof: Uint8Array): void {
    const [remote, verifier] = [this.#claimed, this.#verifier];
    if (remote === null || verifier === null) return;
    this.#hasProof = proof.byteLength > 0;
    this.#verify(async () => {
      const identity = await verifier.identify(proof, this.#response, this.#exchange);
      if (!ownField(remote, "isDelegated")) return this.#admit(remote, identity);
      if (identity.right !== "node") return NO_DELEGATION;
      if (this.#state !== "verifying") return null;
      this.#state = "delegation";
      this.#socket.send(linkFrame(LinkKind.delegation));
      return null;
    });
  }

  /** The gateway receives the node's request for the delegation, and the node receives the delegation. */
  #receiveDelegation(body: Uint8Array): void {
    const [remote, own] = [this.#claimed, ownField(this.#owner, "delegation")];
    if (own !== undefined) {
      this.#state = "accepted";
      this.#socket.send(linkFrame(LinkKind.delegation, 0, encodeDelegation(own)));
    } else if (remote !== null) {
      const { identity, address } = decodeDelegation(body);
      this.#remoteAddress = address;
      this.#verify(() => this.#admit({ ...remote, url: null }, identity));
    }
  }

  /** The acceptor's last step: decides whether to serve, relay or reject a process that is authenticated. */
  async #admit(remote: Hello, identity: Identity): Promise<LinkRejection | null> {
    // Only nodes and directories are allowed to choose their name and URL. A client's URL is dropped, and its name
    // gets a colon, which no node's name has, so it can't pose as a node.
    const isNode = identity.right === "node";
    const claimed = isNode ? remote : { ...remote, url: null, name: `${remote.name}:${nameOf(identity)}` };
    const rejection = await this.#owner.verify(claimed);
    if (rejection !== null || this.#state !== "verifying") return rejection;
    this.#claimed = claimed;
    this.#identity = identity;
    const admission = this.#owner.admit?.(this, remote);
    if (admission?.type === "rejected") return admission;
    this.#accepted?.endHandshake();
    if (admission?.type === "relayed") return null;
    this.#socket.send(linkFrame(LinkKind.accepted));
    this.#open();
    return null;
  }

  /** @param body the hello of the node behind a gateway; empty if the dialed process serves the link itself */
  #receiveAccepted(body: Uint8Array): void {
    if (body.byteLength === 0) {
      this.#open();
      return;
    }
    const served = this.#agreeWith(body);
    if (served === null) return;
    this.#verify(async () => {
      const rejection = await this.#owner.verify(served);
      if (rejection === null && this.#state === "verifying") this.#open();
      return rejection;
    });
  }

  /** Closes the link if `check` returns a rejection or throws. */
  #verify(check: () => Promise<LinkRejection | null>): void {
    this.#state = "verifying";
    check().then(
      (rejection) => {
        if (rejection !== null) this.#shut(rejection.code, rejection.reason);
      },
      (error) => {
        const code = error instanceof ConclaveError ? error.code : "";
        if (isRejectionCode(code)) this.#shut(REJECTION_CODES[code], messageOf(error));
        else this.#fail(error);
      },
    );
  }

  #open(): void {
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
    const { expiresAt } = this.#identity;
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
    let [isPinged, isMarked] = [false, false];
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
    const [first] = this.#batch;
    if (first === undefined) return;
    const message = this.#batch.length === 1 ? first : join(this.#batch);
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
    // and the other side still needs time to answer.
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
   * Closes the link from this side. The socket cuts the connection if the other side does not answer the WebSocket
   * close frame.
   */
  #shut(code: number, reason: string): void {
    if (this.#state === "closed" || this.#state === "closing") return;
    const isConnecting = this.#state === "connecting";
    this.#state = "closing";
    this.#closing = { code, reason, byUs: true };
    if (isConnecting || code === CloseCode.silent) this.#socket.terminate();
    else this.#socket.close(code, reason);
  }

  #closed(code: number, reason: string): void {
    if (this.#state === "closed") return;
    // Believe "secret expired" only from a peer that has proved to be a node, because that error permanently ends the
    // client's workers and other loops.
    const isUnproven = code === CloseCode.secretExpired && this.#state !== "accepted" && !this.#hasOpened;
    this.#state = "closed";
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

/** The body of a handshake message. @throws MalformedFrame if it is too long, or another message */
function handshakeBody(message: Uint8Array, kind: HandshakeMessage): Uint8Array {
  if (message.byteLength > MAX_HANDSHAKE_MESSAGE_BYTES) {
    throw new MalformedFrame(`the handshake message "${kind}" was expected, and not ${message.byteLength} bytes`);
  }
  const [frame, ...others] = parseFrames(message);
  if (frame?.kind === LinkKind[kind] && others.length === 0) return frame.body;
  throw new MalformedFrame(`the handshake message "${kind}" was expected`);
}
