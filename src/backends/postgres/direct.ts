/**
 * Direct links are WebSockets to the process that holds the lock and runs the node (the holder). They are faster than
 * links through the database (`table-network.ts`). Every link begins in the database:
 *
 *     dialer                             holder
 *                 <-- database ---       offer: its URL and a ticket, or nothing
 *     ticket      --- direct ---->
 *                 <-- direct -----       ticket, if it is its own
 *
 * Only a holder on the same database can make the offer, and only that holder knows the ticket. A process on a copy of
 * the database therefore never reaches the original cluster, even with the same secret and URL. If the direct link
 * can't be opened, the link through the database stays in use.
 */

import { encodeText } from "../../base/codec/bytes.ts";
import type { AcceptedSocket, Clock, Network, Socket, SocketHandlers, SocketOptions } from "../../base/environment.ts";
import { warn } from "../../base/warning.ts";
import { CloseCode } from "../../transport/link/index.ts";

/** Distinguishes a ticket from the hello message with which any other connection begins. */
const TICKET_PREFIX = "ticket:";
const MAX_TRIAL_MS = 2_000;

/** The port of a holder. */
export interface DirectPort {
  readonly network: Network;
  /** Null if the port is only for clients that know its address. */
  readonly url: string | null;
  readonly id: string;
}

/** Returns the network of the holder's node, which listens in the database, and on its port if it has one. */
export function offerDirectLinks(tableNetwork: Network, port: DirectPort | null): Network {
  const ticket = TICKET_PREFIX + port?.id;
  const offer = encodeText(port?.url ? `${ticket} ${port.url}` : " ");
  const listen: Network["listen"] = async (options, accept) => {
    const direct = await port?.network.listen(options, (socket) => accept(checkTicket(socket, ticket)));
    const viaTable = await tableNetwork.listen(options, (socket) => {
      socket.send(offer);
      accept(socket);
    });
    const close = async (): Promise<void> => void (await Promise.all([direct?.close(), viaTable.close()]));
    return { port: (direct ?? viaTable).port, close };
  };
  return { connect: tableNetwork.connect, listen };
}

/** Responds to the first message if it is a ticket. Clients that connect by the address send none. */
function checkTicket(socket: AcceptedSocket, ticket: string): AcceptedSocket {
  const handle = socket.handle.bind(socket);
  socket.handle = (handlers) => {
    let onMessage = (first: Uint8Array): void => {
      const isOwn = startsWith(first, ticket);
      const isForeign = !isOwn && startsWith(first, TICKET_PREFIX);
      onMessage = isForeign ? () => {} : handlers.onMessage;
      if (isForeign) socket.close(CloseCode.wrongCluster, "that process does not run the node of this database");
      else if (isOwn) socket.send(first);
      else onMessage(first);
    };
    handle({ ...handlers, onMessage: (message) => onMessage(message) });
  };
  return socket;
}

/**
 * Returns the network for a client of the holder. If the process has a secret, it tries the holder's offer of a direct
 * link.
 */
export function preferDirectLinks(tableNetwork: Network, direct: Network, clock: Clock): Network {
  /** The ticket of a holder that has rejected this process's secret. That offer is not tried again. */
  let rejected: string | null = null;
  const connect: Network["connect"] = (address, options, handlers) => {
    let trial: Socket | null = null;
    let isDecided = false;
    /** Why the trial has failed. The warning waits for a response of the holder, which might just have ended. */
    let failure: { readonly url: string; readonly reason: string } | null = null;
    const choose = (chosen: Socket): void => {
      if (isDecided) return;
      isDecided = true;
      socket = chosen;
      if (chosen !== viaTable) viaTable.close(CloseCode.normal, "a direct link replaces it");
      handlers.onOpen();
    };
    const tryDirect = (ticket: string, url: string): Socket =>
      showTicket(direct, clock, { ticket, url }, options, {
        ...handlers,
        onOpen: () => choose(trial ?? viaTable),
        onClose: (code, reason) => {
          if (code === CloseCode.wrongSecret) rejected = ticket;
          if (rejected === ticket) warnOfDetour(url, reason);
          else if (!isDecided) failure = { url, reason };
          if (socket === viaTable) choose(viaTable);
          else handlers.onClose(code, reason);
        },
      });
    const viaTable = tableNetwork.connect(address, options, {
      onOpen: () => handlers.onConnect?.(),
      onMessage: (message) => {
        if (failure !== null) warnOfDetour(failure.url, failure.reason);
        failure = null;
        if (isDecided) return handlers.onMessage(message);
        const [ticket, url] = new TextDecoder().decode(message).split(" ");
        if (ticket && url && ticket !== rejected && options.security !== undefined) trial ??= tryDirect(ticket, url);
        else choose(viaTable);
      },
      onText: () => {},
      onClose: (code, reason) => {
        if (socket !== viaTable) return;
        isDecided = true;
        trial?.terminate();
        handlers.onClose(code, reason);
      },
    });
    let socket = viaTable;
    return forwardTo(() => socket);
  };
  return { connect, listen: tableNetwork.listen };
}

function warnOfDetour(url: string, reason: string): void {
  const problem = `This process has no direct link to the node at ${url}: ${reason || "it has closed the connection"}.`;
  warn("no-direct-link", `${problem} Its calls go through the database, which is slower.`);
}

const forwardTo = (getSocket: () => Socket): Socket => ({
  send: (message) => getSocket().send(message),
  close: (code, reason) => getSocket().close(code, reason),
  terminate: () => getSocket().terminate(),
  get bufferedBytes() {
    return getSocket().bufferedBytes;
  },
  get certificate() {
    return getSocket().certificate;
  },
  get isTrusted() {
    return getSocket().isTrusted;
  },
});

/** Connects to the port of the holder. `onOpen` is called when the holder has accepted the ticket. */
function showTicket(
  direct: Network,
  clock: Clock,
  { ticket, url }: { readonly ticket: string; readonly url: string },
  options: SocketOptions,
  handlers: SocketHandlers,
): Socket {
  let isAccepted = false;
  let isLate = false;
  const socket = direct.connect(url, options, {
    onOpen: () => socket.send(encodeText(ticket)),
    onMessage: (message) => {
      if (isAccepted) return handlers.onMessage(message);
      if (!startsWith(message, ticket)) return socket.terminate();
      isAccepted = true;
      timer.cancel();
      handlers.onOpen();
    },
    onText: () => socket.terminate(),
    onClose: (code, reason) => {
      timer.cancel();
      handlers.onClose(code, isLate ? `it has not responded within ${MAX_TRIAL_MS / 1_000} s` : reason);
    },
  });
  const timer = clock.setTimer(MAX_TRIAL_MS, () => {
    isLate = true;
    socket.terminate();
  });
  return socket;
}

const startsWith = (message: Uint8Array, text: string): boolean =>
  encodeText(text).every((byte, i) => message[i] === byte);
