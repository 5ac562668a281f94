/** One end of a link through the database: a socket that turns messages into numbered packets, and back. */

import type { AcceptedSocket, Clock, SocketHandlers } from "../../base/environment.ts";
import type { Channel } from "../../security/admission.ts";
import { CloseCode, isKeepAlive } from "../../transport/link/index.ts";
import type { Packet } from "./packets.ts";
import { Payloads } from "./payloads.ts";

export const LOST = "the database has lost a message";

const CHANNEL: Channel = {
  address: null,
  isLoopback: false,
  isFromProxy: false,
  isForwarded: false,
  tls: "none",
  isTrusted: true,
};

export interface LinkEndOptions {
  readonly peer: string;
  readonly link: number;
  readonly isDialer: boolean;
  readonly maxMessageBytes: number;
}

/** It has no closing handshake: its final packet says why it has closed. */
export class LinkEnd implements AcceptedSocket {
  readonly channel = CHANNEL;
  readonly isTrusted = true;
  readonly isBatched = true;
  readonly certificate = undefined;
  readonly peer: string;
  readonly payloads: Payloads;
  /** The database session whose notifications this end has offered to take as packets. */
  offeredSession: object | null = null;
  /** The numbers of packets that this end has sent and received. */
  sentCount = 0;
  receivedCount = 0;
  bufferedBytes = 0;
  hasPeerClosed = false;
  readonly #link: number;
  readonly #maxMessageBytes: number;
  readonly #clock: Clock;
  readonly #onChange: (isUrgent: boolean) => void;
  #handlers: Omit<SocketHandlers, "onOpen"> | null = null;
  #waiting: Uint8Array[] = [];
  #closing: Packet["closing"] = null;
  /** The packets that have overtaken an earlier packet, by their numbers. */
  readonly #early = new Map<number, Packet>();

  /** @param onChange is called when this end has something to send */
  constructor(
    { peer, link, isDialer, maxMessageBytes }: LinkEndOptions,
    clock: Clock,
    onChange: (isUrgent: boolean) => void,
  ) {
    this.peer = peer;
    this.payloads = new Payloads(isDialer);
    this.#link = link;
    this.#maxMessageBytes = maxMessageBytes;
    this.#clock = clock;
    this.#onChange = onChange;
  }

  get isOpen(): boolean {
    return this.#closing === null;
  }

  handle(handlers: Omit<SocketHandlers, "onOpen">): void {
    this.#handlers = handlers;
  }

  endHandshake(): void {}

  send(message: Uint8Array): void {
    if (!this.isOpen) return;
    this.#waiting.push(message);
    this.bufferedBytes += message.byteLength;
    this.#onChange(!isKeepAlive(message));
  }

  close(code: number, reason: string): void {
    if (!this.isOpen) return;
    this.#closing = { code, reason };
    if (code === CloseCode.abnormal) {
      this.#waiting = [];
      this.bufferedBytes = 0;
    }
    this.#onChange(true);
    this.#clock.defer(() => this.#handlers?.onClose(code, reason));
  }

  /** Also drops the messages that an earlier `close` has left to send. */
  terminate(): void {
    this.#waiting = [];
    this.bufferedBytes = 0;
    this.close(CloseCode.abnormal, "");
  }

  /** Takes messages until they have `maxBytes`. @param session see `DatabaseConnection.notifiedSession` */
  takePacket(sender: string, maxBytes: number, session: object | null): Packet {
    let count = 0;
    let bytes = 0;
    while (count < this.#waiting.length && bytes < maxBytes) bytes += this.#waiting[count++]?.byteLength ?? 0;
    this.bufferedBytes -= bytes;
    const messages = this.#waiting.splice(0, count);
    const closing = this.bufferedBytes === 0 ? this.#closing : null;
    const publicKey = this.isOpen && session !== null && this.offeredSession === null ? this.payloads.offer() : "";
    if (publicKey !== "") this.offeredSession = session;
    return { sender, link: this.#link, number: this.sentCount++, messages, closing, publicKey };
  }

  /** Passes on the messages in the order of their packets. Ignores a packet that it has had before. */
  receive(packet: Packet): void {
    if (packet.number < this.receivedCount) return;
    this.#early.set(packet.number, packet);
    for (let next = this.#early.get(this.receivedCount); next; next = this.#early.get(this.receivedCount)) {
      this.#early.delete(this.receivedCount++);
      this.#pass(next);
    }
  }

  #pass({ messages, closing, publicKey }: Packet): void {
    this.hasPeerClosed = closing !== null;
    this.payloads.hear(publicKey);
    for (const message of messages) {
      if (message.byteLength > this.#maxMessageBytes) this.close(CloseCode.tooBig, "");
      if (this.isOpen) this.#handlers?.onMessage(message);
    }
    if (closing !== null) this.close(closing.code, closing.reason);
  }
}
