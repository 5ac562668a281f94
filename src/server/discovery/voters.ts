/**
 * Chooses the voters among the replicas, as a pure function. Any choice is safe, because the voters change by joint
 * consensus. One rule keeps the cluster available: **the healthiest replicas vote, and the number of voters is small
 * enough that the proven replicas are a majority of them.** `member-health.ts` says what healthy and proven mean.
 */

import type { Health } from "../membership/member-health.ts";

export interface VoterCandidate {
  readonly id: string;
  readonly isVoter: boolean;
  readonly state: Health | "leaving";
  readonly zone: string;
  readonly host: string;
}

/**
 * Returns the next voters, the best first. The list is empty if all healthy replicas are leaving.
 * @param members with the leader first
 */
export function chooseVoters(members: readonly VoterCandidate[]): VoterCandidate[] {
  const ranked = rank(members);
  const voters = members.filter(({ isVoter }) => isVoter);
  const isHandover = voters.some(({ state }) => state === "leaving");
  const healthy = ranked.filter(({ state }) => state !== "unhealthy").length;
  const proven = ranked.filter(({ state }) => state === "proven").length;
  // Changes nothing with fewer than two healthy replicas, for example while all replicas replay their logs.
  if (!isHandover && healthy < 2) return voters;
  // When the only proven replica leaves, it can't wait for another to become proven, so healthy replicas count as
  // proven.
  const trusted = isHandover && proven === 0 ? healthy : proven;
  const isAllowed = (count: number): boolean => {
    // Five voters need five proven replicas, or five healthy ones if there are five voters already. With one unhealthy
    // voter, five tolerate no more failures than three do.
    if (count === 5 && (voters.length < 5 ? proven : healthy) < 5) return false;
    // Keeps the current number of voters, because even an unproven or unhealthy voter is better than none.
    if (!isHandover && count <= voters.length) return true;
    return 2 * trusted > count;
  };
  const count = [5, 3, 2, 1].find((one) => one <= ranked.length && isAllowed(one)) ?? 0;
  if (2 * trusted > count) return ranked.slice(0, count);
  // Without a proven majority, no unproven learner replaces a voter, because an unhealthy voter might just be
  // restarting.
  return rank(members.filter(({ isVoter, state }) => isVoter || state === "proven")).slice(0, count);
}

/**
 * Returns the rank of a replica, from 0 (best): proven replicas, healthy voters, healthy learners, unhealthy voters.
 */
function gradeOf({ state, isVoter }: VoterCandidate): number {
  if (state === "healthy") return isVoter ? 1 : 2;
  return state === "proven" ? 0 : 3;
}

/**
 * Returns the best five replicas. Within a grade, it prefers zones and hosts that the replicas chosen so far do not
 * have. After that it prefers current voters, and then the order of `members`.
 */
function rank(members: readonly VoterCandidate[]): VoterCandidate[] {
  const eligible = members.filter(({ state, isVoter }) => state !== "leaving" && (isVoter || state !== "unhealthy"));
  const chosen: VoterCandidate[] = [];
  const countAlike = (one: VoterCandidate, field: "zone" | "host"): number =>
    chosen.filter((other) => other[field] === one[field]).length;
  const compare = (a: VoterCandidate, b: VoterCandidate): number =>
    gradeOf(a) - gradeOf(b) ||
    countAlike(a, "zone") - countAlike(b, "zone") ||
    countAlike(a, "host") - countAlike(b, "host") ||
    Number(b.isVoter) - Number(a.isVoter);
  while (chosen.length < 5) {
    const [next] = eligible.filter((one) => !chosen.includes(one)).sort(compare);
    if (next === undefined) break;
    chosen.push(next);
  }
  return chosen;
}
