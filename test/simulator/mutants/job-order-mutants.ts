/** Mutants of the order of jobs, above all in work that takes several commands. */

import type { Mutant } from "./mutant.ts";

const BURSTS = { profile: "calm", features: ["queue-bursts"] } as const;
const GROUPS = { profile: "calm", features: ["queue-groups"] } as const;
const FLOWS = { profile: "calm", features: ["queue-flows"] } as const;
const JOBS = { profile: "calm", features: ["queue-jobs"] } as const;

export const JOB_ORDER_MUTANTS: readonly Mutant[] = [
  {
    name: "job-starts-while-delays-end",
    rule: "No job starts while several commands end delays.",
    ...GROUPS,
    caughtBy: ["order-kept"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: "(pause ?? staleAfter ?? waking)",
        replace: "(pause ?? staleAfter)",
      },
    ],
  },
  {
    name: "due-jobs-lose-their-places",
    rule: "A new job does not overtake jobs whose delays end in several commands.",
    ...BURSTS,
    caughtBy: ["order-kept"],
    edits: [
      {
        file: "features/queue/machine/delays.ts",
        find: "reserved === undefined || isNewer || keepsPosition(job) ?",
        replace: "true ?",
      },
    ],
  },
  {
    name: "job-starts-during-drain",
    rule: "No job starts between the commands of a drain.",
    ...GROUPS,
    caughtBy: ["order-kept"],
    edits: [{ file: "features/queue/machine/groups.ts", find: " || queue.drains > 0", replace: "" }],
  },
  {
    name: "drain-needs-its-client",
    rule: "The cluster finishes a drain whose client has died.",
    ...GROUPS,
    caughtBy: ["order-kept"],
    edits: [
      { file: "features/queue/machine/operations.ts", find: "if (hasTimer) context", replace: "if (false) context" },
    ],
  },
  {
    name: "drain-removes-later-jobs",
    rule: "Jobs that are added during a drain stay.",
    ...GROUPS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/operations.ts", find: "isSelected && isOld ?", replace: "isSelected ?" }],
  },
  {
    name: "job-starts-under-old-limits",
    rule: "No job starts until all groups have the new default limits.",
    ...BURSTS,
    caughtBy: ["queue-limits"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: "(pause ?? staleAfter ?? waking)",
        replace: "(pause ?? waking)",
      },
    ],
  },
  {
    name: "retry-all-stops-early",
    rule: "`retryAll` continues after its first command.",
    ...FLOWS,
    caughtBy: ["order-kept"],
    edits: [
      {
        file: "features/queue/machine/operations.ts",
        find: "count, walk, sweep };",
        replace: 'count, walk, sweep: action === "retry" ? null : sweep };',
      },
    ],
  },
  {
    name: "push-overtakes-bulk",
    rule: "A call of `push` waits for the commands of an earlier `pushBulk`.",
    ...JOBS,
    caughtBy: ["order-kept"],
    edits: [
      {
        file: "features/queue/caller/call-order.ts",
        find: "if (this.#unsent.whenEnded(toKeys(queue, subjects)) === undefined) return call();",
        replace: "if (true) return call();",
      },
    ],
  },
  {
    name: "returned-job-goes-last",
    rule: "A job that is given back returns to its position.",
    ...GROUPS,
    caughtBy: ["order-kept"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "if (delayMs !== undefined) next = delayed(next, { delayMs, isTimeOfDay }, context, at);",
        replace: "next = delayed(next, { delayMs: delayMs ?? 0, isTimeOfDay }, context, at);",
      },
    ],
  },
  {
    name: "pause-shortens-pause",
    rule: "A short pause does not end a longer pause.",
    ...GROUPS,
    caughtBy: ["queue-limits"],
    edits: [
      {
        file: "features/queue/machine/manage.ts",
        find: "old !== null && old.untilMs >= pause.untilMs",
        replace: "false",
      },
    ],
  },
  {
    name: "paused-group-never-wakes",
    rule: "The pause of a group ends after its `durationMs`.",
    ...GROUPS,
    caughtBy: ["jobs-start", "resources-released"],
    edits: [
      { file: "features/queue/machine/groups.ts", find: "Math.min(expiryMs, pause.untilMs)", replace: "expiryMs" },
    ],
  },
  {
    name: "flow-loses-its-place",
    rule: "A parent that is ready goes before the jobs of later flows in its group.",
    ...FLOWS,
    caughtBy: ["flows-first"],
    edits: [
      {
        file: "features/queue/machine/placement.ts",
        find: "keepsPosition(job) ? positionOf(job) : context",
        replace: "false ? positionOf(job) : context",
      },
    ],
  },
];
