/** Mutants of watches, in the client and in the key-value store. */

import type { Mutant } from "./mutant.ts";

export const WATCH_MUTANTS: readonly Mutant[] = [
  {
    name: "watch-skips-revision",
    rule: "A watch continues with the first revision that it has not received.",
    profile: "faulty",
    features: ["key-value"],
    caughtBy: ["watch-exact"],
    edits: [
      {
        file: "features/key-value/change-log.ts",
        find: "return { changes, nextRevision: revision, scannedSize };",
        replace: "return { changes, nextRevision: revision + 1, scannedSize };",
      },
    ],
  },
  {
    name: "compaction-not-reported",
    rule: "A watch receives an error if changes that it has not received were discarded.",
    profile: "partitioned",
    features: ["key-value"],
    caughtBy: ["watch-exact"],
    edits: [
      {
        file: "features/key-value/machine.ts",
        find: 'if (fromRevision < firstRevision) return { type: "compacted", firstRevision } as const;',
        replace: "if (fromRevision < firstRevision) fromRevision = firstRevision;",
      },
    ],
  },
  {
    name: "watch-starts-with-stale-read",
    rule: "A watch for new changes starts after all changes that were acknowledged before it.",
    profile: "adversarial",
    faultKinds: ["lost-heartbeats", "slow-disk", "slow-link", "client-crash"],
    features: ["key-value"],
    caughtBy: ["watch-exact"],
    edits: [
      {
        file: "client/watches.ts",
        find: "{ signal, timeoutMs: START_TIMEOUT_MS }",
        replace: '{ signal, timeoutMs: START_TIMEOUT_MS, consistency: "stale" }',
      },
    ],
  },
];
