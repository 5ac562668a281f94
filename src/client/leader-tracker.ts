/** Drives the search for the leader with real links and timers, and keeps the links that requests use. */

import { ConclaveError } from "../platform/errors.ts";
import { Alarm } from "../platform/runtime/alarm.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { Closing } from "../transport/link/index.ts";
import { type ActorContext, type ActorRef, normalUrl, type Peer } from "../transport/mailbox/index.ts";
import { DIRECTORY_ACTOR, type DirectoryAnswer, directoryProtocol } from "../transport/protocol/directory.ts";
import type { LeaderView } from "../transport/protocol/leader.ts";
import {
  type Member,
  NODE_ACTOR,
  type NodeAnswer,
  type NodeMessage,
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
  stepSearch,
} from "./leader-search.ts";
import { noLeaderError } from "./no-leader.ts";

export type { LeaderInfo, LinkFailure };

export type NodeRef = ActorRef<NodeMessage, NodeAnswer>;

/** A leader with a link to it. Each term and each link has another object. */
export interface ConnectedLeader extends LeaderInfo {
  readonly node: NodeRef;
  readonly clusterId: string;
}

export interface LeaderTrackerOptions {
  readonly environment: ClientEnvironment;
  readonly context: ActorContext;
  readonly directories: readonly string[];
  readonly nodes: readonly string[];
  /** The URL of the node in this process, if there is one. */
  readonly ownNode: string | null;
  readonly knownCluster: Pick<KnownCluster, "remember" | "isForeign">;
  /** See `ConnectOptions`. */
  readonly explainTimeout?: (() => string) | undefined;
  readonly explainBusy?: (() => string | undefined) | undefined;
  /** See `Readings`. */
  openSinceMs(): number;
  /** See `SearchEffect` for these four. */
  onConnected(leader: ConnectedLeader): void;
  onLost(): void;
  onChange(leader: LeaderInfo | null): void;
  onLinkFailed(failure: LinkFailure): void;
}

interface KeptLink {
  readonly release: () => void;
  peer: Peer | null;
  /** The last explanation of the node why it has no leader. */
  reason?: string | undefined;
  /** The number of attempts that use it. */
  holds: number;
  /** It is kept until then for the next request; null after a failure, so that it is not opened again for nothing. */
  idleUntilMs: number | null;
}

/** A link that only requests have used is closed after this time without one. */
const IDLE_LINK_MS = 10_000;
const ASK_OPTIONS = { timeoutMs: 2_000 };

export class LeaderTracker {
  readonly #options: LeaderTrackerOptions;
  readonly #search: Search;
  readonly #links = new Map<string, KeptLink>();
  readonly #alarm: Alarm;
  #leader: ConnectedLeader | null = null;
  /** The leader that was asked for the members, until it has answered. */
  #askedForMembers: ConnectedLeader | null = null;
  #hadLink = false;
  #isClosed = false;

  constructor(options: LeaderTrackerOptions) {
    const { directories, nodes, ownNode } = options;
    this.#options = options;
    this.#search = createSearch(directories.map(normalUrl), nodes.map(normalUrl), ownNode && normalUrl(ownNode));
    this.#alarm = new Alarm(options.environment.clock, () => this.#step({ type: "tick" }));
  }

  /** The connected leader. */
  get leader(): ConnectedLeader | null {
    return this.#leader;
  }

  /** The leader that was reported last, connected or not. */
  get known(): LeaderInfo | null {
    return this.#search.announced;
  }

  /** The connected leader, for a call that needs it now: an idle client stops delaying its connection. */
  connect(): ConnectedLeader | null {
    if (needsCallEvent(this.#search)) this.#step({ type: "call" });
    return this.#leader;
  }

  /** The known nodes. The id of one that was never reached or reported is null. */
  get nodes(): { readonly id: string | null; readonly url: string }[] {
    return nodesOf(this.#search).map(([url, { id }]) => ({ id, url }));
  }

  /** The nodes to which a link is open. */
  get linkedNodes(): Peer[] {
    const { sources } = this.#search;
    return [...this.#links].flatMap(([url, { peer }]) => (sources.get(url)?.isDirectory === true ? [] : (peer ?? [])));
  }

  /**
   * The URLs of all nodes: first the leader, then those that are linked, then those that were reported last. Old ones
   * may have been replaced.
   */
  get candidates(): string[] {
    const rank = (url: string): number => (url === this.#leader?.url ? 0 : this.#links.get(url)?.peer ? 1 : 2);
    return this.nodes
      .map(({ url }) => url)
      .reverse()
      .sort((a, b) => rank(a) - rank(b));
  }

  /** The URLs of a node, the newest last. If there is none, the members are fetched for the next call. */
  urlsOf(id: string): string[] {
    const urls = this.nodes.flatMap((node) => (node.id === id ? [node.url] : []));
    if (urls.length === 0 && this.connect() !== null) this.#fetchMembers();
    return urls;
  }

  /** The actor of the node at a URL. */
  node(url: string): NodeRef {
    if (url === this.#leader?.url) return this.#leader.node;
    return this.#options.context.ref(`${url}/${NODE_ACTOR}`, nodeProtocol);
  }

  /** Sends a message that ends something at a node, if there is a link to it. */
  tell(url: string, message: NodeMessage): void {
    this.#links.get(url)?.peer?.ref(NODE_ACTOR, nodeProtocol).tell(message);
  }

  /** Keeps a link to a node until the returned function is called, once. */
  holdLink(url: string): () => void {
    const link = this.#keep(url);
    link.holds++;
    link.idleUntilMs ??= 0;
    return () => {
      if (--link.holds > 0 || this.#search.sources.get(url)?.isWanted === true) return;
      if (link.idleUntilMs !== null) link.idleUntilMs = this.#options.environment.clock.nowMs() + IDLE_LINK_MS;
      this.#updateLinks();
    };
  }

  /** The error of a call that has timed out. If there is no leader, it says why no address has led to one. */
  timeoutError(timeoutMs: number): ConclaveError {
    const explanation = this.#options.explainTimeout?.();
    if (explanation !== undefined) {
      const code = this.#leader === null ? "NO_LEADER" : "TIMEOUT";
      return new ConclaveError(code, `${timeoutError(timeoutMs).message} ${explanation}`);
    }
    if (this.#leader !== null) return timeoutError(timeoutMs);
    const canChange = this.#options.environment.security?.authenticator.canChange === true;
    const links = [this.#links.get(this.#search.ownNode ?? ""), ...this.#links.values()];
    const reason = links.find((link) => link?.peer && link.reason !== undefined)?.reason;
    return noLeaderError(timeoutMs, this.#search, { wasAccepted: this.#hadLink, canChange }, reason);
  }

  /** The error of a call that has timed out after this rejection. */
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

  /** The leader rejected a request because it does not lead, or did not answer: looks for another one. */
  suspect(leader: ConnectedLeader): void {
    if (this.#leader === leader) this.#step({ type: "suspect" });
  }

  addMembers(members: readonly Member[]): void {
    this.#step({ type: "members", members: members.map(({ id, url }) => ({ id, url: normalUrl(url) })) });
  }

  /** Handles a report of the leader, from a directory or a node. */
  update({ term, leader }: LeaderView, from: Peer | null): void {
    const { knownCluster } = this.#options;
    if (from === null || knownCluster.isForeign(from.hello)) return;
    const isFromDirectory = this.#search.sources.get(from.url ?? "")?.isDirectory === true;
    // Not when it is connected: a link that looks open may lead to an earlier process, of another cluster.
    if (!isFromDirectory && from.hello.name === leader?.id) knownCluster.remember(from);
    const view = { term, leader: leader && { id: leader.id, url: normalUrl(leader.url) } };
    this.#step({ type: "report", from: from.url, view });
  }

  linkUp(url: string, peer: Peer): void {
    const link = this.#links.get(url);
    if (link === undefined) return; // It was released since.
    link.peer = peer;
    link.idleUntilMs ??= 0;
    this.#hadLink = true;
    this.#step({ type: "link-up", url, name: peer.hello.name });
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
  }

  #carryOut(effect: SearchEffect): void {
    const { onConnected, onLost, onChange, onLinkFailed } = this.#options;
    switch (effect.type) {
      case "subscribe":
        this.#subscribe(effect.url, effect.isDirectory);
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

  /** Keeps the links that are wanted, held, or were used a short time ago, and releases the others. */
  #updateLinks(): void {
    if (this.#isClosed) return;
    const { sources } = this.#search;
    const nowMs = this.#options.environment.clock.nowMs();
    for (const [url, { isWanted }] of [...sources]) if (isWanted) this.#keep(url);
    for (const [url, { holds, idleUntilMs, release }] of this.#links) {
      if (holds > 0 || sources.get(url)?.isWanted === true) continue;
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

  #keep(url: string): KeptLink {
    const kept = this.#links.get(url);
    if (kept !== undefined) return kept;
    const link = { release: this.#options.context.keepLink(url), peer: null, holds: 0, idleUntilMs: 0 };
    this.#links.set(url, link);
    return link;
  }

  /** Errors are ignored: the next round asks again. */
  #subscribe(url: string, isDirectory: boolean): void {
    const link = this.#links.get(url);
    if (link?.peer == null) return;
    const { peer } = link;
    const { context } = this.#options;
    const directory = isDirectory ? context.ref(`${url}/${DIRECTORY_ACTOR}`, directoryProtocol) : null;
    const receive = (answer: NodeAnswer | DirectoryAnswer): void => {
      if (answer.type !== "leader") return;
      if (answer.view.leader === null && url === this.#search.ownNode) this.#fetchOwnMembers(url);
      link.reason = "reason" in answer ? answer.reason : undefined;
      this.update(answer.view, peer);
    };
    (directory ?? this.node(url)).ask({ type: "subscribe" }, ASK_OPTIONS).then(receive, () => {});
    directory?.ask({ type: "list" }, ASK_OPTIONS).then(
      (answer) =>
        answer.type === "members" && this.addMembers(answer.members.map(({ name, url }) => ({ id: name, url }))),
      () => {},
    );
  }

  /** A replica that has left hears of no leader. But it may know members that are newer than this client's list. */
  #fetchOwnMembers(url: string): void {
    if (this.#options.directories.length > 0 || this.#search.rounds <= 1) return;
    const asked = this.node(url).ask({ type: "members" }, ASK_OPTIONS);
    asked.then(
      (answer) => answer.type === "members" && this.addMembers(answer.members),
      () => {},
    );
  }

  #fetchMembers(): void {
    const leader = this.#leader;
    if (leader === null || this.#askedForMembers === leader) return;
    this.#askedForMembers = leader;
    leader.node
      .ask({ type: "members" }, ASK_OPTIONS)
      .then((answer) => answer.type === "members" && this.addMembers(answer.members))
      .catch(() => {}) // The next call that needs the members fetches them again.
      .finally(() => {
        if (this.#askedForMembers === leader) this.#askedForMembers = null;
      });
  }
}
