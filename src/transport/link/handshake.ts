/**
 * The handshake that opens a link. Both sides agree on a version, and learn who the other side is.
 *
 *     dialer                      acceptor
 *     hello     ------------->    checks version and cluster
 *               <-------------    hello
 *     verifies the acceptor
 *     proof     ------------->    verifies the dialer
 *     open      <-------------    accepted, open
 *
 * The acceptor's hello and the proof also authenticate their senders (`security/authenticator.ts`). Before
 * `accepted`, each side accepts only these messages, in this order. Each message must be short, and the handshake must
 * finish within `handshakeTimeoutMs`.
 *
 * A relay connects a client to a node with two links (`relay.ts`). It dials the node after the client's proof. The node
 * responds to the relay's proof by asking for the `Delegation`, and the relay sends it. The relay's
 * `accepted` to the client then contains the hello of the node.
 */

import type { AcceptedSocket, Socket } from "../../base/environment.ts";
import { ConclaveError, messageOf } from "../../base/errors.ts";
import { ownField } from "../../base/own-fields.ts";
import { admit } from "../../security/admission.ts";
import {
  type Authenticator,
  type Exchange,
  MAX_SECRET_LENGTH,
  type Verifier,
  WITHOUT_SECRETS,
} from "../../security/authenticator.ts";
import { type Identity, nameOf, UNRESTRICTED } from "../../security/rights.ts";
import { isRejectionCode, REJECTION_CODES, type Security } from "../../security/security.ts";
import { CloseCode, type LinkRejection } from "./close.ts";
import { type Delegation, decodeDelegation, encodeDelegation } from "./delegation.ts";
import { LinkKind, linkFrame, MalformedFrame, parseFrames } from "./frame.ts";
import {
  decodeHello,
  encodeHello,
  findMismatch,
  type Hello,
  splitAuthentication,
  withAuthentication,
} from "./hello.ts";

export type LinkAdmission =
  /** A "relayed" link does not open yet. Its `Relay` opens or closes it. */
  { readonly type: "admitted" | "relayed" } | ({ readonly type: "rejected" } & LinkRejection);

export interface HandshakeOwner {
  readonly hello: Hello;
  readonly security: Security | undefined;
  /** The client for which a relay dials. Requires `hello.isDelegated`. */
  readonly delegation?: Delegation;
  /** Decides whether to talk to a process of the same cluster. The link opens only if both sides return `null`. */
  verify(remote: Hello): Promise<LinkRejection | null>;
}

/** The link that a handshake opens or closes. */
interface OpeningLink {
  readonly isDialer: boolean;
  getSocket(): Socket;
  /** See `LinkOwner.admit`. */
  admit(remote: Hello): LinkAdmission | undefined;
  open(): void;
  close(code: number, reason: string): void;
  fail(error: unknown): void;
}

type HandshakeMessage = "hello" | "proof" | "delegation" | "accepted";

/** The largest message of a handshake. It can contain the grants of a derived secret. */
export const MAX_HANDSHAKE_MESSAGE_BYTES = MAX_SECRET_LENGTH + 1024;
const NO_DELEGATION = { code: CloseCode.wrongIdentity, reason: "only a node can connect on behalf of a client" };
const NOTHING = new Uint8Array(0);

export class Handshake {
  /** The hello of the other side, verified or not. */
  claimed: Hello | null = null;
  /** The rights of the other side. Known once it is authenticated. */
  identity: Identity = UNRESTRICTED;
  /** Whether the dialer has shown a secret. Only the acceptor knows that. */
  hasProof = false;
  /** The IP address of the other side, or of the client behind a relay; null if this side has dialed. */
  remoteAddress: string | null = null;
  readonly #owner: HandshakeOwner;
  readonly #link: OpeningLink;
  /**
   * The message that has to arrive next. While `verifying`, the handshake waits for an asynchronous check of the other
   * side, or for a relay.
   */
  #step: HandshakeMessage | "verifying" | "ended" = "hello";
  /** Null unless this side has accepted the connection. */
  #accepted: AcceptedSocket | null = null;
  /** Null unless this side has accepted the connection, and admitted it. */
  #verifier: Verifier | null = null;
  #exchange: Exchange = { dialerHello: NOTHING, acceptorHello: NOTHING, certificate: null };
  /** The authentication data in the acceptor's hello. */
  #acceptorProof: Uint8Array = NOTHING;

  constructor(owner: HandshakeOwner, link: OpeningLink) {
    this.#owner = owner;
    this.#link = link;
  }

  /**
   * True if the next message responds to one of this side, and so shows the round trip. A relay's proof does not show
   * the round trip to its client.
   */
  get expectsResponse(): boolean {
    return this.#step === "accepted" || (this.#step === "proof" && !this.claimed?.isDelegated);
  }

  /** True while the dialer waits for `accepted`, at which time the acceptor has proved that it is a node. */
  get hasVerifiedNode(): boolean {
    return this.#step === "accepted";
  }

  /** Starts the handshake of the dialer. */
  sendHello(): void {
    const dialerHello = withAuthentication(encodeHello(this.#owner.hello), this.#authenticator.offer());
    this.#exchange = { ...this.#exchange, dialerHello, certificate: this.#socket.certificate ?? null };
    this.#send("hello", dialerHello);
  }

  /** Starts the handshake of the acceptor. */
  expectHello(socket: AcceptedSocket): void {
    this.#accepted = socket;
    this.remoteAddress = socket.channel.address;
    const admission = admit(this.#owner.security, socket.channel);
    if (admission.type === "admitted") this.#verifier = admission.verifier;
    else this.#link.close(CloseCode.secretRequired, admission.reason);
  }

  /** Called when the link opens or closes. A check that is still running then has no effect. */
  end(): void {
    this.#step = "ended";
  }

  /** @throws MalformedFrame if this is not the message that comes next */
  receive(message: Uint8Array): void {
    switch (this.#step) {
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
        throw new MalformedFrame("a message came before this side had responded to the last one");
    }
  }

  #receiveHello(body: Uint8Array): void {
    const remote = this.#agreeWith(body);
    if (remote === null) return;
    if (this.#link.isDialer) this.#proveTo(remote, body);
    else if (this.#verifier !== null) this.#respondTo(body, this.#verifier);
  }

  /** Decodes a hello. Closes the link, and returns null, if the two sides can't have a link. */
  #agreeWith(body: Uint8Array): Hello | null {
    const remote = decodeHello(body);
    if (remote === null) throw new MalformedFrame("the hello is not valid");
    this.claimed = remote;
    const mismatch = findMismatch(this.#owner.hello, remote);
    if (mismatch === null) return remote;
    this.#link.close(mismatch.code, mismatch.reason);
    return null;
  }

  /** The acceptor's part: says hello, and proves that it is a node. */
  #respondTo(dialerHello: Uint8Array, verifier: Verifier): void {
    const { hello } = this.#owner;
    this.#step = "proof";
    this.#exchange = { dialerHello, acceptorHello: encodeHello(hello), certificate: this.#socket.certificate ?? null };
    this.#acceptorProof = verifier.respond(splitAuthentication(dialerHello).data, this.#exchange);
    this.#send("hello", withAuthentication(this.#exchange.acceptorHello, this.#acceptorProof));
  }

  /** The dialer's part: checks the acceptor's proof, and sends its own. */
  #proveTo(remote: Hello, body: Uint8Array): void {
    const { hello, data } = splitAuthentication(body);
    const exchange = { ...this.#exchange, acceptorHello: hello };
    this.#verify(async () => {
      const proof = await this.#authenticator.prove(data, exchange);
      const rejection = await this.#owner.verify(remote);
      if (rejection !== null || this.#step !== "verifying") return rejection;
      // A relay accepts no `accepted` before it has delegated, because the client would get the relay's rights.
      this.#step = ownField(this.#owner.hello, "isDelegated") ? "delegation" : "accepted";
      this.#send("proof", proof);
      return null;
    });
  }

  #receiveProof(proof: Uint8Array): void {
    const remote = this.claimed;
    const verifier = this.#verifier;
    if (remote === null || verifier === null) return;
    this.hasProof = proof.byteLength > 0;
    this.#verify(async () => {
      const identity = await verifier.identify(proof, this.#acceptorProof, this.#exchange);
      if (!ownField(remote, "isDelegated")) return this.#admit(remote, identity);
      if (identity.right !== "node") return NO_DELEGATION;
      if (this.#step !== "verifying") return null;
      this.#step = "delegation";
      this.#send("delegation");
      return null;
    });
  }

  /** The relay receives the node's request for the delegation, and the node receives the delegation. */
  #receiveDelegation(body: Uint8Array): void {
    const remote = this.claimed;
    const own = ownField(this.#owner, "delegation");
    if (own !== undefined) {
      this.#step = "accepted";
      this.#send("delegation", encodeDelegation(own));
    } else if (remote !== null) {
      const { identity, address } = decodeDelegation(body);
      this.remoteAddress = address;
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
    if (rejection !== null || this.#step !== "verifying") return rejection;
    this.claimed = claimed;
    this.identity = identity;
    const admission = this.#link.admit(remote);
    if (admission?.type === "rejected") return admission;
    this.#accepted?.endHandshake();
    if (admission?.type === "relayed") return null;
    this.#send("accepted");
    this.#link.open();
    return null;
  }

  /** @param body the hello of the node behind a relay; empty if the dialed process serves the link itself */
  #receiveAccepted(body: Uint8Array): void {
    if (body.byteLength === 0) {
      this.#link.open();
      return;
    }
    const served = this.#agreeWith(body);
    if (served === null) return;
    this.#verify(async () => {
      const rejection = await this.#owner.verify(served);
      if (rejection === null && this.#step === "verifying") this.#link.open();
      return rejection;
    });
  }

  /** Closes the link if `check` returns a rejection or throws. */
  #verify(check: () => Promise<LinkRejection | null>): void {
    this.#step = "verifying";
    check().then(
      (rejection) => {
        if (rejection !== null) this.#link.close(rejection.code, rejection.reason);
      },
      (error) => {
        const code = error instanceof ConclaveError ? error.code : "";
        if (isRejectionCode(code)) this.#link.close(REJECTION_CODES[code], messageOf(error));
        else this.#link.fail(error);
      },
    );
  }

  #send(kind: HandshakeMessage, body?: Uint8Array): void {
    this.#socket.send(linkFrame(LinkKind[kind], 0, body));
  }

  get #socket(): Socket {
    return this.#link.getSocket();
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
