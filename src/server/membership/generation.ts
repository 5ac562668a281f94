/**
 * Starts a new generation of a cluster. A generation is a new cluster that continues from an earlier state: from a
 * backup, or from the data of one surviving node.
 *
 * The writes after that state are lost, but clients and other systems may remember their numbers: fencing tokens,
 * revisions, terms, and log indexes, which are also the ids of sessions and leases. These numbers must never be used
 * again.
 *
 * If all disks are lost, only the clock shows how much time has passed. So the numbers of a generation start at the
 * current time, in microseconds since 1970. They exceed all earlier numbers under two conditions:
 * - No number has grown by more than a million per second, on average since its generation started.
 * - The clock is later than it was at the start of the previous generation.
 *
 * If the clock is earlier than the state itself, no generation starts.
 */

import { formatTime } from "../../base/async/clock.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { ReplicatedState } from "../../machine/index.ts";
import { createConfiguration, encodeConfiguration } from "../../raft/index.ts";
import {
  type IdentityFile,
  type InitialMember,
  type PayloadStore,
  writeNewClusterSnapshot,
} from "../../storage/index.ts";
import { createSuccessorId, generationOf } from "../../transport/protocol/cluster-id.ts";
import type { NodeOptions } from "../options.ts";

const NUMBERS_PER_MS = 1_000;
/** A clock before 2020 or after 2200 is wrong. Numbers that start before 2200 stay safe integers for 50 more years. */
const MIN_TIME_MS = 1.6e12;
const MAX_TIME_MS = 7.3e12;
/** How far the clock of the node that saved a backup is allowed to have been ahead of the clock of this node. */
const MAX_CLOCK_SKEW_MS = 60_000;

export interface GenerationOptions extends Pick<NodeOptions, "environment" | "dataDir" | "members" | "clockOffsetMs"> {
  /** @internal */
  readonly hasGracePeriod?: NodeOptions["hasGracePeriod"];
}

/** The state from which a new generation starts, and its origin. */
export interface GenerationSource {
  readonly replicated: ReplicatedState;
  /** Has the files of the replicated state's payloads, in the data directory. */
  readonly payloads: PayloadStore;
  /** The cluster that had this state. */
  readonly clusterId: string;
  /** When the backup was saved; null for the node's own data. */
  readonly backupTimeMs: number | null;
}

/** The id of a new generation, and the start of its log. */
export interface Generation {
  readonly clusterId: string;
  readonly term: number;
  readonly index: number;
}

/**
 * Returns the term before the first election of a cluster. A later generation starts with a higher term, because
 * clients follow the leader with the highest term.
 */
export const getFirstTerm = (clusterId: string): number => Math.floor(generationOf(clusterId) / NUMBERS_PER_MS);

/**
 * Writes the first snapshot of a new generation, with one member, and assigns the data directory to it. A crash leaves
 * either the old data or the new data.
 *
 * @throws ConclaveError `CONFIG_INVALID` if the clock is wrong, `DATA_CORRUPT`, `DISK_FULL`, `DISK_FAILED`
 */
export async function startGeneration(
  options: GenerationOptions,
  identity: IdentityFile,
  member: InitialMember,
  source: GenerationSource,
): Promise<Generation> {
  const { disk, random } = options.environment;
  const { replicated } = source;
  const isRestored = source.backupTimeMs !== null;
  const index = readClock(options, source) * NUMBERS_PER_MS;
  const clusterId = createSuccessorId(random, source.clusterId, index, isRestored);
  const term = getFirstTerm(clusterId);
  const incarnation = random.id();
  // A restored node must not vote until a majority has joined it, because another node may have restored a backup too.
  const admitted = !isRestored || options.members.length <= 1;
  const members = createConfiguration([member]).members.map((one) => (admitted ? { ...one, incarnation } : one));
  replicated.skipTo(index, options.hasGracePeriod);
  const header = { index, term, configuration: encodeConfiguration({ members }) };
  const data = { disk, folder: options.dataDir, salt: identity.clusterSalt };
  await writeNewClusterSnapshot(data, clusterId, header, replicated.snapshot().pieces, source.payloads);
  await identity.forceNewCluster({ clusterId, incarnation, member, admitted });
  return { clusterId, term, index };
}

/** Returns the time from which the numbers of the new generation start. @throws ConclaveError `CONFIG_INVALID` */
function readClock({ environment, clockOffsetMs = 0 }: GenerationOptions, source: GenerationSource): number {
  const clockMs = environment.clock.timeMs();
  const timeMs = Math.floor(clockMs + clockOffsetMs);
  const shows = `No new cluster is started, because the clock of this host shows ${formatTime(clockMs)}`;
  if (!(timeMs >= MIN_TIME_MS && timeMs <= MAX_TIME_MS)) {
    const offset = clockOffsetMs === 0 ? "" : ", or correct its offset";
    throw new ConclaveError("CONFIG_INVALID", `${shows}. Set it${offset}, and start the node again.`);
  }
  const usedMs = Math.floor(source.replicated.appliedIndex / NUMBERS_PER_MS);
  const backupMs = source.backupTimeMs ?? 0;
  if (timeMs > usedMs && timeMs > backupMs - MAX_CLOCK_SKEW_MS) return timeMs;
  throw new ConclaveError(
    "CONFIG_INVALID",
    `${shows}, which is earlier than the data: fencing tokens and revisions could be used again. Set the clock, and ` +
      "start the node again. If this clock is right, and the old clocks were ahead, pass the difference in " +
      `--clock-offset-ms or clockOffsetMs, now and at later recoveries: more than ${Math.max(usedMs, backupMs) - clockMs}.`,
  );
}
