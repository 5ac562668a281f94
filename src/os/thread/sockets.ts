/** Connections between two threads. Each thread has one `ThreadSockets`. */

import { runSoon } from "../../base/async/clock.ts";
import type { Bridge } from "../../base/async/thread-bridge.ts";
import type { Socket, SocketHandlers } from "../../base/environment.ts";

/** One end of a connection, as plain data. */
export interface SocketEnd {
  readonly id: number;
  /** In shared memory: the bytes that this end has sent, and the other one has not received yet. */
  readonly outgoing: Int32Array;
  readonly incoming: Int32Array;
}

export type SocketFunctions = {
  receive(id: number, message: Uint8Array): void;
  closed(id: number, code: number, reason: string): void;
};

type Handlers = Omit<SocketHandlers, "onOpen">;

/** The WebSocket close code for a connection that ends without a closing handshake (RFC 6455, section 7.4.1). */
const ABNORMAL = 1006;

export class ThreadSockets {
  readonly #bridge: Pick<Bridge<SocketFunctions>, "tell">;
  readonly #open = new Map<number, { readonly end: SocketEnd; handlers: Handlers | null }>();
  #lastId = 0;

  constructor(bridge: Pick<Bridge<SocketFunctions>, "tell">) {
    this.#bridge = bridge;
  }

  /** The functions that the other thread calls. Pass them to `Bridge.serve`. */
  readonly functions: SocketFunctions = {
    receive: (id, message) => {
      const open = this.#open.get(id);
      if (open === undefined) return;
      Atomics.sub(open.end.incoming, 0, message.byteLength);
      open.handlers?.onMessage(message);
    },
    closed: (id, code, reason) => {
      const open = this.#open.get(id);
      this.#open.delete(id);
      runSoon(() => open?.handlers?.onClose(code, reason));
    },
  };

  /** Only one of the two threads connects. @param accept passes the other end to `attach` of the other thread */
  connect(handlers: SocketHandlers, accept: (end: SocketEnd) => void): Socket {
    const id = ++this.#lastId;
    const outgoing = createCounter();
    const incoming = createCounter();
    const socket = this.attach({ id, outgoing, incoming });
    socket.handle(handlers);
    accept({ id, outgoing: incoming, incoming: outgoing });
    runSoon(() => handlers.onOpen());
    return socket;
  }

  attach(end: SocketEnd): Socket & { handle(handlers: Handlers): void } {
    const { id, outgoing } = end;
    const open = { end, handlers: null as Handlers | null };
    this.#open.set(id, open);
    const close = (code: number, reason: string): void => {
      if (this.#open.has(id)) this.#bridge.tell("closed", id, code, reason);
      this.functions.closed(id, code, reason);
    };
    return {
      isTrusted: false,
      certificate: undefined,
      handle: (handlers) => {
        open.handlers = handlers;
      },
      send: (message) => {
        if (!this.#open.has(id)) return;
        Atomics.add(outgoing, 0, message.byteLength);
        // Copy a view first, because `postMessage` would copy its whole buffer.
        const isView = message.byteLength < message.buffer.byteLength;
        this.#bridge.tell("receive", id, isView ? new Uint8Array(message) : message);
      },
      // `maxSendBufferBytes` limits these bytes, as it does for a real socket whose peer does not read.
      get bufferedBytes() {
        return Atomics.load(outgoing, 0);
      },
      close,
      terminate: () => close(ABNORMAL, ""),
    };
  }

  /** Closes all connections. Call it when the other thread has ended. */
  breakOff(): void {
    for (const id of this.#open.keys()) this.functions.closed(id, ABNORMAL, "");
  }
}

const createCounter = (): Int32Array => new Int32Array(new SharedArrayBuffer(4));
