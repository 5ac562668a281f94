/**
 * Checks that a cluster of replicas has reached the right members by itself. On purpose, this file shares no code with
 * the leader, so that a bug there is not also in the check.
 */

import { getConfigurationEntry } from "../../../src/raft/index.ts";
import { getVoterSets } from "../checkers/quorums.ts";
import { type Fleet, idOf, isReady, type Pod } from "./fleet.ts";

const countHosts = (pods: readonly Pod[]): number => new Set(pods.map(({ host }) => host)).size;

/** Describes what is still wrong with the members. Returns null if they are as they should be. */
export function whyNotSettled({ pods, leader }: Pick<Fleet, "pods" | "leader">): string | null {
  if (leader?.raft == null) return "there is no leader";
  const { index, configuration } = getConfigurationEntry(leader.raft);
  const [voters = [], oldVoters] = getVoterSets(configuration);
  if (index > leader.raft.commitIndex || oldVoters !== undefined) return "a change is in progress";
  const isMember = (pod: Pod): boolean =>
    configuration.members.some(({ id, url }) => id === idOf(pod) && new URL(url).hostname === pod.process.name);
  const waiting = pods.find((pod) => !isMember(pod) || !isReady(pod));
  if (waiting !== undefined) return `${idOf(waiting)} is not a ready member`;
  const gone = configuration.members.find(
    ({ id, role }) => role === "learner" && !pods.some((pod) => idOf(pod) === id),
  );
  if (gone !== undefined) return `${gone.id} is gone, and still a learner`;
  const voting = pods.filter((pod) => voters.some(({ id }) => id === idOf(pod)));
  const counts = `${voting.length} of ${pods.length} replicas are among ${voters.length} voters`;
  if (![1, 2, 3, 5].includes(voters.length)) return counts;
  // An absent member is allowed to stay a voter only as the third voter of a cluster with two replicas.
  const wanted = pods.length >= 5 ? 5 : Math.min(pods.length, 3);
  if (voting.length !== wanted || voters.length > Math.max(wanted, 3)) return counts;
  const isSpread = countHosts(voting) === Math.min(voting.length, countHosts(pods));
  return isSpread ? null : `the voters are on ${countHosts(voting)} of ${countHosts(pods)} hosts`;
}
