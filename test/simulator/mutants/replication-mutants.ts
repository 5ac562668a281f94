/** Mutants of log replication and commitment. */

import type { Edit, Mutant } from "./mutant.ts";

/**
 * Breaks no rule: a new leader sends its log from the first entry that it has. The real code starts at the end, so that
 * followers rarely receive entries that they have, and the leader rarely reads its log from the disk.
 */
export const RESEND: Edit = {
  file: "raft/election.ts",
  find: "createProgress(raft, peer, noopIndex)",
  replace: "createProgress(raft, peer, logIndex(raft.log.base.index + 1))",
};

export const REPLICATION_MUTANTS: readonly Mutant[] = [
  {
    name: "append-before-fsync",
    rule: "A follower acknowledges entries only once they are durable (paper, Figure 2, persistent state).",
    profile: "adversarial",
    edits: [
      {
        file: "raft/replication.ts",
        find: "effects.messagesAfterPersist.push({ to: from, message: accepted });",
        replace: "effects.messages.push({ to: from, message: accepted });",
      },
    ],
  },
  {
    name: "leader-counts-unflushed",
    rule: "A leader counts itself towards the majority only once the entry is durable on its own disk (thesis, 10.2.1).",
    profile: "adversarial",
    edits: [
      {
        file: "raft/replication.ts",
        find: "voter === raft.config.id ? raft.durableIndex",
        replace: "voter === raft.config.id ? raft.log.lastIndex",
      },
    ],
  },
  {
    name: "earlier-term-committed",
    rule: "A leader counts replicas only of entries of its own term (paper, 5.4.2 and Figure 8).",
    profile: "partitioned",
    edits: [
      {
        file: "raft/replication.ts",
        find: "if (quorumIndex > raft.commitIndex && raft.log.termAt(quorumIndex) === raft.term) raft.commitIndex = quorumIndex;",
        replace: "if (quorumIndex > raft.commitIndex) raft.commitIndex = quorumIndex;",
      },
    ],
  },
  {
    name: "no-previous-entry-check",
    rule: "A follower rejects entries if its log does not contain the previous entry (paper, 5.3).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["stale-leader", "election-isolation", "slow-disk"],
    edits: [
      {
        file: "raft/replication.ts",
        find: "if (prevLogIndex >= log.base.index && prevTerm !== request.prevLogTerm) {",
        replace: "if (prevLogIndex >= log.base.index && prevTerm === null) {",
      },
    ],
  },
  {
    name: "matching-entries-removed",
    rule: "A follower removes entries only if they conflict with new ones (paper, Figure 2, AppendEntries 3).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["slow-disks", "slow-link", "connection-reset", "half-open-connection"],
    edits: [
      {
        file: "raft/replication.ts",
        find: "index > log.base.index && log.termAt(index) !== term);",
        replace: "index > log.base.index && term > 0);",
      },
      { file: "raft/replication.ts", find: "if (firstNew.index <= raft.commitIndex) return;", replace: "" },
      // Otherwise the removal of a committed configuration would loop forever.
      {
        file: "raft/membership.ts",
        find: "last.index > lastKept;",
        replace: "raft.configurations.length > 1 && last.index > lastKept;",
      },
      RESEND,
    ],
  },
  {
    name: "commit-without-minimum",
    rule: "A follower does not commit past the last new entry, even if the leader has (paper, Figure 2, AppendEntries 5).",
    caughtBy: ["commit-monotonic", "no-unexpected-error"],
    profile: "adversarial",
    edits: [
      {
        file: "raft/replication.ts",
        find: "const commitIndex = Math.min(leaderCommit, matchIndex) as LogIndex;",
        replace: "const commitIndex = leaderCommit;",
      },
    ],
  },
  {
    name: "commit-past-last-new-entry",
    rule: "The last new entry is the last one in the request; later ones in the log may conflict with the leader's (paper, 5.3).",
    profile: "partitioned",
    faultKinds: ["stale-leader"],
    features: ["key-value"],
    edits: [
      {
        file: "raft/replication.ts",
        find: "followCommitIndex(raft, request.leaderCommit, matchIndex);",
        replace: "followCommitIndex(raft, request.leaderCommit, log.lastIndex);",
      },
      RESEND,
    ],
  },
  {
    name: "heartbeat-commit-past-match",
    rule: "A heartbeat commits only entries that the follower has acknowledged (paper, 5.3).",
    profile: "partitioned",
    rare:
      "a follower with entries of an earlier leader has to receive a heartbeat before the request that would replace " +
      "them; the golden scripts of the leader's rules cover it",
    edits: [
      {
        file: "raft/read-index.ts",
        find: "commitIndex: Math.min(raft.commitIndex, matchIndex) as LogIndex,",
        replace: "commitIndex: raft.commitIndex,",
      },
    ],
  },
  {
    name: "more-acknowledged-than-received",
    rule: "A follower acknowledges only the entries in the request, not those after them in its log (paper, Figure 2, matchIndex).",
    profile: "partitioned",
    faultKinds: ["stale-leader"],
    features: ["key-value"],
    edits: [
      {
        file: "raft/replication.ts",
        find: "const matchIndex = logIndex(prevLogIndex + entries.length);",
        replace: "const matchIndex = log.lastIndex;",
      },
      RESEND,
    ],
  },
  {
    name: "match-index-decreases",
    rule: "A delayed acknowledgement does not decrease `matchIndex` (paper, Figure 2, matchIndex).",
    profile: "adversarial",
    redundant:
      "a `matchIndex` that is too low can only delay a commit, because the commit index never decreases; and " +
      "acknowledgements on one link arrive in order",
    edits: [
      {
        file: "raft/replication.ts",
        find: "if (matchIndex > follower.matchIndex) follower.matchIndex = matchIndex;",
        replace: "follower.matchIndex = matchIndex;",
      },
    ],
  },
];
