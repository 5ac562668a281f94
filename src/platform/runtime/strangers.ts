/** Connections whose peer has not authenticated yet. */

import type { Socket } from "node:net";

/**
 * A bounded list of unauthenticated connections. When it is full, a new connection closes the oldest connection. An
 * honest handshake takes only milliseconds, so idle connections can't keep honest peers out.
 */
export class Strangers {
  readonly #maxCount: number;
  /**
   * The connections by the peer's address and port. The socket can't be the key, because TLS and HTTP use different
   * objects for one connection.
   */
  readonly #connections = new Map<string, Socket>();

  constructor(maxCount: number) {
    this.#maxCount = maxCount;
  }

  add(connection: Socket): void {
    const address = addressOf(connection);
    this.#connections.set(address, connection);
    connection.once("close", () => {
      if (this.#connections.get(address) === connection) this.#connections.delete(address);
    });
    if (this.#connections.size <= this.#maxCount) return;
    const [oldest] = this.#connections;
    if (oldest === undefined) return;
    this.#connections.delete(oldest[0]);
    oldest[1].destroy();
  }

  /** Call this when the peer has authenticated. */
  remove(connection: Socket): void {
    this.#connections.delete(addressOf(connection));
  }
}

const addressOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`;
