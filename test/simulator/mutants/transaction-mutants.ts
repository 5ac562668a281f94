/** Mutants of the transactions of the key-value store. */

import type { Mutant } from "./mutant.ts";

export const TRANSACTION_MUTANTS: readonly Mutant[] = [
  {
    name: "rejected-transaction-partly-applied",
    rule: "A rejected transaction changes nothing.",
    profile: "faulty",
    features: ["key-value"],
    caughtBy: ["linearizable", "watch-exact"],
    edits: [
      {
        file: "features/key-value/machine.ts",
        find: 'if ("code" in outcome) return encodeRejected(outcome);',
        replace: "",
      },
      {
        file: "features/key-value/machine.ts",
        find: "return encodeTransactionOutcome(outcome);",
        replace: 'return "code" in outcome ? encodeRejected(outcome) : encodeTransactionOutcome(outcome);',
      },
    ],
  },
  {
    name: "one-comparison-suffices",
    rule: "A transaction succeeds only if all of its comparisons do.",
    profile: "faulty",
    features: ["key-value"],
    caughtBy: ["linearizable"],
    edits: [
      {
        file: "features/key-value/plan.ts",
        find: "const succeeded = compare.every(",
        replace: "const succeeded = compare.length === 0 || compare.some(",
      },
    ],
  },
  {
    name: "earlier-operations-ignored",
    rule: "An operation of a transaction sees the changes of the operations before it.",
    profile: "faulty",
    features: ["key-value"],
    caughtBy: ["linearizable"],
    edits: [
      {
        file: "features/key-value/plan.ts",
        find: "return changed === undefined ? (this.#context.entries.get(key) ?? null) : changed;",
        replace: "return this.#context.entries.get(key) ?? null;",
      },
    ],
  },
  {
    name: "transaction-partly-compacted",
    rule: "The changes of a transaction are discarded together.",
    profile: "partitioned",
    features: ["key-value"],
    caughtBy: ["watch-exact"],
    edits: [
      {
        file: "machine/change-feed.ts",
        find: " || this.#isCut)",
        replace: ")",
      },
    ],
  },
];
