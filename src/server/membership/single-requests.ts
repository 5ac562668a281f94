/**
 * Sends single requests to nodes with which this node has no link, such as the nodes of another cluster. Each request
 * opens a connection of its own, as a client with the cluster's secret.
 */

import { ConclaveError } from "../../base/errors.ts";
import { ActorSystem, type SystemOptions } from "../../transport/actor-system/index.ts";
import { NODE_ACTOR, type NodeMessage, type NodeResponse, nodeProtocol } from "../../transport/protocol/node.ts";

const TIMEOUT_MS = 5_000;
const MAX_SENDS = 64;

export class SingleRequests {
  readonly #options: SystemOptions;
  readonly #systems = new Set<ActorSystem>();
  /** The URLs at which a request of `send` is still unanswered. */
  readonly #sending = new Set<string>();
  #isClosed = false;

  constructor(options: SystemOptions) {
    this.#options = options;
  }

  /** @throws ConclaveError `UNREACHABLE`, `TIMEOUT`, `CLOSED`, or the error of the node */
  async ask(url: string, message: NodeMessage, timeoutMs = TIMEOUT_MS): Promise<NodeResponse> {
    if (this.#isClosed) throw new ConclaveError("CLOSED", "The node was closed.");
    const system = new ActorSystem(this.#options);
    this.#systems.add(system);
    try {
      return await system.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).ask(message, { timeoutMs });
    } finally {
      void system.close().then(() => this.#systems.delete(system));
    }
  }

  /**
   * Sends a request, and ignores its response and errors. Does nothing while an earlier request to this URL is still
   * unanswered.
   */
  send(url: string, message: NodeMessage): void {
    if (this.#sending.has(url) || this.#sending.size >= MAX_SENDS) return;
    this.#sending.add(url);
    const end = (): void => void this.#sending.delete(url);
    this.ask(url, message).then(end, end);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#systems].map((system) => system.close()));
  }
}
