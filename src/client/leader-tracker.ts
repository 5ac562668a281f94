/**
 * Finds the leader and keeps a link to it. Directories report every change of leader. If there is no directory, or none that
 * knows a leader, the nodes themselves are asked; they report changes as well.
 */

import type { ConclaveError } from "../platform/errors.ts";
import type { ClientEnvironment, Timer } from "../platform/runtime/environment.ts";
import type { Closing } from "../transport/link/index.ts";
import { type ActorContext, type ActorRef, normalUrl, type Peer } from "../transport/mailbox/index.ts";
import { DIRECTORY_ACTOR, directoryProtocol } from "../transport/protocol/directory.ts";
import { type LeaderView, NO_LEADER } from "../transport/protocol/leader.ts";
import type { NodeMessage } from "../transport/protocol/node.ts";
import { NODE_ACTOR, type NodeAnswer, nodeProtocol } from "../transport/protocol/node.ts";
import { timeoutError } from "./errors.ts";
import type { KnownCluster } from "./known-cluster.ts";
import { noLeaderError } from "./no-leader.ts";

export type NodeRef = ActorRef<NodeMessage, NodeAnswer>;

/** The leader of the cluster. */
export interface LeaderInfo {
  /** The Raft term that it leads. */
  readonly term: number;
  readonly id: string;
  readonly url: string;
}

/** A failed attempt to connect to a directory or a node. */
export interface LinkFailure {
  readonly url: string;
  readonly reason: string;
}

/** A leader with a link to it. */
export interface ConnectedLeader extends LeaderInfo {
  readonly node: NodeRef;
  /** Aborted when the leader is lost. The old leader may never answer, although its link can stay open. */
  readonly lost: AbortSignal;
}

export interface LeaderTrackerOptions {
  readonly environment: ClientEnvironment;
  readonly context: ActorContext;
  readonly directories: readonly string[];
  readonly nodes: readonly string[];
  /** The URL of the node in this process, if there is one. */
  readonly ownNode: string | null;
  readonly knownCluster: Pick<KnownCluster, "remember" | "isForeign">;
  /** The time at which the oldest open call has started; infinite if there is none. */
  readonly openSinceMs: () => number;
  /** A leader is connected: a new one, or the same one over a new link. */
  onConnected(leader: ConnectedLeader): void;
  /** The leader is gone. Requests to it may be lost. */
  onLost(): void;
  /** The leader has changed; null if none is known. */
  onChange(leader: LeaderInfo | null): void;
  /** An attempt to connect has failed. Called once for each URL and reason, until the URL can be reached again. */
  onLinkFailed(failure: LinkFailure): void;
}

/** Directories have this time to report a leader before the nodes are asked as well. It doubles with every search. */
const SEARCH_DELAY_MS = 100;
const SEARCH_DELAY_MS_MAX = 1_000;
/** After this many searches, a leader that was suspected may be tried again. */
const SEARCHES_WITHOUT_SUSPECT = 1;
const ASK_TIMEOUT_MS = 2_000;
/**
 * Idle clients connect to a new leader after a random delay between these, to avoid a thundering herd: thousands of new links
 * at once would keep the leader from its work.
 */
const IDLE_CONNECT_MS_MIN = 2_000;
const IDLE_CONNECT_MS_MAX = 10_000;
/**
 * If a call is open for this long, the leader may have been cut off together with those that would report the next one, so all
 * nodes are asked. Not shorter than `proposalWaitMsMax`, because calls of a busy leader may take that long.
 */
const HANG_MS = 2_000;
/** The most nodes that are remembered. */
const NODES_MAX = 128;

export class LeaderTracker {
  readonly #options: LeaderTrackerOptions;
  readonly #directories: readonly string[];
  /** The nodes that the options name. They are never forgotten. */
  readonly #seeds: ReadonlySet<string>;
  readonly #ownNode: string | null;
  /** The ids of known nodes by URL, the most recently reported last; null while the id is unknown. */
  readonly #nodes = new Map<string, string | null>();
  readonly #linked = new Map<string, Peer>();
  /** The URLs of nodes that have not yet answered a request for which their link is held; one entry per request. */
  readonly #awaitedNodes: string[] = [];
  /** Why the last attempt to connect has failed, by URL. */
  readonly #failures = new Map<string, Closing>();
  /** Functions that release kept links, by URL. */
  readonly #keptLinks = new Map<string, () => void>();
  #view: LeaderView = NO_LEADER;
  /** Only a directory has reported the view, and no node has confirmed it. */
  #isUnconfirmed = false;
  /** Directories have reported a wrong leader for this term. Their reports of it, or of newer terms, need confirmation. */
  #distrustedTerm = Number.POSITIVE_INFINITY;
  #leader: ConnectedLeader | null = null;
  #lost = new AbortController();
  /** The last value passed to `onChange`. */
  #announced: LeaderInfo | null = null;
  #searchTimer: Timer | null = null;
  /** Runs while an idle client delays its connection to a new leader. */
  #idleTimer: Timer | null = null;
  /** Runs while calls are open. */
  #hangTimer: Timer | null = null;
  /** A call is open for longer than `HANG_MS`. */
  #isHanging = false;
  #hadLeader = false;
  #hadLink = false;
  /** The number of searches since there was a leader. */
  #searches = 0;
  /** The leader of this view failed to act as one. Other nodes are asked before it is tried again. */
  #suspectView: LeaderView | null = null;
  #isClosed = false;
  /** The leader that was asked for the members, until it has answered. */
  #askedForMembers: ConnectedLeader | null = null;

  constructor(options: LeaderTrackerOptions) {
    this.#options = options;
    this.#directories = options.directories.map(normalUrl);
    this.#seeds = new Set(options.nodes.map(normalUrl));
    this.#ownNode = options.ownNode === null ? null : normalUrl(options.ownNode);
    for (const url of this.#seeds) this.#nodes.set(url, null);
  }

  /** The connected leader. */
  get leader(): ConnectedLeader | null {
    return this.#leader;
  }

  /** The connected leader, for a call that needs it now: an idle client stops delaying its connection. */
  connect(): ConnectedLeader | null {
    if (this.#idleTimer !== null) this.#connectNow();
    if (this.#hangTimer === null) this.#checkHanging();
    return this.#leader;
  }

  /** The leader that was reported last, connected or not. */
  get known(): LeaderInfo | null {
    return this.#announced;
  }

  /** The ids of known nodes, by URL. */
  get nodes(): ReadonlyMap<string, string | null> {
    return this.#nodes;
  }

  /**
   * URLs and ids of nodes that can answer a stale read or the like: first `preferred`, a URL, then the leader, and then the others,
   * with those first that are linked or were reported last. Old ones may have been replaced.
   *
   * @param wanted the id of the only node of interest. If it is unknown, the result is empty, and the members are fetched from
   * the leader for the next call.
   */
  candidates(wanted: string | null, preferred: string | null = null): (readonly [string, string | null])[] {
    const all = [...this.#nodes];
    if (wanted !== null) {
      const found = all.filter(([, id]) => id === wanted);
      if (found.length === 0) this.#fetchMembers();
      return found;
    }
    const ranked = [preferred, this.#leader?.url, ...this.#linked.keys()];
    const rank = (url: string): number => (ranked.includes(url) ? ranked.indexOf(url) : ranked.length);
    return all.reverse().sort(([a], [b]) => rank(a) - rank(b));
  }

  addMembers(members: readonly { readonly id: string; readonly url: string }[]): void {
    for (const { id, url } of members) this.#addNode(normalUrl(url), id);
    this.#releaseUnneededLinks();
  }

  #fetchMembers(): void {
    const leader = this.#leader;
    if (leader === null || this.#askedForMembers === leader) return;
    this.#askedForMembers = leader;
    leader.node
      .ask({ type: "members" }, { timeoutMs: ASK_TIMEOUT_MS, signal: leader.lost })
      .then(
        (answer) => answer.type === "members" && this.addMembers(answer.members),
        () => {}, // The next call that needs the members fetches them again.
      )
      .finally(() => {
        if (this.#askedForMembers === leader) this.#askedForMembers = null;
      });
  }

  start(): void {
    for (const url of this.#directories) this.#options.context.keepLink(url);
    if (this.#ownNode !== null) this.#keepLink(this.#ownNode);
    this.#resumeSearch();
  }

  close(): void {
    this.#isClosed = true;
    this.#searchTimer?.cancel();
    this.#idleTimer?.cancel();
    this.#hangTimer?.cancel();
  }

  linkUp(url: string, peer: Peer): void {
    const isDirectory = this.#directories.includes(url);
    // The link may have been released since. A message would open it again, and nothing would release it then.
    if (!isDirectory && !this.#keptLinks.has(url)) return;
    this.#linked.set(url, peer);
    this.#hadLink = true;
    this.#failures.delete(url);
    if (isDirectory) this.#subscribeToDirectory(url);
    else this.#subscribeToNode(url, peer);
  }

  linkLost(url: string | null): void {
    if (url === null) return;
    this.#linked.delete(url);
    if (this.#leader?.url !== url) {
      this.#releaseUnneededLinks();
      if (this.#directories.length === 0) this.#fetchMembers(); // That node may have been replaced.
      return;
    }
    this.#loseLeader();
    this.#announce(null);
    this.#resumeSearch();
  }

  linkFailed(url: string, closing: Closing): void {
    const { reason } = closing;
    const isNeeded = this.#directories.includes(url) || this.#keptLinks.has(url);
    if (this.#isClosed || !isNeeded || this.#failures.get(url)?.reason === reason) return;
    this.#failures.set(url, closing);
    this.#options.onLinkFailed({ url, reason });
  }

  /** The error of a call that has timed out. If there is no leader, it says why no address has led to one. */
  timeoutError(timeoutMs: number): ConclaveError {
    if (this.#leader !== null) return timeoutError(timeoutMs);
    const urls = [...new Set([...this.#directories, ...this.#nodes.keys()])];
    const attempts = urls.map((url) => ({ url, isLinked: this.#linked.has(url), failure: this.#failures.get(url) }));
    const canChange = this.#options.environment.security?.authenticator.canChange === true;
    return noLeaderError(timeoutMs, attempts, { wasAccepted: this.#hadLink, canChange });
  }

  /** Handles a report of the leader, from a directory or a node. */
  update(view: LeaderView, from: Peer | null): void {
    const isFromDirectory = this.#directories.some((url) => this.#linked.get(url) === from);
    if (this.#isClosed || (from !== null && this.#options.knownCluster.isForeign(from.hello))) return;
    const { term, leader } = view;
    if (leader === null) {
      // The election of a new term may fail, and the old leader go on: so it is only suspected.
      if (this.#announced !== null && term > this.#announced.term) this.#suspectLeader();
      return;
    }
    // Not when it is connected: a link that looks open may lead to an earlier process, of another cluster.
    if (!isFromDirectory && from?.hello.name === leader.id) this.#options.knownCluster.remember(from);
    if (!this.#isNewer(term, leader.id, isFromDirectory)) return;
    const known = { id: leader.id, url: normalUrl(leader.url) };
    this.#view = { term, leader: known };
    this.#isUnconfirmed = isFromDirectory;
    this.#addNode(known.url, known.id);
    if (this.#leader !== null && this.#leader.url !== known.url) {
      this.#loseLeader();
      if (!this.#canWait) this.#resumeSearch();
    }
    this.#announce({ term, ...known });
    if (this.#canWait && !this.#linked.has(known.url)) this.#connectLater();
    else this.#connectToLeader();
  }

  /**
   * Reports of older terms are outdated. The exceptions: a directory stores whatever it was sent, and the report may have been about
   * another cluster. If the known leader could not be connected before the next search, or does not lead, reports of
   * nodes take precedence.
   */
  #isNewer(term: number, leader: string, isFromDirectory: boolean): boolean {
    const before = this.#view;
    if (isFromDirectory && term >= this.#distrustedTerm) return false;
    if (!isFromDirectory && term >= this.#distrustedTerm) this.#distrustedTerm = Number.POSITIVE_INFINITY;
    if (term > before.term) return true;
    if (term === before.term) {
      if (!isFromDirectory) this.#isUnconfirmed = false;
      return leader !== before.leader?.id;
    }
    const isDoubtful = this.#isUnconfirmed || this.#suspectView === before;
    if (isFromDirectory || !isDoubtful || this.#leader !== null || this.#searches === 0) return false;
    this.#distrustedTerm = before.term;
    return true;
  }

  /** The leader rejected a request because it does not lead, or did not answer: looks for another one. */
  suspect(leader: ConnectedLeader): void {
    if (this.#leader === leader) this.#suspectLeader();
  }

  #suspectLeader(): void {
    this.#suspectView = this.#view;
    if (this.#leader !== null) this.#loseLeader();
    this.#announce(null);
    this.#scheduleSearch();
  }

  /** Asks a directory for the leader, all further changes, and the known nodes. */
  #subscribeToDirectory(url: string): void {
    const directory = this.#options.context.ref(`${url}/${DIRECTORY_ACTOR}`, directoryProtocol);
    const options = { timeoutMs: ASK_TIMEOUT_MS };
    directory.ask({ type: "subscribe" }, options).then(
      (answer) => answer.type === "leader" && this.update(answer.view, this.#linked.get(url) ?? null),
      () => {}, // The search goes on with other directories and the nodes.
    );
    directory.ask({ type: "list" }, options).then(
      (answer) => {
        if (answer.type !== "members") return;
        for (const { name, url: member } of answer.members) this.#addNode(normalUrl(member), name);
      },
      () => {},
    );
  }

  /** Asks a node for the leader and all further changes. */
  #subscribeToNode(url: string, peer: Peer): void {
    this.#addNode(url, peer.hello.name);
    this.#useOtherUrl(url, peer);
    this.node(url)
      .ask({ type: "subscribe" }, { timeoutMs: ASK_TIMEOUT_MS })
      .then(
        (answer) => answer.type === "leader" && this.update(answer.view, peer),
        () => {},
      );
    this.#releaseUnneededLinks();
    this.#connectToLeader();
  }

  /** The leader may be linked by another URL than its own, which this host can't reach: for example through a port that is forwarded. */
  #useOtherUrl(url: string, { hello }: Peer): void {
    const { term, leader } = this.#view;
    const isLeader = this.#leader === null && leader?.id === hello.name && this.#view !== this.#suspectView;
    if (isLeader && !this.#isLinkedTo(leader)) this.#view = { term, leader: { id: leader.id, url } };
  }

  /** Behind a load balancer, a URL can lead to one node after the other. */
  #isLinkedTo({ id, url }: Pick<ConnectedLeader, "id" | "url">): boolean {
    const peer = this.#linked.get(url);
    return peer?.hello.name === id && !this.#options.knownCluster.isForeign(peer.hello);
  }

  /** Remembers a node. If there are too many, forgets the one whose last report is the oldest. */
  #addNode(url: string, id: string): void {
    this.#nodes.delete(url);
    this.#nodes.set(url, id);
    if (this.#nodes.size <= NODES_MAX) return;
    for (const old of this.#nodes.keys()) {
      if (this.#seeds.has(old) || old === this.#view.leader?.url) continue;
      this.#nodes.delete(old);
      this.#releaseLink(old);
      return;
    }
  }

  /** The actor of the node at a URL. */
  node(url: string): NodeRef {
    return this.#options.context.ref(`${url}/${NODE_ACTOR}`, nodeProtocol);
  }

  get #canWait(): boolean {
    return this.#hadLeader && this.#options.openSinceMs() === Number.POSITIVE_INFINITY;
  }

  #connectLater(): void {
    this.#searchTimer?.cancel();
    this.#searchTimer = null;
    if (this.#idleTimer !== null) return;
    const { clock, random } = this.#options.environment;
    const delayMs = IDLE_CONNECT_MS_MIN + random.next() * (IDLE_CONNECT_MS_MAX - IDLE_CONNECT_MS_MIN);
    this.#idleTimer = clock.setTimer(delayMs, () => this.#connectNow());
  }

  #connectNow(): void {
    this.#idleTimer?.cancel();
    this.#idleTimer = null;
    this.#connectToLeader();
  }

  #checkHanging(): void {
    const { environment, openSinceMs } = this.#options;
    const { clock } = environment;
    const sinceMs = openSinceMs();
    const waitedMs = clock.nowMs() - sinceMs;
    const isHanging = waitedMs >= HANG_MS;
    if (isHanging !== this.#isHanging) {
      this.#isHanging = isHanging;
      this.#releaseUnneededLinks();
    }
    const isIdle = sinceMs === Number.POSITIVE_INFINITY;
    const delayMs = isHanging ? HANG_MS : HANG_MS - waitedMs;
    this.#hangTimer = isIdle || this.#isClosed ? null : clock.setTimer(delayMs, () => this.#checkHanging());
  }

  /** Opens a link to the reported leader. Once the link is up, calls can be sent. */
  #connectToLeader(): void {
    const { term, leader } = this.#view;
    if (leader === null || this.#isClosed || this.#view === this.#suspectView) return;
    this.#keepLink(leader.url);
    if (!this.#isLinkedTo(leader)) {
      this.#scheduleSearch();
      return;
    }
    if (this.#leader?.url === leader.url && this.#leader.term === term) return;
    this.#leader = { term, ...leader, node: this.node(leader.url), lost: this.#lost.signal };
    this.#hadLeader = true;
    this.#searchTimer?.cancel();
    this.#searchTimer = null;
    this.#searches = 0;
    this.#releaseUnneededLinks();
    if (this.#directories.length === 0) this.#fetchMembers();
    this.#announce({ term, ...leader });
    this.#options.onConnected(this.#leader);
  }

  /**
   * Prevents that the link to a node is released until the returned function is called, so that its answer still arrives after
   * another node was found to be the leader.
   */
  holdLink(url: string): () => void {
    this.#awaitedNodes.push(url);
    return () => {
      this.#awaitedNodes.splice(this.#awaitedNodes.indexOf(url), 1);
      this.#releaseUnneededLinks();
    };
  }

  /** While a leader is connected, keeps links only to it and to an observer, and releases others once they have answered. */
  #releaseUnneededLinks(): void {
    if (this.#leader === null) return;
    const needed = [this.#leader.url, ...this.#observersBeside(this.#leader.url)];
    for (const url of [...this.#keptLinks.keys()]) {
      if (!needed.includes(url) && !this.#awaitedNodes.includes(url)) this.#releaseLink(url);
    }
    for (const url of needed) this.#keepLink(url);
  }

  /**
   * The nodes that report the next leader if this one hangs: the node in this process, or any other node. None if directories
   * do so. While no other node is linked, or the leader seems to hang, all are tried.
   */
  #observersBeside(leader: string): string[] {
    const others = [...this.#nodes.keys()].filter((url) => url !== leader);
    if (this.#isHanging) return others;
    if (this.#ownNode !== null) return [this.#ownNode];
    if (this.#directories.length > 0) return [];
    const linked = others.find((url) => this.#linked.has(url));
    return linked === undefined ? others : [linked];
  }

  /** Calls `onChange` if the leader is another one than the last time. */
  #announce(leader: LeaderInfo | null): void {
    if (leader?.term === this.#announced?.term && leader?.id === this.#announced?.id) return;
    this.#announced = leader;
    this.#options.onChange(leader);
  }

  #loseLeader(): void {
    this.#leader = null;
    this.#lost.abort();
    this.#lost = new AbortController();
    this.#options.onLost();
  }

  #resumeSearch(): void {
    if (this.#directories.length === 0) this.#search();
    else this.#scheduleSearch();
  }

  #scheduleSearch(): void {
    if (this.#isClosed || this.#searchTimer !== null) return;
    const { clock, random } = this.#options.environment;
    const delayMs = Math.min(SEARCH_DELAY_MS * 2 ** this.#searches, SEARCH_DELAY_MS_MAX);
    this.#searchTimer = clock.setTimer(delayMs * (0.5 + random.next()), () => {
      this.#searchTimer = null;
      if (this.#leader === null) this.#search();
    });
  }

  /** Asks every directory and every known node for the leader, again and again until one is connected. */
  #search(): void {
    if (this.#isClosed) return;
    this.#searches = Math.min(this.#searches + 1, 30);
    if (this.#searches > SEARCHES_WITHOUT_SUSPECT) this.#suspectView = null;
    for (const url of this.#directories) if (this.#linked.has(url)) this.#subscribeToDirectory(url);
    for (const url of [...this.#nodes.keys()]) {
      this.#keepLink(url);
      const peer = this.#linked.get(url);
      if (peer !== undefined) this.#subscribeToNode(url, peer);
    }
    this.#scheduleSearch();
  }

  #keepLink(url: string): void {
    if (!this.#keptLinks.has(url)) this.#keptLinks.set(url, this.#options.context.keepLink(url));
  }

  #releaseLink(url: string): void {
    const release = this.#keptLinks.get(url);
    this.#keptLinks.delete(url);
    this.#failures.delete(url);
    this.#linked.delete(url); // The end of a released link is not reported.
    release?.();
  }
}
