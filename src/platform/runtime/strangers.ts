/** Connections whose other side has not proved yet who it is. */

import type { Socket } from "node:net";

/**
 * A bounded list of such connections. If there are too many, a new one closes the oldest: an honest handshake takes
 * milliseconds, so silent connections cannot keep others out.
 */
export class Strangers {
  readonly #maxCount: number;
  /** By the address of the other side, because TLS and HTTP pass a connection on as different objects. */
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

  /** The other side is known now. */
  remove(connection: Socket): void {
    this.#connections.delete(addressOf(connection));
  }
}

const addressOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`;
