/** Mutants of the node actor and the directory. */

import type { Mutant } from "./mutant.ts";

export const NODE_MUTANTS: readonly Mutant[] = [
  {
    name: "applied-before-commit",
    rule: "Only committed entries are applied (paper, Figure 2, rules for all servers).",
    profile: "adversarial",
    edits: [
      {
        file: "server/node.ts",
        find: "applier.commit(effects.commitIndex);",
        replace: "applier.commit(this.#context.raft.log.lastIndex);",
      },
    ],
  },
  {
    name: "hard-state-in-another-frame",
    rule: "Entries and the hard state that refers to them are written together.",
    caughtBy: ["no-unexpected-error"],
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["slow-disks", "kill", "isolation"],
    edits: [
      {
        file: "server/node.ts",
        find: "wal.append({ reset, entries, state: hardState }).then(",
        replace: `wal
      .append({ reset: null, entries: [], state: hardState })
      .then(() => wal.append({ reset, entries, state: null }))
      .then(`,
      },
    ],
  },
  {
    name: "messages-sent-before-flush",
    rule: "A message is sent only after the state that it refers to is durable (paper, Figure 2).",
    profile: "adversarial",
    edits: [
      {
        file: "server/raft-sender.ts",
        find: "(this.#held[0]?.seq ?? Number.POSITIVE_INFINITY) <= this.#durableSeq",
        replace: "this.#held.length > 0",
      },
    ],
  },
  {
    name: "vote-before-admission",
    rule: "A node with an empty disk votes only after every founding member has registered it, or the log names it.",
    profile: "partitioned",
    edits: [
      {
        file: "raft/election.ts",
        find: "if (!canVote(raft)) return;",
        replace: "",
      },
    ],
  },
  {
    name: "admitted-by-majority",
    rule: "A node with an empty disk is admitted by every founding member, not by a majority of them.",
    profile: "partitioned",
    caughtBy: ["admission-complete"],
    edits: [
      {
        file: "server/membership/membership.ts",
        find: "if (this.others.every(({ id }) => this.#registeredBy.has(id))) this.#markAdmitted();",
        replace: "if (this.#registeredBy.size * 2 >= this.others.length) this.#markAdmitted();",
      },
    ],
  },
  {
    name: "bootstrapped-node-leads-alone",
    rule: "A bootstrapped node leads only once a majority of the configured nodes has joined its cluster.",
    profile: "bootstrapped",
    edits: [
      {
        file: "server/run.ts",
        find: "isFounder(identity) && identity.initialMembers.length === 1",
        replace: "identity.initialMembers.length === 1",
      },
    ],
  },
  {
    name: "counted-by-two-clusters",
    rule: "A node that has joined a bootstrapped cluster does not count for another one.",
    profile: "bootstrapped",
    edits: [
      {
        file: "server/membership/verify-link.ts",
        find: "clusterId !== identity.clusterId) {",
        replace:
          "clusterId !== identity.clusterId && (identity.clusterId === null || identity.initialMembers.length > 1)) {",
      },
    ],
  },
  {
    name: "member-joins-bootstrapped-cluster",
    rule: "Only a node without a term and a log leaves its first start for a bootstrapped cluster.",
    profile: "bootstrapped",
    features: ["key-value"],
    faultKinds: ["disk-loss", "isolation", "kill"],
    edits: [
      {
        file: "server/context.ts",
        find: "raft.term === 0 && raft.log.lastIndex === 0",
        replace: "true",
      },
      { file: "server/start.ts", find: "term === 0 && lastIndex === 0", replace: "term >= 0 && lastIndex >= 0" },
    ],
  },
  {
    name: "lost-data-ignored",
    rare: "A founding member has to miss the whole first term, and another one has to lose its disk. See test/server/membership/bootstrap.test.ts.",
    rule: "A node in its first start does not join a bootstrapped node that it knows with earlier data.",
    profile: "bootstrapped",
    edits: [
      {
        file: "server/membership/verify-link.ts",
        find: "isSameData && ",
        replace: "",
      },
    ],
  },
  {
    name: "stale-leader-announced",
    rule: "A directory announces no leader of an older term than it knows.",
    profile: "partitioned",
    edits: [
      {
        file: "directory/directory.ts",
        find: "if (term < view.term) throw staleClaim(",
        replace: "if (term < 0) throw staleClaim(",
      },
    ],
  },
];
