/** The links of one process: at most one to each other process, no matter which side opened it. */

import type { AcceptedSocket, ClientEnvironment, Listener } from "../../base/environment.ts";
import { ConclaveError, messageOf } from "../../base/errors.ts";
import { DEFAULT_LIMITS } from "../../base/limits.ts";
import { ownField } from "../../base/own-fields.ts";
import { RevokedIds } from "../../security/revoked-ids.ts";
import { hasRight, type Revocation } from "../../security/rights.ts";
import { REVOKED } from "../../security/security.ts";
import {
  CloseCode,
  type Closing,
  describeRevocation,
  type Frame,
  type Hello,
  isRejection,
  Link,
  type LinkAdmission,
  type LinkOwner,
  type LinkRejection,
  MAX_HANDSHAKE_MESSAGE_BYTES,
  type RedialDelays,
  Relay,
  type RelayRoute,
  type Routes,
  reasonOf,
} from "../link/index.ts";
import type { Peer } from "./actor.ts";
import { Endpoint, type LinkWatcher } from "./endpoint.ts";
import { createHealthChecks, type HealthSources } from "./health-checks.ts";
import { normalizeUrl } from "./protocol.ts";

export type LinkEvent =
  | { readonly type: "link-up"; readonly peer: string }
  | { readonly type: "link-lost"; readonly peer: string; readonly code: number; readonly reason: string }
  /** One of the two sides rejected the link during the handshake. */
  | { readonly type: "link-rejected"; readonly peer: string; readonly code: number; readonly reason: string }
  /** This side closed the link because the other side broke the protocol. */
  | { readonly type: "protocol-error"; readonly peer: string; readonly code: number; readonly reason: string };

/**
 * Returns the route on which this process relays an authenticated client. With null, the process serves the client
 * itself, or rejects a client that asks for another node.
 *
 * @param target see `Hello.target`
 * @param signal aborted when a relayed client has left
 */
export type FindRelay = (target: string | undefined, signal: AbortSignal) => Promise<RelayRoute> | null;

/** Returns the route to a URL, with the network and the secret of this process. */
export const routeTo = ({ network, security }: ClientEnvironment, url: string | null): ReturnType<FindRelay> =>
  url === null ? null : Promise.resolve({ url, network, security, target: undefined });

export interface LinksOptions {
  readonly environment: ClientEnvironment;
  readonly backoff: RedialDelays;
  readonly routes: Routes | undefined;
  readonly findRelay: FindRelay | undefined;
  readonly link: Pick<LinkOwner, "limits" | "hello">;
  /** Decides whether to talk to a process. `dialedUrl` is null if the process has connected to this one. */
  verify(remote: Hello, dialedUrl: string | null): Promise<LinkRejection | null>;
  /** @param url the URL that this side has dialed, otherwise the URL in the peer's hello */
  peerOf(link: Link, url: string | null): Peer;
  onFrames(link: Link, peer: Peer, frames: readonly Frame[]): void;
  /** Requests that were sent over `carrier`, a link or an endpoint, will get no response. */
  onLost(carrier: object, reason: string): void;
  /** Called after every failed attempt to connect. */
  onConnectFailed(url: string, closing: Closing): void;
  /** The frames that waited at the endpoint have been sent over the link. */
  onMoved(endpoint: Endpoint, link: Link): void;
  onEvent(event: LinkEvent): void;
}

export interface ListenAt extends HealthSources {
  readonly host: string;
  /** 0 lets the system choose. */
  readonly port: number;
  readonly allowedOrigins?: readonly string[];
  readonly maxConnections?: number;
}

interface OpenLink {
  readonly peer: Peer;
  /** The endpoint with the peer's URL; null if the peer does not listen. */
  readonly endpoint: Endpoint | null;
  readonly watchers: Set<LinkWatcher>;
  /** The time at which the link opened, in milliseconds since 1970. */
  readonly openedAt: number;
}

/** Extra space for the headers of WebSocket frames, and for control frames. */
const WEBSOCKET_BYTES = 1024;
/** The share of the connections that only nodes and administrators can use. */
const RESERVED_SHARE = 1 / 8;
/** How long `close` waits for the other sides to confirm the closing of their links. */
const CLOSE_TIMEOUT_MS = 1_000;
/**
 * This side's own attempt to connect wins against an incoming connection only for this time. An older attempt might be
 * stuck, and must not keep the other side out until its timeout.
 */
const MAX_PREFERRED_DIAL_MS = 1_000;
/** How many rejections are remembered, so that each is reported only once. */
const MAX_REJECTIONS = 256;
/** The maximum number of events per minute that unauthenticated peers cause, so that they can't fill the log. */
const MAX_UNAUTHENTICATED_REPORTS = 100;
const MINUTE_MS = 60_000;
/** A relay asks the node again after this time, because it does not learn when a revocation ends. */
const LEARNED_REVOCATION_MS = 10_000;
const NO_ROUTE: LinkAdmission = {
  type: "rejected",
  code: CloseCode.goingAway,
  reason: "the relay has no link to a member with this URL",
};
export const STOPPING = "the process is stopping";

export interface ConnectedProcess {
  readonly name: string;
  readonly connectedAt: number;
  /** The highest cluster version that the process supports. */
  readonly highestVersion: number;
}

export class Links {
  readonly #options: LinksOptions;
  readonly #acceptingOwner: LinkOwner;
  readonly #endpoints = new Map<string, Endpoint>();
  /** Every connection that is not fully closed, with its peer once the link has opened. */
  readonly #links = new Map<Link, Peer | null>();
  readonly #openLinks = new Map<Link, OpenLink>();
  readonly #byPeer = new Map<Peer, OpenLink>();
  #maxConnections = DEFAULT_LIMITS.maxConnections;
  /** The accepted links that count for `maxConnections`. */
  readonly #admitted = new Set<Link>();
  readonly #relays = new Map<Link, { readonly relay: Relay; readonly left: AbortController }>();
  /**
   * The ids of revoked secrets. A process without a secret needs them too, because relays delegate to it. A relay
   * learns an id when a node rejects a client for it, so that further attempts cause no link to the node.
   */
  readonly #revokedIds: RevokedIds;
  /** The reason of the most recent rejection, by the URL or the name of the peer. */
  readonly #rejections = new Map<string, string>();
  /** The count for `MAX_UNAUTHENTICATED_REPORTS`, in the minute that began at `sinceMs`. */
  #unauthenticated = { sinceMs: 0, reported: 0 };
  #listener: Listener | null = null;
  #isClosed = false;
  #onEmpty: () => void = () => {};

  constructor(options: LinksOptions) {
    this.#options = options;
    this.#revokedIds = new RevokedIds(() => options.environment.clock.timeMs());
    this.#acceptingOwner = this.#owner(null, (link) => {
      const url = link.remote?.url ?? null;
      return url === null ? null : this.#endpoint(url);
    });
  }

  /** Accepts links. Returns the port. @throws ConclaveError `ADDRESS_IN_USE`, `LISTEN_FAILED` */
  async listen(at: ListenAt): Promise<number> {
    const { environment, link } = this.#options;
    this.#maxConnections = at.maxConnections ?? this.#maxConnections;
    const options = {
      host: at.host,
      port: at.port,
      allowedOrigins: ownField(at, "allowedOrigins") ?? [],
      maxConnections: this.#maxConnections,
      maxMessageBytes: link.limits.maxMessageBytes,
      // Before the link opens, the dialer sends a hello and a proof.
      maxHandshakeBytes: 2 * MAX_HANDSHAKE_MESSAGE_BYTES + WEBSOCKET_BYTES,
      security: ownField(environment, "security"),
      isSecure: link.hello.url?.startsWith("wss:") === true,
      url: link.hello.url ?? undefined,
      handlers: createHealthChecks(at),
    };
    this.#listener = await environment.network.listen(options, (socket) => this.#accept(socket));
    if (this.#isClosed) {
      await this.#listener.close();
      throw new ConclaveError("CLOSED", "The actor system was closed.");
    }
    return this.#listener.port;
  }

  get open(): Iterable<Link> {
    return this.#openLinks.keys();
  }

  get openCount(): number {
    return this.#openLinks.size;
  }

  /** Returns the processes that have stated a name, each with the time of its oldest link. Oldest first. */
  getProcesses(): ConnectedProcess[] {
    const processes = new Map<string, ConnectedProcess>();
    for (const { peer, openedAt } of this.#openLinks.values()) {
      const { processName: name, versions } = peer.hello;
      if (name === undefined || processes.has(name)) continue;
      processes.set(name, { name, connectedAt: openedAt, highestVersion: versions.highest });
    }
    return [...processes.values()];
  }

  /** Returns the highest cluster version that all connected programs support. */
  getVersionOfProcesses(): number {
    let version = Number.POSITIVE_INFINITY;
    for (const { peer } of this.#openLinks.values()) {
      if (peer.hello.processName !== undefined) version = Math.min(version, peer.hello.versions.highest);
    }
    return version;
  }

  /**
   * Sends a frame to the process at a URL. Returns the link that carries the frame, or the endpoint in which the frame
   * waits for a link. Returns null if the frame can't be sent.
   */
  send(url: string, frame: Uint8Array): object | null {
    return this.#isClosed ? null : (this.#endpoints.get(url) ?? this.#endpoint(url)).send(frame);
  }

  /** @throws ConclaveError `INVALID_ARGUMENT` */
  #endpoint(text: string): Endpoint {
    const url = normalizeUrl(text);
    const known = this.#endpoints.get(url);
    if (known !== undefined) return known;
    const owner = this.#owner(url, () => endpoint);
    const { environment, backoff, routes } = this.#options;
    const endpoint: Endpoint = new Endpoint(url, environment, owner, backoff, routes);
    this.#endpoints.set(url, endpoint);
    return endpoint;
  }

  /**
   * Keeps a link to a process, and reports to the watcher whenever it is opened or lost. Returns a function that
   * releases the link.
   */
  keep(watcher: LinkWatcher, url: string): () => void {
    const endpoint = this.#endpoint(url);
    if (this.#isClosed) return () => {};
    endpoint.watchers.add(watcher);
    const open = endpoint.link === null ? undefined : this.#openLinks.get(endpoint.link);
    if (open !== undefined) watcher.link(true, endpoint.url, open.peer);
    endpoint.keep();
    let isKept = true;
    return () => {
      if (!isKept) return;
      isKept = false;
      endpoint.watchers.delete(watcher);
      if (!endpoint.release()) return;
      this.#endpoints.delete(endpoint.url);
      endpoint.stop(CloseCode.normal, "no longer needed");
    };
  }

  /** Reports to the watcher when this peer's link is lost; at once if it is already lost. */
  watch(watcher: LinkWatcher, peer: Peer): void {
    const open = this.#byPeer.get(peer);
    if (open !== undefined) open.watchers.add(watcher);
    else watcher.link(false, null, peer);
  }

  /** Closes the links whose secret is revoked, and admits no such link until the revocation ends. */
  revoke(revocations: readonly Revocation[]): void {
    for (const revocation of revocations) this.#revokedIds.add(revocation);
    for (const link of this.#links.keys()) {
      const revocation = this.#findRevocation(link);
      if (revocation !== null) link.close(revocation.code, revocation.reason);
    }
  }

  #findRevocation({ handshake: { identity, claimed } }: Link): LinkRejection | null {
    const index = identity.secretIds.findIndex((id) => this.#revokedIds.has(id));
    if (index === -1) return null;
    const isRelay = claimed !== null && ownField(claimed, "isDelegated");
    return { code: CloseCode.secretExpired, reason: isRelay ? describeRevocation(index) : REVOKED };
  }

  /** Closes links, including those in their handshake. Links that are still needed are opened again. */
  replace(isAffected: (link: Link) => boolean): void {
    const dialed = [...this.#endpoints.values()].flatMap(({ dialedLink }) => dialedLink ?? []);
    for (const link of [...this.#links.keys(), ...dialed]) {
      if (isAffected(link)) link.close(CloseCode.duplicate, "the link is replaced");
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const endpoint of this.#endpoints.values()) endpoint.stop(CloseCode.goingAway, STOPPING);
    for (const link of this.#links.keys()) link.close(CloseCode.goingAway, STOPPING);
    await new Promise<void>((resolve) => {
      const timer = this.#options.environment.clock.setTimer(CLOSE_TIMEOUT_MS, resolve);
      this.#onEmpty = () => {
        timer.cancel();
        resolve();
      };
      if (this.#links.size === 0) this.#onEmpty();
    });
    await this.#listener?.close();
  }

  #accept(socket: AcceptedSocket): void {
    if (this.#isClosed) socket.terminate();
    else this.#links.set(Link.accept(this.#acceptingOwner, socket), null);
  }

  /**
   * Both sides may connect to each other at the same time. Then the side with the smaller process id rejects the
   * connection of the other side, before the other side has sent any message over it. If both connections open after
   * all, `#isPreferred` chooses one.
   */
  #checkDuplicate({ url, process }: Hello): LinkRejection | null {
    if (url === null) return null;
    let normal: string;
    try {
      normal = normalizeUrl(url);
    } catch (error) {
      return { code: CloseCode.protocolError, reason: messageOf(error) };
    }
    const dialingMs = this.#endpoints.get(normal)?.dialingMs ?? null;
    return dialingMs !== null && dialingMs < MAX_PREFERRED_DIAL_MS && this.#options.link.hello.process < process
      ? { code: CloseCode.duplicate, reason: "this side is connecting to the other one" }
      : null;
  }

  /** @param dialedUrl null for incoming links */
  #owner(dialedUrl: string | null, endpointOf: (link: Link) => Endpoint | null): LinkOwner {
    const { environment, link, verify } = this.#options;
    return {
      clock: environment.clock,
      security: ownField(environment, "security"),
      limits: link.limits,
      hello: link.hello,
      verify: async (remote) =>
        (await verify(remote, dialedUrl)) ?? (dialedUrl === null ? this.#checkDuplicate(remote) : null),
      admit: (accepted, remote) => this.#admit(accepted, remote),
      onOpen: (opened) => this.#opened(opened, endpointOf(opened)),
      onFrames: (from, frames) => {
        const peer = this.#links.get(from);
        if (peer != null) this.#options.onFrames(from, peer, frames);
      },
      onClose: (closed, closing) => this.#lost(closed, closing, closed.isDialer ? endpointOf(closed) : null),
    };
  }

  #admit(link: Link, remote: Hello): LinkAdmission {
    const { environment, findRelay, link: settings } = this.#options;
    const rejection = this.#findRevocation(link) ?? this.#findShortage(link);
    if (rejection !== null) return { type: "rejected", ...rejection };
    const target = ownField(remote, "target");
    const left = new AbortController();
    const route = findRelay?.(target, left.signal) ?? null;
    if (route === null && target !== undefined && target !== settings.hello.url) return NO_ROUTE;
    this.#admitted.add(link);
    if (route === null) return { type: "admitted" };
    const onRevoked = (id: string): void => this.#learnRevocation(id);
    const relay = new Relay(link, { clock: environment.clock, limits: settings.limits, onRevoked });
    this.#relays.set(link, { relay, left });
    route.then((found) => relay.start(found, remote)).catch((error) => relay.terminate(messageOf(error)));
    return { type: "relayed" };
  }

  /** Handles the report of a node that an id of a relayed client is revoked. The links of a known id are closed already. */
  #learnRevocation(id: string): void {
    const expiresAt = this.#options.environment.clock.timeMs() + LEARNED_REVOCATION_MS;
    if (!this.#revokedIds.has(id)) this.revoke([{ id, expiresAt }]);
  }

  #findShortage({ handshake: { identity } }: Link): LinkRejection | null {
    const isFull = this.#admitted.size >= this.#maxConnections * (1 - RESERVED_SHARE);
    if (!isFull || hasRight(identity, "admin")) return null;
    return { code: CloseCode.tryAgainLater, reason: "it has too many connections" };
  }

  #opened(link: Link, endpoint: Endpoint | null): void {
    if (this.#isClosed) {
      link.close(CloseCode.goingAway, STOPPING);
      return;
    }
    const peer = this.#options.peerOf(link, endpoint?.url ?? null);
    this.#links.set(link, peer);
    const existing = endpoint?.link ?? null;
    if (existing !== null && this.#isPreferred(existing, link)) {
      link.close(CloseCode.duplicate, "there is another link to this process");
      return;
    }
    if (existing !== null) {
      this.#detach(existing, null);
      existing.close(CloseCode.duplicate, "there is another link to this process");
    }
    const open: OpenLink = { peer, endpoint, watchers: new Set(), openedAt: this.#options.environment.clock.timeMs() };
    this.#openLinks.set(link, open);
    this.#byPeer.set(peer, open);
    if (endpoint === null) return;
    endpoint.attach(link);
    this.#options.onMoved(endpoint, link);
    this.#rejections.delete(endpoint.url);
    if (!endpoint.isReportedUp) {
      endpoint.isReportedUp = true;
      this.#options.onEvent({ type: "link-up", peer: peer.hello.name });
    }
    for (const watcher of endpoint.watchers) watcher.link(true, endpoint.url, peer);
  }

  /**
   * Returns true if the existing link to a URL should be kept instead of a newer link. If both sides connected at the
   * same time, both must choose the same link: the link that the side with the smaller process id has opened. Otherwise
   * the newer link wins, because the other side has lost the older link, or was restarted.
   */
  #isPreferred(existing: Link, newer: Link): boolean {
    const remote = newer.remote?.process ?? "";
    if (existing.remote?.process !== remote || existing.isDialer === newer.isDialer) return false;
    return existing.isDialer === this.#options.link.hello.process < remote;
  }

  #lost(link: Link, closing: Closing, dialedFor: Endpoint | null): void {
    this.#links.delete(link);
    this.#admitted.delete(link);
    this.#relays.get(link)?.relay.close();
    this.#relays.get(link)?.left.abort();
    this.#relays.delete(link);
    const endpoint = this.#openLinks.get(link)?.endpoint ?? null;
    const peer = link.handshake.claimed?.name ?? dialedFor?.url ?? "an unknown process";
    const { code } = closing;
    const reason = reasonOf(closing);
    this.#reportLoss(link, { ...closing, reason }, peer, endpoint ?? dialedFor);
    if (code !== CloseCode.duplicate && endpoint !== null) endpoint.isReportedUp = false;
    this.#detach(link, closing);
    this.#options.onLost(link, `The link to ${peer} was lost: ${reason}`);
    if (dialedFor !== null && dialedFor.link === null && code !== CloseCode.duplicate) {
      dialedFor.dropWaiting();
      this.#options.onLost(dialedFor, `No link to ${dialedFor.url}: ${reason}`);
      this.#options.onConnectFailed(dialedFor.url, { ...closing, reason });
    }
    // A client can state any URL in its hello, so idle endpoints must not accumulate.
    for (const left of [endpoint, dialedFor]) {
      if (left?.isIdle && this.#endpoints.get(left.url) === left) this.#endpoints.delete(left.url);
    }
    if (this.#isClosed && this.#links.size === 0) this.#onEmpty();
  }

  #reportLoss(link: Link, { code, reason, byUs }: Closing, peer: string, endpoint: Endpoint | null): void {
    const isUnauthenticated = !link.isDialer && link.remote === null;
    const onEvent = (event: LinkEvent): void => {
      if (!isUnauthenticated || this.#canReportUnauthenticated()) this.#options.onEvent(event);
    };
    const name = link.handshake.remoteAddress === null ? peer : `${peer} at ${link.handshake.remoteAddress}`;
    if (byUs && (code === CloseCode.protocolError || code === CloseCode.unsupportedData || code === CloseCode.tooBig)) {
      onEvent({ type: "protocol-error", peer: name, code, reason });
    }
    const hasFailed = code === CloseCode.internalError || code === CloseCode.tryAgainLater;
    if (isRejection({ code }) || (hasFailed && link.remote === null)) {
      const key = endpoint?.url ?? link.handshake.claimed?.url ?? name;
      if (this.#rejections.get(key) === reason) return;
      this.#rejections.set(key, reason);
      const [oldest] = this.#rejections.keys();
      if (this.#rejections.size > MAX_REJECTIONS && oldest !== undefined) this.#rejections.delete(oldest);
      onEvent({ type: "link-rejected", peer: name, code, reason });
    } else if (endpoint?.isReportedUp && this.#openLinks.has(link) && code !== CloseCode.duplicate) {
      onEvent({ type: "link-lost", peer, code, reason });
    }
  }

  /** Counts an event that an unauthenticated peer has caused. Returns false if there are too many. */
  #canReportUnauthenticated(): boolean {
    const nowMs = this.#options.environment.clock.nowMs();
    if (nowMs - this.#unauthenticated.sinceMs >= MINUTE_MS) this.#unauthenticated = { sinceMs: nowMs, reported: 0 };
    return ++this.#unauthenticated.reported <= MAX_UNAUTHENTICATED_REPORTS;
  }

  /** Stops using a link for messages to its peer, and reports that to the link's watchers. */
  #detach(link: Link, closing: Closing | null): void {
    const open = this.#openLinks.get(link);
    if (open === undefined) return;
    const { peer, endpoint, watchers } = open;
    this.#openLinks.delete(link);
    this.#byPeer.delete(peer);
    endpoint?.detach(closing);
    for (const watcher of new Set([...watchers, ...(endpoint?.watchers ?? [])])) {
      watcher.link(false, endpoint?.url ?? null, peer);
    }
  }
}
