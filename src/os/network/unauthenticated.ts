/** Connections whose peer has not authenticated yet. */

import type { Socket } from "node:net";
import { standardClock } from "../../base/async/clock.ts";
import type { Timer } from "../../base/environment.ts";

/** `requests.ts` and `input-limits.ts` bound the memory of each connection, so this bounds the memory of all. */
const MAX_CONNECTIONS = 1_000;

type Key = string | Socket;

/**
 * A bounded list of unauthenticated connections. When it is full, a new connection closes the oldest connection. An
 * honest handshake takes only milliseconds, so idle connections can't keep honest peers out.
 */
export class UnauthenticatedConnections {
  readonly #timeoutMs: number;
  readonly #entries = new Map<Key, { readonly connection: Socket; readonly timer: Timer }>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  /** Adds a connection, and breaks it after the time limit. For a known connection, the time starts again. */
  add(connection: Socket): void {
    const key = keyOf(connection);
    this.#delete(key);
    this.#entries.set(key, { connection, timer: standardClock.setTimer(this.#timeoutMs, () => this.#break(key)) });
    connection.once("close", () => {
      if (this.#entries.get(key)?.connection === connection) this.#delete(key);
    });
    const [oldest] = this.#entries.keys();
    if (oldest !== undefined && this.#entries.size > MAX_CONNECTIONS) this.#break(oldest);
  }

  /** Call this when the connection has become a WebSocket, whose owner limits the time of the handshake. */
  cancelTimeout(connection: Socket): void {
    this.#entries.get(keyOf(connection))?.timer.cancel();
  }

  /** Call this when the peer has authenticated. */
  remove(connection: Socket): void {
    this.#delete(keyOf(connection));
  }

  breakAll(): void {
    for (const key of this.#entries.keys()) this.#break(key);
  }

  #break(key: Key): void {
    this.#entries.get(key)?.connection.destroy();
    this.#delete(key);
  }

  #delete(key: Key): void {
    this.#entries.get(key)?.timer.cancel();
    this.#entries.delete(key);
  }
}

/** Prefers the addresses, because TCP and TLS use different objects for one connection. A Unix socket has none. */
function keyOf(connection: Socket): Key {
  const { remoteAddress, remotePort, localAddress } = connection;
  return remoteAddress && remotePort ? `${remoteAddress} ${remotePort} ${localAddress}` : connection;
}
