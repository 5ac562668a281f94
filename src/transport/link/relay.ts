/**
 * Connects a client to a node that the client can't dial. The process that the client has dialed (the relay)
 * authenticates the client, opens a second link to the node with its own secret, and delegates that link to the client.
 * From then on, the relay copies messages without reading them. Pings and acknowledgements pass too, so the client and
 * the node see each other's silence and speed, and the node applies the client's rights and expiry.
 */

import type { Network, Socket, Timer } from "../../base/environment.ts";
import { WITHOUT_SECRETS } from "../../security/authenticator.ts";
import type { Security } from "../../security/security.ts";
import { CloseCode, type Closing } from "./close.ts";
import { describeRevocation } from "./delegation.ts";
import { MalformedFrame } from "./frame.ts";
import type { Hello } from "./hello.ts";
import { Link, type LinkOwner } from "./link.ts";

/** Says how a relay reaches a node. */
export interface RelayRoute {
  readonly url: string;
  readonly network: Network;
  /** The secret with which the relay proves that it is allowed to delegate. */
  readonly security: Security | undefined;
  /** Asks the node to relay the client again. A node never sets this itself, so relays can't form a loop. */
  readonly target: string | undefined;
}

interface RelayOwner extends Pick<LinkOwner, "clock" | "limits"> {
  /** Called if the node says that this id of the client's secret is revoked. The owner has to close the client's link. */
  onRevoked(id: string): void;
}

/** A buffered message costs about this much memory besides its bytes. */
const MESSAGE_COST_BYTES = 512;
/** When the client has left, up to this many of its bytes are still sent to the node. */
const MAX_LEFT_BYTES = 64 * 1024;

/**
 * The codes with which a node rejects the client itself. All other failures of the handshake concern the relay, such
 * as a wrong secret, so the client must not mistake them for its own.
 */
const CLIENT_CODES: readonly number[] = [CloseCode.secretExpired, CloseCode.tryAgainLater, CloseCode.wrongProtocol];

/** The socket of one of the two links, and the messages that are copied to it. */
interface Output {
  readonly link: Link;
  readonly socket: Socket;
  /** The number of messages that were sent since the socket's buffer was empty. */
  queuedCount: number;
  /** Whether a message was sent since the most recent check for silence. */
  isActive: boolean;
}

export class Relay {
  readonly #client: Link;
  readonly #owner: RelayOwner;
  #node: Link | null = null;
  #outputs: readonly Output[] = [];
  #timer: Timer | null = null;
  #isClosed = false;

  /** @param client an accepted link that is authenticated, and not open yet */
  constructor(client: Link, owner: RelayOwner) {
    this.#client = client;
    this.#owner = owner;
  }

  /** The estimated memory of the messages that wait to be sent, in both directions. */
  get #bufferedBytes(): number {
    let bytes = 0;
    for (const { socket, queuedCount } of this.#outputs) {
      if (socket.bufferedBytes > 0) bytes += socket.bufferedBytes + queuedCount * MESSAGE_COST_BYTES;
    }
    return bytes;
  }

  /** Dials the node. The client's link opens when the node has accepted the client, and otherwise closes. */
  start({ url, network, security, target }: RelayRoute, hello: Hello): void {
    if (this.#isClosed) return;
    const { clock, limits } = this.#owner;
    const owner: LinkOwner = {
      clock,
      limits,
      // The node decides itself whether it accepts a client without a secret.
      security:
        security && !this.#client.handshake.hasProof ? { ...security, authenticator: WITHOUT_SECRETS } : security,
      hello: { ...hello, url: null, target, isDelegated: true },
      delegation: { identity: this.#client.handshake.identity, address: this.#client.handshake.remoteAddress },
      verify: async () => null, // The client verifies the node.
      onOpen: (node) => this.#open(node),
      onFrames: () => {},
      onClose: (node, closing) => this.#handleNodeLost(node, closing),
    };
    this.#node = Link.dial(owner, network, url);
  }

  /** Breaks both connections at once, to free the memory of their buffers. */
  terminate(reason: string): void {
    this.#client.terminate(reason);
    this.#node?.terminate(reason);
  }

  /** Call this when the client's link has closed. */
  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    // No limit counts the buffer from now on, so a large buffer must not stay.
    if (this.#bufferedBytes > MAX_LEFT_BYTES) this.#node?.terminate("the client has left");
    else this.#node?.close(CloseCode.normal, "the client has left");
  }

  #open(node: Link): void {
    const client = this.#client;
    const fromClient = (message: Uint8Array): void => {
      // The limits for buffers would not notice empty messages that wait for a slow node.
      if (message.byteLength === 0) throw new MalformedFrame("the message is empty");
      this.#copy(message, toNode);
    };
    const fromNode = (message: Uint8Array): void => this.#copy(message, toClient);
    const toNode = createOutput(node, node.divert(fromNode));
    const toClient = createOutput(client, client.divert(fromClient));
    this.#outputs = [toNode, toClient];
    client.acceptFor(node);
    this.#checkSilence();
  }

  #copy(message: Uint8Array, output: Output): void {
    const { link, socket } = output;
    if (!link.isOpen) return;
    output.isActive = true;
    output.queuedCount = socket.bufferedBytes === 0 ? 1 : output.queuedCount + 1;
    // A small view would keep the whole chunk in which it has arrived in memory.
    socket.send(message.buffer.byteLength > 2 * message.byteLength + MESSAGE_COST_BYTES ? message.slice() : message);
    if (this.#bufferedBytes > this.#owner.limits.maxSendBufferBytes) this.terminate("the other side reads too slowly");
  }

  /**
   * Closes both links if one side has sent nothing for a whole period. The relay sends no pings of its own, because the
   * client would mistake them for signs of life from the node.
   */
  #checkSilence(): void {
    const { clock, limits } = this.#owner;
    if (this.#isClosed) return;
    if (this.#outputs.some(({ isActive }) => !isActive)) {
      this.terminate("nothing was received");
      return;
    }
    for (const output of this.#outputs) output.isActive = false;
    // Defers the check, so that waiting messages are read first after a stall of the event loop.
    this.#timer = clock.setTimer(limits.silenceMaxMs, () => clock.defer(() => this.#checkSilence()));
  }

  #handleNodeLost(node: Link, { code, reason, byUs }: Closing): void {
    const hasOpened = node.remote !== null;
    const isForClient = !byUs && CLIENT_CODES.includes(code);
    const revokedId = this.#client.handshake.identity.secretIds.find(
      (_, index) => reason === describeRevocation(index),
    );
    if (isForClient && code === CloseCode.secretExpired && revokedId !== undefined) this.#owner.onRevoked(revokedId);
    else if (isForClient) this.#client.close(code, reason);
    else {
      const problem = hasOpened ? "the relay has lost the node" : "the relay can't reach the node";
      this.#client.close(CloseCode.goingAway, reason === "" ? problem : `${problem}: ${reason}`);
    }
  }
}

const createOutput = (link: Link, socket: Socket): Output => ({ link, socket, queuedCount: 0, isActive: true });
