/** The real client of a page, which reaches a gateway in memory. */

import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import type { AcceptedSocket, Network } from "../../src/base/environment.ts";
import { connect, type PageClient, type PageOptions } from "../../src/browser.ts";
import type { PageGateway } from "../../src/gateway/gateway.ts";
import { connectInMemory } from "../../src/os/network/memory-network.ts";
import { afterTest } from "./suite.ts";

/** Creates the client of a page, which is closed after the test. */
export async function connectTo(gateway: Pick<PageGateway, "acceptSocket">, options: PageOptions): Promise<PageClient> {
  const accept = (socket: AcceptedSocket): void => gateway.acceptSocket(socket);
  const network: Pick<Network, "connect"> = {
    connect: (_url, given, handlers) =>
      connectInMemory(standardClock, given, handlers, { options: given, accept }).socket,
  };
  const environment = { clock: standardClock, random: standardRandom, network };
  const page = await connect({ nodes: ["ws://gateway"], ...options, environment });
  afterTest(() => void page.close());
  return page;
}
