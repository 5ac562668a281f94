/** The gateways of a process that shares a node. Calls of `join` with the same server and path share a gateway. */

import { type Gateway, type GatewayOptions, gatewayPathOf, startGateway } from "../gateway.ts";

interface Entry extends Pick<GatewayOptions, "server" | "path"> {
  readonly started: Promise<Gateway>;
  userCount: number;
}

export class Gateways {
  readonly #entries = new Set<Entry>();

  /**
   * Returns a gateway whose `close` takes effect when all its users have called it.
   *
   * @throws as `startGateway`
   */
  async open(options: GatewayOptions): Promise<Gateway> {
    const { server } = options;
    const path = gatewayPathOf(options);
    const existing = [...this.#entries].find((one) => one.server === server && one.path === path);
    const entry = existing ?? { server, path, started: startGateway(options), userCount: 0 };
    this.#entries.add(entry);
    entry.userCount++;
    try {
      const { handleRequest } = await entry.started;
      return { handleRequest, close: async () => (--entry.userCount === 0 ? this.#close(entry) : undefined) };
    } catch (error) {
      this.#entries.delete(entry);
      throw error;
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#entries].map((entry) => this.#close(entry)));
  }

  async #close(entry: Entry): Promise<void> {
    this.#entries.delete(entry);
    await (await entry.started.catch(() => null))?.close();
  }
}
