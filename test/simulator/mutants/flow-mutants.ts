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
    name: "retry-ignores-failed-sibling",
    rule: "A parent stays failed as long as one of its children is.",
    ...FLOWS,
    caughtBy: ["flows-exact"],
    edits: [
      { file: "features/queue/machine/retry.ts", find: "other === undefined ? addAgain(", replace: "true ? addAgain(" },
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
