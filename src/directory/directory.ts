/**
 * The actor of the directory, the service that tells clients which node is the leader. It registers the names and URLs
 * of processes, and pushes leader changes to its subscribers. It keeps everything in memory: after a restart the nodes
 * register again. The cluster works without a directory, and does not rely on its information.
 */

import { busy, ConclaveError, messageOf } from "../base/errors.ts";
import {
  type Behaviour,
  type Delivery,
  type MailboxContext,
  normalizeUrl,
  type Peer,
} from "../transport/actor-system/index.ts";
import { isSuccessor } from "../transport/protocol/cluster-id.ts";
import {
  DIRECTORY_RIGHTS,
  type DirectoryEntry,
  type DirectoryMessage,
  type DirectoryResponse,
} from "../transport/protocol/directory.ts";
import { type LeaderView, NO_LEADER } from "../transport/protocol/leader.ts";
import { Subscribers } from "../transport/protocol/subscribers.ts";

export type DirectoryEvent =
  | { readonly type: "member-registered"; readonly name: string; readonly url: string }
  /** The link of the process that had registered the name was lost. */
  | { readonly type: "member-unregistered"; readonly name: string }
  | { readonly type: "leader-announced"; readonly term: number; readonly leader: string }
  | { readonly type: "leader-stepped-down"; readonly term: number; readonly leader: string };

/** A message from the directory to itself: continue pushing a leader change to the remaining subscribers. */
export type DirectoryInput = "continue";

type DirectoryDelivery = Delivery<DirectoryMessage, DirectoryResponse, DirectoryInput>;

export interface DirectoryParts {
  /**
   * Returns the configured node with this name; null if there is none. Used until a node reports the current members.
   */
  ownerOf(name: string): ProcessAddress | null;
  onEvent(event: DirectoryEvent): void;
}

/** The name and the URL of a process, as it sends them when it connects (`Hello`). */
type ProcessAddress = Pick<Peer["hello"], "name" | "url">;

/** A name and a URL, with the link that has registered them. */
type Registration = DirectoryEntry & { readonly owner: Peer | null };

const MAX_NAMES = 10_000;
/** The `retryAfterMs` of a full directory. */
const NAMES_RETRY_MS = 1_000;

export function directoryActor(
  context: MailboxContext<DirectoryInput>,
  { ownerOf, onEvent }: DirectoryParts,
): Behaviour<DirectoryMessage, DirectoryResponse, DirectoryInput> {
  /**
   * The registrations of each name, newest first. Only the newest is in use. The others remain while their links are
   * open, so that a node gets its name back when a copy of it has stopped.
   */
  const entries = new Map<string, readonly [Registration, ...Registration[]]>();
  /** The URLs of the members in the newest configuration that a node has reported, with its log index. */
  let nodes: { readonly index: number; readonly urls: ReadonlyMap<string, string> } | null = null;
  /**
   * The incarnation of each node that has connected from its known URL. With it, the node is recognized at a new URL.
   */
  const incarnations = new Map<string, string>();
  const subscribers = new Subscribers(() => context.post("continue"));
  let view: LeaderView = NO_LEADER;
  /** The leader of `view.term`. It stays set after that leader has stepped down, because a term has only one leader. */
  let leaderOfTerm: string | null = null;

  /** The cluster that the directory serves, and the links to its nodes. */
  let cluster: { readonly id: string; readonly peers: Set<Peer> } | null = null;

  const currentOwnerOf = (name: string): ProcessAddress | null => {
    if (nodes === null) return ownerOf(name);
    const url = nodes.urls.get(name);
    return url === undefined ? null : { name, url };
  };

  /**
   * Rejects a node of another cluster, because a directory serves one cluster at a time. The directory switches to the
   * other cluster if no node of the current cluster is connected, or if the other cluster was restored or forced from
   * it.
   */
  const checkCluster = (peer: Peer | null): void => {
    const id = peer?.hello.clusterId ?? null;
    if (peer === null || id === null) return;
    if (cluster !== null && cluster.id !== id) {
      if (cluster.peers.size > 0 && !isSuccessor(id, cluster.id)) {
        throw new ConclaveError("FORBIDDEN", "The directory serves another cluster of the same name.");
      }
      for (const old of cluster.peers) linkLost(old);
      incarnations.clear();
      cluster = null;
      nodes = null;
      view = NO_LEADER;
      leaderOfTerm = null;
    }
    cluster ??= { id, peers: new Set() };
    cluster.peers.add(peer);
    context.watch(peer);
  };

  /**
   * Checks that a message about a node comes from that node. Otherwise any client could claim a very high term, after
   * which the claims of real leaders would be rejected.
   */
  const checkSender = (name: string, url: string | null, peer: Peer | null): void => {
    const owner = currentOwnerOf(name);
    if (owner === null || peer === null || peer.hello.name !== owner.name) throw forbidden(name);
    const { hello } = peer;
    if (hello.url === owner.url) incarnations.set(name, hello.incarnation);
    else if (hello.url === null) throw forbidden(name);
    else if (incarnations.get(name) !== hello.incarnation) throw unknownAddress(name, hello.url, owner.url);
    if (hello.url !== null && url !== null && url !== hello.url) throw forbidden(name);
  };

  /**
   * Only a node can register its own name. Any other name belongs to the first link that registers it, until the link
   * is lost.
   */
  const checkRegistration = ({ name, url }: DirectoryEntry, peer: Peer | null): void => {
    if (currentOwnerOf(name) !== null) {
      checkSender(name, url, peer);
      return;
    }
    const existing = entries.get(name)?.[0];
    if (existing !== undefined && existing.owner !== peer) {
      throw new ConclaveError("FORBIDDEN", `Another process has registered the name ${name}.`);
    }
    if (existing === undefined && entries.size >= MAX_NAMES) {
      throw busy(`The directory is full: it holds ${MAX_NAMES} names.`, NAMES_RETRY_MS);
    }
  };

  const setView = (next: LeaderView): void => {
    view = next;
    subscribers.tell(view);
  };

  /** Rejects the claims of leaders of older terms, and of a second leader of the same term. */
  const claim = (term: number, id: string, url: string): void => {
    if (term < view.term) throw staleClaim(`the directory knows term ${view.term}`);
    if (term === view.term && leaderOfTerm !== null && leaderOfTerm !== id) {
      throw staleClaim(`the leader of term ${term} is ${leaderOfTerm}`);
    }
    if (term === view.term && view.leader?.url === url) return;
    leaderOfTerm = id;
    setView({ term, leader: { id, url } });
    onEvent({ type: "leader-announced", term, leader: id });
  };

  const stepDown = (term: number, id: string): void => {
    if (term !== view.term || view.leader?.id !== id) return;
    setView({ term, leader: null });
    onEvent({ type: "leader-stepped-down", term, leader: id });
  };

  /** A node reports the members as of a log entry. Reports about older entries are ignored. */
  const setNodes = (index: number, reported: readonly DirectoryEntry[], peer: Peer | null): void => {
    checkSender(peer?.hello.name ?? "", null, peer);
    if (index <= (nodes?.index ?? 0)) return;
    nodes = { index, urls: new Map(reported.map(({ name, url }) => [name, normalizeUrl(url)])) };
    for (const name of incarnations.keys()) if (!nodes.urls.has(name)) incarnations.delete(name);
  };

  const registrationsOfOthers = (name: string, peer: Peer | null): Registration[] =>
    entries.get(name)?.filter(({ owner }) => owner !== peer) ?? [];

  const unregister = (name: string, peer: Peer): void => {
    const [newest, ...older] = registrationsOfOthers(name, peer);
    if (newest === undefined) {
      entries.delete(name);
      onEvent({ type: "member-unregistered", name });
      return;
    }
    const hasChanged = newest !== entries.get(name)?.[0];
    entries.set(name, [newest, ...older]);
    if (hasChanged) onEvent({ type: "member-registered", name, url: newest.url });
  };

  const register = ({ name, url }: DirectoryEntry, owner: Peer | null): void => {
    checkRegistration({ name, url }, owner);
    entries.set(name, [{ name, url, owner }, ...registrationsOfOthers(name, owner)]);
    if (owner !== null) context.watch(owner);
    onEvent({ type: "member-registered", name, url });
  };

  const respondTo = (message: DirectoryMessage, peer: Peer | null, sender: string): DirectoryResponse => {
    if (DIRECTORY_RIGHTS[message.type] === "node") checkCluster(peer);
    switch (message.type) {
      case "register":
        register(message, peer);
        return { type: "done" };
      case "list":
        return { type: "members", members: [...entries.values()].map(([{ name, url }]) => ({ name, url })) };
      case "subscribe":
        if (peer !== null) {
          subscribers.add(peer, sender);
          context.watch(peer);
        }
        return { type: "leader", view };
      case "claim":
        checkSender(message.id, message.url, peer);
        claim(message.term, message.id, message.url);
        return { type: "done" };
      case "members":
        setNodes(message.index, message.members, peer);
        return { type: "done" };
      case "resign":
        checkSender(message.id, null, peer);
        stepDown(message.term, message.id);
        return { type: "done" };
    }
  };

  const linkLost = (peer: Peer): void => {
    subscribers.remove(peer);
    cluster?.peers.delete(peer);
    for (const [name, registrations] of entries) {
      if (registrations.some(({ owner }) => owner === peer)) unregister(name, peer);
    }
  };

  const handle = (delivery: DirectoryDelivery): void => {
    if (delivery.type === "link" && !delivery.up) linkLost(delivery.peer);
    if (delivery.type !== "message") return;
    const { message, sender, responder } = delivery;
    try {
      const reply = respondTo(message, sender.peer, sender.name);
      responder?.ok(reply);
    } catch (error) {
      // Does not throw, because that would fail the messages of other peers in the same batch.
      responder?.fail(error instanceof ConclaveError ? error : new ConclaveError("ACTOR_FAILED", messageOf(error)));
    }
  };

  return (batch) => {
    batch.forEach(handle);
    // Continues the push once per turn, even if the batch has several `continue` messages.
    if (batch.some(({ type }) => type === "internal")) subscribers.run();
  };
}

const forbidden = (name: string): ConclaveError =>
  new ConclaveError("FORBIDDEN", `Only the node ${name} can send this message about ${name}.`);

const unknownAddress = (name: string, url: string, known: string | null): ConclaveError =>
  new ConclaveError(
    "FORBIDDEN",
    `The directory knows ${name} at ${known}, not at ${url}. If ${name} has moved, restart the directory with the new address.`,
  );

const staleClaim = (reason: string): ConclaveError =>
  new ConclaveError("STALE_CLAIM", `The claim to be the leader is rejected: ${reason}.`);
