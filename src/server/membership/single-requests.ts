/** Sends requests to nodes that have no link with this one. Each connects like a client, with the node's key. */

import { ActorSystem, type SystemOptions } from "../../transport/mailbox/index.ts";
import { NODE_ACTOR, type NodeMessage, nodeProtocol } from "../../transport/protocol/node.ts";

const TIMEOUT_MS = 5_000;
const REQUESTS_MAX = 64;

export class SingleRequests {
  readonly #options: SystemOptions;
  /** The open requests, by URL. */
  readonly #systems = new Map<string, ActorSystem>();
  #isClosed = false;

  constructor(options: SystemOptions) {
    this.#options = options;
  }

  /** Does nothing if a request to this URL is open. The caller learns neither the answer nor an error. */
  send(url: string, message: NodeMessage): void {
    if (this.#isClosed || this.#systems.has(url) || this.#systems.size >= REQUESTS_MAX) return;
    const system = new ActorSystem(this.#options);
    this.#systems.set(url, system);
    const end = async (): Promise<void> => {
      await system.close();
      this.#systems.delete(url);
    };
    system.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).ask(message, { timeoutMs: TIMEOUT_MS }).then(end, end);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#systems.values()].map((system) => system.close()));
  }
}
