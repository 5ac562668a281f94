/** The settings and objects that all parts of a simulated cluster share. */

import { DEFAULT_LIMITS, type Limits } from "../../../src/base/limits.ts";
import { parseConfig } from "../../../src/config/index.ts";
import type { Timing } from "../../../src/server/index.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import { type ClockRates, INACCURATE_CLOCKS } from "../engine/process.ts";
import type { Scheduler } from "../engine/scheduler.ts";
import type { ReportViolation } from "../invariants.ts";

export const CLUSTER = "simulated";
/** The name of the host that runs the directory service. */
export const DIRECTORY = "directory";
export const PORT = 7000;

export const getUrl = (host: string, port = PORT): string => `ws://${host}:${port}`;

/** The deployment of a run, which its seed picks. */
export interface ClusterSettings {
  /** The number of nodes at the start. */
  readonly nodes: number;
  readonly timing: Timing;
  /**
   * The factor by which the timing is slower than usual. Faults, and the pauses of workers, are longer by the same
   * factor.
   */
  readonly timeScale: number;
  readonly limits: Limits;
  /** True if the nodes get only the option `peers`, so that they use the default timing and limits. */
  readonly hasDefaults: boolean;
  /** The maximum number of events in all idle periods together, as a multiple of `DEFAULT_EVENTS`. */
  readonly idleShare: number;
  /** The option `maxClockDrift` of the nodes. Null if leaders use no leases. */
  readonly maxClockDrift: number | null;
  /** The rates of the clocks of the nodes. */
  readonly clockRates: ClockRates;
  /** True if the processes authenticate with secrets. */
  readonly hasSecrets: boolean;
  /** The URL of the directory service, if there is one. */
  readonly directories: readonly string[];
  /** True if most workers use the client that `join` returns, in the process of a node. */
  readonly hasWorkersOnNodes: boolean;
}

export interface ClusterContext extends ClusterSettings {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly prng: Prng;
  readonly report: ReportViolation;
}

const TIMING: Timing = { heartbeatMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };
const DEFAULTS_CHANCE = 0.15;
const IDLE_SHARE = 1;
/**
 * Only few runs last for hours, because an idle hour of three nodes has about 300,000 events, even with slow timing.
 */
const LONG_RUN_CHANCE = 0.015;
const SLOW_TIMING = {
  timing: { heartbeatMs: 1_000, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 6_000 },
  timeScale: 10,
};
const LONG_RUN = { nodes: 3, idleShare: 70 };
/** The probability that leaders use leases. The clocks then respect the configured drift. */
const LEASE_CHANCE = 0.5;
const LEASE_CLOCKS = { maxClockDrift: 0.12, clockRates: { min: 0.95, max: 1.06 } };
const OTHER_CLOCKS = { maxClockDrift: null, clockRates: INACCURATE_CLOCKS };
/** The probability that the clocks are accurate. Only then can the checks see that a call is slightly late. */
const ACCURATE_CLOCKS_CHANCE = 0.35;
const ACCURATE_CLOCKS = { min: 0.995, max: 1.005 };
/** Most runs have no secrets, because authentication costs processor time and makes no difference to Raft. */
const SECRETS_CHANCE = 0.25;
const DIRECTORY_CHANCE = 0.5;
const WORKERS_ON_NODES_CHANCE = 0.5;
/** From a snapshot every few dozen entries to one every few hundred. */
const MAX_LOG_BYTES = [4_096, 8_192, 16_384];
/** The number of segments in a log of the maximum size. */
const SEGMENTS = 8;

/**
 * Returns small limits, so that a short run rotates segments, takes snapshots, transfers them in several chunks, evicts
 * entries from memory, merges and verifies payload files, expires sessions and rejects clients with `BUSY`.
 */
const getSmallLimits = (maxLogBytes: number): Limits => ({
  ...DEFAULT_LIMITS,
  maxLogBytes,
  maxSegmentBytes: maxLogBytes / SEGMENTS,
  maxLogCacheBytes: 2_048,
  maxMessageBytes: 8_192,
  maxAppendBytes: 1_024,
  sessionTimeoutMs: 1_000,
  maxLinkProposals: 1,
  maxProposalWaitMs: 100,
  smallPayloadFileBytes: 1_024,
  verifyPayloadsAfterMs: 1_500,
  activationDelayMs: 200,
});

/** Whether a run is meant to last for hours. */
export const isLongRun = ({ idleShare }: ClusterSettings): boolean => idleShare > IDLE_SHARE;

/** Returns settings with which an idle cluster has few events. Nodes with the default settings keep their timing. */
export function withSlowTiming(settings: ClusterSettings): ClusterSettings {
  if (settings.hasDefaults) return settings;
  const { verifyPayloadsAfterMs } = DEFAULT_LIMITS;
  return { ...settings, ...SLOW_TIMING, limits: { ...settings.limits, verifyPayloadsAfterMs } };
}

export function pickSettings(prng: Prng): ClusterSettings {
  const clocks = prng.chance(LEASE_CHANCE) ? LEASE_CLOCKS : OTHER_CLOCKS;
  const settings: ClusterSettings = {
    nodes: prng.pick([3, 3, 5]),
    timing: TIMING,
    timeScale: 1,
    hasDefaults: false,
    idleShare: IDLE_SHARE,
    limits: getSmallLimits(prng.pick(MAX_LOG_BYTES)),
    maxClockDrift: clocks.maxClockDrift,
    clockRates: prng.chance(ACCURATE_CLOCKS_CHANCE) ? ACCURATE_CLOCKS : clocks.clockRates,
    hasSecrets: prng.chance(SECRETS_CHANCE),
    directories: prng.chance(DIRECTORY_CHANCE) ? [getUrl(DIRECTORY)] : [],
    hasWorkersOnNodes: prng.chance(WORKERS_ON_NODES_CHANCE),
  };
  if (prng.chance(LONG_RUN_CHANCE)) return { ...withSlowTiming(settings), ...LONG_RUN };
  if (!prng.chance(DEFAULTS_CHANCE)) return settings;
  const config = parseConfig({ cluster: CLUSTER, nodes: [{ id: "n1", url: getUrl("n1") }] }, "the defaults");
  const { maxClockDrift } = config;
  const limits = DEFAULT_LIMITS;
  const timeScale = config.electionTimeoutMaxMs / TIMING.electionTimeoutMaxMs;
  return { ...settings, timing: config, timeScale, limits, maxClockDrift, directories: [], hasDefaults: true };
}
