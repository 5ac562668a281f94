/**
 * The address book of a node. The log has a URL for each member, and the node keeps a link to each of these URLs.
 *
 * The URLs in the log may all be out of date, for example after a move to another subnet. Only a leader can correct
 * them, and no leader can be elected without links. So the node also tries candidate URLs from its options, from other
 * nodes, from discovery and from the directories.
 */

import { hasCode } from "../../base/errors.ts";
import { findMember, getConfiguration, type Member } from "../../raft/index.ts";
import { normalizeUrl, type Peer } from "../../transport/actor-system/index.ts";
import { leaderUrlIn } from "../../transport/protocol/leader.ts";
import { MAX_PEERS, NODE_ACTOR, type NodeMessage, nodeProtocol } from "../../transport/protocol/node.ts";
import type { Announcer } from "../announcer.ts";
import { getLeaderView, type NodeContext } from "../context.ts";

interface NodeAddress {
  readonly id: string;
  readonly url: string;
  readonly hasLeader?: boolean;
}

export class Addresses {
  readonly #context: NodeContext;
  readonly #announcer: Pick<Announcer, "getKnownUrls">;
  /** The links that are kept to members, by URL, with the functions that release them. */
  readonly #links = new Map<string, () => void>();
  #discovered: readonly NodeAddress[] = [];
  readonly #introduced = new WeakMap<Peer, readonly NodeAddress[]>();
  /** The URL of the leader, if the most recent `askLeader` was rejected with `NOT_LEADER` and that URL. */
  #redirect: string | null = null;
  #attempts = 0;

  constructor(context: NodeContext, announcer: Pick<Announcer, "getKnownUrls">) {
    this.#context = context;
    this.#announcer = announcer;
  }

  /** Replaces the candidate URLs that came from one source: from discovery, or from one other node. */
  set(source: "discovery" | Peer, nodes: readonly NodeAddress[]): void {
    if (source === "discovery") this.#discovered = nodes;
    else this.#introduced.set(source, nodes);
  }

  /** Keeps links to these members, and releases all others. */
  keepLinks(members: readonly Member[]): void {
    const { raft, peers, actor } = this.#context;
    const wanted = new Set(members.flatMap(({ id, url }) => (id === raft.config.id ? [] : normalizeUrl(url))));
    wanted.delete(this.#context.url); // This node may have the URL of a former member, and must not dial itself.
    for (const [url, release] of this.#links) {
      if (wanted.has(url)) continue;
      this.#links.delete(url);
      release();
      peers.removeUrl(url); // The transport sends no link-lost message for a link that this node releases itself.
    }
    for (const url of wanted) if (!this.#links.has(url)) this.#links.set(url, actor.keepLink(url));
  }

  /** Dials all candidate URLs of the members that are not connected. Called periodically while there is no leader. */
  dialMissing(): void {
    const { raft, peers, actor, configured } = this.#context;
    const isMember = ({ id }: { id: string }): boolean => findMember(getConfiguration(raft), id) !== undefined;
    const found = [...this.#discovered, ...peers.all.flatMap((peer) => this.#introduced.get(peer) ?? [])];
    // The options may name members that were added while this node was away.
    const nodes = [...found.filter(isMember), ...(isMember(raft.config) ? configured : [])];
    const missing = nodes.filter(({ id, url }) => !peers.isPresent(id) && !this.#links.has(url));
    for (const url of new Set(missing.map((node) => node.url))) {
      // The message only serves to open a link, which both nodes then use.
      actor.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).tell({ type: "am-i-a-member" });
    }
    // Tells each connected node the URLs of the other connected nodes. A member that has moved and a member that was
    // added later might not know each other's URL, while this node reaches both.
    const connected = this.#connected.slice(0, MAX_PEERS);
    if (connected.length > 1) for (const peer of peers.all) peers.send(peer, { type: "peers", peers: connected });
  }

  /** Whether the most recent response to `askLeader` has named another node as the leader. */
  get isRedirected(): boolean {
    return this.#redirect !== null;
  }

  /**
   * Sends a request to the leader, or to the next candidate URL if no leader is known. Does not retry. Returns null if
   * there is no URL to try.
   */
  askLeader(
    message: NodeMessage,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): { readonly url: string; readonly response: Promise<unknown> } | null {
    const url = this.#redirect ?? getLeaderView(this.#context).leader?.url ?? this.#nextCandidate();
    this.#redirect = null;
    if (url === undefined) return null;
    const asked = this.#context.actor.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).ask(message, options);
    const response = asked.catch((error: unknown) => {
      const leader = hasCode(error, "NOT_LEADER") ? leaderUrlIn(error.details["view"]) : null;
      // Ignores a redirect to this node itself: the other node might not know yet that this node has stepped down.
      if (leader !== this.#context.url) this.#redirect = leader;
      throw error;
    });
    return { url, response };
  }

  #nextCandidate(): string | undefined {
    const { url: own, joinUrls } = this.#context;
    const led = this.#discovered.filter(({ hasLeader }) => hasLeader);
    const found = [...(led.length > 0 ? led : this.#discovered), ...this.#connected].map(({ url }) =>
      normalizeUrl(url),
    );
    const urls = [...joinUrls, ...found, ...this.#announcer.getKnownUrls()].filter((url) => url !== own);
    return urls[this.#attempts++ % urls.length];
  }

  get #connected(): NodeAddress[] {
    return this.#context.peers.all.flatMap(({ hello: { name }, url }) => (url === null ? [] : [{ id: name, url }]));
  }
}
