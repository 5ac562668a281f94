/** The real client of a page, which reaches a gateway in memory. */

import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import type { AcceptedSocket, Network } from "../../src/base/environment.ts";
import { type BrowserClient, type BrowserOptions, connect } from "../../src/browser.ts";
import type { BrowserGateway } from "../../src/gateway/gateway.ts";
import { connectInMemory } from "../../src/os/network/memory-network.ts";
import { afterTest } from "./suite.ts";

/** Creates the client of a page, which is closed after the test. */
export async function connectTo(
  gateway: Pick<BrowserGateway, "acceptSocket">,
  options: BrowserOptions,
): Promise<BrowserClient> {
  const accept = (socket: AcceptedSocket): void => gateway.acceptSocket(socket);
  const network: Pick<Network, "connect"> = {
    connect: (_url, given, handlers) =>
      connectInMemory(standardClock, given, handlers, { options: given, accept }).socket,
  };
  const environment = { clock: standardClock, random: standardRandom, network };
  const browser = await connect({ nodes: ["ws://gateway"], ...options, environment });
  afterTest(() => void browser.close());
  return browser;
}
