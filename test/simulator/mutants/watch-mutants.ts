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
        file: "machine/change-feed.ts",
        find: "changes, nextRevision: revision };",
        replace: "changes, nextRevision: revision + 1 };",
      },
    ],
  },
  {
    name: "watch-of-key-gets-longer-keys",
    rule: "A watch of one key receives no change of a longer key.",
    profile: "calm",
    features: ["key-value"],
    caughtBy: ["watch-exact"],
    edits: [
      { file: "machine/change-feed.ts", find: "(isExact ? change.key", replace: '(match === "exact" ? change.key' },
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
        file: "machine/change-feed.ts",
        find: 'if (query.fromRevision < firstRevision) return { type: "compacted", firstRevision };',
        replace: "if (query.fromRevision < firstRevision) query = { ...query, fromRevision: firstRevision };",
      },
    ],
  },
  {
    name: "progress-skips-revision",
    rule: "A quiet watch moves on only to the first revision that its node has not checked.",
    profile: "faulty",
    caughtBy: ["watch-exact"],
    edits: [
      { file: "client/watches.ts", find: "(pending.from, nextRevision)", replace: "(pending.from, nextRevision + 20)" },
    ],
  },
  {
    name: "watch-not-woken",
    rule: "A change wakes the waiting watches of all prefixes of its key.",
    profile: "faulty",
    features: ["key-value"],
    caughtBy: ["watch-exact", "calls-answered"],
    edits: [
      {
        file: "server/requests/prefix-index.ts",
        find: "if (matched < node.prefix.length) break;",
        replace: "if (found.length > 0 || matched < node.prefix.length) break;",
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
