/**
 * The entry `conclave/browser`: the client for web pages, and for other devices of end users. It needs only a
 * WebSocket. It connects to your own server, which you pass to `join`, or whose sockets you pass to a gateway from
 * `createGateway`.
 *
 * @experimental Any release can change this API and its protocol.
 *
 * @example
 * ```ts
 * import { connect } from "conclave/browser";
 *
 * async function accessToken(): Promise<string | null> {
 *   const response = await fetch("/token");
 *   if (response.status === 401) return null;
 *   if (!response.ok) throw new Error(`no token: ${response.status}`);
 *   return response.text();
 * }
 * const open = () => connect({ accessToken });
 * ```
 */

import { standardClock, standardRandom } from "./base/async/clock.ts";
import { invalidArgument } from "./base/errors.ts";
import { ownFields } from "./base/own-fields.ts";
import { BrowserClient, checkArguments } from "./browser/client.ts";
import type { BrowserEnvironment } from "./browser/connection.ts";
import { browserNetwork, listenToBrowser, toSocketUrl } from "./browser/network.ts";

export { ConclaveError, type ErrorCode, hasCode } from "./base/errors.ts";
export type { BrowserActor, BrowserClient, BrowserListOptions } from "./browser/client.ts";
export type { ConnectionState } from "./browser/connection.ts";
export type { BrowserSubscribeOptions, Sender, VolatileOptions } from "./browser/subscription.ts";
export type { CallOptions, SignalOptions } from "./client/options.ts";
export type { Change, KeyValueEntry, KeyValuePage } from "./features/key-value/responses.ts";
export type { Subscription } from "./features/topics/client/listeners.ts";
export { Rejection } from "./machine/typed/definition.ts";

/** The options of `connect` in a browser. */
export interface BrowserOptions {
  /**
   * The user's token, from `client.accessToken` on your server, or a token that its option `authenticate` accepts. Pass a
   * function, so that the browser can get a new token: before the token expires, when it is rejected, and once when it
   * does not allow a request. The function returns null if the user is logged out, and throws if it can't tell.
   */
  readonly accessToken: string | (() => string | null | Promise<string | null>);
  /**
   * The URLs at which your servers accept browsers, which are tried in turn. Default: `["/conclave"]`, at the origin of
   * the web page.
   */
  readonly nodes?: readonly string[] | undefined;
  /**
   * The timeout of requests that have no `timeoutMs` of their own. Default: 30,000 ms for the calls of actors, and
   * 10,000 ms for other requests. A default timeout restarts while a large message is being transferred over a slow
   * link.
   */
  readonly timeoutMs?: number | undefined;
  /** @internal Replaces the clock, random numbers and network, for tests and the simulator. */
  readonly environment?: BrowserEnvironment;
}

/**
 * Creates the client of a browser. Resolves at once, without waiting for the connection.
 *
 * @example
 * ```ts
 * import { connect } from "conclave/browser";
 *
 * const client = await connect({ nodes: ["wss://example.org/conclave"], accessToken: async () => null });
 * console.log(client.state); // connecting
 * await client.close();
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export async function connect(options: BrowserOptions): Promise<BrowserClient> {
  const {
    accessToken,
    nodes = ["/conclave"],
    timeoutMs,
    environment,
    ...rest
  }: Partial<BrowserOptions> = ownFields(options);
  checkArguments("connect", [], rest, ["accessToken", "nodes", "timeoutMs"]);
  if (typeof accessToken !== "string" && typeof accessToken !== "function") {
    throw invalidArgument("connect needs `accessToken`: a function that fetches a token from your server.");
  }
  const getToken = typeof accessToken === "string" ? () => accessToken : accessToken;
  const settings = { urls: toUrls(nodes), getToken, timeoutMs };
  if (environment !== undefined) return new BrowserClient({ ...settings, environment });
  const standard = { clock: standardClock, random: standardRandom, network: browserNetwork };
  return new BrowserClient({ ...settings, environment: standard }, listenToBrowser);
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
function toUrls(nodes: readonly string[]): string[] {
  try {
    const urls = nodes.map(toSocketUrl);
    if (urls.length > 0 && urls.every((url) => /^wss?:/.test(url))) return urls;
  } catch {
    // The error below has the remedy.
  }
  throw invalidArgument('`nodes` must list the URL of your server, as in ["wss://example.org/conclave"].');
}
