/**
 * Breaks the links between nodes that `conclave start` has started, to show how a cluster behaves during a partition.
 */

import { createInterface } from "node:readline";
import type { Network, Socket } from "../../base/environment.ts";
import type { Config } from "../../config/index.ts";

/**
 * Returns a network without connections to some nodes. As in a real partition, an open connection first only loses its
 * messages. It closes after an election timeout. Until then an isolated leader and its clients notice nothing.
 *
 * @param input has the ids of the unreachable nodes, as a JSON array in each line. A node breaks only the connections
 * that it has opened, so the nodes on both sides of a partition need such a line.
 * @param confirm is called with each line when it has taken effect
 */
export function withPartition(
  network: Network,
  { nodes, electionTimeoutMinMs }: Pick<Config, "nodes" | "electionTimeoutMinMs">,
  input: NodeJS.ReadableStream,
  confirm: (line: string) => void,
): Network {
  let unreachable: readonly string[] = [];
  /** The connections that work, with their hosts. */
  const intact = new Map<Socket, string>();
  createInterface({ input }).on("line", (line) => {
    const ids: readonly string[] = JSON.parse(line);
    unreachable = nodes.filter(({ id }) => ids.includes(id)).map(({ url }) => new URL(url).host);
    for (const [socket, host] of intact) {
      if (!unreachable.includes(host)) continue;
      intact.delete(socket);
      socket.send = () => {};
      setTimeout(() => socket.terminate(), electionTimeoutMinMs);
    }
    confirm(line);
  });
  return {
    listen: network.listen,
    connect: (url, options, handlers) => {
      const socket = network.connect(url, options, {
        onOpen: () => handlers.onOpen(),
        onMessage: (message) => {
          if (intact.has(socket)) handlers.onMessage(message);
        },
        onText: () => handlers.onText(),
        onClose: (code, reason) => {
          intact.delete(socket);
          handlers.onClose(code, reason);
        },
      });
      const { host } = new URL(url);
      if (unreachable.includes(host)) socket.terminate();
      else intact.set(socket, host);
      return socket;
    },
  };
}
