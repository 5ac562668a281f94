/**
 * Quorums, as the checkers count them. On purpose, this file does not use the Raft core: a bug in the core would
 * otherwise also be in the check. Section 4.3 of the thesis defines joint configurations.
 */

import type { Configuration, Member } from "../../../src/raft/index.ts";

const NEW_VOTERS: readonly Member["role"][] = ["voter", "incoming"];
const OLD_VOTERS: readonly Member["role"][] = ["voter", "demoting", "leaving"];

/**
 * Returns the sets of voters. A quorum needs a majority of each set. There are two sets during a change: new and old.
 */
export function getVoterSets({ members }: Configuration): readonly (readonly Member[])[] {
  const withRoles = (roles: readonly Member["role"][]): Member[] => members.filter(({ role }) => roles.includes(role));
  const isJoint = members.some(({ role }) => role === "incoming" || role === "demoting" || role === "leaving");
  return isJoint ? [withRoles(NEW_VOTERS), withRoles(OLD_VOTERS)] : [withRoles(NEW_VOTERS)];
}

/** Returns true if the members that `counts` selects form a quorum. */
export const isQuorum = (configuration: Configuration, counts: (member: Member) => boolean): boolean =>
  getVoterSets(configuration).every((voters) => 2 * voters.filter(counts).length > voters.length);

/** Returns the member if it votes in either set. */
export const findVoter = (configuration: Configuration, id: string): Member | undefined =>
  configuration.members.find(
    ({ id: own, role }) => own === id && (NEW_VOTERS.includes(role) || OLD_VOTERS.includes(role)),
  );

/**
 * Returns true if every quorum of the one configuration shares a server with every quorum of the other. Tries all sets
 * of servers: if a set is a quorum of the first, the remaining servers must not be a quorum of the second.
 */
export function doQuorumsOverlap(one: Configuration, other: Configuration): boolean {
  const serverOf = identifyServers(one, other);
  const servers = [...new Set([one, other].flatMap((each) => getVoterSets(each).flat().map(serverOf)))];
  for (let set = 0; set < 2 ** servers.length; set++) {
    const isInSet = (member: Member): boolean => Math.floor(set / 2 ** servers.indexOf(serverOf(member))) % 2 === 1;
    if (isQuorum(one, isInSet) && isQuorum(other, (member) => !isInSet(member))) return false;
  }
  return true;
}

/**
 * Returns a function that names the server of a member. A server is a member together with its disk. Two members with
 * the same id are different servers only if both incarnations are known, and differ.
 */
function identifyServers(one: Configuration, other: Configuration): (member: Member) => string {
  const members = [...one.members, ...other.members];
  const unknown = new Set(members.filter(({ incarnation }) => incarnation === null).map(({ id }) => id));
  return ({ id, incarnation }) => (unknown.has(id) ? id : `${id}/${incarnation}`);
}
