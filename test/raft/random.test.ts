/**
 * Runs clusters with random faults and checks the invariants of checker.ts after each step.
 *
 *     SEED=17 node test/raft/random.test.ts     repeats one run
 *     RUNS=5000 node test/raft/random.test.ts   more runs
 */

// @heavy @full-tier @node-only

import * as process from "node:process";
import * as assert from "uvu/assert";
import { applyChanges, leaveJoint, promoteLearners } from "../../src/raft/configuration.ts";
import {
  type Configuration,
  type ConfigurationChange,
  findMember,
  getCompactableIndex,
  getConfiguration,
  type Member,
  type NodeId,
  type RaftInput,
} from "../../src/raft/index.ts";
import { IS_QUICK_RUN, suite } from "../support/suite.ts";
import { Checker } from "./checker.ts";
import { Cluster, incarnationOf } from "./cluster.ts";
import { haveQuorum } from "./majorities.ts";
import { RepeatedSteps } from "./repeated-steps.ts";
import {
  commandsOf,
  getDurableConfiguration,
  type RaftSettings,
  type Server,
  type StepListener,
  urlOf,
} from "./server.ts";

const test = suite("raft: random");

const STEPS = 1000;
const { SEED, RUNS = IS_QUICK_RUN ? "10" : "300" } = process.env;
const seeds = SEED === undefined ? Array.from({ length: Number(RUNS) }, (_, i) => i + 1) : [Number(SEED)];

/** With at least this many runs, each kind of fault must have occurred. */
const MIN_COVERAGE_RUNS = 200;

/** The number of runs in which every step is repeated. */
const REPEATED_RUNS = IS_QUICK_RUN ? 2 : 10;

/** Small limits, so that all of them are reached. */
const SETTINGS: RaftSettings = { maxAppendBytes: 700, maxAppendsInFlight: 2, maxLogCacheBytes: 900 };
const MAX_CLOCK_DRIFT = 0.2;

const INITIAL_SERVERS = ["a", "b", "c", "d", "e"];
const NEW_SERVERS = ["v", "w", "x", "y"];
const CHANGE_TYPES = ["add", "remove", "promote", "demote", "replace", "update-instance", "set-priority"] as const;

/** Returns a generator of pseudo-random whole numbers below a bound (mulberry32). */
function randomFrom(seed: number): (below: number) => number {
  let state = seed;
  return (below) => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) % below;
  };
}

interface RunResult {
  readonly elections: number;
  readonly committed: number;
  readonly changes: number;
  readonly readsServed: number;
  readonly readsServedByFollowers: number;
  readonly readsServedUnderLease: number;
  readonly logReads: number;
  readonly snapshotsInstalled: number;
  readonly disksLost: number;
}

/** An action, and its share of all actions. */
type WeightedAction = readonly [weight: number, happen: () => void];

/** One cluster, with random actions. */
class RandomRun {
  readonly cluster: Cluster;
  readonly checker: Checker;
  ticket = 0;
  logReads = 0;
  disksLost = 0;
  readsServedUnderLease = 0;
  readonly #below: (bound: number) => number;
  readonly #hasLeases: boolean;
  readonly #actions: readonly WeightedAction[];

  constructor(seed: number, onStep: StepListener = () => {}) {
    const below = randomFrom(seed);
    this.#below = below;
    const ids = INITIAL_SERVERS.slice(0, [5, 3, 3, 1][seed % 4]);
    this.#hasLeases = seed % 3 !== 0;
    let checker: Checker | null = null;
    this.cluster = new Cluster(
      ids,
      {},
      { ...SETTINGS, maxClockDrift: this.#hasLeases ? MAX_CLOCK_DRIFT : null },
      seed,
      (...step) => {
        checker?.checkStep(...step);
        onStep(...step);
      },
      () => this.#clockRate(),
    );
    this.checker = checker = new Checker(this.cluster);
    const { cluster } = this;
    this.#actions = this.#chooseWeights([
      [120, () => this.#deliverOrWait()],
      [10, () => this.#deliverAll(this.#anyRunning())],
      [
        3,
        () => this.#onBusyLink((from, to) => cluster.deliver(from, to, below(cluster.queuedMessages(from, to).length))),
      ],
      [3, () => this.#onBusyLink((from, to) => cluster.drop(from, to))],
      [3, () => this.#onBusyLink((from, to) => cluster.deliverCopy(from, to))],
      [10, () => this.#feedBatch(this.#anyRunning())],
      [2, () => this.#wake(this.#anyRunning())],
      [5, () => this.#wake(this.#earliest())],
      [4, () => this.#endFaults()],
      [15, () => this.#anyRunning()?.fsync(1)],
      [4, () => this.#anyRunning()?.finishLogRead()],
      [8, () => this.#anyRunning()?.apply()],
      [8, () => this.#step(this.#leader, this.#newProposal())],
      [2, () => this.#step(this.#anyRunning(), this.#newProposal())],
      [4, () => this.#read(this.#leader)],
      [4, () => this.#read(this.#anyRunning())],
      [2, () => this.#crash(this.#anyRunning())],
      [8, () => this.#restart(this.#pick(cluster.servers.filter(({ isRunning }) => !isRunning)))],
      [2, () => cluster.cut(...this.#twoIds())],
      [5, () => cluster.heal(...this.#twoIds())],
      [2, () => cluster.isolate(this.#anyId())],
      [1, () => this.#cutOff(this.#leader)],
      [1, () => this.#replaceLeader(this.#leader)],
      [6, () => cluster.rejoin(this.#anyId())],
      [2, () => this.#leader?.step({ type: "transfer", to: null })],
      [2, () => this.#slowDown(cluster.at(this.#anyId()))],
      [6, () => this.#anyRunning()?.takeSnapshot()],
      [6, () => this.#compact(this.#anyRunning())],
      [12, () => this.#fetchSnapshot(this.#pick(cluster.ids.filter((id) => cluster.canFetchSnapshot(id))))],
      [1, () => this.#loseSnapshot(this.#leader)],
      [5, () => this.#change(this.#leader)],
      [1, () => this.#join()],
      [1, () => this.#leave(this.#anyId())],
      [1, () => this.#wipe(this.#anyId())],
    ]);
  }

  /** Varies the weights, so that in each run some actions never happen and others often. */
  #chooseWeights(all: readonly WeightedAction[]): WeightedAction[] {
    return all.map(([weight, act]) => [weight * (weight > 20 ? 1 : ([0, 1, 1, 4][this.#below(4)] ?? 1)), act]);
  }

  run(): RunResult {
    const weights = this.#actions.reduce((sum, [weight]) => sum + weight, 0);
    for (let i = 0; i < STEPS; i++) {
      let at = this.#below(weights);
      const chosen = this.#actions.find(([weight]) => {
        at -= weight;
        return at < 0;
      });
      chosen?.[1]();
      this.checker.check();
      this.logReads += this.cluster.running.reduce((sum, { pendingLogReads }) => sum + pendingLogReads.length, 0);
    }
    this.#recover();
    const { leaders, committed, configurations, readsServed, readsServedByFollowers } = this.checker;
    const { logReads, disksLost, readsServedUnderLease } = this;
    const installed = this.cluster.servers.map(
      ({ events }) => events.filter(({ type }) => type === "snapshot-installed").length,
    );
    return {
      elections: leaders.size,
      committed: committed.length,
      changes: configurations.length - 1,
      readsServed,
      readsServedByFollowers,
      readsServedUnderLease,
      logReads,
      snapshotsInstalled: installed.reduce((sum, count) => sum + count, 0),
      disksLost,
    };
  }

  #pick<T>(list: readonly T[]): T | undefined {
    return list[this.#below(list.length || 1)];
  }
  get #leader(): Server | undefined {
    return this.#pick(this.cluster.running.filter(({ role }) => role === "leader"));
  }
  #anyRunning(): Server | undefined {
    return this.#pick(this.cluster.running);
  }
  #anyId(): NodeId {
    return this.#pick(this.cluster.ids) ?? "a";
  }
  #twoIds(): [NodeId, NodeId] {
    return [this.#anyId(), this.#anyId()];
  }
  #clockRate(): number {
    return this.#hasLeases ? 1 + (MAX_CLOCK_DRIFT * this.#below(11)) / 10 : 1;
  }
  #earliest(): Server | undefined {
    return this.cluster.running.sort((a, b) => a.deadlineMs - b.deadlineMs)[0];
  }

  #onBusyLink(act: (from: NodeId, to: NodeId) => void): void {
    const link = this.#pick(this.cluster.busyLinks);
    if (link !== undefined) act(...link);
  }
  /** Delivers a message. If there is none, time passes until the next timer. */
  #deliverOrWait(): void {
    if (this.cluster.busyLinks.length === 0) this.#earliest()?.waitForDeadline();
    else this.#onBusyLink((from, to) => this.cluster.deliver(from, to));
  }
  /** Delivers all messages to a server, and its responses. */
  #deliverAll(server: Server | undefined): void {
    if (server === undefined) return;
    for (const other of this.cluster.ids) while (this.cluster.deliver(other, server.id));
    for (const other of this.cluster.ids) while (this.cluster.deliver(server.id, other));
  }
  #wake(server: Server | undefined): void {
    if (this.#below(3) === 0) this.cluster.clock.nowMs += this.#below(40);
    else server?.waitForDeadline();
  }
  #step(server: Server | undefined, ...events: readonly RaftInput[]): void {
    if (server === undefined) return;
    for (const event of events) if (event.type === "read") this.checker.addRead(server, event.ticket);
    server.step(...events);
  }
  #newProposal(): RaftInput {
    const ticket = ++this.ticket;
    return { type: "propose", ticket, data: new TextEncoder().encode(`command ${ticket}`) };
  }
  #newRead(): RaftInput {
    return { type: "read", ticket: ++this.ticket, canUseLease: this.#below(2) === 0 };
  }
  #read(server: Server | undefined): void {
    const newRead = this.#newRead();
    this.#step(server, newRead);
    const isServed = server?.reads.some((outcome) => "index" in outcome && outcome.ticket === this.ticket) ?? false;
    if (isServed && (server?.voters.length ?? 0) > 1) this.readsServedUnderLease++;
  }

  /** Passes several messages and client requests to a server in one step. */
  #feedBatch(server: Server | undefined): void {
    if (server === undefined) return;
    const events: RaftInput[] = [];
    for (let i = this.#below(6); i >= 0; i--) {
      const from = this.#anyId();
      const what = this.#below(8);
      if (what === 0) events.push(this.#newProposal());
      else if (what === 1) events.push(this.#newRead());
      else if (what === 2) events.push(...this.#anyChange(server));
      else {
        const message = from === server.id ? null : this.cluster.take(from, server.id);
        if (message !== null) events.push({ type: "message", from, message });
      }
    }
    if (events.length > 0) this.#step(server, ...events);
  }

  /** Closes all links of a server. */
  #cutOff(server: Server | undefined): void {
    for (const other of this.cluster.ids)
      if (server !== undefined && other !== server.id) this.cluster.cut(server.id, other);
  }
  /** Isolates the leader, lets the others elect another one and commit a command, and then reads from the old one. */
  #replaceLeader(old: Server | undefined): void {
    this.#cutOff(old);
    const others = this.cluster.ids.filter((id) => id !== old?.id);
    for (let i = this.#below(6); i >= 0; i--) {
      this.#pick(
        this.cluster.running.filter((server) => server !== old && server.role !== "leader"),
      )?.waitForDeadline();
      this.cluster.deliverAll(others);
    }
    this.#step(this.#leader, this.#newProposal());
    this.cluster.deliverAll(others);
    this.#read(old);
  }
  #crash(server: Server | undefined): void {
    if (server === undefined) return;
    this.checker.forgetReadsOf(server.id);
    this.cluster.crash(server.id);
  }
  #restart(server: Server | undefined): void {
    if (server !== undefined) this.cluster.restart(server.id);
  }
  #slowDown(server: Server): void {
    server.isDiskSlow = this.#below(3) > 0;
    server.isLogReadSlow = this.#below(3) > 0;
    server.isMachineSlow = this.#below(3) > 0;
  }

  #compact(server: Server | undefined): void {
    if (server === undefined) return;
    // If the disk is short of space, a driver does not wait for slow followers.
    const { snapshot, appliedIndex } = server.raft;
    const isShort = this.#below(2) === 0;
    server.compact(isShort ? Math.min(snapshot.index, appliedIndex) : getCompactableIndex(server.raft));
  }
  #fetchSnapshot(id: NodeId | undefined): void {
    if (id !== undefined) this.cluster.fetchSnapshot(id);
  }
  #loseSnapshot(server: Server | undefined): void {
    const snapshot = this.#pick(server?.disk.snapshots ?? []);
    if (snapshot !== undefined) server?.step({ type: "snapshot-lost", index: snapshot.index });
  }

  #change(server: Server | undefined): void {
    if (server !== undefined) this.#step(server, ...this.#anyChange(server));
  }

  /** Returns a random change after which enough members still have their disks. */
  #anyChange(server: Server): RaftInput[] {
    const before = getConfiguration(server.raft);
    const changes = Array.from({ length: 1 + this.#below(2) }, () => this.#newChange(before)).flat();
    if (changes.length === 0) return [];
    const after = applyChanges(before, changes);
    if (!("reason" in after) && !this.#isViable(after)) return [];
    return [{ type: "change", ticket: ++this.ticket, changes: changes }];
  }

  #newChange({ members }: Configuration): ConfigurationChange[] {
    const member = this.#pick(members);
    const newServer = this.#pick(this.cluster.servers.filter((one) => !members.some(({ id }) => id === one.id)));
    const type = CHANGE_TYPES[this.#below(CHANGE_TYPES.length)];
    if (type === undefined || member === undefined) return [];
    const { id } = member;
    if (type === "add" || type === "replace") {
      if (newServer === undefined) return [];
      const place = { url: urlOf(newServer.id), incarnation: newServer.config.incarnation };
      const add: ConfigurationChange = {
        type: "add",
        id: newServer.id,
        votes: this.#below(3) > 0,
        priority: 0,
        ...place,
      };
      return [type === "add" ? add : { type, id, by: newServer.id, ...place }];
    }
    if (type === "update-instance") return this.#instanceUpdateOf(member);
    return [type === "set-priority" ? { type, id, priority: this.#below(3) } : { type, id }];
  }

  /** Returns an update of the member's instance. The first disk has to be recorded before a later one. */
  #instanceUpdateOf({ id, incarnation }: Member): ConfigurationChange[] {
    const server = this.cluster.servers.find((one) => one.id === id);
    if (server === undefined) return [{ type: "remove", id }];
    const known = incarnation === null ? incarnationOf(id, 1) : server.config.incarnation;
    return [{ type: "update-instance", id, url: urlOf(id), incarnation: known }];
  }

  #join(): void {
    const id = this.#pick(NEW_SERVERS.filter((newServer) => !this.cluster.ids.includes(newServer)));
    if (id !== undefined) this.cluster.join(id, this.#clockRate());
  }

  /** Stops a server that is not a member in any configuration. */
  #leave(id: NodeId): void {
    if (this.#currentConfigurations().some((configuration) => findMember(configuration, id) !== undefined)) return;
    this.checker.forgetReadsOf(id);
    this.cluster.leave(id);
  }

  /** Replaces the disk of a server, if the others still have a quorum. */
  #wipe(id: NodeId): void {
    const suffices = this.#currentConfigurations().every((configuration) => this.#isViable(configuration, id));
    if (!suffices) return;
    this.checker.forgetReadsOf(id);
    this.cluster.wipe(id);
    this.disksLost++;
  }

  /** Returns the current configuration of each server. */
  #currentConfigurations(): Configuration[] {
    return this.cluster.servers
      .map((server) => (server.isRunning ? getConfiguration(server.raft) : getDurableConfiguration(server)))
      .filter(({ members }) => members.length > 0);
  }

  /** Returns whether enough members have their disks, in this configuration and in those that follow from it. */
  #isViable(configuration: Configuration, lost: NodeId | null = null): boolean {
    const after = leaveJoint(configuration);
    return [
      configuration,
      after,
      promoteLearners(after, () => true),
      leaveJoint(promoteLearners(after, () => true)),
    ].every((one) =>
      haveQuorum(one, (id) => {
        const member = findMember(one, id);
        return id !== lost && member !== undefined && this.cluster.hasDisk(member);
      }),
    );
  }

  /** Ends all faults, except lost disks. */
  #endFaults(): void {
    const { cluster } = this;
    for (const server of cluster.servers) {
      server.isDiskSlow = false;
      server.isLogReadSlow = false;
      server.isMachineSlow = false;
      if (!server.isRunning) cluster.restart(server.id);
      server.fsync();
      server.apply();
      while (server.pendingLogReads.length > 0) server.finishLogRead();
      for (const other of cluster.ids) cluster.heal(server.id, other);
      cluster.rejoin(server.id);
    }
  }

  /** Ends all faults and checks that all members catch up with one leader. */
  #recover(): void {
    const { cluster, checker } = this;
    this.#endFaults();
    cluster.run(3000);
    checker.check();
    this.#replaceDisks();
    const { leader } = cluster;
    if (leader === undefined) throw new Error("no leader was elected after the end of all faults");
    this.#step(leader, { type: "propose", ticket: 0, data: new TextEncoder().encode("the end") });
    cluster.run(1000);
    checker.check();
    for (const { id } of getConfiguration(leader.raft).members.filter(({ id }) => cluster.ids.includes(id))) {
      const member = cluster.at(id);
      assert.equal(commandsOf(member).at(-1), "the end", `${id} catches up after the end of all faults`);
      assert.is(member.raft.log.lastIndex, leader.raft.log.lastIndex, id);
      assert.is(member.durable.entries.at(-1)?.term, leader.raft.log.lastTerm, id);
    }
    assert.equal(checker.pendingReads, [], "each read has a result");
  }

  /** Updates the instances of members that have lost their disks. */
  #replaceDisks(): void {
    for (let round = 0; round < 30; round++) {
      const { leader } = this.cluster;
      if (leader === undefined) return;
      const lost = getConfiguration(leader.raft).members.find((member) => !this.cluster.hasDisk(member));
      if (lost === undefined) return;
      leader.change(...this.#instanceUpdateOf(lost));
      this.cluster.run(300);
      this.checker.check();
    }
  }
}

test(`the invariants hold in ${seeds.length} runs of ${STEPS} random steps, and the cluster recovers after the faults`, () => {
  const results: RunResult[] = [];
  for (const seed of seeds) {
    try {
      results.push(new RandomRun(seed).run());
    } catch (error) {
      console.log(`Reproduce with: SEED=${seed} node test/raft/random.test.ts`);
      throw error;
    }
  }
  const average = (of: keyof RunResult): number => results.reduce((sum, run) => sum + run[of], 0) / results.length;
  if (SEED !== undefined || process.env["VERBOSE"] !== undefined) {
    const keys = Object.keys(results[0] ?? {}) as (keyof RunResult)[];
    console.log(Object.fromEntries(keys.map((key) => [key, average(key)])));
  }
  if (seeds.length < MIN_COVERAGE_RUNS) return;
  // The runs cover all kinds of events.
  assert.ok(average("elections") >= 2 && average("committed") >= 5 && average("changes") >= 1);
  for (const key of [
    "readsServed",
    "readsServedByFollowers",
    "readsServedUnderLease",
    "logReads",
    "snapshotsInstalled",
    "disksLost",
  ] as const) {
    assert.ok(
      results.some((run) => run[key] > 0),
      key,
    );
  }
});

test("a copy of a server that receives the captured inputs has the same state after every step", () => {
  const repeated = new RepeatedSteps();
  for (const seed of seeds.slice(0, REPEATED_RUNS))
    new RandomRun(seed, (server, inputs) => repeated.check(server, inputs)).run();
  assert.ok(repeated.count > 100 * Math.min(seeds.length, REPEATED_RUNS), `${repeated.count} steps`);
});

test.run();
