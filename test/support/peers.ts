/** For tests of links: owners that record their events, and peers that can send invalid messages. */

import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import type { Clock } from "../../src/base/environment.ts";
import { network } from "../../src/os/network/network.ts";
import {
  beginFrame,
  endFrame,
  type Frame,
  LinkKind,
  parseFrames,
  TrafficClass,
} from "../../src/transport/link/frame.ts";
import {
  CLUSTER_VERSIONS,
  type Closing,
  decodeHello,
  encodeHello,
  type Hello,
  Link,
  type LinkLimits,
  type LinkOwner,
  type LinkRejection,
} from "../../src/transport/link/index.ts";
import { connect, type End, Events, serve, type TestServer } from "./network.ts";

export const LIMITS: LinkLimits = {
  maxMessageBytes: 20_000,
  maxSendBufferBytes: 100_000,
  connectTimeoutMs: 2_000,
  handshakeTimeoutMs: 2_000,
  pingAfterMs: 2_000,
  silenceMaxMs: 8_000,
};

export const helloOf = (name: string, changes: Partial<Hello> = {}): Hello => ({
  versions: CLUSTER_VERSIONS,
  features: [],
  cluster: "test",
  process: standardRandom.id(),
  name,
  incarnation: "incarnation",
  clusterId: null,
  watermark: null,
  url: null,
  ...changes,
});

/** Encodes a frame. */
export const frameOf = ({
  kind,
  correlation = 0,
  body = new Uint8Array(0),
  traffic = TrafficClass.call,
  hasMore = false,
}: FrameFields): Uint8Array => {
  const encoded = endFrame(beginFrame(kind, correlation).raw(body), traffic);
  if (hasMore) encoded[5] = traffic + 128;
  return encoded;
};
export type FrameFields = Pick<Frame, "kind"> & Partial<Frame>;

export const frame = (kind: number, ...body: readonly number[]): Uint8Array =>
  frameOf({ kind, body: Uint8Array.from(body) });

export const helloMessage = (hello: Hello): Uint8Array => frameOf({ kind: LinkKind.hello, body: encodeHello(hello) });

/** The owner of one end of a link, and the events that it received. */
export interface LinkEnd {
  readonly owner: LinkOwner;
  readonly events: Events<LinkEndEvent>;
}

export type LinkEndEvent =
  | { readonly type: "open"; readonly link: Link }
  | { readonly type: "frame"; readonly body: readonly number[]; readonly kind: number }
  | { readonly type: "close"; readonly link: Link; readonly closing: Closing };

export interface EndOptions {
  readonly clock?: Clock;
  readonly limits?: Partial<LinkLimits>;
  readonly hello?: Partial<Hello>;
  readonly verify?: (remote: Hello) => Promise<LinkRejection | null>;
  /** Runs within `onOpen`. */
  readonly onOpen?: (link: Link) => void;
}

export function linkEnd(name: string, options: EndOptions = {}): LinkEnd {
  const events = new Events<LinkEndEvent>();
  const owner: LinkOwner = {
    security: undefined,
    clock: options.clock ?? standardClock,
    limits: { ...LIMITS, ...options.limits },
    hello: helloOf(name, options.hello),
    verify: options.verify ?? (() => Promise.resolve(null)),
    onOpen: (link) => {
      options.onOpen?.(link);
      events.add({ type: "open", link });
    },
    onFrames: (_link, frames) => {
      for (const { kind, body } of frames) events.add({ type: "frame", kind, body: Array.from(body) });
    },
    onClose: (link, closing) => events.add({ type: "close", link, closing }),
  };
  return { owner, events };
}

/** Waits until the link has opened. */
export async function opened(end: LinkEnd): Promise<Link> {
  const event = await end.events.when("the opening", ({ type }) => type === "open");
  if (event.type !== "open") throw new Error("no opening");
  return event.link;
}

/** Waits until the link has closed. */
export async function closing(end: LinkEnd): Promise<Closing> {
  const event = await end.events.when("the close", ({ type }) => type === "close");
  if (event.type !== "close") throw new Error("no close");
  return event.closing;
}

export const typesAt = (end: LinkEnd): string[] => end.events.all.map(({ type }) => type);

/** The first byte of each body that was received. */
export const bodies = (end: LinkEnd): (number | undefined)[] =>
  end.events.all.flatMap((event) => (event.type === "frame" ? [event.body[0]] : []));

/** Listens, and makes a link of every connection. */
export const linkServer = (end: LinkEnd): Promise<TestServer> =>
  serve({ maxMessageBytes: end.owner.limits.maxMessageBytes }, (socket) => void Link.accept(end.owner, socket));

/** Makes a link over a real connection, from `dialer` to `acceptor`. */
export async function withLink(
  dialer: LinkEnd,
  acceptor: LinkEnd,
  run: (dialed: Link, server: TestServer) => Promise<void>,
): Promise<void> {
  const server = await linkServer(acceptor);
  try {
    await run(Link.dial(dialer.owner, network, server.url), server);
  } finally {
    await server.listener.close();
  }
}

/** Connects a bare WebSocket, over which the test can also send invalid messages. */
export async function withRawPeer(end: LinkEnd, run: (peer: End, server: TestServer) => Promise<void>): Promise<void> {
  const server = await linkServer(end);
  try {
    const peer = connect(network, server.url, 1_000_000);
    await peer.events.when("the opening", ({ type }) => type === "open");
    await run(peer, server);
  } finally {
    await server.listener.close();
  }
}

/** The frames that a raw peer has received, by message. */
export const framesAt = (peer: End): Frame[][] =>
  peer.events.all.flatMap((event) => (event.type === "message" ? [parseFrames(event.bytes)] : []));

/** The frames that a raw peer has received after its handshake, by message. */
export const framesAfterHandshake = (peer: End): Frame[][] => framesAt(peer).slice(2);

/** Performs the handshake as the side that has dialed. Returns the hello of the other side. */
export async function shakeHands(peer: End, hello: Hello): Promise<Hello> {
  const received = (kind: number): Frame | undefined =>
    framesAt(peer)
      .flat()
      .find((frame) => frame.kind === kind);
  peer.socket.send(helloMessage(hello));
  await peer.events.until("the other hello", () => received(LinkKind.hello) !== undefined);
  peer.socket.send(frame(LinkKind.proof));
  await peer.events.until("the acceptance", () => received(LinkKind.accepted) !== undefined);
  const response = decodeHello(received(LinkKind.hello)?.body ?? new Uint8Array(0));
  if (response === null) throw new Error("the response is not a valid hello");
  return response;
}
