/** A network on which one peer stops reading, so that messages to it stay in the send buffer. */

import type { AcceptedSocket, Network, SocketHandlers } from "../../src/base/environment.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { parseFrames } from "../../src/transport/link/frame.ts";
import { decodeHello } from "../../src/transport/link/hello.ts";

export class CloggedNetwork {
  /** The name of the peer that reads nothing; null if all peers read. */
  cloggedPeer: string | null = null;
  /** The size of the messages to it. */
  heldBytes = 0;
  readonly #held: (() => void)[] = [];

  readonly network: Network = {
    ...realEnvironment.network,
    listen: (options, accept) => realEnvironment.network.listen(options, (socket) => accept(this.#wrap(socket))),
  };

  #wrap(socket: AcceptedSocket): AcceptedSocket {
    let name: string | null = null;
    const isClogged = (): boolean => name !== null && name === this.cloggedPeer;
    const getHeldBytes = (): number => (isClogged() ? this.heldBytes : 0);
    return {
      send: (message) => {
        if (!isClogged()) return socket.send(message);
        this.heldBytes += message.byteLength;
        this.#held.push(() => socket.send(message));
      },
      isTrusted: false,
      certificate: undefined,
      get bufferedBytes() {
        return socket.bufferedBytes + getHeldBytes();
      },
      close: (code, reason) => socket.close(code, reason),
      terminate: () => socket.terminate(),
      channel: socket.channel,
      endHandshake: () => socket.endHandshake(),
      handle: (handlers: Omit<SocketHandlers, "onOpen">) =>
        socket.handle({
          ...handlers,
          onMessage: (message) => {
            const [hello] = name === null ? parseFrames(message) : [];
            if (hello !== undefined) name = decodeHello(hello.body)?.name ?? "";
            handlers.onMessage(message);
          },
        }),
    };
  }

  /** Lets the peer read again. */
  release(): void {
    this.cloggedPeer = null;
    this.heldBytes = 0;
    for (const send of this.#held.splice(0)) send();
  }
}
