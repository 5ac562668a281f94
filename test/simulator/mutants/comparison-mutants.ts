/** Mutants of the comparison of replicas, and of the repair of diverged ones. */

import type { Mutant } from "./mutant.ts";

export const COMPARISON_MUTANTS: readonly Mutant[] = [
  {
    name: "states-of-different-entries-compared",
    rule: "Replicas compare their states at the same entry.",
    profile: "faulty",
    caughtBy: ["divergence-detection"],
    edits: [
      {
        file: "server/divergence/state-check.ts",
        find: "const pieces = replica.snapshot().pieces[Symbol.iterator]();",
        replace: "const pieces = (function* () { yield* replica.snapshot().pieces; })();",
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
        file: "server/divergence/state-check.ts",
        find: "groups.find(([, nodes]) => hasQuorum(configuration, (id) => nodes.includes(id)))",
        replace: "groups.find(([, nodes]) => groups.length > 1 || nodes.length > 1)",
      },
    ],
  },
  {
    name: "divergence-not-persisted",
    rule: "A node persists that its state has diverged before it replaces the state, so that a restart does not use it.",
    profile: "diverging",
    caughtBy: ["divergence-detection"],
    edits: [
      {
        file: "server/divergence/state-repair.ts",
        find: "await store.markDiverged(state.divergedAt);",
        replace: "return;",
      },
    ],
  },
  {
    name: "diverged-state-kept",
    rule: "A diverged replica takes over the state of the leader.",
    profile: "diverging",
    caughtBy: ["divergence-detection"],
    edits: [
      {
        file: "server/snapshots/snapshots.ts",
        find: "this.#restore(index, () => replica.replace(index, store.read(index)))",
        replace: "this.#restore(index, () => Promise.resolve())",
      },
    ],
  },
];
