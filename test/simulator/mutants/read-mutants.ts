/** Mutants of linearizable reads. */

import type { Mutant } from "./mutant.ts";

export const READ_MUTANTS: readonly Mutant[] = [
  {
    name: "read-not-confirmed",
    rule: "A leader serves a read only once a majority has confirmed that it still leads (thesis, 6.4, step 3).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["stale-leader"],
    edits: [
      {
        file: "raft/read-index.ts",
        find: "if (readRound === null || readRound.round > confirmed) return;",
        replace: "if (readRound === null) return;",
      },
    ],
  },
  {
    name: "read-before-no-op",
    rule: "A leader serves reads only once it has committed an entry of its own term (thesis, 6.4, step 1).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["leadership-transfer", "slow-disks", "kill"],
    edits: [{ file: "raft/read-index.ts", find: "if (!hasCommittedInTerm(raft, role)) return;", replace: "" }],
  },
  {
    name: "earlier-round-confirms-read",
    rule: "Only responses to heartbeats that were sent after a read arrived confirm it (thesis, 6.4, step 3).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["stale-leader"],
    edits: [
      {
        file: "raft/read-index.ts",
        find: "if (round > follower.heartbeatRound && round <= leader.heartbeatRound) follower.heartbeatRound = round;",
        replace: "follower.heartbeatRound = leader.heartbeatRound;",
      },
    ],
  },
  {
    name: "lease-kept-across-transfer",
    rule: "A leader gives up its lease when it asks another server to start an election (thesis, 6.4.1).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["stale-leader-after-transfer"],
    edits: [
      {
        file: "raft/transfer.ts",
        find: "leader.hasForfeitedLease = true;",
        replace: "leader.hasForfeitedLease = false;",
      },
    ],
  },
  {
    name: "lease-starts-at-response",
    rule: "A lease starts when the heartbeat is sent, not when the response arrives (thesis, 6.4.1).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["stale-leader"],
    edits: [
      {
        file: "raft/read-index.ts",
        find: "sentMs = leader.unconfirmedRounds.shift()?.sentMs ?? sentMs;",
        replace: "sentMs = leader.unconfirmedRounds.shift() === undefined ? sentMs : raft.nowMs;",
      },
    ],
  },
  {
    name: "lease-not-respected",
    rule: "A server that has just heard from a leader elects no other one until the lease has expired (thesis, 6.4.1).",
    profile: "adversarial",
    rare:
      "followers have to lose their links to a leader that keeps its own, and elect another one before it sends again; " +
      "the core's tests of leases, golden scripts and random runs cover it",
    edits: [
      {
        file: "raft/election.ts",
        find: "return (isFollowing || hasLeases(raft)) && raft.nowMs - raft.leaderContactMs <",
        replace: "return isFollowing && raft.nowMs - raft.leaderContactMs <",
      },
      {
        file: "raft/election.ts",
        find: "if (!hasLeases(raft)) raft.leaderContactMs = -Infinity;",
        replace: "raft.leaderContactMs = -Infinity;",
      },
    ],
  },
  {
    name: "follower-reads-without-leader",
    rule: "A follower serves a read only once it has applied the index that the leader returned for it (thesis, end of 6.4).",
    profile: "faulty",
    features: ["key-value"],
    faultKinds: ["slow-link", "long-round-trips"],
    caughtBy: ["linearizable"],
    edits: [
      {
        file: "raft/read-index.ts",
        find: "    raft.readsToForward.push(ticket);",
        replace: "    effects.reads.push({ ticket, index: raft.commitIndex });",
      },
    ],
  },
  {
    name: "read-index-id-ignored",
    rule: "A ReadIndex response confirms only the reads of its own request, not later ones (thesis, end of 6.4).",
    profile: "faulty",
    faultKinds: ["slow-link"],
    features: ["key-value"],
    caughtBy: ["linearizable", "no-unexpected-error"],
    edits: [
      {
        file: "raft/read-index.ts",
        find: `  for (const ticket of raft.forwardedReads.get(id)?.tickets ?? []) effects.reads.push({ ticket, index });
  raft.forwardedReads.delete(id);`,
        replace: `  for (const { tickets } of raft.forwardedReads.values()) for (const ticket of tickets) effects.reads.push({ ticket, index });
  if (id > 0) raft.forwardedReads.clear();`,
      },
    ],
  },
];
