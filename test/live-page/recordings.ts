/** Recordings of a small cluster, as its nodes would serve them. */

import { History } from "../../src/live-page/browser/history.ts";
import type { Recorded, RecordedState, Recording, TimedRecord } from "../../src/transport/protocol/recording.ts";

export const START_MS = 1_000_000;
export const IDS = ["n1", "n2", "n3"];

export const state = (atMs: number, fields: Partial<RecordedState> = {}): TimedRecord => ({
  type: "state",
  role: "follower",
  term: 1,
  leader: "n1",
  lastIndex: 10,
  lastTerm: 1,
  durableIndex: 10,
  commitIndex: 10,
  appliedIndex: 10,
  isDiskFull: false,
  isDisputed: false,
  atMs: START_MS + atMs,
  ...fields,
});

export const event = (atMs: number, type: string, fields: Readonly<Record<string, unknown>> = {}): TimedRecord => ({
  type: "event",
  event: { type, ...fields },
  atMs: START_MS + atMs,
});

export const timed = (atMs: number, record: Recorded): TimedRecord => ({ ...record, atMs: START_MS + atMs });

/** The members, as a node reports them that has links to `linked`. */
export const membersWith = (linked: readonly string[]): Recording["members"] =>
  IDS.map((id) => ({
    id,
    url: `ws://${id}`,
    role: "voter",
    isLinked: linked.includes(id),
  }));

export const recording = (id: string, records: readonly TimedRecord[], fields: Partial<Recording> = {}): Recording => ({
  cluster: "demo",
  id,
  startedMs: START_MS - 60_000,
  nowMs: START_MS + 10_000,
  members: membersWith(IDS),
  records,
  next: records.length,
  hasMore: false,
  endMs: null,
  ...fields,
});

/** Returns the history of a healthy cluster, in which `n1` leads term 1. */
export function healthyCluster(): History {
  const history = new History();
  for (const id of IDS) {
    const records = [state(0, { role: id === "n1" ? "leader" : "follower" })];
    history.add(recording(id, records), 0, START_MS + 1_000);
  }
  return history;
}

/** The records of an election: `n1` is lost at 2000 ms, and `n2` is elected in term 2 at 2090 ms. */
export function electionRecords(): Readonly<Record<string, readonly TimedRecord[]>> {
  const two = [
    event(2_000, "link-lost", { peer: "n1", code: 1006, reason: "" }),
    event(2_010, "pre-vote-started", { term: 1, reason: "leader-link-lost" }),
    timed(2_011, { type: "sent", to: "n3", message: { type: "request-vote", term: 2, isPreVote: true } }),
    event(2_030, "vote-response-received", { term: 2, from: "n3", isPreVote: true, rejection: null }),
    event(2_040, "election-started", { term: 2, isTransfer: false }),
    event(2_080, "vote-response-received", { term: 2, from: "n3", isPreVote: false, rejection: null }),
    event(2_090, "leader-elected", { term: 2, votes: ["n2", "n3"] }),
    state(2_091, { role: "leader", term: 2, leader: "n2", lastIndex: 11, lastTerm: 2 }),
    state(2_120, {
      role: "leader",
      term: 2,
      leader: "n2",
      lastIndex: 11,
      lastTerm: 2,
      durableIndex: 11,
      commitIndex: 11,
    }),
  ];
  const three = [
    event(2_001, "link-lost", { peer: "n1", code: 1006, reason: "" }),
    timed(2_015, { type: "received", from: "n2", message: { type: "request-vote", term: 2, isPreVote: true } }),
    event(2_095, "following", { term: 2, leader: "n2" }),
    state(2_110, { term: 2, leader: "n2", lastIndex: 11, lastTerm: 2, durableIndex: 11 }),
  ];
  return { n2: two, n3: three };
}

export function clusterWithElection(): History {
  const history = healthyCluster();
  history.addSilence("n1", true);
  for (const [id, records] of Object.entries(electionRecords()))
    history.add(recording(id, records), 0, START_MS + 4_000);
  return history;
}
