/** A context for tests of a single part of a node: its clock is set by hand, and nothing else is real. */

import { createAbortableTimers } from "../../src/base/async/abort.ts";
import { standardRandom } from "../../src/base/async/clock.ts";
import { DEFAULT_LIMITS, type Limits } from "../../src/base/limits.ts";
import { type RawMachine, ReplicatedState } from "../../src/machine/index.ts";
import {
  type Configuration,
  type ConfigurationEntry,
  createConfiguration,
  createRaft,
  Log,
  logIndex,
  type Raft,
  type RaftInput,
  term,
} from "../../src/raft/index.ts";
import { UNRESTRICTED } from "../../src/security/rights.ts";
import type { NodeContext } from "../../src/server/context.ts";
import type { NodeEvent } from "../../src/server/events.ts";
import { Peers } from "../../src/server/membership/peers.ts";
import { Recorder } from "../../src/server/monitoring/recorder.ts";
import { NodeState } from "../../src/server/node-state.ts";
import type { SnapshotStore, Wal } from "../../src/storage/index.ts";
import { PayloadStore } from "../../src/storage/payload-store.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import type { ActorRef, Peer } from "../../src/transport/actor-system/index.ts";
import type { NodeMessage, NodeResponse } from "../../src/transport/protocol/node.ts";
import { stubMachine } from "../support/machines.ts";
import { ManualClock } from "../support/network.ts";
import { helloOf } from "../support/peers.ts";

export interface ContextOptions {
  /** The members, n1 first, which is the node itself. */
  readonly members?: readonly string[];
  readonly configuration?: Configuration;
  readonly configurations?: readonly ConfigurationEntry[];
  readonly url?: string;
  readonly limits?: Partial<Limits>;
  readonly machine?: Partial<RawMachine>;
  readonly clock?: ManualClock;
  readonly directories?: readonly string[];
  readonly joinUrls?: readonly string[];
  readonly configured?: NodeContext["configured"];
  readonly actor?: Partial<NodeContext["actor"]>;
  readonly readLog?: NodeContext["readLog"];
  readonly wal?: Partial<Wal>;
  readonly store?: Partial<SnapshotStore>;
}

/** Echoes every command and query. */
const ECHO = stubMachine({ apply: (command) => command, query: (query) => query });

const urlOf = (id: string): string => `ws://${id}:7000`;

export interface TestContext extends NodeContext {
  readonly clock: ManualClock;
  /** The inputs that were submitted to the core. */
  readonly inputs: RaftInput[];
  readonly events: NodeEvent[];
  /** The errors with which the node was stopped. */
  readonly failures: unknown[];
  /** How many turns were requested. */
  wakes: number;
}

export function createContext(options: ContextOptions = {}): TestContext {
  const { members = ["n1", "n2", "n3"], clock = new ManualClock(), url = urlOf("n1") } = options;
  const founders = members.map((id) => ({ id, url: urlOf(id) }));
  const raft = raftOf(options.configuration ?? createConfiguration(founders), options.configurations);
  const identity: NodeContext["identity"] = {
    clusterId: "c1",
    initialMembers: [],
    observed: [],
    storeObserved: () => Promise.resolve(),
    provisional: null,
    storeProvisional: () => Promise.resolve(),
    registerMember: () => Promise.resolve(true),
    isRemoved: false,
    incarnationOf: (id) => id,
    markAdmitted: () => Promise.resolve(),
    markRemoved: () => Promise.resolve(),
  };
  const state = new NodeState("member", () => {});
  state.stepService("caught-up");
  const context: TestContext = {
    clock,
    random: standardRandom,
    limits: { ...DEFAULT_LIMITS, ...options.limits },
    cluster: "test",
    url,
    directories: options.directories ?? [],
    configured: options.configured ?? [],
    joinUrls: options.joinUrls ?? [],
    hasJoinOption: options.joinUrls !== undefined,
    discovery: null,
    shared: null,
    ifLocked: (run: () => void) => run(),
    raft,
    replicated: new ReplicatedState({ ...ECHO, ...options.machine }, () => {}),
    // Not copied, because tests pass objects with getters.
    wal: (options.wal ?? {}) as Wal,
    store: Object.assign(options.store ?? {}, {
      payloads: new PayloadStore(new MemoryDisk(), "/", 1),
    }) as SnapshotStore,
    getDiskSpace: async () => null,
    identity,
    softStates: [],
    handover: new Map(),
    system: {
      processId: "n1",
      spawn: () => {},
      adoptClusterId: () => Promise.resolve(),
      joinExisting: () => {},
      restore: null,
      foundCluster: () => {},
      forceCluster: () => {},
      ask: () => Promise.reject(new Error("nothing is asked in this test")),
      tellOnce: () => {},
      getConnectFailure: () => null,
      getMetrics: () => "",
      stopForGood: (failure) => void context.failures.push(failure),
      stopAsDiverged: () => state.stepService("stop"),
    },
    peers: new Peers(raft, identity.incarnationOf),
    state,
    timers: createAbortableTimers(clock, state.stopSignal),
    actor: {
      ref: () => {
        throw new Error("nothing is sent in this test");
      },
      keepLink: () => () => {},
      watch: () => {},
      ...options.actor,
    },
    readLog: options.readLog ?? (() => Promise.reject(new Error("no log is read in this test"))),
    submit: (input) => void context.inputs.push(input),
    requestApply: () => void context.wakes++,
    requestMaintenance: () => {},
    fail: (error) => void context.failures.push(error),
    onEvent: (event) => void context.events.push(event),
    recorder: new Recorder(clock),
    getVersionOfProcesses: () => Number.POSITIVE_INFINITY,
    rejectSecrets: () => {},
    inputs: [],
    events: [],
    failures: [],
    wakes: 0,
  };
  return context;
}

/** The core of n1, a follower in term 1 that has just started. */
function raftOf(configuration: Configuration, configurations: readonly ConfigurationEntry[] = []): Raft {
  return createRaft(
    {
      id: "n1",
      incarnation: "n1",
      heartbeatMs: 50,
      electionTimeoutMinMs: 300,
      electionTimeoutMaxMs: 600,
      earlyElectionDelayMaxMs: 30,
      maxAppendBytes: 1_000,
      maxAppendsInFlight: 1,
      maxAppendBytesInFlight: 1_000,
      maxLogCacheBytes: 1_000_000,
      maxClockDrift: null,
    },
    {
      hardState: { term: term(1), votedFor: null, commitIndex: logIndex(0) },
      snapshot: { index: logIndex(0), term: term(0), configuration },
      log: new Log(),
      configurations,
      needsReset: false,
      isAdmitted: true,
    },
    0,
    1,
  );
}

export function lead(raft: Raft): void {
  raft.role = {
    name: "leader",
    noopIndex: logIndex(1),
    followers: new Map(),
    transfer: null,
  } as unknown as Raft["role"];
}

export const follow = (raft: Raft, leader: string | null): void => {
  raft.role = { name: "follower", leader, electionDeadlineMs: 1e9, preVoteReason: "election-timeout" };
};

export interface TestPeer extends Peer {
  /** The messages that were sent to it. */
  readonly messages: NodeMessage[];
}

interface PeerOptions {
  readonly incarnation?: string;
  readonly process?: string;
  readonly url?: string | null;
  readonly respond?: (message: NodeMessage) => Promise<NodeResponse>;
}

/** A process at the other end of a link. */
export function createPeer(name: string, options: PeerOptions = {}): TestPeer {
  const { incarnation = name, process = name, url = urlOf(name) } = options;
  const respond = options.respond ?? (() => Promise.reject(new Error(`${name} does not respond`)));
  const messages: NodeMessage[] = [];
  const ref: ActorRef<NodeMessage, NodeResponse> = {
    tell: (message) => {
      messages.push(message);
      return true;
    },
    ask: (message) => respond(message),
  };
  return {
    hello: helloOf(name, { process, incarnation, url }),
    url,
    identity: UNRESTRICTED,
    remoteAddress: null,
    bufferedBytes: 0,
    transferMs: Number.NEGATIVE_INFINITY,
    send: () => true,
    ref: <M, A>() => ref as unknown as ActorRef<M, A>,
    messages,
  };
}

/** Connects members of these names, and returns them. */
export function connect({ peers }: NodeContext, ...names: readonly string[]): TestPeer[] {
  const connected = names.map((name) => createPeer(name));
  for (const peer of connected) peers.add(peer);
  peers.update();
  return connected;
}
