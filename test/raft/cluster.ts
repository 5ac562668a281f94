/**
 * A cluster for tests: several servers on one clock. Messages wait in a queue for each direction of each link, until
 * the test delivers or drops them.
 */

import * as assert from "uvu/assert";
import {
  findMember,
  getConfiguration,
  isResponse,
  type Member,
  type Message,
  type NodeId,
} from "../../src/raft/index.ts";
import {
  DEFAULTS,
  type InitialDisk,
  MAX_STEPS,
  type RaftSettings,
  Server,
  type ServerClock,
  type ServerOptions,
  type StepListener,
} from "./server.ts";

/** A message in flight, with the incarnation of its sender. */
interface MessageInTransit {
  readonly message: Message;
  readonly incarnation: string;
}

export class Cluster {
  readonly clock: ServerClock = { nowMs: 0 };
  readonly #settings: RaftSettings;
  readonly #seed: number;
  readonly #onStep: StepListener;
  readonly #servers = new Map<NodeId, Server>();
  /** How many disks each server has had. */
  readonly #diskCounts = new Map<NodeId, number>();
  readonly #queues = new Map<string, MessageInTransit[]>();
  readonly #cut = new Set<string>();
  readonly #blocked = new Set<string>();

  constructor(
    ids: readonly NodeId[],
    initialDisks: Record<NodeId, InitialDisk> = {},
    settings: RaftSettings = {},
    seed = 1,
    onStep: StepListener = () => {},
    clockRateOf: (id: NodeId) => number = () => 1,
  ) {
    this.#settings = settings;
    this.#seed = seed;
    this.#onStep = onStep;
    for (const id of ids) {
      this.#createServer(id, { voters: ids, initialDisk: initialDisks[id] ?? {}, clockRate: clockRateOf(id) });
    }
    for (const id of ids) this.#openLinks(id);
  }

  #createServer(
    id: NodeId,
    options: Pick<ServerOptions, "voters" | "initialDisk" | "clockRate" | "isAdmitted">,
  ): Server {
    const disk = (this.#diskCounts.get(id) ?? 0) + 1;
    this.#diskCounts.set(id, disk);
    const seed = this.#seed * 1000 + (this.#diskCounts.size - 1) * 100 + (disk - 1) * 37;
    const server = new Server({
      ...options,
      id,
      clock: this.clock,
      settings: this.#settings,
      seed,
      incarnation: incarnationOf(id, disk),
      onStep: this.#onStep,
    });
    this.#servers.set(id, server);
    return server;
  }

  get ids(): NodeId[] {
    return [...this.#servers.keys()];
  }

  /** Starts a new server that is not a member yet, with links to all others. */
  join(id: NodeId, clockRate = 1): Server {
    if (this.#servers.has(id)) throw new Error(`there is already a server ${id}`);
    const server = this.#createServer(id, { voters: [], isAdmitted: false, clockRate });
    this.#openLinks(id);
    return server;
  }

  /** Stops a server forever. */
  leave(id: NodeId): void {
    if (this.at(id).isRunning) this.crash(id);
    this.#servers.delete(id);
  }

  /** Restarts a server with an empty disk, under the same name. The other servers do not admit it. */
  wipe(id: NodeId): Server {
    const { isRunning, voters, clockRate } = this.at(id);
    if (isRunning) this.crash(id);
    const server = this.#createServer(id, { voters, isAdmitted: false, clockRate });
    this.#openLinks(id);
    return server;
  }

  at(id: NodeId): Server {
    const server = this.#servers.get(id);
    if (server === undefined) throw new Error(`there is no server ${id}`);
    return server;
  }

  get servers(): Server[] {
    return [...this.#servers.values()];
  }

  get running(): Server[] {
    return this.servers.filter((server) => server.isRunning);
  }

  /** The leader with the highest term. */
  get leader(): Server | undefined {
    return this.running.filter(({ role }) => role === "leader").sort((a, b) => b.raft.term - a.raft.term)[0];
  }

  /** Returns the messages in flight in one direction, oldest first. */
  queuedMessages(from: NodeId, to: NodeId): readonly Message[] {
    this.#collect();
    return (this.#queues.get(`${from}>${to}`) ?? []).map(({ message }) => message);
  }

  /** The directions in which messages are in flight. */
  get busyLinks(): [from: NodeId, to: NodeId][] {
    this.#collect();
    return this.ids.flatMap((from) =>
      this.ids.filter((to) => this.#queues.get(`${from}>${to}`)?.length).map((to): [NodeId, NodeId] => [from, to]),
    );
  }

  /** Delivers one message, by default the oldest. Returns false if there is none. */
  deliver(from: NodeId, to: NodeId, position = 0): boolean {
    this.#collect();
    const [envelope] = this.#queues.get(`${from}>${to}`)?.splice(position, 1) ?? [];
    if (envelope === undefined) return false;
    this.#handOver(from, to, envelope);
    return true;
  }

  /** Removes the oldest message and returns it. Returns null if there is none, or if the receiver would drop it. */
  take(from: NodeId, to: NodeId): Message | null {
    this.#collect();
    const envelope = this.#queues.get(`${from}>${to}`)?.shift();
    return envelope !== undefined && this.#isAccepted(from, to, envelope) ? envelope.message : null;
  }

  /** Delivers the oldest message and keeps it in the queue. Returns false if there is none. */
  deliverCopy(from: NodeId, to: NodeId): boolean {
    this.#collect();
    const [envelope] = this.#queues.get(`${from}>${to}`) ?? [];
    if (envelope === undefined) return false;
    this.#handOver(from, to, envelope);
    return true;
  }

  #handOver(from: NodeId, to: NodeId, envelope: MessageInTransit): void {
    if (this.#isAccepted(from, to, envelope)) this.at(to).receive(from, envelope.message);
  }

  /** Returns whether the receiver handles the message. See `isResponse`. */
  #isAccepted(from: NodeId, to: NodeId, { message, incarnation }: MessageInTransit): boolean {
    const receiver = this.at(to);
    if (!receiver.isRunning) return false;
    return !isResponse(message) || this.#recordedIncarnation(receiver, from) === incarnation;
  }

  /** Returns whether the member still has the disk that the configuration names. */
  hasDisk(member: Member): boolean {
    return this.#servers.get(member.id)?.config.incarnation === (member.incarnation ?? incarnationOf(member.id, 1));
  }

  /** Returns the incarnation of a member in the configuration; by default that of its first disk. */
  #recordedIncarnation({ raft }: Server, id: NodeId): string | null {
    const member = findMember(getConfiguration(raft), id);
    return member === undefined ? null : (member.incarnation ?? incarnationOf(id, 1));
  }

  /** Appends a copy of the oldest message to its queue. Returns false if there is none. */
  duplicate(from: NodeId, to: NodeId): boolean {
    this.#collect();
    const queue = this.#queues.get(`${from}>${to}`);
    const [envelope] = queue ?? [];
    if (envelope === undefined) return false;
    queue?.push(envelope);
    return true;
  }

  /** Fetches the snapshot that a server needs. Returns false if it needs none or cannot reach one. */
  fetchSnapshot(id: NodeId): boolean {
    const { snapshotToFetch } = this.at(id);
    if (snapshotToFetch === null || !this.canFetchSnapshot(id)) return false;
    const { from, snapshot: expected } = snapshotToFetch;
    const snapshot = this.at(from).disk.snapshots.find(({ index }) => index === expected.index);
    if (snapshot === undefined) {
      this.at(id).snapshotToFetch = null;
      return false;
    }
    assert.is(snapshot.term, expected.term, `the term of the snapshot from ${from}`);
    this.at(id).finishSnapshotFetch(snapshot);
    return true;
  }

  /** Returns whether a server needs a snapshot and can reach the server that has it. */
  canFetchSnapshot(id: NodeId): boolean {
    const server = this.at(id);
    if (!server.isRunning || server.snapshotToFetch === null) return false;
    const { from } = server.snapshotToFetch;
    const openLink = pair(id, from);
    return this.#servers.get(from)?.isRunning === true && !this.#cut.has(openLink) && !this.#blocked.has(openLink);
  }

  /** Drops all messages in one direction. */
  drop(from: NodeId, to: NodeId): void {
    this.#collect();
    this.#queues.delete(`${from}>${to}`);
  }

  /**
   * Delivers all messages, and those sent in response; or only those between the given servers. Also fetches the
   * snapshots that they need.
   */
  deliverAll(among: readonly NodeId[] = this.ids): this {
    const busy = () => this.busyLinks.filter(([from, to]) => among.includes(from) && among.includes(to));
    const fetchers = () =>
      among.filter(
        (id) => this.canFetchSnapshot(id) && among.includes(this.#servers.get(id)?.snapshotToFetch?.from ?? ""),
      );
    for (let rounds = 0; busy().length > 0 || fetchers().length > 0; rounds++) {
      assert.ok(rounds < MAX_STEPS, "the cluster never stops sending messages");
      for (const [from, to] of busy()) while (this.deliver(from, to));
      for (const id of fetchers()) this.fetchSnapshot(id);
    }
    return this;
  }

  /** Time passes. Timers expire, and each message arrives at once. */
  run(ms: number): this {
    this.deliverAll();
    return this.#pass(ms, () => this.deliverAll());
  }

  /** Time passes. Timers expire, but no message arrives. */
  tick(ms: number): this {
    return this.#pass(ms, () => {});
  }

  #pass(ms: number, afterEachTimer: () => void): this {
    const endMs = this.clock.nowMs + ms;
    for (let timers = 0; ; timers++) {
      assert.ok(timers < MAX_STEPS, "a timer expires again and again at the same time");
      const next = this.running.sort((a, b) => a.deadlineMs - b.deadlineMs)[0];
      if (next === undefined || next.deadlineMs > endMs) break;
      next.waitForDeadline();
      afterEachTimer();
    }
    this.clock.nowMs = endMs;
    return this;
  }

  /** An election timeout passes without a leader, and this server is elected. */
  elect(id: NodeId): Server {
    const server = this.startElection(id);
    this.deliverAll();
    assert.is(server.role, "leader", `${id} was not elected`);
    return server;
  }

  /** An election timeout passes without a leader, and this server's timer expires first. */
  startElection(id: NodeId): Server {
    this.clock.nowMs += DEFAULTS.electionTimeoutMaxMs;
    for (const { raft } of this.running) {
      if (raft.role.name !== "leader") raft.role.electionDeadlineMs = this.clock.nowMs + DEFAULTS.electionTimeoutMaxMs;
    }
    const candidate = this.at(id);
    if (candidate.raft.role.name !== "leader") candidate.raft.role.electionDeadlineMs = this.clock.nowMs;
    candidate.tick();
    return candidate;
  }

  /** Closes the link between two servers. */
  cut(one: NodeId, other: NodeId): void {
    this.#cut.add(pair(one, other));
    this.#loseLink(one, other);
  }

  heal(one: NodeId, other: NodeId): void {
    if (!this.#cut.delete(pair(one, other))) return;
    this.#openLink(one, other);
  }

  /** Loses all messages between two servers from now on. Their link stays open. */
  block(one: NodeId, other: NodeId): void {
    this.#blocked.add(pair(one, other));
    this.#collect();
    this.drop(one, other);
    this.drop(other, one);
  }

  unblock(one: NodeId, other: NodeId): void {
    this.#blocked.delete(pair(one, other));
  }

  /** Loses all messages from and to a server from now on. Its links stay open. */
  isolate(id: NodeId): void {
    for (const other of this.#othersThan(id)) this.block(id, other);
  }

  rejoin(id: NodeId): void {
    for (const other of this.#othersThan(id)) this.unblock(id, other);
  }

  crash(id: NodeId): void {
    this.#collect();
    this.at(id).crash();
    for (const other of this.#othersThan(id)) this.#loseLink(id, other);
  }

  restart(id: NodeId): void {
    this.at(id).restart();
    this.#openLinks(id);
  }

  #openLinks(id: NodeId): void {
    for (const other of this.#othersThan(id)) this.#openLink(id, other);
  }

  #othersThan(id: NodeId): NodeId[] {
    return this.ids.filter((other) => other !== id);
  }

  #openLink(one: NodeId, other: NodeId): void {
    if (this.#cut.has(pair(one, other)) || !this.at(one).isRunning || !this.at(other).isRunning) return;
    this.at(one).step({ type: "link-up", peer: other });
    this.at(other).step({ type: "link-up", peer: one });
  }

  #loseLink(one: NodeId, other: NodeId): void {
    this.drop(one, other);
    this.drop(other, one);
    if (this.at(one).isRunning) this.at(one).step({ type: "link-lost", peer: other });
    if (this.at(other).isRunning) this.at(other).step({ type: "link-lost", peer: one });
  }

  /** Moves the messages that the servers have sent to the queues. */
  #collect(): void {
    for (const { id, config, outgoing } of this.#servers.values()) {
      if (outgoing.length === 0) continue;
      for (const { to, message } of outgoing.splice(0)) {
        const openLink = pair(id, to);
        if (this.#cut.has(openLink) || this.#blocked.has(openLink) || this.#servers.get(to)?.isRunning !== true)
          continue;
        const envelope = { message, incarnation: config.incarnation };
        const queue = this.#queues.get(`${id}>${to}`);
        if (queue === undefined) this.#queues.set(`${id}>${to}`, [envelope]);
        else queue.push(envelope);
      }
    }
  }
}

const pair = (one: NodeId, other: NodeId): string => (one < other ? `${one}-${other}` : `${other}-${one}`);

/** @param disk 1 for the first disk of a server */
export const incarnationOf = (id: NodeId, disk: number): string => `${id}-disk${disk === 1 ? "" : `-${disk}`}`;
