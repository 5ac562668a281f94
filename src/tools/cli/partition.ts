/** Breaks the links between nodes that `conclave start` has started, to show how a cluster behaves during a partition. */

import { createInterface } from "node:readline";
import type { Network, Socket } from "../../platform/runtime/environment.ts";

/**
 * Returns a network without connections to some nodes.
 *
 * @param input has the ids of the unreachable nodes, as a JSON array in each line. A node closes only the connections
 * that it has opened, so the nodes on both sides of a partition need such a line.
 */
export function withPartition(
  network: Network,
  nodes: readonly { readonly id: string; readonly url: string }[],
  input: NodeJS.ReadableStream,
): Network {
  let unreachable: readonly string[] = [];
  const open = new Map<Socket, string>();
  const closeUnreachable = (): void => {
    for (const [socket, host] of open) if (unreachable.includes(host)) socket.terminate();
  };
  createInterface({ input }).on("line", (line) => {
    const ids: readonly string[] = JSON.parse(line);
    unreachable = nodes.filter(({ id }) => ids.includes(id)).map(({ url }) => new URL(url).host);
    closeUnreachable();
  });
  return {
    listen: network.listen,
    connect: (url, options, handlers) => {
      const socket = network.connect(url, options, {
        onOpen: () => handlers.onOpen(),
        onMessage: (message) => handlers.onMessage(message),
        onText: () => handlers.onText(),
        onClose: (code, reason) => {
          open.delete(socket);
          handlers.onClose(code, reason);
        },
      });
      open.set(socket, new URL(url).host);
      closeUnreachable();
      return socket;
    },
  };
}
