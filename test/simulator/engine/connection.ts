/**
 * A simulated TCP connection: one stream of packets in each direction, and what the operating systems at its ends do.
 */

import type { AcceptedSocket, Socket, SocketHandlers, Timer } from "../../../src/base/environment.ts";
import { NOTHING_LISTENS } from "../../../src/base/environment.ts";
import { IN_PROCESS } from "../../../src/security/admission.ts";
import type { EventOwner, Scheduler } from "./scheduler.ts";

export interface NetworkProcess extends EventOwner {
  /** Calls `act` when the process exits. If `isHostUp`, the operating system still runs, and closes the connections. */
  onExit(act: (isHostUp: boolean) => void): void;
}

/** The speed of one direction between two hosts. */
export interface LinkSpeed {
  readonly delayMs: number;
  readonly jitterMs: number;
  readonly bytesPerMs: number;
}

export const FULL_SPEED: LinkSpeed = { delayMs: 0, jitterMs: 5, bytesPerMs: 100_000 };

/** A proxy that accepts connections, and ends them early. */
export interface BrokenProxy {
  /** Returns the number of messages that a new connection delivers before it ends, counting both directions. */
  getMessageCount(): number;
  /** The code of the close frames that it sends to both ends; `ABNORMAL_CLOSURE` for a reset. */
  readonly closeCode: number;
}

/** About the bytes that WebSocket, TLS, TCP and IP add to a message. */
const OVERHEAD_BYTES = 80;

/** An uplink or downlink that several routes share. It has one queue without a limit, and a token bucket. */
export class Bottleneck {
  readonly #bytesPerMs: number;
  readonly #burstMs: number;
  #freeAtMs = Number.NEGATIVE_INFINITY;

  constructor(bytesPerMs: number, burstBytes: number) {
    this.#bytesPerMs = bytesPerMs;
    this.#burstMs = burstBytes / bytesPerMs;
  }

  /** Queues a message, and returns the time at which its last byte has passed. */
  pass(bytes: number, nowMs: number): number {
    this.#freeAtMs = Math.max(this.#freeAtMs, nowMs - this.#burstMs) + (bytes + OVERHEAD_BYTES) / this.#bytesPerMs;
    return this.#freeAtMs;
  }
}

/** One direction between two hosts. */
export interface Route {
  bottleneck?: Bottleneck;
  /** Replaces `SOCKET_BUFFER_BYTES`, as a proxy with a large buffer does. */
  bufferBytes?: number;
  readonly latencyMs: number;
  /** The active faults that slow the route down. The slowest fault determines the speed. */
  readonly slowdowns: Set<LinkSpeed>;
  /** The active faults that cut the route. */
  readonly cuts: Set<object>;
  /** The active faults that end the connections that are opened in this direction. */
  readonly proxies: Set<BrokenProxy>;
  /** The most recent time at which a cut of the route ended. */
  restoredMs: number;
}

/** The part of the network that a connection uses. */
export interface Routing {
  route(from: string, to: string): Route;
  /** Returns the time at which a packet arrives that leaves at `sentMs`, unless the route is cut. */
  arrivalMs(route: Route, sentMs: number): number;
  isHostDown(host: string): boolean;
}

/** A process that accepts connections. */
export interface ListeningProcess {
  readonly process: NetworkProcess;
  accept(socket: AcceptedSocket): void;
}

type Handlers = Omit<SocketHandlers, "onOpen"> & Partial<Pick<SocketHandlers, "onOpen">>;

/** The close code of a connection that ended without a close frame (RFC 6455, 7.1.5). */
export const ABNORMAL_CLOSURE = 1006;
const CLOSE_TIMEOUT_MS = 1_000;
/** The size of the socket buffers of both operating systems. Only bytes beyond this count as `bufferedBytes`. */
const SOCKET_BUFFER_BYTES = 64 * 1024;
/** The size of the packet that opens a connection. */
const SYN_BYTES = 60;

interface Packet {
  /** The time at which its last byte leaves the sender. */
  sentMs: number;
  arrivalMs: number;
  readonly bytes: number;
  readonly deliver: () => void;
}

function transmissionMs({ slowdowns }: Route, bytes: number): number {
  let { bytesPerMs } = FULL_SPEED;
  for (const speed of slowdowns) bytesPerMs = Math.min(bytesPerMs, speed.bytesPerMs);
  return bytes / bytesPerMs;
}

/** One direction of a connection. Delivers packets in order, as long as the route is not cut. */
class Stream {
  readonly #scheduler: Scheduler;
  readonly #routing: Routing;
  readonly #route: Route;
  readonly #receiver: () => NetworkProcess | null;
  /** The packets on their way, oldest first. */
  #packets: Packet[] = [];
  #bytes = 0;
  /** The time at which the last packet leaves the sender. On a slow route, packets leave one after the other. */
  #lastSentMs = 0;
  #delivery: Timer | null = null;

  constructor(scheduler: Scheduler, routing: Routing, route: Route, receiver: () => NetworkProcess | null) {
    this.#scheduler = scheduler;
    this.#routing = routing;
    this.#route = route;
    this.#receiver = receiver;
  }

  get bufferedBytes(): number {
    return Math.max(0, this.#bytes - (this.#route.bufferBytes ?? SOCKET_BUFFER_BYTES));
  }

  /** Returns true if a packet arrived more than `ms` ago, and the receiver is paused and has not read it. */
  hasUnreadFor(ms: number): boolean {
    const [first] = this.#packets;
    if (first === undefined || this.#route.cuts.size > 0 || this.#receiver()?.isAlive !== true) return false;
    return this.#scheduler.nowMs - Math.max(first.arrivalMs, this.#route.restoredMs) > ms;
  }

  send(bytes: number, deliver: () => void): void {
    const sentMs = this.#transmit(bytes);
    const arrivalMs = Math.max(this.#routing.arrivalMs(this.#route, sentMs), this.#packets.at(-1)?.arrivalMs ?? 0);
    this.#packets.push({ sentMs, arrivalMs, bytes, deliver });
    this.#bytes += bytes;
    this.scheduleDelivery();
  }

  /** Sends the waiting packets earlier, after the route has become faster. */
  speedUp(route: Route): void {
    if (route !== this.#route) return;
    const { nowMs } = this.#scheduler;
    const waiting = this.#packets.filter(({ sentMs }) => sentMs > nowMs);
    if (waiting.length === 0) return;
    let previousMs = this.#packets.findLast(({ sentMs }) => sentMs <= nowMs)?.arrivalMs ?? 0;
    this.#lastSentMs = nowMs;
    for (const packet of waiting) {
      packet.sentMs = this.#transmit(packet.bytes);
      const arrivalMs = Math.max(this.#routing.arrivalMs(route, packet.sentMs), previousMs);
      packet.arrivalMs = Math.min(packet.arrivalMs, arrivalMs);
      previousMs = packet.arrivalMs;
    }
    this.#delivery?.cancel();
    this.#delivery = null;
    this.scheduleDelivery();
  }

  /** Drops all packets. */
  clear(): void {
    this.#packets = [];
    this.#bytes = 0;
    this.#lastSentMs = 0;
  }

  scheduleDelivery(): void {
    const [first] = this.#packets;
    if (first === undefined || this.#delivery !== null || this.#route.cuts.size > 0) return;
    const receiver = this.#receiver();
    const process = receiver?.isAlive === true ? receiver : null;
    const atMs = Math.max(first.arrivalMs, process?.pausedUntilMs ?? 0);
    // The event belongs to no process, so that it also runs after the receiver has exited. In that case, the receiver's
    // operating system responds.
    this.#delivery = this.#scheduler.schedule(atMs - this.#scheduler.nowMs, "message", null, () => this.#deliver());
  }

  #deliver(): void {
    this.#delivery = null;
    const [first] = this.#packets;
    const receiver = this.#receiver();
    const isPaused = receiver?.isAlive === true && receiver.pausedUntilMs > this.#scheduler.nowMs;
    if (first !== undefined && !isPaused && this.#route.cuts.size === 0) {
      this.#packets.shift();
      this.#bytes -= first.bytes;
      this.#scheduler.assignTo(receiver);
      first.deliver();
    }
    this.scheduleDelivery();
  }

  /** Queues bytes behind the bytes that already wait. Returns the time at which the last byte leaves the sender. */
  #transmit(bytes: number): number {
    const { nowMs } = this.#scheduler;
    const sentMs = Math.max(this.#lastSentMs, nowMs) + transmissionMs(this.#route, bytes);
    this.#lastSentMs = Math.max(sentMs, this.#route.bottleneck?.pass(bytes, nowMs) ?? 0);
    return this.#lastSentMs;
  }
}

interface ConnectionEnd {
  readonly host: string;
  /** Null at the server until it has accepted the connection. */
  process: NetworkProcess | null;
  handlers: Handlers | null;
  /** `closing` means that this end has sent a close frame, and waits for the response. */
  state: "connecting" | "open" | "closing" | "closed";
  readonly outgoing: Stream;
  readonly socket: Socket;
}

export class Connection {
  readonly #client: ConnectionEnd;
  readonly #server: ConnectionEnd;
  readonly #scheduler: Scheduler;
  readonly #routing: Routing;
  readonly #onClosed: () => void;
  /** Null unless a proxy ends this connection. */
  #proxy: { messagesLeft: number; readonly closeCode: number } | null = null;

  /** @param onClosed called when both ends are closed */
  constructor(
    scheduler: Scheduler,
    routing: Routing,
    process: NetworkProcess,
    serverHost: string,
    handlers: SocketHandlers,
    onClosed: () => void,
  ) {
    this.#scheduler = scheduler;
    this.#routing = routing;
    this.#onClosed = onClosed;
    this.#client = this.#endpoint(process.name, serverHost, process, handlers);
    this.#server = this.#endpoint(serverHost, process.name, null, null);
    process.onExit((isHostUp) => this.#processExited(this.#client, isHostUp));
  }

  /** The socket of the process that opened the connection. */
  get socket(): Socket {
    return this.#client.socket;
  }

  isConnectingTo(host: string): boolean {
    return this.#client.state === "connecting" && this.#server.host === host;
  }

  /** @param findListener called when the request arrives; null if no process listens on the port */
  open(findListener: () => ListeningProcess | null): void {
    const client = this.#client;
    const server = this.#server;
    const [proxy] = this.#routing.route(client.host, server.host).proxies;
    if (proxy !== undefined) this.#proxy = { messagesLeft: proxy.getMessageCount(), closeCode: proxy.closeCode };
    client.outgoing.send(SYN_BYTES, () => {
      if (client.state === "closed" || this.#routing.isHostDown(server.host)) return;
      const listener = findListener();
      if (listener === null) {
        server.state = "closed";
        server.outgoing.send(0, () => this.#closed(client, ABNORMAL_CLOSURE, NOTHING_LISTENS));
        return;
      }
      server.process = listener.process;
      server.state = "open";
      listener.process.onExit((isHostUp) => this.#processExited(server, isHostUp));
      this.#scheduler.assignTo(listener.process);
      const handle = (handlers: Handlers): void => {
        server.handlers = handlers;
      };
      listener.accept(Object.assign(server.socket, { channel: IN_PROCESS, handle, endHandshake: () => {} }));
      server.outgoing.send(0, () => {
        if (client.state !== "connecting") return;
        client.state = "open";
        client.handlers?.onOpen?.();
      });
    });
  }

  /** Continues the delivery in both directions, after a route was restored. */
  scheduleDelivery(): void {
    this.#client.outgoing.scheduleDelivery();
    this.#server.outgoing.scheduleDelivery();
  }

  speedUp(route: Route): void {
    this.#client.outgoing.speedUp(route);
    this.#server.outgoing.speedUp(route);
  }

  /** Returns true if a message from one host arrived at the other more than `ms` ago and was not read. */
  hasUnreadFor(from: string, to: string, ms: number): boolean {
    return [this.#client, this.#server].some((sender) => {
      const receiver = this.#peerOf(sender);
      const isBetween = sender.host === from && receiver.host === to;
      return isBetween && receiver.state === "open" && sender.outgoing.hasUnreadFor(ms);
    });
  }

  /** Breaks the connection if it is between these hosts. With `isNoticedByBoth` false, only the end at `a` notices. */
  reset(a: string, b: string, isNoticedByBoth: boolean): void {
    const { host: client } = this.#client;
    const { host: server } = this.#server;
    if (client === a && server === b) this.#break(this.#client, isNoticedByBoth);
    else if (client === b && server === a) this.#break(this.#server, isNoticedByBoth);
  }

  #break(end: ConnectionEnd, isNoticedByBoth: boolean): void {
    const peer = this.#peerOf(end);
    peer.outgoing.clear(); // The end that has noticed receives nothing more.
    this.#closeSoon(end);
    if (!isNoticedByBoth) return;
    end.outgoing.clear();
    this.#closeSoon(peer);
  }

  #endpoint(host: string, peerHost: string, process: NetworkProcess | null, handlers: Handlers | null): ConnectionEnd {
    const route = this.#routing.route(host, peerHost);
    const outgoing: Stream = new Stream(this.#scheduler, this.#routing, route, () => this.#peerOf(end).process);
    const end: ConnectionEnd = {
      host,
      process,
      handlers,
      state: "connecting",
      outgoing,
      socket: {
        isTrusted: false,
        certificate: undefined,
        get bufferedBytes() {
          return outgoing.bufferedBytes;
        },
        send: (message) => this.#send(end, message),
        close: (code, reason) => this.#close(end, code, reason),
        terminate: () => this.#terminate(end),
      },
    };
    return end;
  }

  #peerOf(end: ConnectionEnd): ConnectionEnd {
    return end === this.#client ? this.#server : this.#client;
  }

  #send(end: ConnectionEnd, message: Uint8Array): void {
    if (end.state !== "open" || end.process?.isAlive !== true) return;
    const peer = this.#peerOf(end);
    const copy = message.slice(); // The sender can reuse its buffer, and the receiver can keep the message.
    end.outgoing.send(copy.byteLength, () => {
      if (this.#proxy !== null && this.#proxy.messagesLeft-- <= 0) this.#closeBoth(this.#proxy.closeCode);
      else if (peer.state === "closed") this.#sendReset(peer);
      else if (peer.process?.isAlive === true) peer.handlers?.onMessage(copy);
    });
  }

  #close(end: ConnectionEnd, code: number, reason: string): void {
    if (end.state === "closed" || end.state === "closing") return;
    if (end.state === "connecting") {
      this.#closeSoon(end);
      return;
    }
    end.state = "closing";
    const peer = this.#peerOf(end);
    end.outgoing.send(0, () => {
      if (peer.state === "closed") return;
      this.#closed(peer, code, reason);
      peer.outgoing.send(0, () => this.#closed(end, code, reason));
    });
    this.#scheduler.schedule(CLOSE_TIMEOUT_MS, "timer", end.process, () => this.#terminate(end));
  }

  #terminate(end: ConnectionEnd): void {
    if (end.state === "closed") return;
    this.#closeSoon(end);
    const peer = this.#peerOf(end);
    end.outgoing.send(0, () => this.#closed(peer, ABNORMAL_CLOSURE, ""));
  }

  /**
   * The operating system closes the connections of a process that has exited. If the host is down, the peer hears
   * nothing.
   */
  #processExited(end: ConnectionEnd, isHostUp: boolean): void {
    if (end.state === "closed") return;
    end.state = "closed";
    const peer = this.#peerOf(end);
    if (isHostUp) end.outgoing.send(0, () => this.#closed(peer, ABNORMAL_CLOSURE, ""));
    else end.outgoing.clear();
    this.#reportIfClosed();
  }

  /** An operating system responds with a reset to a message for an unknown connection. */
  #sendReset(end: ConnectionEnd): void {
    if (this.#routing.isHostDown(end.host)) return;
    const peer = this.#peerOf(end);
    end.outgoing.send(0, () => this.#closed(peer, ABNORMAL_CLOSURE, ""));
  }

  #closeBoth(code: number): void {
    for (const end of [this.#client, this.#server]) {
      this.#peerOf(end).outgoing.send(0, () => this.#closed(end, code, ""));
    }
  }

  #closeSoon(end: ConnectionEnd): void {
    this.#scheduler.schedule(0, "connection", end.process, () => this.#closed(end, ABNORMAL_CLOSURE, ""));
  }

  #closed(end: ConnectionEnd, code: number, reason: string): void {
    if (end.state === "closed") return;
    end.state = "closed";
    if (end.process?.isAlive === true) {
      this.#scheduler.assignTo(end.process);
      end.handlers?.onClose(code, reason);
    }
    this.#reportIfClosed();
  }

  #reportIfClosed(): void {
    const hasServerEnded = this.#server.state === "closed" || this.#server.process === null;
    if (this.#client.state === "closed" && hasServerEnded) this.#onClosed();
  }
}
