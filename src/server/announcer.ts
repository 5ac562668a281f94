/**
 * Announces the leader and the members to subscribed clients and to directories (the services that tell clients who
 * leads), and registers this node with the directories.
 */

import { isNodeFault, RetryBackoff } from "../base/async/retry.ts";
import type { Timer } from "../base/environment.ts";
import { ConclaveError } from "../base/errors.ts";
import { getConfigurationEntry } from "../raft/index.ts";
import type { ActorRef, Peer } from "../transport/actor-system/index.ts";
import {
  DIRECTORY_ACTOR,
  type DirectoryMessage,
  type DirectoryResponse,
  directoryProtocol,
} from "../transport/protocol/directory.ts";
import { type LeaderView, NO_LEADER } from "../transport/protocol/leader.ts";
import { Subscribers } from "../transport/protocol/subscribers.ts";
import { getLeaderView, type NodeContext } from "./context.ts";

const TIMEOUT_MS = 5_000;

/** The connection to a directory. */
interface DirectoryConnection {
  isRegistered: boolean;
  /** The reason of the directory's most recent rejection, by message type. Removed when that type is accepted. */
  readonly rejections: Map<DirectoryMessage["type"], string>;
  retry: Timer | null;
  readonly backoff: RetryBackoff;
}

export class Announcer {
  readonly #context: NodeContext;
  readonly #subscribers: Subscribers;
  /** The connected directories, by URL. */
  readonly #connections = new Map<string, DirectoryConnection>();
  /** The URLs of the nodes that each directory knows. */
  readonly #knownUrls = new Map<string, readonly string[]>();
  #view: LeaderView = NO_LEADER;
  #members: Extract<DirectoryMessage, { type: "members" }> | null = null;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#subscribers = new Subscribers(() => context.clock.defer(() => this.#subscribers.run()));
  }

  start(): void {
    const { directories, actor } = this.#context;
    for (const url of directories) actor.keepLink(url);
  }

  /** Cancels all retries. */
  stop(): void {
    for (const url of [...this.#connections.keys()]) this.#disconnect(url);
  }

  /** Subscribes a client to changes of the leader, and returns the current leader. */
  subscribe(peer: Peer | null, name: string): LeaderView {
    if (peer !== null) {
      this.#subscribers.add(peer, name);
      this.#context.actor.watch(peer);
    }
    return this.#view;
  }

  handleLinkUp(url: string): void {
    if (!this.#context.directories.includes(url)) return;
    this.#disconnect(url);
    this.#connections.set(url, {
      isRegistered: false,
      rejections: new Map(),
      retry: null,
      backoff: new RetryBackoff(this.#context),
    });
    this.#sendAll(url);
  }

  handleLinkLost(url: string | null, peer: Peer): void {
    if (url !== null) this.#disconnect(url);
    this.#subscribers.remove(peer);
  }

  /**
   * Returns the URLs of the nodes that the directories listed earlier, and asks the directories again for the next
   * call.
   */
  getKnownUrls(): string[] {
    for (const url of this.#connections.keys()) {
      this.#ref(url)
        .ask({ type: "list" }, { timeoutMs: TIMEOUT_MS })
        .then(
          (response) => {
            if (response.type !== "members") return;
            const urls = response.members.map((member) => member.url);
            this.#knownUrls.set(url, urls);
          },
          () => {}, // The next call asks again.
        );
    }
    return [...this.#knownUrls.values()].flat();
  }

  /** Sends the leader and the committed members if they have changed. */
  update(): void {
    const { raft } = this.#context;
    const { index, configuration } = getConfigurationEntry(raft);
    const isMember = configuration.members.some(({ id }) => id === raft.config.id);
    if (index > 0 && index <= raft.commitIndex && isMember) this.#updateMembers(index, configuration.members);
    this.#updateLeader(getLeaderView(this.#context));
  }

  #updateMembers(index: number, members: readonly { readonly id: string; readonly url: string }[]): void {
    if (index <= (this.#members?.index ?? 0)) return;
    this.#members = { type: "members", index, members: members.map(({ id, url }) => ({ name: id, url })) };
    for (const url of this.#connections.keys()) {
      this.#send(url, this.#members);
      // Repeats the claim to be the leader, which the directory may have rejected before it knew this node as a member.
      this.#claimLeadership(url);
    }
  }

  #updateLeader(view: LeaderView): void {
    const before = this.#view;
    const isSameLeader = view.leader?.id === before.leader?.id && view.leader?.url === before.leader?.url;
    if (view.term === before.term && isSameLeader) return;
    this.#view = view;
    const { id } = this.#context.raft.config;
    if (before.leader?.id === id && view.leader?.id !== id) {
      for (const url of this.#connections.keys()) this.#send(url, { type: "resign", term: before.term, id });
    }
    if (view.leader === null) return;
    for (const url of this.#connections.keys()) this.#claimLeadership(url);
    this.#subscribers.tell(view);
  }

  #disconnect(url: string): void {
    this.#connections.get(url)?.retry?.cancel();
    this.#connections.delete(url);
  }

  /** Sends everything that a directory has to know, because a restarted directory knows only its configuration. */
  #sendAll(url: string): void {
    this.#send(url, { type: "register", name: this.#context.raft.config.id, url: this.#context.url });
    if (this.#members !== null) this.#send(url, this.#members);
    this.#claimLeadership(url);
  }

  #claimLeadership(url: string): void {
    const { term, leader } = this.#view;
    if (leader?.id !== this.#context.raft.config.id) return;
    this.#send(url, { type: "claim", term, id: leader.id, url: leader.url });
  }

  /** Sends a message to a directory. Ignores a failed connection, because `#sendAll` runs when the link is back. */
  #send(url: string, message: DirectoryMessage): void {
    this.#ref(url)
      .ask(message, { timeoutMs: TIMEOUT_MS })
      .then(
        () => this.#handleAccepted(url, message.type),
        (error) => {
          if (error instanceof ConclaveError && !isNodeFault(error)) this.#handleRejected(url, message.type, error);
        },
      );
  }

  #ref(url: string): ActorRef<DirectoryMessage, DirectoryResponse> {
    return this.#context.actor.ref(`${url}/${DIRECTORY_ACTOR}`, directoryProtocol);
  }

  #handleAccepted(url: string, type: DirectoryMessage["type"]): void {
    const connection = this.#connections.get(url);
    connection?.rejections.delete(type);
    if (type !== "register" || connection === undefined || connection.isRegistered) return;
    connection.isRegistered = true;
    this.#context.onEvent({ type: "registered", directory: url });
  }

  /** Reports a rejection, once for each reason, and schedules another attempt. */
  #handleRejected(url: string, type: DirectoryMessage["type"], error: ConclaveError): void {
    const connection = this.#connections.get(url);
    if (connection === undefined) return;
    const reason = error.message;
    const isNew = ![...connection.rejections.values()].includes(reason);
    connection.rejections.set(type, reason);
    if (isNew) this.#context.onEvent({ type: "rejected-by-directory", directory: url, reason });
    if (error.code === "STALE_CLAIM") return;
    // A retry can succeed, because the directory may learn from other nodes that this node is a member.
    connection.backoff.fail(error);
    connection.retry?.cancel();
    connection.retry = this.#context.clock.setTimer(connection.backoff.remainingMs, () => this.#sendAll(url));
  }
}
