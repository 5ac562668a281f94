/**
 * The id of a cluster, which tells clusters with the same name and members apart. It is random, and also says how the
 * cluster began:
 *
 * - `FOUNDERS-RANDOM`: `FOUNDERS` is a hash of the names of the nodes that have started it together.
 * - `ORIGIN.GENERATION.RANDOM`: it was forced from the data of another cluster. `ORIGIN` is the id of the original
 *   cluster, and later generations have higher numbers, see `server/membership/generation.ts`.
 * - `ORIGIN.GENERATION.RANDOM.restored`: the same, from a backup.
 */

import type { Random } from "../../base/environment.ts";

const RESTORED = ".restored";

type Founders = readonly { readonly id: string }[];

/** @param founders the nodes that start the cluster together; empty for a cluster that is bootstrapped */
export const createClusterId = (random: Random, founders: Founders): string => `${hashOf(founders)}-${random.id()}`;

/** Returns the id of a cluster that continues with the data of the cluster `ofId`. */
export const createSuccessorId = (random: Random, ofId: string, generation: number, isFromBackup: boolean): string =>
  `${originOf(ofId)}.${generation}.${random.id()}${isFromBackup ? RESTORED : ""}`;

/** Returns `GENERATION`; 0 for a cluster that was neither forced nor restored. */
export const generationOf = (clusterId: string): number => Number(clusterId.split(".")[1]) || 0;

/** The id of the first generation. Restores and forced clusters keep it. */
export const originOf = (clusterId: string): string => clusterId.split(".")[0] ?? "";

/** Whether these nodes are the members with which the log of the cluster starts. */
export const isFoundedBy = (clusterId: string, founders: Founders): boolean =>
  founders.length > 0 && generationOf(clusterId) === 0 && clusterId.startsWith(`${hashOf(founders)}-`);

export const isRestored = (clusterId: string): boolean => clusterId.endsWith(RESTORED);

/** Whether the first node of the cluster leads only after a majority of the configured nodes has joined it. */
export const isBootstrapped = (clusterId: string): boolean =>
  isRestored(clusterId) || (generationOf(clusterId) === 0 && clusterId.startsWith(`${hashOf([])}-`));

export const isForced = (clusterId: string): boolean => generationOf(clusterId) > 0 && !isRestored(clusterId);

/** Whether `clusterId` is a later generation of `ofId`, from a restore or a forced cluster. */
export const isSuccessor = (clusterId: string, ofId: string): boolean =>
  originOf(clusterId) === originOf(ofId) && generationOf(clusterId) > generationOf(ofId);

/** FNV-1a of the sorted names. */
function hashOf(founders: Founders): string {
  const names = founders.map(({ id }) => id).sort();
  let hash = 0x811c9dc5;
  for (const character of names.join(" ")) hash = Math.imul(hash ^ character.charCodeAt(0), 0x01000193);
  return (hash >>> 0).toString(36);
}
