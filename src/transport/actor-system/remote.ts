/** Messages and responses to other processes, as frames of a link. */

import type { ByteWriter } from "../../base/codec/bytes.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { Identity } from "../../security/rights.ts";
import {
  beginFrame,
  endFrame,
  FIRST_FREE_KIND,
  type Frame,
  type Hello,
  type Link,
  TrafficClass,
} from "../link/index.ts";
import type { ActorRef, AskOptions, Peer, Responder } from "./actor.ts";
import { type Asks, unreachable } from "./asks.ts";
import { type Envelope, encodeError, type Protocol, writeEnvelope } from "./protocol.ts";

export const Kind = {
  tell: FIRST_FREE_KIND,
  ask: FIRST_FREE_KIND + 1,
  response: FIRST_FREE_KIND + 2,
  error: FIRST_FREE_KIND + 3,
  /**
   * The sender closes, and has read no request with a higher correlation than that of this frame. Such requests can be
   * sent to another process, even if they are not idempotent (as after a GOAWAY of HTTP/2).
   */
  goAway: FIRST_FREE_KIND + 4,
} as const;

/** The largest responses of each traffic class. A response has the class of its request, unless it is larger. */
const MAX_CONTROL_BYTES = 4 * 1024;
const MAX_CALL_BYTES = 64 * 1024;

/** Sends frames and requests to another process. */
export interface Route {
  readonly asks: Asks;
  readonly maxMessageBytes: number;
  /** Returns the link or endpoint that carries the frame, or null if it can't be sent. */
  send(frame: Uint8Array): object | null;
}

export class RemoteRef<M, A> implements ActorRef<M, A> {
  readonly #route: Route;
  readonly #envelope: Envelope;
  readonly #protocol: Protocol<M, A>;

  constructor(route: Route, envelope: Envelope, protocol: Protocol<M, A>) {
    this.#route = route;
    this.#envelope = envelope;
    this.#protocol = protocol;
  }

  tell(message: M): boolean {
    const frame = encodeMessage(beginFrame(Kind.tell, 0), this.#envelope, this.#protocol, message);
    return frame.byteLength <= this.#route.maxMessageBytes && this.#route.send(frame) !== null;
  }

  ask(message: M, options: AskOptions): Promise<A> {
    const { asks, maxMessageBytes } = this.#route;
    const { to } = this.#envelope;
    return asks.ask<A>(options, this.#protocol.response, (correlation, request) => {
      const frame = encodeMessage(beginFrame(Kind.ask, correlation), this.#envelope, this.#protocol, message);
      if (frame.byteLength > maxMessageBytes) {
        const limit = `messages have at most ${maxMessageBytes} bytes`;
        request.fail(new ConclaveError("TOO_LARGE", `The message to "${to}" is too large: ${limit}.`));
        return;
      }
      const carrier = this.#route.send(frame);
      if (carrier === null) request.fail(unreachable(`There is no link to "${to}".`, false));
      else request.sentOver(carrier, frame);
    });
  }
}

/** The process at the other end of a link that has opened. */
export class LinkPeer implements Peer {
  readonly hello: Hello;
  readonly url: string | null;
  readonly identity: Identity;
  readonly remoteAddress: string | null;
  readonly #link: Link;
  readonly #route: Route;

  constructor(link: Link, url: string | null, shared: Omit<Route, "send">) {
    if (link.remote === null) throw new Error("the link has not opened");
    this.hello = link.remote;
    this.url = url;
    this.identity = link.handshake.identity;
    this.remoteAddress = link.handshake.remoteAddress;
    this.#link = link;
    this.#route = { ...shared, send: (frame) => (link.send(frame) ? link : null) };
  }

  get bufferedBytes(): number {
    return this.#link.bufferedBytes;
  }

  get transferMs(): number {
    return this.#link.flow.transferMs;
  }

  send(encoded: Uint8Array): boolean {
    return this.#link.send(encoded);
  }

  ref<M, A>(name: string, protocol: Protocol<M, A>): ActorRef<M, A> {
    return new RemoteRef(this.#route, { to: name, from: "" }, protocol);
  }
}

/** Encodes a message directly into the frame that the link sends, to avoid a copy. */
function encodeMessage<M>(
  frame: ByteWriter,
  envelope: Envelope,
  { message: codec, trafficOf }: Pick<Protocol<M, never>, "message" | "trafficOf">,
  message: M,
): Uint8Array {
  writeEnvelope(frame, envelope);
  codec.write(frame, message);
  return endFrame(frame, trafficOf?.(message) ?? TrafficClass.call);
}

/** Encodes a message to the actors with that name in other processes. `Peer.send` can send it to many of them. */
export const encodeTell = <M>(to: string, protocol: Protocol<M, never>, message: M): Uint8Array =>
  encodeMessage(beginFrame(Kind.tell, 0), { to, from: "" }, protocol, message);

/**
 * The fields of a request that its response needs. The body is left out, because it could keep a large message in
 * memory.
 */
type RequestHeader = Pick<Frame, "correlation" | "traffic">;

/** Returns the `Responder` for a request. It replies over the link that has carried the request. */
export function responderOver<M, A>(
  link: Link,
  { correlation, traffic }: RequestHeader,
  protocol: Protocol<M, A>,
  content: Uint8Array,
): Responder<A> {
  const responseTraffic = protocol.responseTrafficOf?.(content);
  let isOpen = true;
  return {
    ok: (response) => {
      if (!isOpen) return;
      const writer = beginFrame(Kind.response, correlation);
      protocol.response.write(writer, response);
      isOpen = false;
      sendResponse(link, { correlation, traffic }, writer, responseTraffic);
    },
    fail: (error) => {
      if (isOpen) sendError(link, { correlation, traffic }, error);
      isOpen = false;
    },
  };
}

export function sendError(link: Link, request: RequestHeader, error: ConclaveError): void {
  sendResponse(link, request, errorFrame(request, error));
}

const errorFrame = ({ correlation }: RequestHeader, error: ConclaveError): ByteWriter =>
  beginFrame(Kind.error, correlation).raw(encodeError(error));

/** @param traffic by default, the size of the response determines it */
function sendResponse(link: Link, request: RequestHeader, writer: ByteWriter, traffic?: TrafficClass): void {
  const isControl = request.traffic === TrafficClass.control && writer.length <= MAX_CONTROL_BYTES;
  const small = isControl ? TrafficClass.control : TrafficClass.call;
  const bySize = writer.length > MAX_CALL_BYTES ? TrafficClass.bulk : small;
  if (link.send(endFrame(writer, traffic ?? bySize)) || !link.isOpen) return;
  const error = new ConclaveError("RESPONSE_TOO_LARGE", "The response is larger than the largest message of the link.");
  link.send(endFrame(errorFrame(request, error), small));
}
