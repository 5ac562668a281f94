/** Fake nodes and a fake directory, whose responses a test can script. Links and the replicated state are real. */

import { decodeCommand, decodeQuery, encodeQuery, type KeyValueQuery } from "../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { WAITS_ACTOR } from "../../src/features/queue/waits/idle-workers.ts";
import { waitsProtocol } from "../../src/features/queue/waits/protocol.ts";
import { topicsProtocol } from "../../src/features/topics/encoding.ts";
import { TOPICS_ACTOR, type TopicRequest } from "../../src/features/topics/protocol.ts";
import { type Client, ConclaveError, type ConnectOptions, connect } from "../../src/index.ts";
import type { FeedBounds } from "../../src/machine/change-feed.ts";
import { ReplicatedState } from "../../src/machine/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { ActorSystem, type Peer, type Responder } from "../../src/transport/actor-system/index.ts";
import { type ClientMessage, clientProtocol } from "../../src/transport/protocol/client.ts";
import {
  DIRECTORY_ACTOR,
  type DirectoryEntry,
  type DirectoryMessage,
  directoryProtocol,
} from "../../src/transport/protocol/directory.ts";
import {
  type CommandBatch,
  decodeEntryData,
  decodeList,
  encodeEntryData,
  encodeList,
} from "../../src/transport/protocol/entry.ts";
import { type LeaderView, NO_LEADER } from "../../src/transport/protocol/leader.ts";
import {
  type Consistency,
  MAX_QUERIES,
  type MemberView,
  NODE_ACTOR,
  type NodeMessage,
  type NodeResponse,
  nodeProtocol,
} from "../../src/transport/protocol/node.ts";
import { Events } from "../support/network.ts";
import { choosePorts } from "../support/virtual-time.ts";

type NodeResponder = Responder<NodeResponse>;

/** A batch of commands as a node has received it. */
export interface ReceivedBatch extends Omit<CommandBatch, "commands"> {
  readonly commands: readonly Uint8Array[];
  /** Each command in words, such as `put a`. */
  readonly operations: readonly string[];
}

export interface Read {
  readonly consistency: Consistency;
  readonly anywhere: boolean;
  readonly minIndex: number;
  readonly queries: readonly Uint8Array[];
}

export const scriptedError = (code: ConclaveError["code"], details = {}): ConclaveError =>
  new ConclaveError(code, `scripted: ${code}`, { details });

/** A request for changes, which a node may respond to later. */
export interface Poll {
  readonly id: number;
  readonly waitMs: number;
  readonly query: KeyValueQuery;
}

/** The replicated state that all fake nodes share. */
export class FakeState {
  readonly replicated: ReplicatedState;
  /** Called after each entry that is applied. */
  readonly listeners = new Set<() => void>();
  #index = 0;

  constructor(bounds?: FeedBounds) {
    this.replicated = new ReplicatedState(new KeyValueMachine(bounds), () => {});
  }

  /** The index of the last applied entry. */
  get index(): number {
    return this.#index;
  }

  open(secret: string): number {
    this.replicated.apply(++this.#index, encodeEntryData({ type: "open-session", secret }));
    return this.#index;
  }

  expire(session: number): void {
    const next = [...this.replicated.sessions()].find(({ id }) => id === session)?.next ?? 0;
    this.replicated.apply(
      ++this.#index,
      encodeEntryData({ type: "expire-sessions", sessions: [{ id: session, next }] }),
    );
  }

  apply(batch: CommandBatch): NodeResponse | ConclaveError {
    const applied = this.replicated.apply(++this.#index, encodeEntryData(batch));
    for (const listener of this.listeners) listener();
    if (applied?.type !== "outcomes") return scriptedError("SESSION_EXPIRED");
    return { type: "outcomes", index: this.#index, outcomes: applied.outcomes };
  }
}

/** Handles a request in place of the fake. Returns false if the fake has to handle it. */
type Script<Q> = (request: Q, responder: NodeResponder) => boolean;

export class FakeNode {
  readonly id: string;
  readonly url: string;
  readonly batches = new Events<ReceivedBatch>();
  readonly reads = new Events<Read>();
  readonly polls = new Events<Poll>();
  /** The ids of polls that clients have cancelled. */
  readonly pollsEnded = new Events<number>();
  /** The consumers whose waits clients have ended. */
  /** Called for each wait of an idle worker. A wait never gets a response. */
  onWait = (): void => {};
  readonly waitsEnded = new Events<string>();
  readonly kept = new Events<number>();
  readonly opened = new Events<number>();
  readonly subscribed = new Events<string>();
  readonly #state: FakeState;
  readonly #subscribers = new Map<Peer, string>();
  #system: ActorSystem | null = null;
  /** The response to subscribers. */
  view: LeaderView = NO_LEADER;
  /** The response to requests for the members; null for a response without members. */
  members: MemberView[] | null = null;
  /** Scripts handle requests in this order. Each is removed when it returns false. */
  commandScript: Script<ReceivedBatch>[] = [];
  readScript: Script<Read>[] = [];
  pollScript: Script<Poll>[] = [];
  openScript: Script<null>[] = [];
  statusScript: Script<null>[] = [];
  membersScript: Script<Extract<NodeMessage, { type: "members" }>>[] = [];
  /** Scripts for all other requests. */
  otherScript: Script<NodeMessage>[] = [];
  /** The indexes of snapshots that clients have released. */
  readonly released = new Events<number>();

  constructor(id: string, port: number, state: FakeState) {
    this.id = id;
    this.url = `ws://127.0.0.1:${port}`;
    this.#state = state;
  }

  /** The view in which this node leads. */
  leading(term: number): LeaderView {
    return { term, leader: { id: this.id, url: this.url } };
  }

  async start(cluster = "test"): Promise<void> {
    const { id, url } = this;
    const backoff = { firstMs: 5, longestMs: 50 };
    const system = new ActorSystem({ environment: realEnvironment, cluster, name: id, url, backoff });
    this.#system = system;
    system.spawn(WAITS_ACTOR, waitsProtocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type !== "message") continue;
        if (delivery.message.type === "wait") this.onWait();
        else this.waitsEnded.add(delivery.message.consumer);
      }
    });
    system.spawn(NODE_ACTOR, nodeProtocol, (context) => (batch) => {
      for (const delivery of batch) {
        if (delivery.type === "link" && !delivery.up) this.#subscribers.delete(delivery.peer);
        if (delivery.type !== "message") continue;
        const { message, sender, responder } = delivery;
        if (message.type === "keep-session") this.kept.add(message.session);
        if (message.type === "end-poll") this.pollsEnded.add(message.id);
        if (message.type === "release-snapshot") this.released.add(message.index);
        if (responder === null) continue;
        switch (message.type) {
          case "commands":
            this.#commands(message.batch, responder);
            break;
          case "queries":
            this.#queries({ ...message, queries: decodeList(message.queries, MAX_QUERIES) }, responder);
            break;
          case "poll":
            this.#poll({ ...message, query: decodeQuery(message.query) }, responder);
            break;
          case "open-session": {
            if (runScripts(this.openScript, null, responder)) break;
            const session = this.#state.open(message.secret);
            this.opened.add(session);
            responder.ok({ type: "session", session });
            break;
          }
          case "subscribe":
            if (sender.peer !== null) {
              this.#subscribers.set(sender.peer, sender.name);
              context.watch(sender.peer);
            }
            responder.ok({ type: "leader", view: this.view });
            this.subscribed.add(sender.name);
            break;
          case "status":
            if (runScripts(this.statusScript, null, responder)) break;
            responder.ok({ type: "status", status: { ...STATUS, id } });
            break;
          case "members":
            if (runScripts(this.membersScript, message, responder)) break;
            responder.ok(this.members === null ? { type: "done" } : { type: "members", members: this.members });
            break;
          default:
            if (!runScripts(this.otherScript, message, responder)) responder.ok({ type: "done" });
        }
      }
    });
    await system.listen({ host: "127.0.0.1", port: Number(new URL(url).port) });
  }

  async stop(): Promise<void> {
    await this.#system?.close();
    this.#system = null;
    this.#subscribers.clear();
  }

  /** Responds to each request for topics with 1, unless the function returns false. */
  serveTopics(responses: (request: TopicRequest) => boolean): void {
    this.#system?.spawn(TOPICS_ACTOR, topicsProtocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type === "message" && responses(delivery.message)) delivery.responder?.ok(1);
      }
    });
  }

  push(view: LeaderView): void {
    this.view = view;
    this.tell({ type: "leader", view });
  }

  tell(message: ClientMessage): void {
    for (const [peer, name] of this.#subscribers) peer.ref(name, clientProtocol).tell(message);
  }

  #commands(bytes: Uint8Array, responder: NodeResponder): void {
    const data = decodeEntryData(bytes);
    if (!("commands" in data)) throw new Error(`a client proposed ${data.type}`);
    const operations = data.commands.map((command) => {
      const decoded = decodeCommand(command);
      if (decoded.op === "transaction") return decoded.op;
      return `${decoded.op} ${"prefix" in decoded ? decoded.prefix : decoded.key}`;
    });
    const batch = { ...data, operations };
    if (!runScripts(this.commandScript, batch, responder)) this.apply(batch, responder);
    this.batches.add(batch);
  }

  /** Applies a batch, as a leader with a majority does. */
  apply(batch: ReceivedBatch, responder: NodeResponder | null): void {
    const result = this.#state.apply(batch);
    if (result instanceof ConclaveError) responder?.fail(result);
    else responder?.ok(result);
  }

  #queries(read: Read, responder: NodeResponder): void {
    if (!runScripts(this.readScript, read, responder)) this.serve(read, responder);
    this.reads.add(read);
  }

  #poll(poll: Poll, responder: NodeResponder): void {
    if (!runScripts(this.pollScript, poll, responder)) this.respondToPoll(poll, responder);
    this.polls.add(poll);
  }

  /** Responds to a poll as soon as the state has changes for it. */
  respondToPoll({ query }: Poll, responder: NodeResponder): void {
    const look = (): void => {
      const result = this.#state.replicated.poll(encodeQuery(query));
      if (result === null) return;
      this.#state.listeners.delete(look);
      responder.ok({ type: "polled", result });
    };
    this.#state.listeners.add(look);
    look();
  }

  /** Serves queries from the state. */
  serve(read: Read, responder: NodeResponder): true {
    const results = read.queries.map((query) => this.#state.replicated.query(query));
    responder.ok({ type: "results", index: this.#state.index, results: encodeList(results) });
    return true;
  }
}

function runScripts<Q>(scripts: Script<Q>[], request: Q, responder: NodeResponder): boolean {
  while (scripts.length > 0) {
    if (scripts[0]?.(request, responder) === true) return true;
    scripts.shift();
  }
  return false;
}

const STATUS = {
  version: "1.0.0",
  clusterVersion: 1,
  activationAt: null,
  role: "follower",
  roleSince: 0,
  failure: null,
  term: 1,
  leader: null,
  lastIndex: 0,
  durableIndex: 0,
  commitIndex: 0,
  appliedIndex: 0,
  snapshotIndex: 0,
  sessions: 0,
  state: "sound",
  isDiskFull: false,
  stateBytes: 0,
  quotaBytes: null,
  diskBytes: 0,
  diskQuotaBytes: 0,
  lagMs: 0,
  failureTolerance: 0,
  health: {},
  links: {},
} as const;

/** A script for one request. */
export function once<Q>(script: (request: Q, responder: NodeResponder) => void): Script<Q> {
  return times(1, script);
}

export function times<Q>(count: number, script: (request: Q, responder: NodeResponder) => void): Script<Q> {
  let left = count;
  return (request, responder) => {
    if (left-- <= 0) return false;
    script(request, responder);
    return true;
  };
}

/** Rejects the next request with an error. */
export const failing = (error: ConclaveError): Script<unknown> => once((_request, responder) => responder.fail(error));

/** Never responds. */
export const silent: Script<unknown> = () => true;

class FakeDirectory {
  readonly url: string;
  view: LeaderView = NO_LEADER;
  members: DirectoryEntry[] = [];
  readonly subscribed = new Events<string>();
  readonly #subscribers = new Map<Peer, string>();
  #system: ActorSystem | null = null;

  constructor(port: number) {
    this.url = `ws://127.0.0.1:${port}`;
  }

  async start(): Promise<void> {
    const { url } = this;
    const backoff = { firstMs: 5, longestMs: 50 };
    const system = new ActorSystem({
      environment: realEnvironment,
      cluster: "test",
      name: DIRECTORY_ACTOR,
      url,
      backoff,
    });
    this.#system = system;
    system.spawn(DIRECTORY_ACTOR, directoryProtocol, (context) => (batch) => {
      for (const delivery of batch) {
        if (delivery.type === "link" && !delivery.up) this.#subscribers.delete(delivery.peer);
        if (delivery.type !== "message") continue;
        const { sender, responder } = delivery;
        const message: DirectoryMessage = delivery.message;
        if (message.type === "subscribe" && sender.peer !== null) {
          this.#subscribers.set(sender.peer, sender.name);
          context.watch(sender.peer);
          responder?.ok({ type: "leader", view: this.view });
          this.subscribed.add(sender.name);
        } else if (message.type === "list") responder?.ok({ type: "members", members: this.members });
      }
    });
    await system.listen({ host: "127.0.0.1", port: Number(new URL(url).port) });
  }

  async stop(): Promise<void> {
    await this.#system?.close();
    this.#system = null;
    this.#subscribers.clear();
  }

  push(view: LeaderView): void {
    this.view = view;
    for (const [peer, name] of this.#subscribers) peer.ref(name, clientProtocol).tell({ type: "leader", view });
  }
}

/** Two nodes and a directory, which report n1 as the leader of term 1, and their clients. */
export interface Fakes {
  readonly state: FakeState;
  readonly n1: FakeNode;
  readonly n2: FakeNode;
  readonly directory: FakeDirectory;
  /** Connects a client, by default to the directory. */
  client(options?: ConnectOptions): Promise<Client>;
  /** A URL at which nothing listens. */
  readonly unusedUrl: string;
}

export async function withFakes(body: (fakes: Fakes) => Promise<void>, bounds?: FeedBounds): Promise<void> {
  const [first = 0, second = 0, third = 0, dead = 0] = await choosePorts(4);
  const state = new FakeState(bounds);
  const [n1, n2] = [new FakeNode("n1", first, state), new FakeNode("n2", second, state)];
  const directory = new FakeDirectory(third);
  for (const node of [n1, n2]) {
    node.view = n1.leading(1);
    directory.members.push({ name: node.id, url: node.url });
  }
  directory.view = n1.leading(1);
  await Promise.all([n1.start(), n2.start(), directory.start()]);
  const clients: Client[] = [];
  try {
    await body({
      state,
      n1,
      n2,
      directory,
      unusedUrl: `ws://127.0.0.1:${dead}`,
      client: async (options = { directories: [directory.url] }) => {
        const client = await connect(options);
        clients.push(client);
        return client;
      },
    });
  } catch (error) {
    // The test runner can't print an error that has details of its own.
    throw error instanceof ConclaveError ? new Error(`${error.code}: ${error.message}`, { cause: error }) : error;
  } finally {
    await Promise.all(clients.map((client) => client.close()));
    await Promise.all([n1.stop(), n2.stop(), directory.stop()]);
  }
}
