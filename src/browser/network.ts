/** The built-in WebSocket and the events of a browser. It also works on Node, Deno and Bun, and in the apps of phones. */

import type { Network } from "../base/environment.ts";

/** The globals of a browser, which other runtimes lack. */
const browser = globalThis as Partial<EventTarget> & { location?: { href: string }; document?: EventTarget };

export const browserNetwork: Pick<Network, "connect"> = {
  connect(url, _options, { onOpen, onMessage, onText, onClose }) {
    const socket = new WebSocket(url);
    socket.binaryType = "arraybuffer";
    socket.onopen = onOpen;
    socket.onmessage = ({ data }) => (typeof data === "string" ? onText() : onMessage(new Uint8Array(data)));
    socket.onclose = ({ code, reason }) => onClose(code, reason);
    // Some runtimes report a failure to connect only in this way.
    socket.onerror = () => onClose(1006, "");
    return {
      isTrusted: false,
      certificate: undefined,
      bufferedBytes: 0,
      send: (message) => void (socket.readyState === socket.OPEN && socket.send(message as Uint8Array<ArrayBuffer>)),
      close: (code) => socket.close(code),
      terminate: () => socket.close(),
    };
  },
};

/** Returns the URL of a WebSocket. A relative URL starts at the web page. @throws TypeError if the URL is not valid */
export const toSocketUrl = (url: string): string => new URL(url, browser.location?.href).href.replace(/^http/, "ws");

/** Calls a listener when the device is online again, or the tab is shown or hidden. Returns a function that stops this. */
export function listenToBrowser(listener: () => void): () => void {
  browser.addEventListener?.("online", listener);
  browser.document?.addEventListener("visibilitychange", listener);
  return () => {
    browser.removeEventListener?.("online", listener);
    browser.document?.removeEventListener("visibilitychange", listener);
  };
}
