/** Mutants of flows. */

import type { Mutant } from "./mutant.ts";

const FLOWS = { profile: "calm", features: ["queue-flows"] } as const;

export const FLOW_MUTANTS: readonly Mutant[] = [
  {
    name: "rejected-flow-partly-added",
    rule: "A flow that is rejected adds no job.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "machine/typed/tables.ts",
        find: "of journal.toReversed()) table.write",
        replace: "of journal.slice(0, 0)) table.write",
      },
    ],
  },
  {
    name: "parent-starts-early",
    rule: "A parent waits for all its children.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/children.ts", find: "pending: children.pending + 1,", replace: "pending: 1," },
    ],
  },
  {
    name: "parent-ignores-its-delay",
    rule: "The delay of a parent starts when its children have finished.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/lifecycle.ts", find: "children.delayMs, context)", replace: "0, context)" },
    ],
  },
  {
    name: "child-results-reversed",
    rule: "A parent gets the results in the order of its children.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "features/queue/machine/queries.ts",
        find: "get(queue, key, index)",
        replace: "get(queue, key, count - 1 - index)",
      },
    ],
  },
  {
    name: "child-result-needs-retention",
    rule: "A parent gets the result of a child that is removed when it is completed.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "features/queue/machine/lifecycle.ts",
        find: "isCompleted ? { result, resultError }",
        replace: "isCompleted && options.removeOnComplete?.count !== 0 ? { result, resultError }",
      },
    ],
  },
  {
    name: "failed-child-ignored",
    rule: "A child that fails for good fails its parent.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/lifecycle.ts", find: "if (children.failed > 0) {", replace: "if (false) {" },
    ],
  },
  {
    name: "optional-child-fails-parent",
    rule: "A parent runs although an optional child has failed.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/new-jobs.ts", find: "child.isOptional ?", replace: "false ?" }],
  },
  {
    name: "parent-waits-for-removed-child",
    rule: "No parent waits for a child that was removed.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/removal.ts", find: "  reportRemoval(queue, job, context);\n", replace: "" },
    ],
  },
  {
    name: "failed-parent-loses-results",
    rule: "A parent that has failed keeps the results of the children that end later.",
    ...FLOWS,
    caughtBy: ["flows-exact", "resources-released"],
    edits: [
      {
        file: "features/queue/machine/lifecycle.ts",
        find: "    state.history.replace(link.queue, { ...parent, children });\n",
        replace: "",
      },
    ],
  },
  {
    name: "retry-leaves-parent-failed",
    rule: "A retry of a child lets its ancestors wait again.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/retry.ts", find: "other === undefined ? addAgain", replace: "false ? addAgain" },
    ],
  },
  {
    name: "retry-ignores-failed-sibling",
    rule: "A parent stays failed as long as one of its children is.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/retry.ts", find: "other === undefined ? addAgain(", replace: "true ? addAgain(" },
    ],
  },
  {
    name: "retried-parent-skips-children",
    rule: "A retry of a parent retries the children because of which it has failed.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/retry.ts", find: "=> failed > 0", replace: "=> false" },
      { file: "features/queue/machine/retry.ts", find: "job.children?.failed || ", replace: "" },
    ],
  },
  {
    name: "removed-parent-leaves-children",
    rule: "Removing a job removes its descendants that have not started.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/removal.ts", find: "undefined || isPending(visit) ?", replace: "undefined ?" },
    ],
  },
  {
    name: "child-results-stay",
    rule: "The results that a parent keeps are deleted with it.",
    ...FLOWS,
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/queue/machine/history.ts",
        find: "if (job.children !== undefined) this.#children",
        replace: "if (false) this.#children",
      },
    ],
  },
  {
    name: "drain-ignores-group",
    rule: "Draining a group removes no job of another.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/operations.ts", find: "...sweep.filter, ", replace: "" }],
  },
];
