/** Mutants of the comparison of nodes, and of the stop of a diverged node. */

import type { Mutant } from "./mutant.ts";

export const COMPARISON_MUTANTS: readonly Mutant[] = [
  {
    name: "states-of-different-entries-compared",
    rule: "Nodes compare their states at the same entry.",
    profile: "faulty",
    caughtBy: ["divergence-detection"],
    edits: [
      {
        file: "server/state-check.ts",
        find: "const pieces = replicated.snapshot().pieces[Symbol.iterator]();",
        replace: "const pieces = (function* () { yield* replicated.snapshot().pieces; })();",
      },
    ],
  },
  {
    name: "divergence-without-majority",
    rule: "A state has diverged only if a majority has another one.",
    profile: "diverging",
    caughtBy: ["divergence-detection"],
    edits: [
      {
        file: "server/state-check.ts",
        find: "groups.find(([, nodes]) => hasQuorum(configuration, (id) => nodes.includes(id)))",
        replace: "groups.find(([, nodes]) => groups.length > 1 || nodes.length > 1)",
      },
    ],
  },
  {
    name: "diverged-node-continues",
    rule: "A node stops as soon as it knows that its state has diverged.",
    profile: "diverging",
    caughtBy: ["divergence-detection"],
    edits: [{ file: "server/state-check.ts", find: "this.#context.system.stopAsDiverged(index);", replace: "" }],
  },
  {
    name: "divergence-not-persisted",
    rule: "A diverged node marks its disk durably before it reports that it has stopped.",
    profile: "diverging",
    caughtBy: ["divergence-detection"],
    edits: [
      {
        file: "storage/snapshot-store.ts",
        find: `"create")).close();
      await this.#disk.syncFolder(this.#folder);`,
        replace: '"create")).close();',
      },
    ],
  },
  {
    name: "diverged-node-restarts",
    rule: "A diverged node starts again only with an empty disk.",
    profile: "diverging",
    caughtBy: ["divergence-detection"],
    edits: [
      { file: "storage/snapshot-store.ts", find: "throw divergedError(this.#folder, divergedAt);", replace: "{}" },
    ],
  },
];
