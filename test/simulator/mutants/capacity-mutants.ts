/** Mutants of what a running job does while the cluster has no capacity for it. */

import type { Mutant } from "./mutant.ts";

const CAPACITY = "features/queue/capacity.ts";
const PUSH = "features/queue/caller/push.ts";
const TAKEN_JOB = "features/queue/worker/taken-job.ts";
const FAN_OUTS = { profile: "calm", features: ["fan-outs"], caughtBy: ["fan-outs-complete"] } as const;
const FULL_QUEUES = { profile: "calm", features: ["full-queues"], caughtBy: ["backlog-drains"] } as const;
const STARTS = { caughtBy: ["starts-bounded"] } as const;

export const CAPACITY_MUTANTS: readonly Mutant[] = [
  {
    name: "full-quota-gives-job-back",
    rule: "A function that throws has used an attempt, even if it has lacked capacity.",
    ...FAN_OUTS,
    ...STARTS,
    edits: [
      {
        file: "features/queue/worker/runner.ts",
        find: "else if (thrown !== null) await job.fail(thrown);",
        replace:
          'else if (thrown !== null) await (hasCode(thrown.error, "QUOTA_EXCEEDED", "BUSY") ? job.release() : job.fail(thrown));',
      },
    ],
  },
  {
    name: "waiting-result-given-back",
    rule: "A result waits with its worker until it fits, so its function does not start again.",
    ...FULL_QUEUES,
    ...STARTS,
    edits: [
      { file: TAKEN_JOB, find: "waits && !this.isCancelled ?", replace: "false ?" },
      { file: TAKEN_JOB, find: " || !isAborted(closing)) throw error;", replace: ") throw error;" },
    ],
  },
  {
    name: "unreadable-result-gives-job-back",
    rule: "A parent waits in place while the result of its child can't be read.",
    profile: "faulty",
    features: ["queue-backlogs"],
    faultKinds: ["read-errors"],
    ...STARTS,
    edits: [
      {
        file: "features/queue/worker/child-results.ts",
        find: "readWhenAvailable(environment, query, signal)",
        replace: "query()",
      },
      {
        file: TAKEN_JOB,
        find: "parent, this.ended);",
        replace: "parent, this.ended).catch(() => this.release().then(() => null));",
      },
    ],
  },
  {
    name: "from-does-not-wait",
    rule: "A call with `from` waits until another queue has capacity.",
    ...FAN_OUTS,
    edits: [{ file: CAPACITY, find: "origin.stops !== null", replace: "false" }],
  },
  {
    name: "from-waits-for-own-queue",
    rule: "A job never waits for its own queue, because waiting jobs could take all slots.",
    ...FAN_OUTS,
    edits: [{ file: CAPACITY, find: "queue !== origin.queue", replace: "true" }],
  },
  {
    name: "from-is-new-work",
    rule: "A call with `from` gets the share for follow-ups.",
    ...FULL_QUEUES,
    edits: [{ file: PUSH, find: "{ isFollowUp: true }", replace: "{}" }],
  },
  {
    name: "large-batch-not-split",
    rule: "A batch that is larger than the capacity is added in parts.",
    ...FAN_OUTS,
    edits: [{ file: PUSH, find: "batch.length > 1 ? null : stops", replace: "stops" }],
  },
  {
    name: "split-batch-added-twice",
    rule: "Each job of a batch that is split is added once.",
    ...FAN_OUTS,
    edits: [
      {
        file: PUSH,
        find: "batch.slice(middle)]",
        replace: "batch.slice(middle), ...(middle > 8 ? [batch.slice(0, 1)] : [])]",
      },
    ],
  },
  {
    name: "split-batch-loses-job",
    rule: "No job of a batch that is split is left out.",
    ...FAN_OUTS,
    edits: [{ file: PUSH, find: "[batch.slice(0, middle),", replace: "[batch.slice(Number(middle > 1), middle)," }],
  },
];
