/** Connects a client to the node in the same process without a socket. */

import type { AcceptedSocket, Clock, Network } from "../../base/environment.ts";
import { IN_PROCESS } from "../../security/admission.ts";
import { connectInMemory, type MemoryListener } from "./memory-network.ts";

export class Loopback {
  readonly #clock: Clock;
  /** Null while the node does not listen. */
  #listener: MemoryListener | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns the network for the node. */
  forNode(network: Network): Network {
    return {
      connect: network.connect,
      listen: async (options, accept) => {
        const { port, close } = await network.listen(options, accept);
        this.#listener = { options, accept };
        return {
          port,
          close: async () => {
            this.#listener = null;
            await close();
          },
        };
      },
    };
  }

  /** Passes a connection from another thread to the node. */
  accept(socket: Omit<AcceptedSocket, "channel" | "endHandshake">): void {
    if (this.#listener === null) socket.terminate();
    else this.#listener.accept(Object.assign(socket, { channel: IN_PROCESS, endHandshake: () => {} }));
  }

  /** Returns the network for its client, which reaches the node in memory. */
  forClient(network: Network): Network {
    return {
      listen: network.listen,
      connect: (to, options, handlers) =>
        this.#listener !== null && isSameHost(to, this.#listener.options.url)
          ? connectInMemory(this.#clock, options, handlers, this.#listener).socket
          : network.connect(to, options, handlers),
    };
  }
}

/** Whether two URLs have the same host and port. */
export const isSameHost = (url: string, other: string | undefined): boolean =>
  other !== undefined && new URL(url).host === new URL(other).host;
