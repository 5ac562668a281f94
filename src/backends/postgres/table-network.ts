/**
 * Connections (links) between processes through the message table: a `Network` whose messages are rows. Processes therefore
 * need not reach each other, and a process on a copy of the database can't reach the original cluster.
 *
 * Each endpoint has a random address, and runs one statement at a time. That statement inserts the rows that it
 * sends, and deletes the rows that it receives. The rows of a link are numbered, and are never sent twice. A missing
 * row or a failed statement breaks the link, like a reset in TCP, and the client connects again.
 */

import { sleep, yieldToIo } from "../../base/async/wait.ts";
import { ByteReader, ByteWriter } from "../../base/codec/bytes.ts";
import type { AcceptedSocket, Clock, Environment, Network, SocketHandlers, Timer } from "../../base/environment.ts";
import type { MemoryListener } from "../../os/network/memory-network.ts";
import type { Channel } from "../../security/admission.ts";
import { CloseCode, isKeepAlive } from "../../transport/link/index.ts";
import type { MessageTable, OutgoingRow } from "./messages.ts";

/** The interval of polls if notifications work. Only keep-alive messages then wait for a poll. */
const NOTIFIED_POLL_MS = 1_000;
/** Without notifications, an endpoint waits between polls for as long as it has been idle, within these bounds. */
const MIN_POLL_MS = 2;
const MAX_POLL_MS = 500;
/** Once a statement has this many bytes, further messages wait for the next statement. */
const MAX_STATEMENT_BYTES = 1024 * 1024;
/** The listening endpoint deletes rows of this age, at this interval, because their receivers must have ended. */
const MAX_ROW_AGE_MS = 30_000;
/** The longest time that `close` waits for the remaining rows to be inserted. */
const MAX_CLOSE_MS = 1_000;

const LOST = "the database has lost a message";

const CHANNEL: Channel = {
  address: null,
  isLoopback: false,
  isFromProxy: false,
  isForwarded: false,
  tls: "none",
  isTrusted: true,
};

interface Closing {
  readonly code: number;
  readonly reason: string;
}

/** The content of a row. */
interface Packet {
  readonly sender: string;
  /** The number that the connecting side has given to the link. */
  readonly link: number;
  /** Counts from 0 for each link and direction. */
  readonly number: number;
  readonly messages: readonly Uint8Array[];
  /** Set in the final packet of a link. */
  readonly closing: Closing | null;
}

const keyOf = (peer: string, link: number): string => `${peer} ${link}`;

export class TableNetwork implements Network {
  /** Other endpoints pass this address to `connect`. It is also the name of the channel for its notifications. */
  readonly address: string;
  readonly #table: MessageTable;
  readonly #clock: Clock;
  readonly #open = new Map<string, End>();
  /** The ends of links that have something to send, including closed ends. */
  readonly #sending = new Set<End>();
  readonly #stopped = new AbortController();
  #listener: MemoryListener | null = null;
  #lastLink = 0;
  /** The next statement must not wait for a poll. */
  #isDue = false;
  /** The time of the most recent message other than a keep-alive. */
  #activeMs = 0;
  #cleanedMs = Number.NEGATIVE_INFINITY;
  #timer: Timer | null = null;
  /** The loop that runs statements; null while the endpoint is idle. */
  #running: Promise<void> | null = null;

  constructor(table: MessageTable, { clock, random }: Pick<Environment, "clock" | "random">) {
    this.address = `conclave_${random.id()}`;
    this.#table = table;
    this.#clock = clock;
    table.connection.listen(`"${this.address}"`, () => this.#wake());
  }

  /** The socket is open at once. If nothing listens at the address, it stays silent. */
  readonly connect: Network["connect"] = (address, { maxMessageBytes }, handlers) => {
    const end = this.#createEnd(address, ++this.#lastLink, maxMessageBytes);
    end.handle(handlers);
    this.#enqueue(end, true);
    this.#clock.defer(() => end.isOpen && handlers.onOpen());
    return end;
  };

  /** Closing the listener closes this endpoint. */
  readonly listen: Network["listen"] = async (options, accept) => {
    this.#listener = { options, accept };
    this.#wake();
    return { port: options.port, close: () => this.close() };
  };

  /** Breaks all links, tells their other ends, and closes the connection to the database. */
  async close(): Promise<void> {
    this.#listener = null;
    this.#breakAll("");
    const waitMs = this.#table.connection.failure === null ? MAX_CLOSE_MS : 0;
    await Promise.race([this.#running, sleep(this.#clock, waitMs, this.#stopped.signal)]);
    this.#stopped.abort();
    this.#timer?.cancel();
    await this.#table.connection.close();
  }

  #createEnd(peer: string, link: number, maxMessageBytes: number): End {
    const key = keyOf(peer, link);
    const end = new End(peer, link, maxMessageBytes, this.#clock, (isUrgent) => {
      if (!end.isOpen) this.#open.delete(key);
      // A closed end sends nothing if its peer never knew the link, or has closed it. Otherwise the attempts to connect
      // during an outage would pile up.
      const isUnknownToPeer = end.hasPeerClosed || (end.sentCount === 0 && end.receivedCount === 0);
      if (!end.isOpen && isUnknownToPeer) this.#sending.delete(end);
      else this.#enqueue(end, isUrgent);
    });
    this.#open.set(key, end);
    return end;
  }

  #enqueue(end: End, isUrgent: boolean): void {
    this.#sending.add(end);
    if (isUrgent) this.#wake();
  }

  #breakAll(reason: string): void {
    for (const end of [...this.#open.values()]) end.close(CloseCode.abnormal, reason);
  }

  #wake(): void {
    this.#isDue = true;
    if (!this.#stopped.signal.aborted) this.#running ??= this.#run();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopped;
    this.#timer?.cancel();
    while (this.#isDue && !signal.aborted) {
      // All messages of this turn share a statement.
      await yieldToIo(this.#clock);
      await this.#exchange(signal).catch(() => {
        this.#breakAll(LOST);
        return sleep(this.#clock, MAX_POLL_MS, signal); // The statement fails for good only if the table is missing.
      });
    }
    this.#running = null;
    if (signal.aborted || (this.#listener === null && this.#open.size === 0)) return;
    const backOffMs = Math.min(Math.max(this.#clock.nowMs() - this.#activeMs, MIN_POLL_MS), MAX_POLL_MS);
    const delayMs = this.#table.connection.hasOwnSession ? NOTIFIED_POLL_MS : backOffMs;
    this.#timer = this.#clock.setTimer(delayMs, () => this.#wake());
  }

  async #exchange(signal: AbortSignal): Promise<void> {
    const rows = await this.#table.exchange(this.address, signal, (isRepeated) => {
      if (isRepeated) this.#breakAll(LOST);
      return this.#takeRows();
    });
    const packets = rows.flatMap((bytes) => decodePacket(bytes) ?? []);
    for (const packet of packets.sort((a, b) => a.number - b.number)) this.#receive(packet);
    if (this.#listener === null || this.#clock.nowMs() - this.#cleanedMs < MAX_ROW_AGE_MS) return;
    this.#cleanedMs = this.#clock.nowMs();
    await this.#table.deleteOlderThan(MAX_ROW_AGE_MS, signal);
  }

  #takeRows(): OutgoingRow[] {
    // A link without a response keeps sending rows, because only a later row shows the peer that the first row was
    // lost.
    for (const end of this.#open.values()) if (end.receivedCount === 0) this.#sending.add(end);
    const rows: OutgoingRow[] = [];
    let leftBytes = MAX_STATEMENT_BYTES;
    for (const end of [...this.#sending]) {
      if (leftBytes <= 0) break;
      const packet = end.takePacket(this.address, leftBytes);
      const row = { receiver: end.peer, bytes: encodePacket(packet), isUrgent: this.#noteActivity(packet) };
      rows.push(row);
      leftBytes -= row.bytes.byteLength;
      this.#sending.delete(end);
      if (end.bufferedBytes > 0) this.#sending.add(end); // Moves to the back, so that the links take turns.
    }
    this.#isDue = this.#sending.size > 0;
    return rows;
  }

  /** Returns false for a packet that only keeps its link alive. */
  #noteActivity({ number, messages, closing }: Packet): boolean {
    const isActive = number === 0 || closing !== null || !messages.every(isKeepAlive);
    if (isActive) this.#activeMs = this.#clock.nowMs();
    return isActive;
  }

  #receive(packet: Packet): void {
    this.#noteActivity(packet);
    const end = this.#open.get(keyOf(packet.sender, packet.link));
    if (end === undefined) this.#accept(packet);
    else end.receive(packet);
  }

  /** Opens a new link, or tells the sender that its link is unknown. */
  #accept(packet: Packet): void {
    const listener = this.#listener;
    if (listener === null || packet.closing !== null) return;
    const end = this.#createEnd(packet.sender, packet.link, listener.options.maxMessageBytes);
    const hasCapacity = this.#open.size <= listener.options.maxConnections;
    if (packet.number === 0 && hasCapacity) listener.accept(end);
    end.receive(packet);
    if (!hasCapacity) end.close(CloseCode.tryAgainLater, "too many connections");
  }
}

/** One end of a link. It has no closing handshake: its final packet says why it has closed. */
class End implements AcceptedSocket {
  readonly channel = CHANNEL;
  readonly isTrusted = true;
  readonly isBatched = true;
  readonly certificate = undefined;
  readonly peer: string;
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
  #closing: Closing | null = null;

  /** @param onChange is called when this end has something to send */
  constructor(
    peer: string,
    link: number,
    maxMessageBytes: number,
    clock: Clock,
    onChange: (isUrgent: boolean) => void,
  ) {
    this.peer = peer;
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

  /** Takes messages until they have `maxBytes`. */
  takePacket(sender: string, maxBytes: number): Packet {
    let count = 0;
    let bytes = 0;
    while (count < this.#waiting.length && bytes < maxBytes) bytes += this.#waiting[count++]?.byteLength ?? 0;
    this.bufferedBytes -= bytes;
    const messages = this.#waiting.splice(0, count);
    const closing = this.bufferedBytes === 0 ? this.#closing : null;
    return { sender, link: this.#link, number: this.sentCount++, messages, closing };
  }

  receive({ number, messages, closing }: Packet): void {
    this.hasPeerClosed = closing !== null;
    if (number !== this.receivedCount++) this.close(CloseCode.abnormal, LOST);
    for (const message of messages) {
      if (message.byteLength > this.#maxMessageBytes) this.close(CloseCode.tooBig, "");
      if (this.isOpen) this.#handlers?.onMessage(message);
    }
    if (closing !== null) this.close(closing.code, closing.reason);
  }
}

function encodePacket({ sender, link, number, messages, closing }: Packet): Uint8Array {
  const writer = new ByteWriter().text(sender).u32(link).u53(number);
  writer.u16(closing?.code ?? 0).text(closing?.reason ?? "");
  for (const message of messages) writer.bytes(message);
  return writer.finish();
}

/** Returns null for a row that no endpoint has written. */
function decodePacket(bytes: Uint8Array): Packet | null {
  try {
    const reader = new ByteReader(bytes);
    const sender = reader.text();
    const link = reader.u32();
    const number = reader.u53();
    const code = reader.u16();
    const reason = reader.text();
    const messages: Uint8Array[] = [];
    while (reader.remaining > 0) messages.push(reader.bytes());
    return IS_ADDRESS.test(sender)
      ? { sender, link, number, messages, closing: code === 0 ? null : { code, reason } }
      : null;
  } catch {
    return null;
  }
}

/** The valid addresses. A response to any other string could make PostgreSQL reject the whole statement. */
const IS_ADDRESS = /^[\w-]{1,63}$/;
