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
    edits: [{ file: "features/queue/machine/children.ts", find: "pending: jobs.length,", replace: "pending: 1," }],
  },
  {
    name: "parent-ignores-its-delay",
    rule: "The delay of a parent starts when its children have finished.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [{ file: "features/queue/machine/steps.ts", find: "children.delayMs, context)", replace: "0, context)" }],
  },
  {
    name: "child-results-reversed",
    rule: "A parent gets the results in the order of its children.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "features/queue/machine/queries.ts",
        find: "job.children, index) as",
        replace: "job.children, jobs.length - 1 - index) as",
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
        file: "features/queue/machine/steps.ts",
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
    edits: [{ file: "features/queue/machine/steps.ts", find: "if (children.failed > 0) {", replace: "if (false) {" }],
  },
  {
    name: "optional-child-fails-parent",
    rule: "A parent runs although an optional child has failed.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "features/queue/machine/children.ts",
        find: " && children.jobs[index]?.isOptional === false",
        replace: "",
      },
    ],
  },
  {
    name: "parent-waits-for-removed-child",
    rule: "No parent waits for a child that was removed.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "features/queue/machine/manage.ts",
        find: "  reportRemoval(queue, job, context);\n",
        replace: "",
      },
    ],
  },
  {
    name: "failed-parent-loses-results",
    rule: "A parent that has failed keeps the results of the children that end later.",
    ...FLOWS,
    caughtBy: ["flows-exact", "resources-released"],
    edits: [
      {
        file: "features/queue/machine/steps.ts",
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
      {
        file: "features/queue/machine/retry.ts",
        find: "other === undefined ? addAgain(state, link, context) : 0",
        replace: "0",
      },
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
      {
        file: "features/queue/machine/retry.ts",
        find: "of causes) addAgain",
        replace: "of causes.length > 0 ? [of] : []) addAgain",
      },
    ],
  },
  {
    name: "removed-parent-leaves-children",
    rule: "Removing a job removes its descendants that have not started.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      {
        file: "features/queue/machine/manage.ts",
        find: "  let removed = 1;",
        replace: "  let removed = 1;\n  return removed;",
      },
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
        find: "job.id);\n    if (job.children !== undefined) dropOutcomes",
        replace: "job.id);\n    if (false) dropOutcomes",
      },
    ],
  },
  {
    name: "drain-ignores-group",
    rule: "Draining a group removes no job of another.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/drain.ts", find: "isSelected && isOld ?", replace: "isOld ?" },
      { file: "features/queue/machine/queries.ts", find: "if (isByGroup && !isSelected) return;", replace: "" },
    ],
  },
];
