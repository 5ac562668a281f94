/** An HTTP proxy before a member of etcd, which loses and delays requests and responses. */

import { once } from "node:events";
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface ProxiedRequest {
  /** The method of etcd, such as `kv/txn`. */
  readonly path: string;
  readonly body: string;
}

/**
 * - `lose-response`: etcd gets the request, and the connection is closed in place of the response.
 * - `hold-response`: etcd gets the request, and the connection stays open without a response.
 * - `hold-request`: etcd does not get the request, and the connection stays open.
 * - `hold-changes`: a watch gets its first message, and no others.
 * - `deliver-late`: the connection is closed, and etcd gets the request at the next `deliverLate`.
 * - A number delays the response by that time in milliseconds, as a slow disk does.
 * - An object is the response of the proxy itself.
 */
export type Fault =
  "lose-response" | "hold-response" | "hold-request" | "hold-changes" | "deliver-late" | number | object | null;

export const isWrite = ({ path, body }: ProxiedRequest): boolean => path === "kv/txn" && body.includes("request_put");

export class FaultyProxy {
  /** Chooses the fault of each request. */
  faultOf: (request: ProxiedRequest) => Fault = () => null;
  /** Added to the time of day in the responses. */
  clockOffsetMs = 0;
  readonly #target: string;
  readonly #server: Server;
  readonly #late: (() => Promise<unknown>)[] = [];

  private constructor(target: string) {
    this.#target = target;
    this.#server = createServer((incoming, response) => void this.#forward(incoming, response).catch(() => {}));
  }

  static async start(target: string): Promise<FaultyProxy> {
    const proxy = new FaultyProxy(target);
    await once(proxy.#server.listen(0, "127.0.0.1"), "listening");
    return proxy;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Gives a fault to the next request that matches. Resolves when that has arrived. */
  failNext(matches: (request: ProxiedRequest) => boolean, fault: Fault): Promise<void> {
    return new Promise((resolve) => {
      this.faultOf = (one) => {
        if (!matches(one)) return null;
        this.faultOf = () => null;
        resolve();
        return fault;
      };
    });
  }

  /** Sends the requests with the fault `deliver-late`, and resolves when etcd has responded to them. */
  async deliverLate(): Promise<void> {
    await Promise.all(this.#late.splice(0).map((send) => send()));
  }

  [Symbol.dispose](): void {
    this.#server.close().closeAllConnections();
  }

  async #forward(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    let body = "";
    for await (const chunk of incoming) body += chunk;
    const { url = "", headers } = incoming;
    const fault = this.faultOf({ path: url.replace("/v3/", ""), body });
    if (fault !== null && typeof fault === "object") return void response.end(JSON.stringify(fault));
    if (fault === "hold-request") return;
    const send = (): Promise<IncomingMessage | null> =>
      new Promise((resolve) => {
        const outgoing = request(this.#target + url, { method: "POST", headers }, resolve);
        outgoing.on("error", () => resolve(null)).end(body);
        if (url.endsWith("watch")) response.once("close", () => outgoing.destroy());
      });
    if (fault === "deliver-late") {
      this.#late.push(async () => (await send())?.destroy());
      return void response.destroy();
    }
    const upstream = await send();
    upstream?.on("error", () => response.destroy());
    if (upstream === null || fault === "lose-response") response.destroy();
    if (upstream === null || fault === "lose-response" || fault === "hold-response") return void upstream?.resume();
    if (typeof fault === "number") await new Promise((resolve) => setTimeout(resolve, fault));
    const date = new Date(Date.parse(upstream.headers.date ?? "") + this.clockOffsetMs).toUTCString();
    response.writeHead(upstream.statusCode ?? 500, { date });
    if (fault === "hold-changes") upstream.once("data", (chunk) => response.write(chunk));
    else upstream.pipe(response);
  }
}
