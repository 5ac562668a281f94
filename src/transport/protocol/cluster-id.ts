/**
 * The id of a cluster, which tells clusters with the same name and members apart. It is random, and also says how the
 * cluster began:
 *
 * - `FOUNDERS-RANDOM`: `FOUNDERS` is a hash of the names of the nodes that have started it together.
 * - `ORIGIN.GENERATION.RANDOM`: it was forced from the data of another cluster. `ORIGIN` is the id of the first one.
 */

import type { Random } from "../../platform/runtime/environment.ts";

type Founders = readonly { readonly id: string }[];

/** @param founders none for a cluster that is bootstrapped */
export const createClusterId = (random: Random, founders: Founders): string => `${hashOf(founders)}-${random.id()}`;

/** Returns the id of a cluster that is forced from the data of this one. */
export function createSuccessorId(random: Random, clusterId: string): string {
  const { origin, generation } = parse(clusterId);
  return `${origin}.${generation + 1}.${random.id()}`;
}

/** Whether these nodes are the members with which the log of the cluster starts. */
export const isFoundedBy = (clusterId: string, founders: Founders): boolean =>
  founders.length > 0 && !isForced(clusterId) && clusterId.startsWith(`${hashOf(founders)}-`);

export const isBootstrapped = (clusterId: string): boolean =>
  !isForced(clusterId) && clusterId.startsWith(`${hashOf([])}-`);

export const isForced = (clusterId: string): boolean => parse(clusterId).generation > 0;

/** Whether the first cluster was forced from the data of the second one, directly or not. */
export function isSuccessor(clusterId: string, ofId: string): boolean {
  const [one, other] = [parse(clusterId), parse(ofId)];
  return one.origin === other.origin && one.generation > other.generation;
}

function parse(clusterId: string): { readonly origin: string; readonly generation: number } {
  const [origin = "", generation = "0"] = clusterId.split(".");
  return { origin, generation: Number(generation) };
}

/** FNV-1a of the sorted names. */
function hashOf(founders: Founders): string {
  const names = founders.map(({ id }) => id).sort();
  let hash = 0x811c9dc5;
  for (const character of names.join(" ")) hash = Math.imul(hash ^ character.charCodeAt(0), 0x01000193);
  return (hash >>> 0).toString(36);
}
