/** Mutants of what queues and running jobs do while the cluster lacks capacity, and of packed journals. */

import type { Mutant } from "./mutant.ts";

const CAPACITY = "features/queue/capacity.ts";
const PUSH = "features/queue/caller/push.ts";
const ATTEMPT_END = "features/queue/worker/attempt-end.ts";
const ADMISSION = "features/queue/machine/admission.ts";
const BEGUN_WORK = "features/queue/machine/begun-work.ts";
const JOB_LIST = "features/queue/machine/job-list.ts";
const JOURNAL = "features/queue/journal.ts";
const JOURNAL_TABLES = "features/queue/machine/journal-tables.ts";
const FLOWS = { profile: "calm", features: ["queue-flows"], caughtBy: ["begun-work-first", "jobs-start"] } as const;
const EDITS = { ...FLOWS, features: ["queue-edits"] } as const;
const JOURNALS = { profile: "calm", features: ["queue-journals"] } as const;
const DAMAGE = { ...JOURNALS, profile: "faulty", faultKinds: ["payload-damage"] } as const;
const FAN_OUTS = { profile: "calm", features: ["fan-outs"], caughtBy: ["fan-outs-complete"] } as const;
const FULL_QUEUES = { profile: "calm", features: ["full-queues"], caughtBy: ["backlog-drains"] } as const;
const STARTS = { caughtBy: ["starts-bounded"] } as const;

export const CAPACITY_MUTANTS: readonly Mutant[] = [
  {
    name: "held-queue-ignores-group-limits",
    rule: "Begun work keeps the limits and the pause of its group.",
    ...EDITS,
    caughtBy: ["queue-limits"],
    edits: [{ file: BEGUN_WORK, find: "this.#isReady(group)", replace: "(this.#isReady(group) || true)" }],
  },
  {
    name: "held-flow-runs-breadth-first",
    rule: "Within a flow, the deepest children go first.",
    ...FLOWS,
    edits: [{ file: JOB_LIST, find: "depthOf(b) - depthOf(a)", replace: "depthOf(a) - depthOf(b)" }],
  },
  {
    name: "journals-are-no-begun-work",
    rule: "Journals count as begun work.",
    ...JOURNALS,
    caughtBy: ["begun-work-first"],
    edits: [{ file: BEGUN_WORK, find: "if (journal) this", replace: "if (journal?.failure) this" }],
  },
  {
    name: "held-queue-begins-foreign-children",
    rule: "A child of another queue is new work for its own queue.",
    ...FLOWS,
    edits: [{ file: ADMISSION, find: "state.begun.isInCycle(name, state.queues)", replace: "true" }],
  },
  {
    name: "held-queues-wait-for-each-other",
    rule: "Queues that wait for children in each other run these children.",
    ...FLOWS,
    edits: [{ file: ADMISSION, find: "state.begun.isInCycle(name, state.queues)", replace: "false" }],
  },
  {
    name: "pushed-flow-never-begins",
    rule: "With its first result, the other children of a flow become begun work.",
    ...FLOWS,
    edits: [
      {
        file: BEGUN_WORK,
        find: "if (flowOf(job) !== flow) break;",
        replace: "if (flowOf(job) !== flow || sign === 1) break;",
      },
    ],
  },
  {
    name: "ordered-work-is-not-begun",
    rule: "Begun work counts even while it waits for an earlier ordered job.",
    ...EDITS,
    caughtBy: ["begun-work-first"],
    edits: [{ file: BEGUN_WORK, find: "if (isPlain(job))", replace: "if (job.isBehind || isPlain(job))" }],
  },
  {
    name: "awaited-ordered-job-held-back",
    rule: "An ordered job for which begun work waits starts in a held-back queue.",
    ...EDITS,
    edits: [{ file: BEGUN_WORK, find: "this.#behindCounts.has(key) ?", replace: "false ?" }],
  },
  {
    name: "free-capacity-wakes-no-worker",
    rule: "The leader notifies held-back workers when any entry has freed capacity.",
    ...FLOWS,
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/queue/waits/leader.ts",
        find: "if (count > 0) this.handleChange(name);",
        replace: "if (count < 0) this.handleChange(name);",
      },
    ],
  },
  {
    name: "pack-loses-large-result",
    rule: "A result that is a payload stays with its packed step.",
    ...JOURNALS,
    caughtBy: ["replays-equal"],
    edits: [{ file: JOURNAL, find: "position > 0 ?", replace: "position > 1 ?" }],
  },
  {
    name: "lost-pack-repeats-steps",
    rule: "A job whose packed steps are lost fails, and does not run them again.",
    ...DAMAGE,
    caughtBy: ["steps-once"],
    edits: [
      {
        file: JOURNAL,
        find: "      if (!(pack[0] instanceof Uint8Array)) throw",
        replace:
          '      if ("isLost" in Object(pack[0])) return { ...page, steps: [], messages };\n      if (!(pack[0] instanceof Uint8Array)) throw',
      },
    ],
  },
  {
    name: "failed-step-packed",
    rule: "A failed step keeps its row, because `retry` can change it.",
    profile: "calm",
    features: ["queue-workflows"],
    rare: "A job has to sleep between a failure and its end. features/queue/packs.test.ts detects it.",
    edits: [{ file: JOURNAL_TABLES, find: " && !row.hasFailed", replace: "" }],
  },
  {
    name: "cancelled-job-packed",
    rule: "A job that ends in place of its suspension keeps its rows.",
    profile: "calm",
    features: ["queue-commands"],
    caughtBy: ["queue-exact"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "if (request.isUndone &&",
        replace:
          "if (job.taken.isCancelled && request.suspension) suspended(queue, job, request.suspension, context); if (request.isUndone &&",
      },
    ],
  },
  {
    name: "full-quota-gives-job-back",
    rule: "A function that throws has used an attempt, even if it has lacked capacity.",
    ...FAN_OUTS,
    ...STARTS,
    edits: [
      {
        file: "features/queue/worker/runner.ts",
        find: "else if (thrown !== null) await taken.ends.fail(thrown);",
        replace:
          'else if (thrown !== null) await (hasCode(thrown.error, "QUOTA_EXCEEDED", "BUSY") ? taken.ends.release() : taken.ends.fail(thrown));',
      },
    ],
  },
  {
    name: "waiting-result-given-back",
    rule: "A result waits with its worker until it fits, so its function does not start again.",
    ...FULL_QUEUES,
    ...STARTS,
    edits: [
      { file: ATTEMPT_END, find: "waits && !taken.isCancelled ?", replace: "false ?" },
      { file: ATTEMPT_END, find: " || !isAborted(closing)) throw error;", replace: ") throw error;" },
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
        file: "features/queue/worker/job-requests.ts",
        find: "assigned.serial }, ended);",
        replace: "assigned.serial }, ended).catch(() => this.#taken.ends.release().then(() => null));",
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
