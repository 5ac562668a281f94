/** Mutants of leader election: votes, terms and stepping down. */

import type { Mutant } from "./mutant.ts";

export const ELECTION_MUTANTS: readonly Mutant[] = [
  {
    name: "vote-not-persisted",
    rule: "A server writes its vote to disk, also if its term is unchanged (paper, Figure 2, persistent state).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["kill", "power-loss", "leadership-transfer", "connection-reset"],
    edits: [
      {
        file: "raft/step.ts",
        find: "const hasNewVote = term !== persistedState.term || votedFor !== persistedState.votedFor;",
        replace: "const hasNewVote = term !== persistedState.term;",
      },
    ],
  },
  {
    name: "vote-forgotten-on-restart",
    rule: "A restarted server knows for whom it has voted (paper, Figure 2, persistent state).",
    profile: "adversarial",
    edits: [{ file: "server/recovery.ts", find: "votedFor: stored.votedFor", replace: "votedFor: null" }],
  },
  {
    name: "vote-before-fsync",
    rule: "A server sends its vote only once the vote is durable (paper, Figure 2, persistent state).",
    profile: "adversarial",
    edits: [
      {
        file: "raft/election.ts",
        find: `becomeFollower(raft);
    effects.messagesAfterPersist.push({ to: from, message: response });`,
        replace: `becomeFollower(raft);
    effects.messages.push({ to: from, message: response });`,
      },
    ],
  },
  {
    name: "two-votes-in-a-term",
    rule: "A server votes for at most one candidate in a term (paper, 5.2).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["long-round-trips", "slow-disk", "kill", "pause", "leadership-transfer"],
    edits: [
      {
        file: "raft/election.ts",
        find: "} else if (raft.votedFor !== null && raft.votedFor !== from) {",
        replace: '} else if (raft.role.name !== "follower") {',
      },
    ],
  },
  {
    name: "no-up-to-date-check",
    rule: "A server votes only for a candidate whose log is at least as up-to-date as its own (paper, 5.4.1).",
    profile: "partitioned",
    edits: [
      {
        file: "raft/election.ts",
        find: 'return isLogUpToDate(raft, request) ? null : "outdated-log";',
        replace: "return null;",
      },
    ],
  },
  {
    name: "shorter-log-up-to-date",
    rule: "If two logs end in the same term, the longer one is more up-to-date (paper, 5.4.1).",
    profile: "partitioned",
    edits: [
      {
        file: "raft/election.ts",
        find: "return lastLogTerm > lastTerm ||",
        replace: "return lastLogTerm >= lastTerm ||",
      },
    ],
  },
  {
    name: "pre-vote-counts-as-vote",
    rule: "A granted pre-vote is not a vote (thesis, 9.6).",
    profile: "partitioned",
    edits: [
      {
        file: "raft/election.ts",
        find: `if (isPreVote !== (role.name === "pre-candidate")) return;
  const expectedTerm = isPreVote && rejection === null ? raft.term + 1 : raft.term;`,
        replace: `if (!isPreVote && role.name === "pre-candidate") return;
  const expectedTerm = role.name === "pre-candidate" && rejection === null ? raft.term + 1 : raft.term;`,
      },
    ],
  },
  {
    name: "unreachable-voter-counted",
    rule: "A candidate needs the votes of a majority, and voters that it cannot reach have not voted (paper, 5.2).",
    profile: "adversarial",
    edits: [
      {
        file: "raft/election.ts",
        find: "unreachable.map((voter): [NodeId, boolean] => [voter, false])",
        replace: "unreachable.map((voter): [NodeId, boolean] => [voter, true])",
      },
    ],
  },
  {
    name: "majority-off-by-one",
    rule: "A majority is more than half of the voters (paper, 5.2).",
    profile: "adversarial",
    edits: [{ file: "raft/quorum.ts", find: "Math.floor(count / 2) + 1", replace: "Math.floor(count / 2)" }],
  },
  {
    name: "term-of-response-ignored",
    rule: "A server that receives a response with a higher term becomes a follower in that term (paper, 5.1).",
    caughtBy: ["convergence"],
    profile: "partitioned",
    edits: [
      {
        file: "raft/step.ts",
        find: `rejection === null);
  return true;`,
        replace: `rejection === null);
  return message.type === "append-entries" || message.type === "heartbeat" || message.type === "timeout-now";`,
      },
    ],
  },
  {
    name: "pre-vote-ignores-leader",
    rule: "A server that hears from a leader rejects pre-votes, so a returning server cannot disrupt the leader (thesis, 9.6).",
    profile: "calm",
    faultKinds: ["lost-heartbeats"],
    features: ["key-value"],
    caughtBy: ["stable-leader"],
    edits: [
      {
        file: "raft/election.ts",
        find: 'if (!request.isTransfer && hasLeaderContact(raft)) return "has-leader";',
        replace: 'if (!request.isTransfer && !request.isPreVote && hasLeaderContact(raft)) return "has-leader";',
      },
    ],
  },
  {
    name: "elections-without-back-off",
    rule: "An election has time to end, however long its flushes take (paper, 5.6).",
    profile: "faulty",
    faultKinds: ["slow-disks", "kill", "power-loss"],
    caughtBy: ["elections-end", "calls-succeed"],
    edits: [
      { file: "raft/step.ts", find: "lastIndex: log.lastIndex, hasNewVote }", replace: "lastIndex: log.lastIndex }" },
      { file: "raft/election.ts", find: 'if (role.name === "candidate") raft.failedElections++;', replace: "" },
      { file: "raft/election.ts", find: " * getBackOffFactor(raft)", replace: "" },
    ],
  },
  {
    name: "no-check-quorum",
    rule: "A leader that has not heard from a majority within an election timeout steps down (thesis, 6.2).",
    profile: "partitioned",
    edits: [
      {
        file: "raft/election.ts",
        find: "if (hasQuorum(getConfiguration(raft), isReachable)) {\n    leader.quorumDeadlineMs",
        replace: "if (isReachable(raft.config.id)) {\n    leader.quorumDeadlineMs",
      },
    ],
  },
];
