/** Mutants of the groups of queues: their order, their turns and their limits. */

import type { Mutant } from "./mutant.ts";

const GROUPS = { profile: "calm", features: ["queue-groups"] } as const;
const KEYS = { profile: "calm", features: ["queue-keys"] } as const;

export const GROUP_MUTANTS: readonly Mutant[] = [
  {
    name: "ordered-job-overtakes-retry",
    rule: "The later jobs of an ordered group wait while a job waits for its next attempt.",
    ...GROUPS,
    caughtBy: ["group-order"],
    edits: [
      {
        file: "features/queue/machine/job-list.ts",
        find: "compareSequences(a, b) || a.serial - b.serial",
        replace: "compareSequences(a, b) || positionOf(a) - positionOf(b)",
      },
    ],
  },
  {
    name: "ordered-group-stops",
    rule: "An ordered group goes on after a job has failed for good, or was removed.",
    ...GROUPS,
    caughtBy: ["jobs-start"],
    edits: [
      {
        file: "features/queue/machine/transition.ts",
        find: "if (next.isBehind === undefined ||",
        replace: "if (ended.taken === undefined || next.isBehind === undefined ||",
      },
    ],
  },
  {
    name: "order-key-only-of-first-key",
    rule: "A job waits for the earlier jobs with its own key, whichever other keys its group has.",
    ...KEYS,
    caughtBy: ["key-order"],
    edits: [
      {
        file: "features/queue/machine/job-list.ts",
        find: "this.after({ options: job.options, serial: 0 })",
        replace: "this.after({ options: { group: job.options.group }, serial: 0 })",
      },
    ],
  },
  {
    name: "order-key-blocks-group",
    rule: "A job does not wait for the jobs of its group that have another key.",
    ...KEYS,
    caughtBy: ["jobs-start", "order-kept", "groups-fair", "group-order", "flows-first"],
    edits: [
      {
        file: "features/queue/machine/job-list.ts",
        find: ' || compareStrings(a.options.orderKey ?? "", b.options.orderKey ?? "")',
        replace: "",
      },
    ],
  },
  {
    name: "starts-lost-in-snapshot",
    rule: "A snapshot has the starts that count for rate limits.",
    ...GROUPS,
    profile: "faulty",
    faultKinds: ["kill", "power-loss"],
    caughtBy: ["snapshot-exact", "state-machine-safety", "queue-limits"],
    edits: [
      {
        file: "machine/typed/tables.ts",
        find: "this.#count(table.write(name, row.id, row))",
        replace: 'this.#count(table.write(name, row.id, "starts" in row ? { ...row, starts: [] } : row))',
      },
    ],
  },
  {
    name: "new-job-ends-turn",
    rule: "A group keeps its place among the others when it gets another job.",
    ...GROUPS,
    caughtBy: ["groups-fair"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: "(group.turn ?? context.fencingToken())",
        replace: "context.fencingToken()",
      },
    ],
  },
  {
    name: "queue-concurrency-ignored",
    rule: "The active jobs of a queue stay within its concurrency.",
    ...GROUPS,
    caughtBy: ["queue-limits"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: "capacityOf(limits, queue.lists.active.size,",
        replace: "capacityOf(limits, 0,",
      },
    ],
  },
  {
    name: "empty-group-forgets-starts",
    rule: "The starts of a group count for its rate limit also while it has no jobs.",
    ...GROUPS,
    caughtBy: ["queue-limits"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: "all === 0 && starts.length === 0 &&",
        replace: "all === 0 &&",
      },
    ],
  },
  {
    name: "limited-job-uses-attempt",
    rule: "A job that a limit holds back uses no attempt.",
    ...GROUPS,
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/take.ts",
        find: "    if (job === undefined) break;",
        replace:
          "    const limited = job === undefined ? queue.lists.waiting.first : undefined;\n    if (limited) queue.state.jobs.put(queue.name, { ...limited, attempts: (limited.attempts ?? 0) + 1 });\n    if (job === undefined) break;",
      },
    ],
  },
  {
    name: "limited-group-never-wakes",
    rule: "A group that has reached its rate limit goes on when time has passed.",
    ...GROUPS,
    caughtBy: ["jobs-start", "resources-released"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: ": rateLimitEndMs(limits, starts);",
        replace: ": Number.POSITIVE_INFINITY;",
      },
    ],
  },
  {
    name: "limited-queue-never-wakes",
    rule: "Workers that wait are notified when the rate limit of the queue allows another job.",
    ...GROUPS,
    caughtBy: ["jobs-start", "resources-released"],
    edits: [{ file: "features/queue/machine/settle.ts", find: "    limitEndMs,\n", replace: "" }],
  },
  {
    name: "empty-group-stays",
    rule: "A group without jobs, limits and recent starts takes no memory.",
    ...GROUPS,
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/queue/machine/groups.ts",
        find: "    queue.state.groups.delete(queue.name, id);\n    return;\n",
        replace: "",
      },
    ],
  },
];
