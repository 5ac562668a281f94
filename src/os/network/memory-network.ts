/** Connections within one process, without sockets, and a network of them that tests can partition. */

import { standardClock } from "../../base/async/clock.ts";
import type {
  AcceptedSocket,
  Clock,
  Listener,
  ListenOptions,
  Network,
  Socket,
  SocketHandlers,
  SocketOptions,
  Timer,
} from "../../base/environment.ts";
import { NOTHING_LISTENS } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import { IN_PROCESS } from "../../security/admission.ts";

type Item =
  | { readonly type: "message"; readonly message: Uint8Array }
  | { readonly type: "close"; readonly code: number; readonly reason: string };

/** The WebSocket close code for a connection that ends without a closing handshake (RFC 6455, section 7.4.1). */
const ABNORMAL = 1006;
const TOO_BIG = 1009;
/** The time limit for the other end to complete a WebSocket closing handshake. After it, the connection is broken. */
const CLOSE_TIMEOUT_MS = 1_000;

/** One end of a connection. What it sends arrives in a later turn of the event loop, in order. */
class SocketEnd {
  readonly #clock: Clock;
  readonly #maxMessageBytes: number;
  /** Returns true during a simulated network partition. Sent items are then held back. */
  readonly #isCut: () => boolean;
  other: SocketEnd | null = null;
  handlers: Omit<SocketHandlers, "onOpen"> | null = null;
  #sent: Item[] = [];
  #sentBytes = 0;
  #isScheduled = false;
  #isClosed = false;
  #closeTimer: Timer | null = null;

  constructor(clock: Clock, maxMessageBytes: number, isCut: () => boolean) {
    this.#clock = clock;
    this.#maxMessageBytes = maxMessageBytes;
    this.#isCut = isCut;
  }

  readonly socket: Socket = ((end: SocketEnd): Socket => ({
    send: (message) => end.#send({ type: "message", message }),
    isTrusted: false,
    certificate: undefined,
    get bufferedBytes() {
      return end.#sentBytes;
    },
    close: (code, reason) => end.#close(code, reason),
    terminate: () => end.terminate(),
  }))(this);

  /** Delivers sent items, unless the connection is cut. */
  wake(): void {
    if (this.#isScheduled || this.#isCut() || this.#sent.length === 0) return;
    this.#isScheduled = true;
    this.#clock.defer(() => {
      this.#isScheduled = false;
      this.#deliver();
    });
  }

  /** Breaks the connection. The other end is notified, unless the connection is cut. */
  terminate(): void {
    this.closed(ABNORMAL, "");
    this.#sent = [{ type: "close", code: ABNORMAL, reason: "" }];
    this.#sentBytes = 0;
    this.wake();
  }

  closed(code: number, reason: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#closeTimer?.cancel();
    const { handlers } = this;
    this.#clock.defer(() => handlers?.onClose(code, reason));
  }

  #close(code: number, reason: string): void {
    if (this.#isClosed || this.#closeTimer !== null) return;
    this.#send({ type: "close", code, reason });
    this.#closeTimer = this.#clock.setTimer(CLOSE_TIMEOUT_MS, () => this.terminate());
  }

  #send(item: Item): void {
    if (this.#isClosed) return;
    this.#sent.push(item);
    if (item.type === "message") this.#sentBytes += item.message.byteLength;
    this.wake();
  }

  #deliver(): void {
    if (this.#isCut()) return;
    const sent = this.#sent;
    const { other } = this;
    this.#sent = [];
    this.#sentBytes = 0;
    for (const item of sent) {
      if (item.type === "message") other?.receive(item.message);
      else {
        other?.closed(item.code, item.reason);
        this.closed(item.code, item.reason);
      }
    }
  }

  receive(message: Uint8Array): void {
    if (this.#isClosed) return;
    if (message.byteLength <= this.#maxMessageBytes) this.handlers?.onMessage(message);
    else {
      this.other?.closed(TOO_BIG, "");
      this.closed(TOO_BIG, "");
    }
  }
}

export interface MemoryConnection {
  /** The end of the side that has connected. */
  readonly socket: Socket;
  /** Delivers the messages that were held back while the connection was cut. */
  wake(): void;
  /** Closes both ends without a closing handshake. */
  breakOff(): void;
}

/** An in-memory listener. */
export interface MemoryListener {
  readonly options: ListenOptions;
  accept(socket: AcceptedSocket): void;
}

/**
 * Connects to a listener in this process.
 *
 * @param listener null if none listens at the address: then the connection fails
 * @param isCut while it returns true, messages wait in both directions
 */
export function connectInMemory(
  clock: Clock,
  options: SocketOptions,
  handlers: SocketHandlers,
  listener: (Pick<MemoryListener, "accept"> & { readonly options: SocketOptions }) | null,
  isCut: () => boolean = () => false,
): MemoryConnection {
  const near = new SocketEnd(clock, options.maxMessageBytes, isCut);
  const far = new SocketEnd(clock, listener?.options.maxMessageBytes ?? 0, isCut);
  near.other = far;
  far.other = near;
  near.handlers = handlers;
  if (listener === null) near.closed(ABNORMAL, NOTHING_LISTENS);
  else {
    clock.defer(() => {
      const handle = (on: Omit<SocketHandlers, "onOpen">): void => {
        far.handlers = on;
      };
      listener.accept(Object.assign(far.socket, { channel: IN_PROCESS, handle, endHandshake: () => {} }));
      handlers.onOpen();
    });
  }
  return {
    socket: near.socket,
    wake: () => {
      near.wake();
      far.wake();
    },
    breakOff: () => {
      near.terminate();
      far.terminate();
    },
  };
}

/** A process that uses the network: the name of a node and the number of its start, as in `n1#2`. */
type ProcessId = string;

interface OpenConnection {
  readonly connection: MemoryConnection;
  readonly processes: readonly ProcessId[];
}

/** A network between the nodes of one process. */
export class MemoryNetwork {
  readonly #listeners = new Map<string, MemoryListener & { readonly process: ProcessId }>();
  /** Pairs of node names between which no message arrives. */
  readonly #cuts = new Set<string>();
  readonly #stopped = new Set<ProcessId>();
  readonly #connections = new Set<OpenConnection>();
  readonly #clock: Clock;
  #lastPort = 0;

  constructor(clock: Clock = standardClock) {
    this.#clock = clock;
  }

  /** The network as one process uses it. */
  at(process: ProcessId): Network {
    return {
      connect: (url, options, handlers) => this.#connect(process, new URL(url).host, options, handlers),
      listen: (options, accept) => this.#listen(process, options, accept),
    };
  }

  /** Delays all messages between two nodes, in both directions, until `heal` is called. */
  cut(a: string, b: string): void {
    this.#cuts.add(pairOf(a, b));
  }

  /** Undoes all cuts, and delivers the messages that have waited. */
  heal(): void {
    this.#cuts.clear();
    for (const { connection } of this.#connections) connection.wake();
  }

  /** Breaks all connections of a process. It can neither listen nor connect from now on. */
  breakOff(process: ProcessId): void {
    this.#stopped.add(process);
    for (const [host, listener] of this.#listeners) if (listener.process === process) this.#listeners.delete(host);
    for (const open of this.#connections) if (open.processes.includes(process)) open.connection.breakOff();
  }

  async #listen(
    process: ProcessId,
    options: ListenOptions,
    accept: (socket: AcceptedSocket) => void,
  ): Promise<Listener> {
    const port = options.port === 0 ? ++this.#lastPort : options.port;
    const host = `${options.host}:${port}`;
    if (this.#listeners.has(host)) throw new ConclaveError("ADDRESS_IN_USE", `${host} is in use.`);
    const listener = { process, options, accept };
    this.#listeners.set(host, listener);
    return {
      port,
      close: async () => {
        if (this.#listeners.get(host) === listener) this.#listeners.delete(host);
      },
    };
  }

  #connect(process: ProcessId, host: string, options: SocketOptions, handlers: SocketHandlers): Socket {
    const listener = this.#listeners.get(host) ?? null;
    const pair = listener === null ? "" : pairOf(nodeOf(process), nodeOf(listener.process));
    const isCut = (): boolean => this.#cuts.has(pair);
    const onClose = (code: number, reason: string): void => {
      this.#connections.delete(open);
      handlers.onClose(code, reason);
    };
    const isReachable = !isCut() && !this.#stopped.has(process);
    const connection = connectInMemory(
      this.#clock,
      options,
      { ...handlers, onClose },
      isReachable ? listener : null,
      isCut,
    );
    const open: OpenConnection = { connection, processes: [process, listener?.process ?? ""] };
    this.#connections.add(open);
    return connection.socket;
  }
}

const pairOf = (a: string, b: string): string => (a < b ? `${a} ${b}` : `${b} ${a}`);
const nodeOf = (process: ProcessId): string => process.replace(/#.*$/, "");
