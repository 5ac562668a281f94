/**
 * The core of a client: it tracks the leader, and sends commands, queries and watches to the nodes. Features such as
 * locks build on this class, but it depends on none of them.
 */

import { suggestName } from "../base/api/options.ts";
import { bindContext } from "../base/async/async-context.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { invalidArgument } from "../base/errors.ts";
import { DEFAULT_LIMITS, MAX_VALUE_BYTES } from "../base/limits.ts";
import { type TraceContexts, tracing } from "../base/tracing.ts";
import type { AnyMachine, Machine } from "../machine/typed/definition.ts";
import { REVOKED } from "../security/security.ts";
import { ActorSystem, type Behaviour, type MailboxContext, type Peer } from "../transport/actor-system/index.ts";
import { ANY_CLUSTER, CloseCode, DEFAULT_BACKOFF } from "../transport/link/index.ts";
import { CLIENT_ACTOR, type ClientMessage, clientProtocol } from "../transport/protocol/client.ts";
import { isSuccessor } from "../transport/protocol/cluster-id.ts";
import { describeCall } from "../transport/protocol/target.ts";
import { type CallsOptions, checkTimeout, DEFAULT_TIMEOUT_MS, isUrgent, SHORT_TIMEOUT_MS } from "./call.ts";
import { callListener } from "./call-listener.ts";
import { type ClusterAdmin, createClusterAdmin } from "./cluster-admin.ts";
import { Commands } from "./commands.ts";
import { closedError } from "./errors.ts";
import { KnownCluster } from "./known-cluster.ts";
import { KnownVersion } from "./known-version.ts";
import { LastSeenIndex } from "./last-seen-index.ts";
import { type LeaderInfo, LeaderTracker, type LinkFailure } from "./leader-tracker.ts";
import { checkTtl, clusterLeases, Leases, submitWithLease } from "./leases.ts";
import {
  type EarlierArgs,
  type MachineClient,
  machineClient,
  type StateMachineClient,
  withOptions,
} from "./machine-client.ts";
import type { ClientOptions, CommandOptions, ReadOptions, WatchOptions } from "./options.ts";
import { Queries } from "./queries.ts";
import { Requests } from "./requests.ts";
import { checkMaxClose } from "./started-work.ts";
import { Watches, type WatchSource } from "./watches.ts";

/** The values that listeners receive, by the name of the event. */
export interface ClientEvents {
  /** The new leader; null if none is known. */
  leader: LeaderInfo | null;
  "link-failed": LinkFailure;
}

/** The parts of a client with which a feature reaches its soft state on the leader, see `server/soft-state.ts`. */
export interface LeaderAccess extends CallsOptions {
  readonly environment: ClientEnvironment;
  readonly system: ActorSystem;
  readonly context: MailboxContext;
  readonly leaderTracker: LeaderTracker;
  readonly requests: Requests;
  readonly version: KnownVersion;
  readonly listeners: Set<{ leaderFound(): void; leaderLost(): void }>;
}

type CommandTrace = TraceContexts["conclave.command"];
type Listeners = { readonly [Name in keyof ClientEvents]: Set<(value: ClientEvents[Name]) => void> };

const DEFAULT_MAX_CALLS = 100_000;
/**
 * A connection is closed if nothing was received for this long. This is shorter than `SHORT_TIMEOUT_MS`, so
 * that a call can still reach another address. A host that has lost power does not close its connections, and its node
 * might have returned at a new address.
 */
const SILENCE_MAX_MS = 4_000;
/**
 * A silent connection is pinged after this time. A node that is blocked for 2 s can then still respond within
 * `SILENCE_MAX_MS`.
 */
const PING_AFTER_MS = 1_500;
/**
 * The mailbox, which buffers incoming messages, is large enough for all small topic messages that can arrive in one
 * tick, so that none is dropped.
 */
const MAX_MAILBOX_SIZE = 1_000_000;
/**
 * An urgent command stays in order with the other commands, unless more than this many bytes are queued ahead of it.
 */
const MAX_BYTES_AHEAD = 64 * 1024;

/** Checks the options that `connect` shares with `join`. @throws ConclaveError `INVALID_ARGUMENT` */
export function checkClientOptions(
  options: Pick<ClientOptions, "ttlMs" | "timeoutMs" | "maxCloseMs" | "maxValueBytes">,
): void {
  const { ttlMs, timeoutMs, maxCloseMs, maxValueBytes = 1 } = options;
  checkMaxClose(maxCloseMs);
  checkTtl(ttlMs);
  checkTimeout(timeoutMs);
  if (Number.isInteger(maxValueBytes) && maxValueBytes >= 1 && maxValueBytes <= MAX_VALUE_BYTES) return;
  const problem = `maxValueBytes must be a whole number from 1 to ${MAX_VALUE_BYTES}, not ${maxValueBytes}.`;
  throw invalidArgument(`${problem} Store larger content elsewhere, and pass a reference to it.`);
}

export class ClientCore implements StateMachineClient {
  /** The client's environment. Its signal `closed` is aborted when this client is closed. */
  readonly environment: ClientEnvironment;
  readonly cluster: ClusterAdmin;
  readonly leases: Leases;
  readonly leaderAccess: LeaderAccess;
  readonly lastSeen = new LastSeenIndex();
  readonly version: KnownVersion;
  readonly #system: ActorSystem;
  readonly #knownCluster: KnownCluster;
  readonly #leaderTracker: LeaderTracker;
  readonly #requests: Requests;
  readonly #commands: Commands;
  /** A second session, for urgent commands that would wait behind data. It is created on first use. */
  #urgentCommands: Commands | null = null;
  readonly #createUrgentCommands: () => Commands;
  readonly #queries: Queries;
  readonly #watches: Watches;
  /** The clients of machines, by the options that they add to each call (`this` for none), and by definition. */
  readonly #machines = new WeakMap<object, WeakMap<object, unknown>>();
  readonly #earlierArgs: Readonly<Record<string, EarlierArgs>>;
  readonly #listeners: Listeners = { leader: new Set(), "link-failed": new Set() };
  readonly #closing = new AbortController();
  /**
   * The cluster id of the most recently connected leader. If it changes because the cluster was restored or forced, all
   * leases are lost.
   */
  #clusterId = "";

  /** @param earlierArgs by the names of the machines @throws ConclaveError `INVALID_ARGUMENT` */
  constructor(options: ClientOptions, given: ClientEnvironment, earlierArgs: Readonly<Record<string, EarlierArgs>>) {
    this.#earlierArgs = earlierArgs;
    const environment = { ...given, closed: this.#closing.signal };
    this.environment = environment;
    const { directories = [], nodes = [] } = options;
    if (directories.length + nodes.length === 0) {
      throw invalidArgument("Pass the URL of at least one directory or node to connect to.");
    }
    checkClientOptions(options);
    this.#system = new ActorSystem({
      environment,
      cluster: options.cluster ?? ANY_CLUSTER,
      name: CLIENT_ACTOR,
      quotaBytes: options.offeredQuotaBytes,
      onConnectFailed: (url, closing) => {
        if (closing.code === CloseCode.secretExpired && closing.reason === REVOKED) this.leases.loseAll(REVOKED);
        this.#leaderTracker.linkFailed(url, closing);
      },
      verify: async (remote, dialedUrl) => this.#knownCluster.verify(remote, dialedUrl),
      backoff: { ...DEFAULT_BACKOFF, longestMs: options.maxRedialMs ?? DEFAULT_BACKOFF.longestMs },
      routes: {
        getFirst: (url) => this.#leaderTracker.routes.getFirst(url),
        findFallback: (url) => this.#leaderTracker.routes.findFallback(url),
      },
      maxMailboxSize: MAX_MAILBOX_SIZE,
      linkLimits: {
        maxMessageBytes: options.maxMessageBytes ?? DEFAULT_LIMITS.maxMessageBytes,
        pingAfterMs: PING_AFTER_MS,
        silenceMaxMs: SILENCE_MAX_MS,
      },
    });
    this.#knownCluster = new KnownCluster(this.#system, options.ownNode ?? null);
    const context = this.#spawn();
    this.#leaderTracker = new LeaderTracker({
      environment,
      context,
      directories,
      nodes,
      ownNode: options.ownNode ?? null,
      knownCluster: this.#knownCluster,
      explainTimeout: options.explainTimeout,
      explainBusy: options.explainBusy,
      openSinceMs: () => this.#requests.openSinceMs,
      onConnected: (leader) => {
        if (isSuccessor(leader.clusterId, this.#clusterId)) {
          this.leases.loseAll("the cluster was restored or forced");
          this.version.forget();
        }
        this.#clusterId = leader.clusterId;
        for (const session of [this.#commands.session, this.#urgentCommands?.session]) {
          if (session != null) leader.node.tell({ type: "keep-session", ...session });
        }
        this.#requests.handleLeaderChange(leader);
        for (const listener of this.leaderAccess.listeners) listener.leaderFound();
      },
      onLost: () => {
        this.#requests.handleLeaderChange(null);
        for (const listener of this.leaderAccess.listeners) listener.leaderLost();
      },
      onChange: (leader) => this.#emit("leader", leader),
      onLinkFailed: (failure) => this.#emit("link-failed", failure),
      onRejected: (error) => this.#requests.cancelAll(error),
    });
    const { timeoutMs, defaultTimeoutMs, maxCalls = DEFAULT_MAX_CALLS } = options;
    // A client that has never reached the cluster probably has a wrong address, and should say so early.
    const getDefaultMs = () =>
      defaultTimeoutMs ?? (this.#leaderTracker.hadLink ? DEFAULT_TIMEOUT_MS : SHORT_TIMEOUT_MS);
    const base = { environment, leaderTracker: this.#leaderTracker, timeoutMs, getDefaultMs, maxCalls };
    this.#requests = new Requests(base);
    this.version = new KnownVersion(this.#requests);
    const shared = { ...base, requests: this.#requests, lastSeen: this.lastSeen, version: this.version };
    this.#commands = new Commands(shared);
    this.#createUrgentCommands = () => new Commands({ ...shared, isUrgent: true });
    this.leases = new Leases(environment, clusterLeases(this.#commands, this.#requests), options.ttlMs);
    this.#queries = new Queries(shared);
    this.#watches = new Watches({ ...shared, queries: this.#queries, commands: this.#commands });
    this.cluster = createClusterAdmin(shared);
    this.leaderAccess = { ...shared, context, system: this.#system, listeners: new Set() };
    this.#leaderTracker.start();
  }

  get leader(): LeaderInfo | null {
    return this.#leaderTracker.known;
  }

  get hasSharedNode(): boolean {
    return this.#leaderTracker.hasSharedNode;
  }

  /** See `Client.on`. */
  on<Name extends keyof ClientEvents>(name: Name, listener: (value: ClientEvents[Name]) => void): () => void {
    if (!Object.hasOwn(this.#listeners, name)) {
      throw invalidArgument(
        `A client has no event "${name}". ${suggestName(String(name), Object.keys(this.#listeners))}`,
      );
    }
    const listeners: Set<(value: ClientEvents[Name]) => void> = this.#listeners[name];
    const bound = bindContext(listener);
    listeners.add(bound);
    if (name === "leader" && this.leader !== null) callListener(bound, this.leader as ClientEvents[Name]);
    return () => listeners.delete(bound);
  }

  #emit<Name extends keyof ClientEvents>(name: Name, value: ClientEvents[Name]): void {
    const listeners: Set<(value: ClientEvents[Name]) => void> = this.#listeners[name];
    for (const listener of [...listeners]) callListener(listener, value);
  }

  submit<T>(
    command: Uint8Array,
    decode: (result: Uint8Array) => T,
    options: CommandOptions,
    toVersion1?: () => Uint8Array,
  ): Promise<T> {
    if (!tracing.command.hasSubscribers) return this.#submit(command, decode, options, null, toVersion1);
    const trace: CommandTrace = { ...describeCall(command), attempts: 0 };
    return tracing.command.trace(trace, () => this.#submit(command, decode, options, trace, toVersion1));
  }

  #submit<T>(
    command: Uint8Array,
    decode: (result: Uint8Array) => T,
    options: CommandOptions,
    trace: CommandTrace | null,
    toVersion1: (() => Uint8Array) | undefined,
  ): Promise<T> {
    if (isUrgent(options) && this.#leaderTracker.bufferedBytes > MAX_BYTES_AHEAD) {
      this.#urgentCommands ??= this.#createUrgentCommands();
      return this.#urgentCommands.submit(command, decode, options, trace, toVersion1);
    }
    if (options.lease === undefined) return this.#commands.submit(command, decode, options, trace, toVersion1);
    return submitWithLease(this.leases, options.lease, command, decode, (leased, decodeLeased) =>
      this.#commands.submit(leased, decodeLeased, options, trace),
    );
  }

  query(query: Uint8Array, options: ReadOptions): Promise<Uint8Array> {
    if (!tracing.query.hasSubscribers) return this.#queries.query(query, options);
    const { consistency = "linearizable" } = options;
    return tracing.query.trace({ ...describeCall(query), consistency }, () => this.#queries.query(query, options));
  }

  watch<Change>(
    source: WatchSource<Change>,
    options: WatchOptions,
  ): AsyncIterableIterator<Change & { readonly revision: number }> {
    return this.#watches.watch(source, options);
  }

  /**
   * Returns the client of a typed machine. It is created once for each definition and `added`.
   *
   * @param added options for all calls of that client, such as `OWN_REQUEST`
   */
  machine<State, Emitted, C, Q, A>(
    machine: Machine<State, Emitted, C, Q, A>,
    added?: object,
  ): MachineClient<C, Q, A, Emitted> {
    const machines = this.#machines.get(added ?? this) ?? new WeakMap<object, unknown>();
    if (!machines.has(machine)) {
      const client = added ? withOptions(this, added) : this;
      machines.set(machine, machineClient(machine as AnyMachine, client, this.#earlierArgs[machine.name]));
      this.#machines.set(added ?? this, machines);
    }
    return machines.get(machine) as MachineClient<C, Q, A, Emitted>;
  }

  async close(): Promise<void> {
    this.#closing.abort(closedError());
    this.#leaderTracker.close();
    for (const listeners of Object.values(this.#listeners)) listeners.clear();
    await this.#system.close();
  }

  #handleMessage(message: ClientMessage, from: Peer | null): void {
    if (message.type === "leader") this.#leaderTracker.update(message.view, from);
    else if (message.type === "replicating") this.#leaderTracker.handleReplicating();
    else for (const [id, nextRevision] of message.polls) this.#watches.handleProgress(id, nextRevision);
  }

  #spawn(): MailboxContext {
    const behaviour: Behaviour<ClientMessage, never> = (batch) => {
      for (const delivery of batch) {
        if (delivery.type === "message") this.#handleMessage(delivery.message, delivery.sender.peer);
        if (delivery.type !== "link" || delivery.url === null) continue;
        if (delivery.up) this.#leaderTracker.linkUp(delivery.url, delivery.peer);
        else this.#leaderTracker.linkLost(delivery.url);
      }
    };
    let context!: MailboxContext;
    this.#system.spawn(CLIENT_ACTOR, clientProtocol, (created) => {
      context = created;
      return behaviour;
    });
    return context;
  }
}
