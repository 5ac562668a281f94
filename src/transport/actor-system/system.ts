/** The actors of one process, and the messages between them and the actors of other processes. */

import { ByteReader } from "../../base/codec/bytes.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { busy, ConclaveError, invalidArgument, messageOf, shorten } from "../../base/errors.ts";
import { DEFAULT_LIMITS } from "../../base/limits.ts";
import { ownField } from "../../base/own-fields.ts";
import { findMissingRight, nameOf, type Revocation } from "../../security/rights.ts";
import {
  beginFrame,
  CLUSTER_VERSIONS,
  CloseCode,
  type Closing,
  DEFAULT_BACKOFF,
  DEFAULT_LINK_LIMITS,
  decodeHello,
  encodeHello,
  endFrame,
  type Frame,
  type Hello,
  type Link,
  type LinkLimits,
  type LinkRejection,
  type RedialDelays,
  type Routes,
  TrafficClass,
} from "../link/index.ts";
import type { ActorRef, Behaviour, Delivery, MailboxContext, MessageSender, Peer, Responder } from "./actor.ts";
import { Asks, unreachable } from "./asks.ts";
import { Endpoint, type LinkWatcher } from "./endpoint.ts";
import { type ConnectedProcess, type FindRelay, type LinkEvent, Links, type ListenAt, STOPPING } from "./links.ts";
import { Mailbox } from "./mailbox.ts";
import { type Envelope, normalizeUrl, type Protocol, parseAddress, readEnvelope } from "./protocol.ts";
import { Kind, LinkPeer, RemoteRef, type Route, responderOver, sendError } from "./remote.ts";

export type ActorEvent =
  | LinkEvent
  | { readonly type: "listening"; readonly url: string }
  /** An actor's handler threw. `count` is how often it has done so. */
  | { readonly type: "handler-failed"; readonly actor: string; readonly error: string; readonly count: number }
  /**
   * The process accepts unencrypted connections, because `insecure` is set, or because the cluster is getting its first
   * secret.
   */
  | { readonly type: "plain-text-accepted"; readonly hasSecret: boolean }
  /** A message was rejected because its sender does not have the right that it requires. */
  | {
      readonly type: "access-denied";
      readonly actor: string;
      readonly peer: string;
      /** The subject of the client's secret, or else the id of that secret. */
      readonly caller: string;
      readonly remoteAddress: string | null;
      readonly reason: string;
      /** The number of messages that were rejected on this link. */
      readonly count: number;
    }
  /** `rejected` is how many messages to this actor have been rejected so far. */
  | { readonly type: "mailbox-full"; readonly actor: string; readonly rejected: number };

export interface SystemOptions {
  readonly environment: ClientEnvironment;
  readonly cluster: string;
  /** The name of this process: a node's id, or what the process does. */
  readonly name: string;
  /** The id of the data directory. A process without data leaves it out and gets a random one. */
  readonly incarnation?: string;
  /** The id of the cluster that the data belongs to. */
  readonly clusterId?: string | null;
  readonly watermark?: Hello["watermark"];
  readonly quotaBytes?: number | undefined;
  readonly versions?: Hello["versions"];
  readonly features?: Hello["features"];
  readonly place?: Hello["place"];
  /** The address at which others reach this process, if it listens. */
  readonly url?: string;
  readonly linkLimits?: Partial<LinkLimits>;
  readonly backoff?: RedialDelays;
  /** Lets a client reach nodes through relays. Default: each URL is dialed directly. */
  readonly routes?: Routes;
  /** Makes this process a relay. */
  readonly findRelay?: FindRelay;
  /**
   * The maximum number of deliveries that wait in one mailbox. The deliveries from one link can take up to an eighth of
   * the free capacity.
   */
  readonly maxMailboxSize?: number;
  /** Decides whether to talk to a process. `dialedUrl` is null if the process has connected to this one. */
  readonly verify?: (remote: Hello, dialedUrl: string | null) => Promise<LinkRejection | null>;
  readonly onEvent?: (event: ActorEvent) => void;
  /** Called after every failed attempt to connect, even if the reason is the same as before. */
  readonly onConnectFailed?: (url: string, closing: Closing) => void;
}

/** The `retryAfterMs` of a full mailbox, which is usually drained within one turn of the event loop. */
const MAILBOX_RETRY_MS = 50;
/** Reports a full mailbox once in this many rejections. */
const REJECTIONS_PER_EVENT = 1_024;
/** The reason why a message is invalid is truncated to this length, because it might quote the message. */
const MAX_REASON_LENGTH = 300;
const MAX_PROCESS_NAME_LENGTH = 200;

/** Delivers to an actor, whatever its protocol. */
interface Inbox extends LinkWatcher {
  /** Decodes and delivers a message from another process. */
  remote(content: Uint8Array, sender: MessageSender & { readonly peer: Peer }, link: Link, frame: Frame): void;
  /** Delivers a message from this process. */
  local(message: unknown, sender: MessageSender, responder: Responder<unknown> | null): boolean;
  close(): void;
}

export class ActorSystem {
  readonly #options: SystemOptions;
  readonly #url: string | null;
  /** All links share this object. */
  readonly #hello: Hello & { clusterId: string | null };
  readonly #links: Links;
  readonly #asks: Asks;
  readonly #actors = new Map<string, Inbox>();
  /** How often the handler of each actor has thrown. */
  readonly #failures = new Map<string, number>();
  /** The part that all routes have in common. */
  readonly #routes: Omit<Route, "send">;
  /** How many messages of each peer were rejected because of missing rights. */
  readonly #denials = new WeakMap<Peer, number>();
  /** By link: the highest correlation of the requests that have arrived. */
  readonly #highestRead = new WeakMap<Link, number>();
  #closing: Promise<void> | null = null;

  /** @throws ConclaveError `INVALID_ARGUMENT` if a name or the URL is not valid */
  constructor(options: SystemOptions) {
    const { environment, cluster, name } = options;
    if (!cluster.isWellFormed() || !name.isWellFormed()) {
      const names = JSON.stringify([cluster, name]);
      throw invalidArgument(`One of the names ${names} contains half of a surrogate pair.`);
    }
    this.#options = { ...options, onEvent: ignoreErrors(options.onEvent ?? (() => {})) };
    this.#url = options.url === undefined ? null : normalizeUrl(options.url);
    this.#asks = new Asks(environment.clock);
    const limits = { ...DEFAULT_LINK_LIMITS, ...options.linkLimits };
    this.#routes = { asks: this.#asks, maxMessageBytes: limits.maxMessageBytes };
    const processName = shorten(environment.processName ?? "", MAX_PROCESS_NAME_LENGTH);
    const hello: Hello = {
      versions: options.versions ?? CLUSTER_VERSIONS,
      features: options.features ?? [],
      cluster,
      process: environment.random.id(),
      name,
      incarnation: options.incarnation ?? environment.random.id(),
      clusterId: options.clusterId ?? null,
      watermark: options.watermark ?? null,
      ...(options.quotaBytes === undefined ? {} : { quotaBytes: options.quotaBytes }),
      ...(options.place && { place: options.place }),
      ...(processName !== "" && this.#url === null && { processName }),
      url: this.#url,
    };
    if (decodeHello(encodeHello(hello)) === null) {
      const given = JSON.stringify([cluster, name, this.#url]);
      throw invalidArgument(`Names and URLs must have 1 to 255 characters: ${given}`);
    }
    this.#hello = hello;
    this.#links = new Links({
      environment,
      backoff: options.backoff ?? DEFAULT_BACKOFF,
      routes: ownField(options, "routes"),
      findRelay: ownField(options, "findRelay"),
      link: { limits, hello },
      verify: options.verify ?? (() => Promise.resolve(null)),
      peerOf: (link, url) => new LinkPeer(link, url, this.#routes),
      onFrames: (link, peer, frames) => this.#received(link, peer, frames),
      onLost: (carrier, reason) => this.#asks.lost(carrier, reason, !(carrier instanceof Endpoint)),
      onConnectFailed: options.onConnectFailed ?? (() => {}),
      onMoved: (endpoint, link) => this.#asks.moved(endpoint, link),
      onEvent: (event) => this.#emit(event),
    });
  }

  /** Accepts links. Returns the port. @throws ConclaveError `ADDRESS_IN_USE`, `LISTEN_FAILED` */
  async listen(at: ListenAt): Promise<number> {
    const port = await this.#links.listen(at);
    this.#emit({ type: "listening", url: (at.port === 0 ? null : this.#url) ?? `ws://${at.host}:${port}` });
    const { security } = this.#options.environment;
    const acceptsPlainText = security !== undefined && security.encryption?.allowsPlainText !== false;
    if (acceptsPlainText) this.#emit({ type: "plain-text-accepted", hasSecret: security.verifier !== undefined });
    return port;
  }

  /**
   * Starts an actor.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if there is an actor with this name
   */
  spawn<M, A, I = never>(
    name: string,
    protocol: Protocol<M, A>,
    create: (context: MailboxContext<I>) => Behaviour<M, A, I>,
  ): ActorRef<M, A> {
    if (this.#actors.has(name)) {
      throw invalidArgument(`This process already has an actor named "${name}".`);
    }
    const { clock } = this.#options.environment;
    const capacity = this.#options.maxMailboxSize ?? DEFAULT_LIMITS.maxMailboxSize;
    const mailbox: Mailbox<Delivery<M, A, I>> = new Mailbox(clock, capacity, (batch) =>
      this.#handle(name, behaviour, batch),
    );
    const inbox = this.#inbox(name, protocol, mailbox);
    const behaviour = create({
      ref: (address, other) => this.#ref(name, address, other),
      keepLink: (url) => this.#links.keep(inbox, url),
      watch: (peer) => this.#links.watch(inbox, peer),
      post: (event) => mailbox.putOwn({ type: "internal", event }),
    });
    this.#actors.set(name, inbox);
    return this.#localRef("", name);
  }

  /** An actor by its address, `ws://host:port/name`, for a caller that is not an actor itself. */
  ref<M, A>(address: string, protocol: Protocol<M, A>): ActorRef<M, A> {
    return this.#ref("", address, protocol);
  }

  /** See `Links.getProcesses`. */
  getProcesses(): ConnectedProcess[] {
    return this.#links.getProcesses();
  }

  /** See `Links.getVersionOfProcesses`. */
  getVersionOfProcesses(): number {
    return this.#links.getVersionOfProcesses();
  }

  /** See `Hello.process`. */
  get processId(): string {
    return this.#hello.process;
  }

  /**
   * Changes the cluster id in the hello. Also replaces all links, because the peers have accepted them with the old
   * hello.
   */
  setClusterId(clusterId: string): void {
    this.#hello.clusterId = clusterId;
    this.replaceLinks(() => true);
  }

  /**
   * Closes links, so that they are reopened and verified again. @param isAffected gets null if there is no hello yet
   */
  replaceLinks(isAffected: (remote: Hello | null) => boolean): void {
    this.#links.replace((link) => isAffected(link.handshake.claimed));
  }

  /** The number of open links. */
  get connectionCount(): number {
    return this.#links.openCount;
  }

  /** Closes the links of clients whose secret is revoked, and rejects new links until the revocation ends. */
  rejectSecrets(revocations: readonly Revocation[]): void {
    const { revokedSecrets } = this.#options.environment.security ?? {};
    if (revocations.length === 0) return;
    for (const revocation of revocations) revokedSecrets?.add(revocation);
    this.#links.revoke(revocations);
  }

  /** Stops all actors and closes all links. Open requests fail with `CLOSED`. */
  async close(): Promise<void> {
    this.#closing ??= this.#end();
    await this.#closing;
  }

  async #end(): Promise<void> {
    this.#asks.closeAll();
    for (const actor of this.#actors.values()) actor.close();
    for (const link of this.#links.open) {
      link.send(endFrame(beginFrame(Kind.goAway, this.#highestRead.get(link) ?? 0), TrafficClass.control));
    }
    await this.#links.close();
  }

  #emit(event: ActorEvent): void {
    this.#options.onEvent?.(event);
  }

  #inbox<M, A, I>(name: string, protocol: Protocol<M, A>, mailbox: Mailbox<Delivery<M, A, I>>): Inbox {
    let rejected = 0;
    const put = (message: M, sender: MessageSender, responder: Responder<A> | null): boolean => {
      if (mailbox.put({ type: "message", message, sender, responder }, sender.peer)) return true;
      if (rejected++ % REJECTIONS_PER_EVENT === 0) this.#emit({ type: "mailbox-full", actor: name, rejected });
      responder?.fail(busy(`The mailbox of "${name}" is full.`, MAILBOX_RETRY_MS));
      return false;
    };
    return {
      remote: (content, sender, link, frame) => {
        const responder = frame.kind === Kind.ask ? responderOver(link, frame, protocol, content) : null;
        try {
          const missingRight = findMissingRight(sender.peer.identity, protocol.rightOf(content));
          if (missingRight === null) put(protocol.message.decode(content), sender, responder);
          else this.#deny(name, sender.peer, missingRight, responder);
        } catch (error) {
          const reason = shorten(messageOf(error), MAX_REASON_LENGTH);
          responder?.fail(new ConclaveError("BAD_MESSAGE", `"${name}" can't decode the message: ${reason}`));
        }
      },
      local: (message, sender, responder) => put(message as M, sender, responder),
      link: (up, url, peer) => mailbox.putOwn({ type: "link", up, url, peer }),
      close: () => {
        for (const delivery of mailbox.close()) {
          if (delivery.type === "message") delivery.responder?.fail(unreachable(STOPPING, false));
        }
      },
    };
  }

  #deny(actor: string, peer: Peer, reason: string, responder: Responder<never> | null): void {
    responder?.fail(new ConclaveError("FORBIDDEN", reason));
    const count = (this.#denials.get(peer) ?? 0) + 1;
    this.#denials.set(peer, count);
    // Emit the event only at the 1st, 2nd, 4th, 8th, … rejection, so that a peer can't flood the log.
    if ((count & (count - 1)) !== 0) return;
    const { hello, identity, remoteAddress } = peer;
    this.#emit({
      type: "access-denied",
      actor,
      peer: hello.name,
      caller: nameOf(identity),
      remoteAddress,
      reason,
      count,
    });
  }

  #handle<M, A, I>(name: string, behaviour: Behaviour<M, A, I>, batch: readonly Delivery<M, A, I>[]) {
    const failed = (error: unknown): void => {
      const count = (this.#failures.get(name) ?? 0) + 1;
      this.#failures.set(name, count);
      this.#emit({ type: "handler-failed", actor: name, error: messageOf(error), count });
      for (const delivery of batch) {
        if (delivery.type !== "message") continue;
        delivery.responder?.fail(new ConclaveError("ACTOR_FAILED", `"${name}" failed: ${messageOf(error)}`));
      }
    };
    try {
      return behaviour(batch)?.catch(failed);
    } catch (error) {
      failed(error);
      return undefined;
    }
  }

  #ref<M, A>(from: string, address: string, protocol: Protocol<M, A>): ActorRef<M, A> {
    const { url, name } = parseAddress(address);
    if (url === this.#url) return this.#localRef(from, name);
    const route: Route = { ...this.#routes, send: (frame) => this.#links.send(url, frame) };
    return new RemoteRef(route, { to: name, from }, protocol);
  }

  #localRef<M, A>(from: string, name: string): ActorRef<M, A> {
    const sender: MessageSender = { name: from, peer: null };
    return {
      tell: (message) => this.#actors.get(name)?.local(message, sender, null) ?? false,
      ask: (message, options) =>
        this.#asks.ask<A>(options, null, (_correlation, request) => {
          const actor = this.#actors.get(name);
          if (actor === undefined) request.fail(unknownActor(name));
          else
            actor.local(message, sender, {
              ok: (value) => request.ok(value as A),
              fail: (error) => request.fail(error),
            });
        }),
    };
  }

  #received(link: Link, peer: Peer, frames: readonly Frame[]): void {
    for (const frame of frames) {
      switch (frame.kind) {
        case Kind.tell:
        case Kind.ask:
          if (!this.#deliver(link, peer, frame)) return;
          break;
        case Kind.response:
          this.#asks.handleResponse(frame.correlation, link, frame.body);
          break;
        case Kind.error:
          this.#asks.failed(frame.correlation, link, frame.body);
          break;
        case Kind.goAway:
          this.#asks.handleGoAway(frame.correlation, link);
          break;
        default:
          link.close(CloseCode.protocolError, `frames of kind ${frame.kind} are unknown`);
          return;
      }
    }
  }

  /** Returns false if the frame was malformed, and the link is closed. */
  #deliver(link: Link, peer: Peer, frame: Frame): boolean {
    const reader = new ByteReader(frame.body);
    let envelope: Envelope;
    try {
      envelope = readEnvelope(reader);
    } catch (error) {
      link.close(CloseCode.protocolError, `a message has no valid envelope: ${messageOf(error)}`);
      return false;
    }
    if (frame.correlation > (this.#highestRead.get(link) ?? 0)) this.#highestRead.set(link, frame.correlation);
    const actor = this.#actors.get(envelope.to);
    if (actor !== undefined) actor.remote(reader.raw(reader.remaining), { name: envelope.from, peer }, link, frame);
    else if (frame.kind === Kind.ask) sendError(link, frame, unknownActor(envelope.to));
    return true;
  }
}

/**
 * Wraps an event listener so that it never throws. Peers can trigger events, and a listener that fails must not end the
 * process.
 */
export function ignoreErrors<Event>(onEvent: (event: Event) => void): (event: Event) => void {
  return (event) => {
    try {
      onEvent(event);
    } catch {
      // There is nowhere left to report it.
    }
  };
}

const unknownActor = (name: string): ConclaveError =>
  new ConclaveError("UNKNOWN_ACTOR", `This process has no actor named "${name}".`);
