/** A gateway in front of one node, and pages that can send it anything. */

import { decodeValue, encodeValue } from "../../src/base/codec/value-codec.ts";
import type { SocketHandlers } from "../../src/base/environment.ts";
import type { BrowserClient, BrowserOptions } from "../../src/browser.ts";
import { BrowserGateway, type BrowserGatewayOptions } from "../../src/gateway/gateway.ts";
import {
  ChunkReader,
  ChunkWriter,
  CLOSE_CODES,
  type Failure,
  FROM_BROWSER_CODEC,
  type FromBrowser,
  MAX_CHUNK_BYTES,
  PROTOCOL_VERSION,
  TO_BROWSER_CODEC,
  type ToBrowser,
} from "../../src/gateway/protocol.ts";
import type { Allow, Client, FixedHostsOptions } from "../../src/index.ts";
import { IN_PROCESS } from "../../src/security/admission.ts";
import type { ActorEvent } from "../../src/transport/actor-system/index.ts";
import { connectTo } from "../support/browsers.ts";
import { Events, eventually } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { SECRET } from "../support/secrets.ts";

/** Allows the names that most tests use. */
export const ALL = {
  keys: ["a", "a/", "large", "slow"],
  topics: ["a", "a/", "news"],
  actors: ["room/", "shown/", "sink/", "table/"],
} as const satisfies Allow;

/** A request, without the id that `RawBrowser.start` gives it. */
export type RawRequest<Message = FromBrowser> = Message extends { readonly id: number } ? Omit<Message, "id"> : never;

export type RawCall = Extract<FromBrowser, { type: "call" }>;

/** The first attempt of a call without arguments. */
export const CALL: RawCall = {
  type: "call",
  id: 1,
  conversation: "a",
  repetition: 0,
  sinceMs: 0,
  name: "",
  isLoad: false,
  method: "",
  timeoutMs: 30_000,
  isCancelled: false,
  isStreaming: false,
  received: 0,
  consumed: 0,
  value: encodeValue([]),
};

/** Returns the first attempt of a call. */
export const callOf = (name: string, method: string, args: unknown[] = [], conversation = "a"): RawRequest => ({
  ...CALL,
  name,
  method,
  conversation,
  value: encodeValue(args),
});

/** The page's end of a connection to a gateway, without a network between them. */
export class RawBrowser {
  /** The messages of the gateway, and `null` for the end of the connection. */
  readonly #events = new Events<ToBrowser | null>();
  #handlers: Omit<SocketHandlers, "onOpen"> | undefined;
  #lastId = 0;
  /** Null while the connection is open. Then a key of `CLOSE_CODES`, or "broken" after `terminate`. */
  ending: string | null = null;
  reason = "";
  /** While this is false, the socket of the gateway is full. */
  isReading = true;

  constructor(gateway: BrowserGateway) {
    const inbox = new ChunkReader(TO_BROWSER_CODEC, Number.POSITIVE_INFINITY);
    const getBufferedBytes = (): number => (this.isReading ? 0 : MAX_CHUNK_BYTES);
    const end = (ending: string, reason = this.reason): void => {
      Object.assign(this, { ending, reason });
      this.#events.add(null);
    };
    gateway.acceptSocket({
      channel: IN_PROCESS,
      isTrusted: false,
      certificate: undefined,
      get bufferedBytes() {
        return getBufferedBytes();
      },
      handle: (handlers) => {
        this.#handlers = handlers;
      },
      endHandshake: () => {},
      send: (chunk) => {
        for (const message of inbox.add(chunk)) {
          if (message.type === "mark") queueMicrotask(() => this.send({ ...message, type: "confirm" }));
          else this.#events.add(message);
        }
      },
      close: (code, reason) => end(Object.entries(CLOSE_CODES).find(([, one]) => one === code)?.[0] ?? "", reason),
      terminate: () => end("broken"),
    });
  }

  /** Returns a page whose token the gateway has accepted. */
  static async open(gateway: BrowserGateway, token: string): Promise<RawBrowser> {
    const browser = new RawBrowser(gateway);
    if ((await browser.greet(token)) === "accepted") return browser;
    throw new Error(`The gateway has rejected a token: ${browser.reason}`);
  }

  get received(): ToBrowser[] {
    return this.#events.all.filter((event) => event !== null);
  }

  /** The number of requests that have a response. */
  get responseCount(): number {
    return new Set(this.received.flatMap((one) => ("id" in one ? one.id : []))).size;
  }

  /** Returns the decoded items of a subscription, watch or stream. */
  itemsOf(id: number): unknown[] {
    return this.received.flatMap((one) => (one.type === "item" && one.id === id ? [decodeValue(one.value)] : []));
  }

  sendChunk(chunk: Uint8Array): void {
    if (this.ending !== "broken") this.#handlers?.onMessage(chunk);
  }

  send(...messages: FromBrowser[]): void {
    const outbox = new ChunkWriter(FROM_BROWSER_CODEC);
    for (const message of messages) outbox.add(message);
    while (outbox.byteLength > 0) this.sendChunk(outbox.takeChunk());
  }

  /** Sends the first message. Returns "accepted", or the `ending`. */
  async greet(token: string): Promise<string> {
    this.send({ type: "hello", version: PROTOCOL_VERSION, token });
    return (await this.#events.when("the response to the hello"))?.type ?? `${this.ending}`;
  }

  /** Sends a request, and returns its id. */
  start(request: RawRequest): number {
    this.send({ ...request, id: ++this.#lastId });
    return this.#lastId;
  }

  /** Sends `CALL` with other fields, and with the generation that the gateway has named. */
  call(fields: Partial<RawCall>): void {
    const [accepted] = this.received;
    this.send({ ...CALL, sinceMs: accepted?.type === "accepted" ? accepted.sinceMs : 0, ...fields });
  }

  /** Returns the first response to a request, if it has one yet. */
  findResponse(id: number): ToBrowser | undefined {
    return this.#events.all.find((one) => one !== null && "id" in one && one.id === id) ?? undefined;
  }

  /** Returns "done", the code of the request's error, or null while the request has no response. */
  outcomeOf(id: number): string | null {
    const response = this.findResponse(id);
    if (response?.type === "failed") return (decodeValue(response.value) as Failure).code;
    return response === undefined ? null : response.type === "forbidden" ? "FORBIDDEN" : "done";
  }

  /** Sends a request. Returns its outcome, or the `ending`. */
  async ask(request: RawRequest): Promise<string> {
    const id = this.start(request);
    await eventually("a response", () => (this.outcomeOf(id) ?? this.ending) !== null);
    return `${this.outcomeOf(id) ?? this.ending}`;
  }

  close(): void {
    this.#handlers?.onClose(1000, "");
  }
}

export interface Scene {
  readonly cluster: Nodes;
  /** The client of the node, which the gateway uses too. */
  readonly server: Client;
  readonly gateway: BrowserGateway;
  readonly events: readonly ActorEvent[];
  /** Returns a page whose token the gateway has accepted. */
  open(token: string): Promise<RawBrowser>;
  /** Returns "accepted", or the code with which the gateway rejects a token. */
  greet(token: string): Promise<string>;
  /** Creates the real client of a page. */
  connectBrowser(accessToken: BrowserOptions["accessToken"]): Promise<BrowserClient>;
}

/** Returns a test with one node and a gateway. */
export const withGateway =
  (body: (scene: Scene) => Promise<void>, options: BrowserGatewayOptions & Pick<FixedHostsOptions, "actors"> = {}) =>
  (): Promise<void> =>
    withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
      const { actors = [], ...rest } = options;
      const { client: server } = await cluster.start("n1", { actors });
      const events: ActorEvent[] = [];
      const gateway = new BrowserGateway(server, { onEvent: (event) => void events.push(event), ...rest });
      await eventually("the gateway", () => gateway.isReady);
      const open = (token: string): Promise<RawBrowser> => RawBrowser.open(gateway, token);
      const greet = (token: string): Promise<string> => new RawBrowser(gateway).greet(token);
      const connectBrowser: Scene["connectBrowser"] = (accessToken) => connectTo(gateway, { accessToken });
      await body({ cluster, server, gateway, events, open, greet, connectBrowser });
    });
