/** Mutants of the rules for replicas that use `discover`. */

import type { Mutant } from "./mutant.ts";

const KEEPER = "server/discovery/member-keeper.ts";
const VOTERS = "server/discovery/voters.ts";
const DISCOVERY = "server/discovery/discovery.ts";
const DEPLOYED = { profile: "replicas", faultKinds: ["membership-change"] } as const;
const LOST = { profile: "replicas", faultKinds: ["disk-loss"] } as const;
const CRASHING = { profile: "replicas", faultKinds: ["kill"] } as const;
const STOPPED = { profile: "replicas", faultKinds: ["shutdown"] } as const;
const HIDDEN = { profile: "replicas", faultKinds: ["partition"] } as const;
const RESTARTED = { profile: "replicas", faultKinds: ["power-loss", "shutdown"] } as const;

export const REPLICA_MUTANTS: readonly Mutant[] = [
  {
    name: "discovery-founds",
    rule: "Replicas that find no cluster do not found one.",
    ...HIDDEN,
    caughtBy: ["one-cluster"],
    edits: [
      {
        file: DISCOVERY,
        find: "void this.#claimIfDue();",
        replace: `void this.#claimIfDue();
          const isFirst = this.#others.length >= 2 && this.#others.every(({ id }) => id > raft.config.id);
          if (isFirst && this.#whyNotFound() === null) this.#context.system.foundCluster();`,
      },
    ],
  },
  {
    name: "lost-claim-founds",
    rule: "Only the replica whose claim has succeeded founds the cluster.",
    ...HIDDEN,
    caughtBy: ["one-cluster"],
    edits: [{ file: DISCOVERY, find: "isClaimed && isAlone()", replace: "isAlone()" }],
  },
  {
    name: "ready-beside-silent-replicas",
    rule: "A replica without a cluster is not ready while a listed address does not respond.",
    ...HIDDEN,
    caughtBy: ["ready-means-safe"],
    edits: [{ file: DISCOVERY, find: "!isVacant(finding)", replace: "false" }],
  },
  {
    name: "last-voter-ignores-new-replicas",
    rule: "The last voter waits for new replicas that have not found it yet.",
    ...HIDDEN,
    edits: [{ file: "server/discovery/departure.ts", find: "!(await discovery.findsNewReplica())", replace: "true" }],
  },
  {
    name: "vote-kept-at-close",
    rule: "A replica that stops gives its vote away.",
    ...DEPLOYED,
    caughtBy: ["voters-kept"],
    edits: [{ file: "server/start.ts", find: "await running.leave();", replace: "" }],
  },
  {
    name: "unproven-replicas-vote",
    rule: "A replica gets a vote that is not vacant only after the stable time.",
    ...CRASHING,
    caughtBy: ["majority-stays-healthy"],
    edits: [{ file: "server/membership/member-health.ts", find: ">= record.stableMs", replace: ">= 0" }],
  },
  {
    name: "handover-trusts-unproven",
    rule: "When a voter leaves, the proven replicas that stay remain a majority.",
    ...CRASHING,
    caughtBy: ["majority-stays-healthy"],
    edits: [{ file: VOTERS, find: "isHandover && proven === 0", replace: "isHandover" }],
  },
  {
    name: "proven-without-requests",
    rule: "Beside a single voter, the stable time counts only for the learner that is ready.",
    ...CRASHING,
    caughtBy: ["majority-stays-healthy"],
    edits: [
      { file: "server/membership/readiness.ts", find: "!votes && i <= own", replace: "!votes" },
      { file: "server/membership/member-health.ts", find: "learners.slice(1)", replace: "[]" },
    ],
  },
  {
    name: "new-leader-knows-no-proven",
    rule: "A new leader knows from the previous leader which replicas are proven.",
    ...CRASHING,
    caughtBy: ["majority-stays-healthy"],
    edits: [{ file: "server/membership/member-health.ts", find: "if (isLeader) this.#announce();", replace: "" }],
  },
  {
    name: "followers-measure-stable-time",
    rule: "Only the leader measures the stable time, so that a rolling deployment keeps three voters.",
    ...DEPLOYED,
    caughtBy: ["voters-kept"],
    edits: [
      { file: "server/membership/member-health.ts", find: "if (isLeader) this.#announce();", replace: "" },
      { file: "server/membership/member-health.ts", find: "isLeader && !unready", replace: "!unready" },
    ],
  },
  {
    name: "ready-without-tolerance",
    rule: "A third replica is ready only when the cluster can lose one.",
    ...DEPLOYED,
    caughtBy: ["loss-tolerated"],
    edits: [{ file: "server/membership/readiness.ts", find: "counted.length >= 3 &&", replace: "false &&" }],
  },
  {
    name: "signal-during-join-ignored",
    rule: "A replica gives its vote away at a stop signal that arrives during `join`.",
    ...STOPPED,
    caughtBy: ["voters-kept"],
    edits: [
      {
        file: "join/join.ts",
        find: "leaveAtStop(starting, closeOnce, options, hooks)",
        replace:
          "await starting.then((one) => one.settle()).then(() => leaveAtStop(starting, closeOnce, options, hooks))",
      },
    ],
  },
  {
    name: "exit-hides-kept-vote",
    rule: "A replica that exits with its vote says so.",
    ...STOPPED,
    caughtBy: ["voters-kept"],
    edits: [{ file: "join/stop.ts", find: "node?.leaveAtExit() === false", replace: "false" }],
  },
  {
    name: "leaves-before-removal",
    rule: "A replica that leaves runs until its removal is committed.",
    ...DEPLOYED,
    caughtBy: ["voters-kept"],
    edits: [
      {
        file: KEEPER,
        find: "if (findMember(configuration, id) === undefined) this.#release(id);",
        replace: "this.#release(id);",
      },
    ],
  },
  {
    name: "dead-voter-not-replaced",
    rule: "A replica that has caught up takes the vote of an absent one.",
    ...LOST,
    caughtBy: ["voters-kept"],
    edits: [
      {
        file: VOTERS,
        find: '"proven" ? 0 : 3',
        replace: '"proven" ? 0 : -1',
      },
    ],
  },
  {
    name: "absence-lowers-voters",
    rule: "Absence alone never lowers the number of voters below three.",
    ...LOST,
    caughtBy: ["voters-kept"],
    edits: [{ file: VOTERS, find: '(isVoter || state !== "unhealthy")', replace: 'state !== "unhealthy"' }],
  },
  {
    name: "dead-voters-stay",
    rule: "Five voters become three when one is gone, and no replica can take its vote.",
    ...LOST,
    caughtBy: ["voters-kept"],
    edits: [{ file: VOTERS, find: "? proven : healthy)", replace: "? proven : 5)" }],
  },
  {
    name: "absent-voters-form-majority",
    rule: "When voters leave, those that remain have a majority that is present.",
    ...LOST,
    edits: [{ file: VOTERS, find: "!isHandover && count <= voters.length", replace: "count <= voters.length" }],
  },
  {
    name: "silent-voter-trusted",
    rule: "When voters leave, another one counts as present only if it has responded since.",
    ...LOST,
    edits: [{ file: KEEPER, find: "hasResponded(id) && canKeepUp(raft, leader, id)", replace: "true" }],
  },
  {
    name: "voters-share-a-host",
    rule: "Voters are on different hosts, as far as possible.",
    ...DEPLOYED,
    caughtBy: ["voters-kept"],
    edits: [{ file: VOTERS, find: 'countAlike(a, "host") - countAlike(b, "host") ||', replace: "" }],
  },
  {
    name: "removed-replica-stays-out",
    rule: "A replica that was removed joins again when it returns with its data.",
    ...RESTARTED,
    edits: [{ file: "server/membership/membership.ts", find: "!== url || isLost;", replace: "!== url;" }],
  },
  {
    name: "moved-replicas-not-found",
    rule: "Replicas that all return at new addresses find each other by their name.",
    ...RESTARTED,
    edits: [
      {
        file: "server/membership/addresses.ts",
        find: "this.#discovered = nodes;",
        replace: "this.#discovered = nodes.filter((node) => node.hasLeader);",
      },
    ],
  },
  {
    name: "replaced-cluster-continues",
    rule: "Replicas with data of a cluster stop when they find one that was forced from it.",
    ...LOST,
    caughtBy: ["one-cluster"],
    edits: [
      {
        file: "server/membership/conflicts.ts",
        find: '    system.stopForGood({ code: "WRONG_CLUSTER", message });\n  }\n\n  #report',
        replace: "  }\n\n  #report",
      },
    ],
  },
];
