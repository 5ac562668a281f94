/** Mutants of the options of jobs, and of the jobs that queues keep. */

import type { Mutant } from "./mutant.ts";

export const JOB_MUTANTS: readonly Mutant[] = [
  {
    name: "finished-id-stays-taken",
    rule: "The id of a job is free as soon as the job has finished.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/producers.ts",
        find: "this.#isFromBullmq ? state.findJob",
        replace: "true ? state.findJob",
      },
    ],
  },
  {
    name: "replaced-job-loses-outcome",
    rule: "The outcome of a job outlives a new job with its id, for repeated acknowledgements and for watchers.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/history.ts",
        find: "if (isRecent(job, context)) this.#keepOutcome",
        replace: "if (false) this.#keepOutcome",
      },
    ],
  },
  {
    name: "watcher-follows-later-job",
    rule: "A client that watches a job does not take a later one with the same id for it.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/caller/reader.ts",
        find: "serial: job.serial, isBrief: false",
        replace: "isBrief: false",
      },
    ],
  },
  {
    name: "kept-jobs-never-expire",
    rule: "Finished jobs expire also in an idle queue.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/queue/machine/history.ts",
        find: "if (context.elapsedMs + delayMs >= row.dueMs) return;",
        replace: "return;",
      },
    ],
  },
  {
    name: "stall-adds-attempt",
    rule: "A job fails if its last attempt is not acknowledged in time.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "const isLast = !isCountedByStep &&",
        replace: 'const isLast = cause !== "stalled" && !isCountedByStep &&',
      },
    ],
  },
  {
    name: "close-repeats-only-attempt",
    rule: "A job with one attempt does not start again after its worker has closed.",
    profile: "calm",
    features: ["queue-workers"],
    caughtBy: ["starts-bounded"],
    edits: [{ file: "features/queue/worker/attempt-end.ts", find: "hasStarted && !canRepeat", replace: "false" }],
  },
  {
    name: "debounce-retries-old-data",
    rule: "A job is not retried after debouncing has added one with a later data.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [{ file: "features/queue/machine/attempts.ts", find: " && !isOutdated", replace: "" }],
  },
  {
    name: "throttle-ends-with-job",
    rule: "A deduplication with a time to live outlasts its job.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/deduplication.ts",
        find: "recent?.job ?? (",
        replace: "(",
      },
    ],
  },
  {
    name: "postponed-attempt-counts",
    rule: "A job that its worker postpones does not use up an attempt.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "hasStarted ? withUncountedStart(job) :",
        replace: "hasStarted ? job :",
      },
    ],
  },
  {
    name: "attempts-of-job-ignored",
    rule: "The attempts of a job take precedence over those of its worker.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [{ file: "features/queue/machine/attempts.ts", find: "job.options.attempts ?? ", replace: "" }],
  },
  {
    name: "unrecoverable-job-retried",
    rule: "A job whose function throws an UnrecoverableError is not tried again.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/worker/failures.ts",
        find: "isUnrecoverable: isUnrecoverable(error)",
        replace: "isUnrecoverable: false",
      },
    ],
  },
  {
    name: "final-retry-shares-batch",
    rule: "The final retry of a job runs alone, so that a bad job can't make it fail.",
    profile: "calm",
    features: ["queue-batches"],
    caughtBy: ["batches-exact"],
    edits: [{ file: "features/queue/worker/batches/batcher.ts", find: "isFinalRetry ? 1 :", replace: "" }],
  },
  {
    name: "on-error-stops-worker",
    rule: "A worker goes on if its onError throws.",
    profile: "calm",
    features: ["queue-workers"],
    caughtBy: ["no-unexpected-error", "workload"],
    edits: [
      {
        file: "features/queue/worker/failures.ts",
        find: "void this.report(error, job);",
        replace: "this.options.onError?.(error, job);",
      },
    ],
  },
  {
    name: "job-gets-options-of-another",
    rule: "A job keeps its own options if they differ from those of the first job of its queue.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/job-rows.ts",
        find: "this.#byText.get(text)?.options;",
        replace: "this.#byText.values().next().value?.options;",
      },
    ],
  },
  {
    name: "consumer-gets-job-twice",
    rule: "Each request of a consumer asks for other jobs than those that it has received.",
    profile: "calm",
    features: ["queue-workers"],
    caughtBy: ["mutual-exclusion", "queue-exact"],
    edits: [{ file: "features/queue/worker/take-requests.ts", find: "first: this.#received", replace: "first: 0" }],
  },
  {
    name: "unconfirmed-attempt-counts",
    rule: "An attempt that its consumer had to confirm, and has not, does not count.",
    profile: "calm",
    features: ["queue-jobs"],
    caughtBy: ["jobs-exact"],
    edits: [{ file: "features/queue/machine/attempts.ts", find: "taken.isUnconfirmed || ", replace: "" }],
  },
];
