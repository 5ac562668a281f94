/** The faults that the simulator injects, and how often each one occurs in which profile. */

/**
 * A selection of faults:
 *
 * - `calm`: single followers and clients fail. The leader always reaches a majority, and must not be replaced.
 * - `faulty`: processes, hosts, connections and clients fail; members and leaders change.
 * - `partitioned`: mostly network partitions around elections, long enough for a new leader while the old one still
 *   runs.
 * - `diverging`: state machines apply commands wrongly, one node at a time, and the nodes have to detect that.
 *   The wrong node stops, and gets an empty disk. Clients might read wrong values, so their responses are not checked.
 * - `adversarial`: most kinds of faults, and more often than in the other profiles.
 * - `bootstrapped`: the cluster starts with a bootstrap, during which nodes and connections fail, and which is repeated
 *   by mistake.
 * - `replicas`: nodes that use `discover` are deployed, scaled and lost. Their programs are simpler than the
 *   workloads of the other profiles.
 * - `slow-links`: links have 0.5 to 5 Mbit/s for the whole run, and clients send large values. It has a workload of
 *   its own too.
 */
export type Profile = FixedProfile | "replicas" | "slow-links";

/** The names of all profiles. */
export const PROFILES: readonly Profile[] = [
  "calm",
  "faulty",
  "partitioned",
  "diverging",
  "adversarial",
  "bootstrapped",
  "replicas",
  "slow-links",
];

/** The faults, each with what happens. */
export const FAULTS = {
  kill: "A node's process is killed. The operating system closes its connections and keeps its writes.",
  crash: "A node's host loses power. Writes that were not flushed are lost, or reach the disk in part.",
  "double-crash": "A host crashes, and crashes again soon after its restart.",
  "snapshot-crash": "A host crashes while a snapshot is written or received, or while old log segments are removed.",
  shutdown: "A node shuts down in an orderly way.",
  "disk-loss": "A host crashes and loses its disk. The node restarts with an empty one.",
  "disk-corruption": "A host crashes, and a bit of its log or snapshot flips, or its newest segment is lost.",
  "bit-rot": "A bit flips on the disk of a running node.",
  "payload-damage":
    "A payload file is cut off, or a bit of a payload flips on one node, on several or on all. Reads on the other nodes may fail. Only `queue-backlogs` and `queue-journals` expect this.",
  "read-errors":
    "Reads fail for a while, on one node, on several or on all: of one payload, of all payload files, or of all files.",
  pause: "A node's event loop is blocked.",
  "clock-jump": "The wall clock of a host is set forwards or backwards.",
  isolation: "A node cannot reach any other node.",
  "one-way-partition":
    "The messages of a node do not reach some other nodes, while the node still receives their messages.",
  "lost-heartbeats": "A follower receives nothing from the leader, while the leader receives its messages.",
  "link-down": "Two nodes cannot reach each other.",
  "election-isolation":
    "The next leader is isolated before it has sent an entry (Figure 8), or the next candidate is isolated.",
  "needless-election":
    "The leader is isolated until another node becomes a candidate, which is then isolated in its new term.",
  "stale-leader": "The leader is partitioned away together with some clients, which continue to use it.",
  "stale-leader-after-transfer":
    "The leader transfers leadership, and is partitioned away with some clients when the target becomes a candidate.",
  "restarted-voters":
    "Followers restart just before a candidate asks for their votes, and forget that they have heard from the leader.",
  partition: "The hosts are split into two groups that cannot reach each other.",
  "slow-link": "Messages from one node to another are delayed.",
  "connection-reset": "The connections between two nodes break.",
  "half-open-connection": "The connections between two nodes break, and only one end notices.",
  "slow-disk": "Flushes to a node's disk take long.",
  "disk-error": "The next operation of one kind fails on a node's disk.",
  "full-disk": "A node's disk is full.",
  "no-descriptors": "The process of a running node has no free file descriptors.",
  "directory-crash": "The directory is killed.",
  "client-crash": "A client is killed, and another one takes its place.",
  "client-pause": "The event loop of a client is blocked.",
  "slow-client": "The messages that a client sends or receives are delayed, and then lost for a while.",
  "leadership-transfer": "The leader is asked to transfer its leadership.",
  "membership-change": "The operator adds, removes, replaces, promotes or demotes a member, or names the next leader.",
  "address-change": "A node restarts at another address.",
  "power-loss": "The hosts of all nodes lose power at the same time.",
  "broken-proxy": "A proxy accepts connections to nodes, and closes or resets them during the handshake or soon after.",
  "empty-seed":
    "After recovery, a member starts with an empty disk and only itself as peer, like the first node of a grown cluster.",
  "rolled-back-disk": "After recovery, a member starts with an older copy of its disk.",
  "cloned-disk": "After recovery, a copy of a member's disk is started at another address, while the member runs.",
  rollback: "Nodes that were upgraded restart with the old version, and are upgraded again later.",
  "slow-disks": "Every flush takes up to a second, on some nodes or on all, for much of the run.",
  "long-round-trips": "Round trips take up to 350 ms, for some nodes or for all, for much of the run.",
  "busy-program": "The event loops of some nodes or of all are blocked again and again, for much of the run.",
  "isolated-relay": "The relay of a client is cut off from the other nodes, but not from clients, for much of the run.",
  "long-outage": "Nodes or a client are down or isolated, or all hosts are down, for seconds to hours.",
  "idle-period": "The clients start no operations, for seconds to hours.",
  "double-apply": "A state machine applies a command twice, so that its state diverges.",
};

/** The name of a fault. */
export type FaultKind = keyof typeof FAULTS;

/** The faults of a run with a single node. Each of them leaves the node's log intact. */
export const LONE_NODE_FAULTS: readonly FaultKind[] = [
  "kill",
  "crash",
  "shutdown",
  "slow-disk",
  "client-crash",
  "read-errors",
];

/** Formats a duration in the description of a fault. */
export const formatMs = (ms: number): string => `${ms.toFixed(0)} ms`;

/** The profiles that run any workload, on nodes that are configured with their peers. */
export type FixedProfile = "calm" | "faulty" | "partitioned" | "diverging" | "adversarial" | "bootstrapped";

export interface FaultProfile {
  /** The average time between two faults. */
  readonly intervalMs: number;
  /** The longest time for which a node stays down, or a network route stays cut or slow. */
  readonly maxDurationMs: number;
  /** `skewed`: most faults are short. `between`: all durations are equally likely. */
  readonly durations: "skewed" | "between";
  /** The fault at the start of the run. */
  readonly first?: FaultKind;
  /** One more fault after the cluster has recovered from all others. */
  readonly last?: FaultKind;
  /** How often each fault occurs, relative to the others. */
  readonly weights: Partial<Record<FaultKind, number>>;
}

/** The faults of each profile. The faults of the profile `replicas` are in `replicas/platform.ts`. */
export const FAULT_PROFILES: Readonly<Record<FixedProfile, FaultProfile>> = {
  calm: {
    intervalMs: 250,
    maxDurationMs: 1_500,
    durations: "between",
    weights: {
      kill: 2,
      crash: 1,
      isolation: 4,
      "lost-heartbeats": 4,
      "client-crash": 1,
      "client-pause": 3,
      "slow-client": 4,
      "directory-crash": 1,
      "idle-period": 0.2,
    },
  },
  faulty: {
    intervalMs: 400,
    maxDurationMs: 1_500,
    durations: "skewed",
    weights: {
      kill: 4,
      crash: 3,
      shutdown: 2,
      pause: 2,
      "clock-jump": 1,
      isolation: 3,
      partition: 2,
      "slow-link": 2,
      "connection-reset": 2,
      "slow-disk": 2,
      "directory-crash": 1,
      "client-crash": 1,
      "client-pause": 2,
      "slow-client": 2,
      "leadership-transfer": 2,
      "membership-change": 5,
      "address-change": 0.5,
      "power-loss": 1,
      "broken-proxy": 2,
      rollback: 2,
      "empty-seed": 1,
      "rolled-back-disk": 1,
      "cloned-disk": 1,
      "slow-disks": 1,
      "long-round-trips": 1,
      "busy-program": 1,
      "long-outage": 1,
      "idle-period": 0.3,
    },
  },
  partitioned: {
    intervalMs: 400,
    maxDurationMs: 1_200,
    durations: "between",
    first: "link-down", // The first leader is elected before all nodes have registered each other.
    last: "needless-election", // A node that is alone in a newer term has to rejoin without another fault to help it.
    weights: {
      kill: 1,
      crash: 1,
      "double-crash": 2,
      "snapshot-crash": 1,
      "disk-loss": 0.7,
      pause: 1,
      "clock-jump": 1,
      isolation: 2,
      "one-way-partition": 2,
      "lost-heartbeats": 1,
      "link-down": 1,
      "election-isolation": 6,
      "needless-election": 1,
      "stale-leader": 14,
      "stale-leader-after-transfer": 5,
      "restarted-voters": 2,
      partition: 2,
      "slow-link": 2,
      "connection-reset": 2,
      "slow-disk": 3,
      "client-crash": 0.3,
      "client-pause": 0.5,
      "slow-client": 0.5,
      "leadership-transfer": 1,
      "membership-change": 3,
      "address-change": 0.2,
      "power-loss": 0.5,
      "slow-disks": 0.3,
      "long-round-trips": 0.3,
    },
  },
  diverging: {
    intervalMs: 300,
    maxDurationMs: 1_500,
    durations: "skewed",
    first: "double-apply",
    weights: {
      "double-apply": 8,
      kill: 3,
      crash: 3,
      "double-crash": 1,
      "snapshot-crash": 2,
      shutdown: 2,
      pause: 1,
      isolation: 2,
      partition: 2,
      "slow-link": 2,
      "connection-reset": 2,
      "slow-disk": 2,
      "disk-error": 1,
      "full-disk": 0.5,
      "leadership-transfer": 2,
      "membership-change": 2,
      "power-loss": 0.5,
    },
  },
  adversarial: {
    intervalMs: 120,
    maxDurationMs: 2_500,
    durations: "skewed",
    weights: {
      kill: 4,
      crash: 4,
      "double-crash": 1,
      "snapshot-crash": 1.5,
      shutdown: 2,
      "disk-loss": 0.5,
      "disk-corruption": 0.4,
      "bit-rot": 0.6,
      pause: 3,
      "clock-jump": 1,
      isolation: 3,
      "one-way-partition": 3,
      "lost-heartbeats": 1,
      "election-isolation": 1,
      "stale-leader-after-transfer": 0.5,
      "restarted-voters": 0.5,
      partition: 3,
      "slow-link": 3,
      "connection-reset": 3,
      "half-open-connection": 3,
      "slow-disk": 3,
      "disk-error": 1,
      "full-disk": 1,
      "no-descriptors": 1,
      "directory-crash": 1,
      "client-crash": 1,
      "client-pause": 3,
      "slow-client": 3,
      "leadership-transfer": 2,
      "membership-change": 5,
      "address-change": 0.5,
      "power-loss": 0.7,
      "broken-proxy": 1,
      rollback: 1,
      "slow-disks": 0.3,
      "long-round-trips": 0.3,
      "busy-program": 0.3,
      "long-outage": 0.3,
      "idle-period": 0.1,
    },
  },
  bootstrapped: {
    intervalMs: 300,
    maxDurationMs: 1_500,
    durations: "skewed",
    weights: {
      kill: 3,
      crash: 3,
      "double-crash": 1,
      "disk-loss": 2,
      pause: 1,
      isolation: 3,
      "link-down": 3,
      partition: 2,
      "slow-link": 2,
      "connection-reset": 2,
      "slow-disk": 2,
      "disk-error": 1,
      "full-disk": 0.5,
      "leadership-transfer": 1,
      "membership-change": 1,
      "power-loss": 0.5,
      "broken-proxy": 0.5,
    },
  },
};
