/** A site in virtual time: two web servers with gateways, and pages whose connections a test can delay and break. */

import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import type { AcceptedSocket, Clock, Network } from "../../src/base/environment.ts";
import { type BrowserClient, type BrowserOptions, connect } from "../../src/browser.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { MAX_CHUNK_BYTES } from "../../src/gateway/protocol.ts";
import { type AccessTokenOptions, type AnyActor, createSecret } from "../../src/index.ts";
import { connectInMemory } from "../../src/os/network/memory-network.ts";
import { type TestClusterOptions, testCluster } from "../../src/tools/testing/index.ts";

const HIDDEN_TIMER_MS = 60_000;

/** The browser and the network of one page. A test changes the fields. */
class Tab {
  /** The index of the server that gets the next connection; null while the page is offline. */
  server: number | null = 0;
  /** The messages to the page are lost. */
  isDeaf = false;
  /** The timers of the page run once a minute. */
  isHidden = false;
  /** The speed toward the page, and toward the gateway. */
  bytesPerMs = Number.POSITIVE_INFINITY;
  sentBytesPerMs = Number.POSITIVE_INFINITY;
  /** The network buffers this much on the way to the page. By default any amount, as a proxy can. */
  bufferBytes = Number.POSITIVE_INFINITY;
  /** The delay of each direction. */
  delayMs = 0;
  /** All bytes that the gateways have sent to the page. */
  receivedBytes = 0;
  dials = 0;
  tokenRequests = 0;
  /** Ends the connection only for the page, so that its gateway still holds its requests. */
  drop = (): void => {};
  readonly #gateways: readonly BrowserGateway[];

  constructor(gateways: readonly BrowserGateway[]) {
    this.#gateways = gateways;
  }

  readonly clock: Clock = {
    ...standardClock,
    setTimer: (delayMs, fire) => {
      let timer = standardClock.setTimer(delayMs, () => {
        if (this.isHidden) timer = standardClock.setTimer(HIDDEN_TIMER_MS, fire);
        else fire();
      });
      return { cancel: () => timer.cancel() };
    },
  };

  readonly connect: Network["connect"] = (_url, options, handlers) => {
    const gateway = this.#gateways[this.server ?? -1];
    const listener = gateway && {
      options: { maxMessageBytes: MAX_CHUNK_BYTES },
      accept: (socket: AcceptedSocket) =>
        gateway.acceptSocket(Object.create(socket, { bufferedBytes: { get: getBufferedBytes } })),
    };
    const getBufferedBytes = (): number =>
      Math.max(0, (freeAtMs.bytesPerMs - standardClock.nowMs()) * this.bytesPerMs - this.bufferBytes) || 0;
    let isDropped = false;
    const freeAtMs = { bytesPerMs: 0, sentBytesPerMs: 0 };
    const transfer = (speed: keyof typeof freeAtMs, chunk: Uint8Array, deliver: () => void): void => {
      const nowMs = standardClock.nowMs();
      freeAtMs[speed] = Math.max(freeAtMs[speed], nowMs) + chunk.length / this[speed];
      standardClock.setTimer(freeAtMs[speed] + this.delayMs - nowMs, () => isDropped || deliver());
    };
    const onMessage = (chunk: Uint8Array): void => {
      this.receivedBytes += chunk.length;
      if (!this.isDeaf) transfer("bytesPerMs", chunk, () => handlers.onMessage(chunk));
    };
    const isCut = (): boolean => isDropped;
    const { socket } = connectInMemory(standardClock, options, { ...handlers, onMessage }, listener ?? null, isCut);
    this.dials++;
    this.isDeaf = false;
    this.drop = () => {
      isDropped = true;
      handlers.onClose(1006, "");
    };
    if (this.delayMs === 0 && this.sentBytesPerMs === Number.POSITIVE_INFINITY) return socket;
    return { ...socket, send: (chunk) => transfer("sentBytesPerMs", chunk, () => socket.send(chunk)) };
  };
}

export async function startSite(
  actors: readonly AnyActor[] = [],
  options: Pick<TestClusterOptions, "config" | "maxValueBytes"> = {},
) {
  const cluster = await testCluster({ nodes: 1, actors, secret: createSecret(), ...options });
  const clients = [cluster.client, await cluster.connect()];
  const gateways = clients.map((client) => new BrowserGateway(client));
  const browsers: BrowserClient[] = [];
  const tokenOf = (grant: Partial<AccessTokenOptions> = {}): string =>
    cluster.client.accessToken({
      subject: "ann",
      allow: { actors: actors.map(({ name }) => `${name}/`), keys: ["news/"], topics: ["news"] },
      expiresInMs: 3_600_000,
      ...grant,
    });
  const open = async (getToken: Exclude<BrowserOptions["accessToken"], string> = () => tokenOf()) => {
    const tab = new Tab(gateways);
    const accessToken = () => {
      tab.tokenRequests++;
      return getToken();
    };
    const environment = { clock: tab.clock, random: standardRandom, network: tab };
    const browser = await connect({ nodes: ["wss://example.org/conclave"], accessToken, environment });
    browsers.push(browser);
    return { tab, browser };
  };
  const close = async (): Promise<void> => {
    for (const browser of browsers) await browser.close();
    await cluster.close();
  };
  return { cluster, client: cluster.client, clients, gateways, tokenOf, open, [Symbol.asyncDispose]: close };
}

/** Resolves when the page has this state. */
export const stateOf = (browser: BrowserClient, wanted: BrowserClient["state"]): Promise<void> =>
  new Promise((resolve) => void browser.on("state", (state) => state === wanted && resolve()));
