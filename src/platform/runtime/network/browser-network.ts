/** `Network` over the built-in WebSocket of browsers, Node, Deno and Bun. It can connect, but not listen. */

import { invalidArgument } from "../../errors.ts";
import { LOOPBACK } from "../../security/admission.ts";
import type { Network, Socket, SocketHandlers, SocketOptions } from "../environment.ts";
import { shortened } from "./close-reason.ts";

const ABNORMAL = 1006;
const TOO_BIG = 1009;
/** Browsers hide from pages why a connection failed. */
const UNKNOWN_REASON =
  "the connection failed. Check that the server runs, that `join` has it in the option `server`, that its certificate is trusted, and that proxies pass WebSockets on. If the server rejects this page, it prints a warning";

function connect(url: string, options: SocketOptions, handlers: SocketHandlers): Socket {
  // Use TLS whenever a token leaves the host, because anyone who reads a token can use it.
  const isLocal = LOOPBACK.test(new URL(url).hostname);
  const socket = new WebSocket(options.security === undefined || isLocal ? url : url.replace(/^ws:/, "wss:"));
  socket.binaryType = "arraybuffer";
  let closed = false;
  let hasOpened = false;
  const finish = (code: number, reason: string): void => {
    if (closed) return;
    closed = true;
    handlers.onClose(code, reason);
  };
  socket.onopen = () => {
    hasOpened = true;
    handlers.onOpen();
  };
  socket.onmessage = ({ data }: { data: unknown }) => {
    if (closed) return;
    if (!(data instanceof ArrayBuffer)) handlers.onText();
    else if (data.byteLength > options.maxMessageBytes) {
      // Browsers do not let a page send the close code 1009, so only this side sees that code.
      socket.close();
      finish(TOO_BIG, `a message of ${data.byteLength} bytes`);
    } else handlers.onMessage(new Uint8Array(data));
  };
  socket.onclose = ({ code, reason }) => finish(code || ABNORMAL, reason || (hasOpened ? "" : UNKNOWN_REASON));
  return {
    send: (message) => {
      if (socket.readyState === WebSocket.OPEN) socket.send(message as Uint8Array<ArrayBuffer>);
    },
    isTrusted: false,
    certificate: undefined,
    get bufferedBytes() {
      return socket.bufferedAmount;
    },
    close: (code, reason) => {
      if (code === 1000 || code >= 3000) socket.close(code, shortened(reason));
      else socket.close();
    },
    terminate: () => {
      socket.close();
      finish(ABNORMAL, "terminated");
    },
  };
}

export const network: Network = {
  // The longest delay of Chromium. Attempts must wait that long, because Chromium counts an attempt that is closed
  // during the delay as another failure.
  maxConnectDelayMs: 5_000,
  isOfPage: true,
  connect,
  listen: () => Promise.reject(invalidArgument("This runtime can't listen for WebSocket connections.")),
};
