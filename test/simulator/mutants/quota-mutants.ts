/** Mutants of the quota, and of the sizes that it depends on. */

import type { Mutant } from "./mutant.ts";

export const QUOTA_MUTANTS: readonly Mutant[] = [
  {
    name: "quota-ignored",
    rule: "A command that would exceed the quota is rejected.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-respected"],
    edits: [
      {
        file: "machine/quota.ts",
        find: "growth <= 0 || fits(machineBytes)",
        replace: "true",
      },
    ],
  },
  {
    name: "flood-takes-all-room",
    rule: "A name that floods leaves capacity for the others.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-shared"],
    edits: [
      {
        file: "machine/quota.ts",
        find: "SHARES[kind] * (bytes + freeBytes)",
        replace: "bytes + freeBytes",
      },
    ],
  },
  {
    name: "follow-ups-are-new-work",
    rule: "The jobs that a running job adds are accepted even in a full queue.",
    profile: "calm",
    features: ["full-queues"],
    caughtBy: ["backlog-drains"],
    edits: [{ file: "machine/quota.ts", find: '"follow-up": 0.9', replace: '"follow-up": 0.75' }],
  },
  {
    name: "result-without-room-dropped",
    rule: "A result that does not fit waits, and is not dropped.",
    profile: "calm",
    features: ["full-queues"],
    caughtBy: ["backlog-drains"],
    edits: [
      {
        file: "features/queue/worker/runner.ts",
        find: 'hasCode(error, "TOO_LARGE", ',
        replace: 'hasCode(error, "TOO_LARGE", "QUOTA_EXCEEDED", ',
      },
      { file: "features/queue/worker/attempt-end.ts", find: "waits && !taken.isCancelled ?", replace: "false ?" },
    ],
  },
  {
    name: "flood-resets-rate-limit",
    rule: "A flooded rate limiter keeps each key that had more than one call.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["rate-limit"],
    edits: [
      {
        file: "features/rate-limit/placement.ts",
        find: "call === undefined && hadOneCall(own)",
        replace: "hadOneCall(own)",
      },
    ],
  },
  {
    name: "cache-never-evicts",
    rule: "Caches evict keys when other data needs the room.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-respected"],
    edits: [
      {
        file: "features/key-value/machine.ts",
        find: "capacity.evictableBytes[eviction.kind]",
        replace: "Number.POSITIVE_INFINITY",
      },
    ],
  },
  {
    name: "eviction-resets-rate-limit",
    rule: "A rate limiter merges an evicted key that had more than one call into a shared entry.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["rate-limit"],
    edits: [{ file: "features/rate-limit/placement.ts", find: "entry.key !== lastKeyOf(entry.key)", replace: "false" }],
  },
  {
    name: "failed-jobs-never-evicted",
    rule: "Failed jobs are evicted when other data needs their memory.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-respected"],
    edits: [
      { file: "features/queue/machine/machine.ts", find: "state.history.evictFailed(context)", replace: "undefined" },
    ],
  },
  {
    name: "keys-ignore-failed-jobs",
    rule: "Caches, rate limiters and failed jobs share one budget.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-respected"],
    edits: [
      { file: "machine/quota.ts", find: 'budgetBytes - usage.evictableBytes("failures")', replace: "budgetBytes" },
    ],
  },
  {
    name: "failed-jobs-evicted-first",
    rule: "Failed jobs are evicted only after the keys of caches.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-respected"],
    edits: [
      { file: "machine/quota.ts", find: 'budgetBytes - usage.evictableBytes("failures")', replace: "budgetBytes" },
      {
        file: "machine/quota.ts",
        find: "Math.max(budgetBytes, minBytes, keptBytes)",
        replace: 'Math.max(budgetBytes - usage.evictableBytes("caches"), minBytes, keptBytes)',
      },
    ],
  },
  {
    name: "lower-quota-evicts-failed-jobs",
    rule: "A quota that falls deletes no failed job.",
    profile: "faulty",
    features: ["quota"],
    faultKinds: ["crash"],
    caughtBy: ["quota-respected"],
    edits: [{ file: "machine/quota.ts", find: "minBytes, keptBytes)", replace: "minBytes)" }],
  },
  {
    name: "namespaces-share-cache",
    rule: "Each namespace of Keyv is a cache of its own.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["quota-shared"],
    edits: [{ file: "features/key-value/eviction.ts", find: "groupOf: cacheOf", replace: "groupOf: firstNameOf" }],
  },
  {
    name: "quota-of-leader",
    rule: "The quota is that of the smallest member.",
    profile: "calm",
    features: ["quota"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "server/quota-keeper.ts",
        find: "Math.min(...this.#offers.values())",
        replace: "this.#offers.get(raft.config.id) ?? 0",
      },
    ],
  },
  {
    name: "quota-not-restored",
    rule: "A node that has read a snapshot rejects the same commands as the others.",
    profile: "faulty",
    features: ["quota"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "      this.#quota.bytes = head.quotaBytes;\n",
        replace: "",
      },
    ],
  },
  {
    name: "size-depends-on-history",
    rule: "The size of a state is the same after a snapshot.",
    profile: "faulty",
    features: ["locks"],
    caughtBy: ["snapshot-exact"],
    edits: [
      {
        file: "machine/typed/tables.ts",
        find: "if (part.count === 0 || part.count + added === 0) growth",
        replace: "if (part.count === 0) growth",
      },
    ],
  },
];
