/** Explains what happens at a moment: the steps of an election, or how a leader keeps its role. */

import type { Election } from "./elections.ts";
import { writeTimesOf } from "./entry.ts";
import type { History } from "./history.ts";
import { type ClusterMoment, isUp, listIds, momentAt, roleOf, votesFor } from "./moment.ts";
import { duration, verb } from "./text.ts";

export interface Explanation {
  readonly steps: readonly string[];
  /** The position of the current step; -1 before the first. */
  readonly step: number;
  readonly text: string;
}

const FIRST_STEPS: Readonly<Record<Election["cause"], string>> = {
  "leader-lost": "Leader lost",
  transfer: "Handover",
  first: "No leader",
  timeout: "Silence",
};

export function explain(history: History, moment: ClusterMoment, election: Election | null): Explanation {
  if (election !== null) return explainElection(history, moment, election);
  return { steps: [], step: -1, text: withoutElection(moment) };
}

/** Returns when a step of an election begins; null if it did not take place. */
export function timeOfStep(history: History, election: Election, step: number): number | null {
  const timesMs = [election.fromMs, ...election.paces.flatMap(({ fromMs, toMs }) => [(fromMs + toMs) / 2, toMs])];
  return timesMs.find((atMs) => explain(history, momentAt(history, atMs), election).step === step) ?? null;
}

function withoutElection({ leader, voters, majority, candidates }: ClusterMoment): string {
  if (leader !== null && voters.length === 1) return `${leader.id} is the only voter, so it commits each entry alone.`;
  if (leader !== null) {
    return `${leader.id} sends every change to the other nodes, and heartbeats in between. As long as these arrive, no node asks for votes.`;
  }
  const up = voters.filter(isUp);
  if (up.length >= majority) return "The nodes wait for a leader.";
  if (candidates.length === 0)
    return `With ${up.length} of ${voters.length} voters there is no majority, so no node can lead.`;
  return `${listIds(candidates)} ${verb(candidates.length, "asks", "ask")} for pre-votes again and again. With ${up.length} of ${voters.length} voters there is no majority, so no new term begins.`;
}

function explainElection(history: History, moment: ClusterMoment, election: Election): Explanation {
  const { cause, term, previous } = election;
  const steps = [
    FIRST_STEPS[cause],
    cause === "transfer" ? "No pre-vote" : "Pre-vote",
    "Vote",
    "Majority",
    "Log continues",
  ];
  const at = (step: number, text: string): Explanation => ({ steps, step, text });
  const { nodes, leader, commitIndex, majority, atMs } = moment;
  if (atMs < election.fromMs && cause !== "transfer") return at(-1, withoutElection(moment));

  if (leader !== null && leader.state?.term === term) {
    const firstIndex = history.terms.get(term) ?? Number.POSITIVE_INFINITY;
    if (commitIndex >= firstIndex) {
      const committedMs = writeTimesOf(history, firstIndex)?.committedMs ?? election.wonMs;
      return at(
        4,
        `The first entry of ${leader.id} is on the disks of a majority. That commits it, and all entries before it: no committed entry was lost. Writes continue, ${duration(committedMs - election.fromMs)} after ${cause === "leader-lost" ? `${previous} was lost` : "the election began"}.`,
      );
    }
    const old = nodes.find((node) => roleOf(node) === "leader" && node !== leader);
    if (old !== undefined) {
      return at(
        3,
        `${leader.id} leads term ${term}. ${old.id} still believes that it leads term ${old.state?.term}, but can commit nothing, and steps down when it receives the higher term.`,
      );
    }
    return at(
      3,
      `${leader.id} has the votes of a majority and leads term ${term}. No other node can, as each has one vote per term. It begins its term with an empty entry.`,
    );
  }

  const candidates = moment.candidates.filter((node) => roleOf(node) === "candidate");
  const [candidate] = candidates;
  if (candidate !== undefined) {
    if (candidates.length > 1) {
      return at(
        2,
        `${listIds(candidates)} are candidates at the same time. Each votes for itself, and a node votes once per term: perhaps neither gets a majority.`,
      );
    }
    const votes = votesFor(history, candidate, atMs).length;
    return at(
      2,
      `${candidate.id} begins term ${candidate.state?.term}, the next numbered period with at most one leader. It votes for itself, and asks the others. It has ${votes} and needs ${majority}, a majority: two majorities always share a node, and that node votes once per term.`,
    );
  }

  const asking = moment.candidates;
  if (asking.length > 0) {
    return at(
      1,
      `The random wait of ${listIds(asking)} has ended. ${verb(asking.length, "It asks", "They ask")}: would you vote for me? This changes nothing yet, so a node that was only cut off does not disturb the others.`,
    );
  }
  const [failed] = [...election.failed].findLast(([, fromMs]) => fromMs <= atMs) ?? [];
  if (failed !== undefined) {
    return at(
      2,
      `No candidate got a majority in term ${failed}. Each node waits for a new random time, and the first whose wait ends asks again.`,
    );
  }
  return at(0, beginning(election));
}

function beginning({ cause, previous, winner }: Election): string {
  switch (cause) {
    case "leader-lost":
      return `${previous}, the leader, is lost: its connections broke. Each of the others waits for a short random time, so that not all of them ask for votes at once.`;
    case "transfer":
      return `${previous ?? "The leader"} hands over: it asks ${winner ?? "a follower"} to start an election at once.`;
    case "first":
    case "timeout":
      return "No heartbeat has arrived for some time. Each node waits for a random time, and the first whose timer ends asks for votes.";
  }
}
