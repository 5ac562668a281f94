/**
 * HTTP requests to other servers, on Node, Deno and Bun. It avoids `fetch`, because the runtimes have no common way to
 * give `fetch` certificates.
 */

import type { IncomingMessage, RequestOptions } from "node:http";
import { Agent as HttpsAgent, request as httpsRequest } from "node:https";
import { standardClock } from "../../base/async/clock.ts";
import { TLS_DEFAULTS } from "../../base/own-fields.ts";
import { CertificateFiles } from "../../security/certificate-files.ts";
import type { TlsFiles } from "../../security/encryption.ts";
import { http } from "./node-http.ts";

export const encodeBase64 = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("base64");

export const decodeBase64 = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "base64"));

/** The error of a request that got no response. */
export class HttpFailure extends Error {
  /** False if the server has certainly not received the request. */
  readonly mayBeReceived: boolean;

  constructor(cause: Error, mayBeReceived: boolean) {
    super(cause.message || ("code" in cause ? String(cause.code) : cause.name), { cause });
    this.mayBeReceived = mayBeReceived;
  }
}

export interface HttpRequest {
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
  /** Breaks the connection, also while the response arrives. */
  readonly signal: AbortSignal;
  /** The response has no end, so the request gets a connection of its own. */
  readonly isStream: boolean;
  /** Uses a separate pool of connections, so that the request does not wait behind ordinary requests. */
  readonly isUrgent?: boolean;
  /**
   * The time limit for the head of the response, counted from when the request gets a connection. Default: unlimited.
   */
  readonly responseTimeoutMs?: number;
}

const MAX_CONNECTIONS = 64;
const CONNECT_TIMEOUT_MS = 2_000;
/** The idle time before TCP keep-alive probes begin. They detect a host that has failed. */
const KEEP_ALIVE_MS = 5_000;
/**
 * Error codes that prove that the server has not received the request. They include TLS alerts, by which a server
 * reports a missing client certificate.
 */
const NOT_CONNECTED =
  /^(ECONNREFUSED|ConnectionRefused|FailedToOpenSocket|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH|ERR_SSL_.*_ALERT_.*)$/;

const createAgents = () => ({
  "http:": new http.Agent({ keepAlive: true, maxSockets: MAX_CONNECTIONS }),
  "https:": new HttpsAgent({ keepAlive: true, maxSockets: MAX_CONNECTIONS }),
});

export class HttpClient {
  readonly #files: CertificateFiles | null;
  readonly #agents = createAgents();
  readonly #urgentAgents = createAgents();

  /** @throws ConclaveError `SECRET_INVALID`, `INVALID_ARGUMENT` */
  constructor(tls?: TlsFiles) {
    this.#files = tls === undefined ? null : new CertificateFiles(tls);
  }

  /** Sends a POST request. Resolves with the head of the response. @throws HttpFailure */
  post(
    url: URL,
    { headers, body, signal, isStream, isUrgent, responseTimeoutMs }: HttpRequest,
  ): Promise<IncomingMessage> {
    const isSecure = url.protocol === "https:";
    const options: RequestOptions = {
      method: "POST",
      headers: { ...headers, "content-type": "application/json", "content-length": Buffer.byteLength(body) },
      agent: isStream ? false : (isUrgent === true ? this.#urgentAgents : this.#agents)[isSecure ? "https:" : "http:"],
    };
    const { certificate, authorities } = this.#files ?? { certificate: null, authorities: [] };
    const tls = {
      ...TLS_DEFAULTS,
      ...certificate,
      ...(authorities.length === 0 ? {} : { ca: [...authorities] }),
    };
    return new Promise((resolve, reject) => {
      const request = isSecure ? httpsRequest(url, { ...options, ...tls }) : http.request(url, options);
      let isConnected = false;
      const abort = (): void => destroy("The request was aborted.");
      const fail = (error: Error): void => {
        signal.removeEventListener("abort", abort);
        const code = "code" in error ? String(error.code) : "";
        reject(new HttpFailure(error, isConnected && !NOT_CONNECTED.test(code)));
      };
      /** Destroys the request, and calls `fail` itself, because a request that waits for a socket emits no error yet. */
      const destroy = (message: string): void => {
        const error = new Error(message);
        request.destroy(error);
        fail(error);
      };
      request.once("socket", (socket) => {
        request.reusedSocket = false; // Otherwise Deno sends the request again if the connection closes.
        if (responseTimeoutMs !== undefined) {
          const timer = standardClock.setTimer(responseTimeoutMs, () => destroy("The server did not respond in time."));
          request.once("response", () => timer.cancel()).once("close", () => timer.cancel());
        }
        isConnected = socket.connecting !== true;
        if (isConnected) return;
        const timer = standardClock.setTimer(CONNECT_TIMEOUT_MS, () =>
          destroy("The server did not accept the connection in time."),
        );
        request.once("close", () => timer.cancel());
        socket.once(isSecure ? "secureConnect" : "connect", () => {
          isConnected = true;
          timer.cancel();
          socket.setKeepAlive(true, KEEP_ALIVE_MS);
        });
      });
      request.on("error", fail);
      request.once("response", (response) => {
        response.once("close", () => signal.removeEventListener("abort", abort));
        resolve(response);
      });
      signal.addEventListener("abort", abort, { once: true });
      if (signal.aborted) abort();
      request.end(body);
    });
  }

  /** Closes all pooled connections. Requests with `isStream` are not affected, because they use no pool. */
  close(): void {
    for (const agent of [this.#agents, this.#urgentAgents].flatMap(Object.values)) agent.destroy();
  }
}
