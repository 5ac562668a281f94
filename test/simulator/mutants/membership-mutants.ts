/** Mutants of membership changes. */

import type { Mutant } from "./mutant.ts";

export const MEMBERSHIP_MUTANTS: readonly Mutant[] = [
  {
    name: "configuration-not-rolled-back",
    rule: "If a configuration is removed from the log, the previous one applies again (thesis, 4.1).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["membership-change", "stale-leader", "slow-disk"],
    edits: [{ file: "raft/replication.ts", find: "rollBackConfigurations(raft, effects, lastKept);", replace: "" }],
  },
  {
    name: "configuration-waits-for-commit",
    rule: "A server uses the latest configuration in its log, committed or not (thesis, 4.1).",
    profile: "partitioned",
    edits: [
      {
        file: "raft/state.ts",
        find: `({ configurations, snapshot }: Raft): ConfigurationEntry =>
  configurations.at(-1) ?? snapshot;`,
        replace: `({ configurations, snapshot, commitIndex }: Raft): ConfigurationEntry =>
  configurations.findLast((one) => one.index <= commitIndex) ?? snapshot;`,
      },
    ],
  },
  {
    name: "new-majority-suffices",
    rule: "In a joint configuration, each decision needs a majority of the old voters and one of the new voters (thesis, 4.3).",
    profile: "adversarial",
    faultKinds: ["membership-change", "slow-disk"],
    features: ["key-value"],
    edits: [
      {
        file: "raft/configuration.ts",
        find: "return isJoint(configuration) ? [newSet, idsOf(members.filter(isInOldSet))] : [newSet];",
        replace: "return [newSet];",
      },
    ],
  },
  {
    name: "no-joint-configuration",
    rule: "A change of the voters goes through a joint configuration (thesis, 4.3).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["membership-change", "slow-disk"],
    caughtBy: ["quorums-overlap"],
    edits: [
      {
        file: "raft/membership.ts",
        find: "index: appendConfiguration(raft, effects, role, after), term });",
        replace: "index: appendConfiguration(raft, effects, role, leaveJoint(after)), term });",
      },
      {
        file: "raft/membership.ts",
        find: "if (after !== configuration) appendConfiguration(raft, effects, leader, after);",
        replace: "if (after !== configuration) appendConfiguration(raft, effects, leader, leaveJoint(after));",
      },
    ],
  },
  {
    name: "change-before-no-op",
    rule: "A leader changes the members only once it has committed an entry of its own term (thesis, 4.1, corrected in 2015).",
    profile: "partitioned",
    caughtBy: ["one-change-at-a-time"],
    edits: [
      {
        file: "raft/membership.ts",
        find: "hasCommittedInTerm(raft, leader) && getConfigurationEntry(raft).index <= raft.commitIndex;",
        replace: "leader.noopIndex > 0 && getConfigurationEntry(raft).index <= raft.commitIndex;",
      },
      {
        file: "server/membership/membership-changes.ts",
        find: "if (commitIndex < role.noopIndex || index > commitIndex || isJoint(configuration)) return;",
        replace: "if (index > commitIndex || isJoint(configuration)) return;",
      },
    ],
  },
  {
    name: "overlapping-changes",
    rule: "A leader starts a change of the members only once the previous one is committed (thesis, 4.1).",
    profile: "faulty",
    features: ["key-value"],
    faultKinds: ["membership-change", "slow-disk"],
    caughtBy: ["one-change-at-a-time", "quorums-overlap"],
    edits: [
      {
        file: "raft/membership.ts",
        find: "hasCommittedInTerm(raft, leader) && getConfigurationEntry(raft).index <= raft.commitIndex;",
        replace: "hasCommittedInTerm(raft, leader);",
      },
    ],
  },
  {
    name: "learner-counted",
    rule: "A learner does not count towards a majority (thesis, 4.2.1).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["membership-change", "slow-disk"],
    edits: [
      {
        file: "raft/configuration.ts",
        find: 'const isInNewSet = ({ role }: Member): boolean => role === "voter" || role === "incoming";',
        replace:
          'const isInNewSet = ({ role }: Member): boolean => role === "voter" || role === "incoming" || role === "learner";',
      },
    ],
  },
  {
    name: "wiped-server-acknowledges",
    rule: "Responses of a server that has lost its disk do not count as those of the member (paper, Figure 2, persistent state).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["disk-loss"],
    edits: [
      {
        file: "server/membership/peers.ts",
        find: "return incarnation === null ? null : incarnation === hello.incarnation;",
        replace: "return incarnation === null ? null : true;",
      },
    ],
  },
  {
    name: "wiped-voter-keeps-vote",
    rule: "A voter that has lost its disk is a learner until it has caught up (paper, Figure 2, persistent state).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["disk-loss"],
    edits: [
      {
        file: "raft/configuration.ts",
        find: "const isSameDisk = member.incarnation === null || member.incarnation === incarnation;",
        replace: "const isSameDisk = member.id === id;",
      },
    ],
  },
  {
    name: "promoted-without-catching-up",
    rule: "A learner becomes a voter only once it keeps up with the leader, so that it does not delay commits (thesis, 4.2.1).",
    profile: "adversarial",
    redundant:
      "no invariant limits how long a commit may take: a learner that is promoted too early delays the end of the joint " +
      "configuration until it has caught up",
    edits: [
      {
        file: "raft/membership.ts",
        find: "promoteLearners(configuration, (id) => canKeepUp(raft, leader, id) && !raft.ineligible.has(id))",
        replace: "promoteLearners(configuration, (id) => raft.linked.has(id))",
      },
    ],
  },
  {
    name: "removed-leader-stays",
    rule: "A leader that is removed steps down once the configuration without it is committed (thesis, 4.2.2).",
    profile: "faulty",
    features: ["key-value"],
    faultKinds: ["membership-change", "slow-disk"],
    caughtBy: ["leader-is-voter"],
    edits: [
      {
        file: "raft/membership.ts",
        find: `transferAtOnce(raft, effects, leader);
    stepDown(raft, effects, "removed");`,
        replace: "",
      },
    ],
  },
  {
    name: "unknown-leader-ignored",
    rule: "A server accepts requests from a leader that is not in its configuration yet (thesis, 4.1).",
    profile: "faulty",
    caughtBy: ["convergence"],
    edits: [
      {
        file: "server/delivery-handler.ts",
        find: "sender.peer !== null && this.#connectSender(sender.peer)",
        replace: "false",
      },
    ],
  },
];
