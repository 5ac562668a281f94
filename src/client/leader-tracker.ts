/**
 * Drives the search for the leader with real timers and links, which are connections. Also keeps the links open that
 * requests use.
 */

import { Alarm } from "../base/async/alarm.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { ConclaveError } from "../base/errors.ts";
import { type ActorRef, type MailboxContext, normalizeUrl, type Peer } from "../transport/actor-system/index.ts";
import type { Closing, Routes } from "../transport/link/index.ts";
import { DIRECTORY_ACTOR, type DirectoryResponse, directoryProtocol } from "../transport/protocol/directory.ts";
import type { LeaderView } from "../transport/protocol/leader.ts";
import {
  type MemberAddress,
  NODE_ACTOR,
  type NodeMessage,
  type NodeResponse,
  nodeProtocol,
} from "../transport/protocol/node.ts";
import { timeoutError } from "./errors.ts";
import type { KnownCluster } from "./known-cluster.ts";
import {
  createSearch,
  type LeaderInfo,
  type LinkFailure,
  needsCallEvent,
  nextTickMs,
  nodesOf,
  type Search,
  type SearchEffect,
  type SearchEvent,
  type Source,
  stepSearch,
} from "./leader-search.ts";
import { isRejectedForGood, noLeaderError, warnOfRejection } from "./no-leader.ts";
import { ClientRoutes, isSharedNode } from "./routes.ts";

export type { LeaderInfo, LinkFailure };

export type NodeRef = ActorRef<NodeMessage, NodeResponse>;

/** A leader to which the client has a link. A new term or a new link gets a new object, so identity detects changes. */
export interface ConnectedLeader extends LeaderInfo {
  readonly node: NodeRef;
  readonly clusterId: string;
}

export interface LeaderTrackerOptions {
  readonly environment: ClientEnvironment;
  readonly context: MailboxContext;
  readonly directories: readonly string[];
  readonly nodes: readonly string[];
  /** The URL of the node in this process, if there is one. */
  readonly ownNode: string | null;
  readonly knownCluster: Pick<KnownCluster, "remember" | "isForeign">;
  /** See `ClientOptions`. */
  readonly explainTimeout?: (() => string) | undefined;
  readonly explainBusy?: (() => string | undefined) | undefined;
  /** See `Readings`. */
  openSinceMs(): number;
  /** The callbacks for the effects "connected", "lost", "announce" and "link-failed". See `SearchEffect`. */
  onConnected(leader: ConnectedLeader): void;
  onLost(): void;
  onChange(leader: LeaderInfo | null): void;
  onLinkFailed(failure: LinkFailure): void;
  /** Called in each round while the cluster rejects the client's secret permanently, so that calls need not wait. */
  onRejected(error: ConclaveError): void;
}

interface KeptLink {
  release: () => void;
  peer: Peer | null;
  /** The node's latest explanation of why it knows no leader. */
  reason?: string | undefined;
  /** The number of attempts that currently use this link. */
  holds: number;
  /**
   * The time until which an unused link stays open for the next request. Null after a failure, so that the client does
   * not reconnect a link that nothing needs.
   */
  idleUntilMs: number | null;
}

/** A link that the search does not need is closed when no request has used it for this time. */
const IDLE_LINK_MS = 10_000;
/** About three seconds without a leader. */
const ROUNDS_BEFORE_WARNING = 5;
const ASK_OPTIONS = { timeoutMs: 2_000 };

export class LeaderTracker {
  /** The time at which the leader most recently reported that requests wait for slow links to its followers. */
  replicatingMs = Number.NEGATIVE_INFINITY;
  /** Whether a node or a directory has ever accepted a connection of this client. */
  hadLink = false;
  /** Whether the most recent leader was a node that processes share, as on one host and with PostgreSQL. */
  hasSharedNode = false;
  readonly #options: LeaderTrackerOptions;
  readonly #search: Search;
  readonly #links = new Map<string, KeptLink>();
  readonly #routes: ClientRoutes;
  readonly #alarm: Alarm;
  #leader: ConnectedLeader | null = null;
  /** The leader that was asked for the members, until it has responded. */
  #askedForMembers: ConnectedLeader | null = null;
  #isClosed = false;

  constructor(options: LeaderTrackerOptions) {
    const { directories, nodes, ownNode } = options;
    this.#options = options;
    this.#search = createSearch(
      directories.map(normalizeUrl),
      nodes.map(normalizeUrl),
      ownNode && normalizeUrl(ownNode),
    );
    const isHeld = (url: string): boolean => (this.#links.get(url)?.holds ?? 0) > 0;
    this.#routes = new ClientRoutes(this.#search, isHeld);
    this.#alarm = new Alarm(options.environment.clock, () => this.#step({ type: "tick" }));
  }

  get routes(): Routes {
    return this.#routes;
  }

  /** The connected leader. */
  get leader(): ConnectedLeader | null {
    return this.#leader;
  }

  /** The most recently reported leader, connected or not. */
  get known(): LeaderInfo | null {
    return this.#search.announced;
  }

  /** Returns the connected leader, or null. If an idle client has been delaying its connection, it connects now. */
  connect(): ConnectedLeader | null {
    if (needsCallEvent(this.#search)) this.#step({ type: "call" });
    return this.#leader;
  }

  /** The known nodes. A node's id is null until the node has been reached or reported. */
  get nodes(): { readonly id: string | null; readonly url: string }[] {
    return nodesOf(this.#search).map(([url, { id }]) => ({ id, url }));
  }

  /** The nodes to which a link is open. */
  get linkedNodes(): Peer[] {
    const { sources } = this.#search;
    return [...this.#links].flatMap(([url, { peer }]) => (sources.get(url)?.isDirectory === true ? [] : (peer ?? [])));
  }

  /**
   * The URLs of all nodes, in the order in which to try them: the leader, the linked nodes, and then the rest. Among
   * equals, the most recently reported node comes first, because older nodes might have been replaced.
   */
  get candidates(): string[] {
    const rank = (url: string): number => (url === this.#leader?.url ? 0 : this.#links.get(url)?.peer ? 1 : 2);
    return this.nodes
      .map(({ url }) => url)
      .reverse()
      .sort((a, b) => rank(a) - rank(b));
  }

  /**
   * Returns the known URLs of a node, the newest last. If none is known, fetches the members, so that a retry finds
   * one.
   */
  urlsOf(id: string): string[] {
    const urls = this.nodes.flatMap((node) => (node.id === id ? [node.url] : []));
    if (urls.length === 0 && this.connect() !== null) this.#fetchMembers();
    return urls;
  }

  /** Returns the reference through which messages are sent to the node at a URL. */
  node(url: string): NodeRef {
    if (url === this.#leader?.url) return this.#leader.node;
    return this.#options.context.ref(`${url}/${NODE_ACTOR}`, nodeProtocol);
  }

  /** See `Peer.transferMs`. By default, for the link to the leader. */
  getTransferMs(url = this.#leader?.url ?? ""): number {
    return this.#links.get(url)?.peer?.transferMs ?? Number.NEGATIVE_INFINITY;
  }

  /** The bytes that wait in this process to be sent to the leader. */
  get bufferedBytes(): number {
    return this.#links.get(this.#leader?.url ?? "")?.peer?.bufferedBytes ?? 0;
  }

  handleReplicating(): void {
    this.replicatingMs = this.#options.environment.clock.nowMs();
  }

  /** Sends a message to a node if a link to it is open. For cleanup messages, which are not worth opening a link. */
  tell(url: string, message: NodeMessage): void {
    this.#links.get(url)?.peer?.ref(NODE_ACTOR, nodeProtocol).tell(message);
  }

  /** Keeps the link to a node open until the returned function is called. That function must be called only once. */
  holdLink(url: string): () => void {
    const link = this.#keep(url);
    link.holds++;
    link.idleUntilMs ??= 0;
    return () => {
      if (--link.holds > 0 || this.#isWanted(url)) return;
      if (link.idleUntilMs !== null) link.idleUntilMs = this.#options.environment.clock.nowMs() + IDLE_LINK_MS;
      this.#updateLinks();
    };
  }

  /**
   * Returns the error for a call that has timed out. Without a leader, the error says what happened at each address.
   */
  timeoutError(timeoutMs: number): ConclaveError {
    const explanation = this.#options.explainTimeout?.();
    if (explanation !== undefined) {
      const code = this.#leader === null ? "NO_LEADER" : "TIMEOUT";
      return new ConclaveError(code, `${timeoutError(timeoutMs).message} ${explanation}`);
    }
    if (this.#leader !== null) return timeoutError(timeoutMs);
    const links = [this.#links.get(this.#search.ownNode ?? ""), ...this.#links.values()];
    const reason = links.find((link) => link?.peer && link.reason !== undefined)?.reason;
    return noLeaderError(timeoutMs, { sources: this.#dialedSources }, this.hadLink, reason);
  }

  get #dialedSources(): Map<string, Source> {
    return new Map([...this.#search.sources].filter(([url]) => this.#routes.isWorthDialing(url)));
  }

  /**
   * Returns the error for a call whose most recent attempt was rejected. For `BUSY`, uses the message of `explainBusy`.
   */
  explainRejection(error: ConclaveError): ConclaveError {
    const explanation = error.code === "BUSY" ? this.#options.explainBusy?.() : undefined;
    return explanation === undefined ? error : new ConclaveError("BUSY", explanation, { details: error.details });
  }

  start(): void {
    this.#step({ type: "start" });
  }

  close(): void {
    this.#isClosed = true;
    this.#alarm.cancel();
  }

  /**
   * Starts looking for another leader, because this leader has rejected a request as a follower, or has not responded.
   */
  suspect(leader: ConnectedLeader): void {
    if (this.#leader === leader) this.#step({ type: "suspect" });
  }

  addMembers(members: readonly MemberAddress[]): void {
    this.#step({ type: "members", members: members.map(({ id, url }) => ({ id, url: normalizeUrl(url) })) });
  }

  /** Handles a report of the leader, from a directory or a node. */
  update({ term, leader }: LeaderView, from: Peer | null): void {
    const { knownCluster } = this.#options;
    if (from === null || knownCluster.isForeign(from.hello)) return;
    const isFromDirectory = this.#search.sources.get(from.url ?? "")?.isDirectory === true;
    // Binds the client to a cluster only when its leader reports itself. An open link is not proof enough, because it
    // might still lead to a dead process of another cluster.
    const isFromLeader = !isFromDirectory && from.hello.name === leader?.id;
    if (isFromLeader) knownCluster.remember(from);
    if (isFromLeader) this.hasSharedNode = isSharedNode(leader.url);
    // Keeps a link that already leads to the leader, whichever URL the client has dialed for it.
    const isLinked = isFromLeader && this.#links.get(from.url ?? "")?.peer === from;
    const view = { term, leader: leader && { id: leader.id, url: (isLinked && from.url) || normalizeUrl(leader.url) } };
    this.#step({ type: "report", from: from.url, view });
  }

  linkUp(url: string, peer: Peer): void {
    const link = this.#links.get(url);
    if (link === undefined) return; // The link was released while it was connecting.
    link.peer = peer;
    link.idleUntilMs ??= 0;
    this.hadLink = true;
    this.#step({ type: "link-up", url, name: peer.hello.name, isAlias: peer.hello.url !== url });
  }

  linkLost(url: string): void {
    this.#linkDown({ type: "link-lost", url });
  }

  linkFailed(url: string, closing: Closing): void {
    this.#linkDown({ type: "link-failed", url, closing });
  }

  #linkDown(event: SearchEvent & { readonly url: string }): void {
    const link = this.#links.get(event.url);
    if (link === undefined) return;
    if (event.type === "link-lost") link.peer = null;
    link.idleUntilMs = null;
    this.#step(event);
  }

  #step(event: SearchEvent): void {
    if (this.#isClosed) return;
    const { environment, openSinceMs } = this.#options;
    const readings = {
      nowMs: environment.clock.nowMs(),
      random: environment.random.next(),
      openSinceMs: openSinceMs(),
    };
    const effects = stepSearch(this.#search, event, readings);
    if (event.type !== "link-closed") this.#updateLinks();
    for (const effect of effects) this.#carryOut(effect);
    if (event.type === "link-failed" || event.type === "tick") this.#reportRejection();
  }

  /** A client of a shared node is exempt, because it learns the secret only from the process that runs the node. */
  #reportRejection(): void {
    if (this.#leader !== null || this.#options.explainTimeout !== undefined) return;
    const sources = this.#dialedSources;
    if (isRejectedForGood([...sources.values()], this.hadLink)) this.#options.onRejected(this.timeoutError(0));
    else if (this.#search.rounds >= ROUNDS_BEFORE_WARNING) warnOfRejection(sources, this.hadLink);
  }

  #carryOut(effect: SearchEffect): void {
    const { onConnected, onLost, onChange, onLinkFailed } = this.#options;
    switch (effect.type) {
      case "subscribe":
        this.#subscribe(effect.url, effect.isDirectory);
        break;
      case "redial":
        this.#redial(effect.url);
        break;
      case "fetch-members":
        this.#fetchMembers();
        break;
      case "connected": {
        const { url } = effect.leader;
        const clusterId = this.#links.get(url)?.peer?.hello.clusterId ?? "";
        this.#leader = { ...effect.leader, node: this.node(url), clusterId };
        onConnected(this.#leader);
        break;
      }
      case "lost":
        this.#leader = null;
        onLost();
        break;
      case "announce":
        onChange(effect.leader);
        break;
      case "link-failed":
        onLinkFailed(effect.failure);
        break;
    }
  }

  /**
   * Keeps the links that the search wants, that requests hold, or that were used recently. Releases all other links.
   */
  #updateLinks(): void {
    if (this.#isClosed) return;
    const { sources } = this.#search;
    const nowMs = this.#options.environment.clock.nowMs();
    for (const url of [...sources.keys()]) if (this.#isWanted(url)) this.#keep(url);
    for (const [url, { holds, idleUntilMs, release }] of this.#links) {
      if (holds > 0 || this.#isWanted(url)) continue;
      if (idleUntilMs !== null && idleUntilMs > nowMs) {
        this.#alarm.setFor(idleUntilMs);
        continue;
      }
      this.#links.delete(url);
      release();
      this.#step({ type: "link-closed", url });
    }
    this.#alarm.setFor(nextTickMs(this.#search));
  }

  #isWanted(url: string): boolean {
    const source = this.#search.sources.get(url);
    return source?.isWanted === true && (source.linkedTo !== null || this.#routes.isWorthDialing(url));
  }

  #redial(url: string): void {
    const link = this.#links.get(url);
    if (link === undefined) return;
    link.release();
    link.peer = null;
    this.#step({ type: "link-closed", url });
    link.release = this.#options.context.keepLink(url);
  }

  #keep(url: string): KeptLink {
    const kept = this.#links.get(url);
    if (kept !== undefined) return kept;
    const link = { release: this.#options.context.keepLink(url), peer: null, holds: 0, idleUntilMs: 0 };
    this.#links.set(url, link);
    return link;
  }

  /** Asks a source to report the leader. Ignores errors, because the next round asks again. */
  #subscribe(url: string, isDirectory: boolean): void {
    const link = this.#links.get(url);
    if (link?.peer == null) return;
    const { peer } = link;
    const { context } = this.#options;
    const directory = isDirectory ? context.ref(`${url}/${DIRECTORY_ACTOR}`, directoryProtocol) : null;
    const receive = (response: NodeResponse | DirectoryResponse): void => {
      if (response.type !== "leader") return;
      if (response.view.leader === null && url === this.#search.ownNode) this.#fetchOwnMembers(url);
      link.reason = "reason" in response ? response.reason : undefined;
      this.update(response.view, peer);
    };
    (directory ?? this.node(url)).ask({ type: "subscribe" }, ASK_OPTIONS).then(receive, () => {});
    directory?.ask({ type: "list" }, ASK_OPTIONS).then(
      (response) =>
        response.type === "members" && this.addMembers(response.members.map(({ name, url }) => ({ id: name, url }))),
      () => {},
    );
  }

  /**
   * Asks the node in this process for the members. After that node has left the cluster, it learns of no leader, but it
   * might know newer members than this client does.
   */
  #fetchOwnMembers(url: string): void {
    if (this.#options.directories.length > 0 || this.#search.rounds <= 1) return;
    const asked = this.node(url).ask({ type: "members" }, ASK_OPTIONS);
    asked.then(
      (response) => response.type === "members" && this.addMembers(response.members),
      () => {},
    );
  }

  #fetchMembers(): void {
    const leader = this.#leader;
    if (leader === null || this.#askedForMembers === leader) return;
    this.#askedForMembers = leader;
    leader.node
      .ask({ type: "members" }, ASK_OPTIONS)
      .then((response) => response.type === "members" && this.addMembers(response.members))
      .catch(() => {}) // The next call that needs the members fetches them again.
      .finally(() => {
        if (this.#askedForMembers === leader) this.#askedForMembers = null;
      });
  }
}
