/** Mutants of late children, logs, changed priorities, and the commands that only the adapter for BullMQ uses. */

import type { Mutant } from "./mutant.ts";

const EDITS = { profile: "calm", features: ["queue-edits"] } as const;
const COMMANDS = { profile: "calm", features: ["queue-commands"] } as const;

export const JOB_EDIT_MUTANTS: readonly Mutant[] = [
  {
    name: "late-child-replaces-earlier-child",
    rule: "A parent that adds more children keeps the results of its earlier children.",
    ...EDITS,
    caughtBy: ["flows-exact", "job-events"],
    edits: [
      {
        file: "features/queue/machine/new-jobs.ts",
        find: "index: children.count",
        replace: "index: children.count - job.children.count",
      },
    ],
  },
  {
    name: "new-priority-keeps-place",
    rule: "A waiting job with a new priority goes behind the other jobs with that priority.",
    ...EDITS,
    caughtBy: ["order-kept", "flows-first"],
    edits: [
      {
        file: "features/queue/machine/manage.ts",
        find: "const position = isWaiting ?",
        replace: "const position = false ?",
      },
    ],
  },
  {
    name: "retried-job-loses-log",
    rule: "The log of a job stays through `retry`.",
    ...EDITS,
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/retry.ts",
        find: "    parent,\n    log,\n",
        replace: "    parent,\n",
      },
    ],
  },
  {
    name: "parent-completes-before-dependency",
    rule: "A parent can't complete while one of its dependencies is unfinished.",
    ...COMMANDS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/attempts.ts", find: "active.children?.pending || ", replace: "" }],
  },
  {
    name: "parent-waits-for-deleted-dependency",
    rule: "No parent waits for a failed dependency that was deleted.",
    ...COMMANDS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/settle.ts", find: "afterDeletions(state, context);", replace: "" }],
  },
  {
    name: "walk-loses-its-children",
    rule: "The rows of a deleted parent stay while an operation still visits its children.",
    ...COMMANDS,
    caughtBy: ["no-unexpected-error"],
    edits: [{ file: "features/queue/machine/garbage.ts", find: "!this.#walks.has(garbage.key)", replace: "true" }],
  },
  {
    name: "flow-forgets-its-depth",
    rule: "The ancestors of a job know its levels, so that a flow can't grow too deep.",
    ...COMMANDS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/lifecycle.ts", find: ">= ++levels", replace: ">= levels++" }],
  },
];
