/** Mutants of the events of jobs, their retention, their cancellation and their identities. */

import type { Mutant } from "./mutant.ts";

const GROUPS = { profile: "calm", features: ["queue-groups"] } as const;
const FLOWS = { profile: "calm", features: ["queue-flows"] } as const;
const JOBS = { profile: "calm", features: ["queue-jobs"] } as const;
const SCHEDULES = { profile: "calm", features: ["queue-schedules"] } as const;

export const JOB_LIFE_MUTANTS: readonly Mutant[] = [
  {
    name: "failed-parent-not-reported",
    rule: "The failure of a parent has an event.",
    ...FLOWS,
    caughtBy: ["job-events"],
    edits: [
      {
        file: "features/queue/machine/transition.ts",
        find: "  queue.transitions.push(",
        replace: '  if (job.cause !== "child") queue.transitions.push(',
      },
    ],
  },
  {
    name: "shared-timer-expires-extended-job",
    rule: "The timer that the jobs of a take share does not expire a job that was extended.",
    profile: "calm",
    features: ["queues"],
    caughtBy: ["mutual-exclusion"],
    edits: [
      {
        file: "features/queue/machine/deadlines.ts",
        find: "if (job.taken.sharedTimer !== undefined) {",
        replace: "if (false) {",
      },
    ],
  },
  {
    name: "stall-reported-as-error",
    rule: "The event of a failure has its cause.",
    ...GROUPS,
    caughtBy: ["job-events"],
    edits: [
      {
        file: "features/queue/machine/transition.ts",
        find: "cause: job.cause,",
        replace: 'cause: job.cause === "stalled" ? undefined : job.cause,',
      },
    ],
  },
  {
    name: "event-overtakes-large-result",
    rule: "Later events wait while the large result of an event is read.",
    ...FLOWS,
    caughtBy: ["job-events"],
    edits: [{ file: "features/queue/feed.ts", find: "first === undefined && ", replace: "" }],
  },
  {
    name: "event-lacks-large-result",
    rule: "An event has the result of its job, also if the result is large.",
    ...FLOWS,
    caughtBy: ["job-events"],
    edits: [
      {
        file: "features/queue/feed.ts",
        find: "lacksResult(one) ? addResult",
        replace: "false ? addResult",
      },
    ],
  },
  {
    name: "kept-jobs-give-way",
    rule: "A lack of memory deletes no job that the program has asked to keep.",
    ...FLOWS,
    caughtBy: ["jobs-kept"],
    edits: [
      {
        file: "features/queue/machine/history.ts",
        find: "job.data === undefined || !isKeptAsData(job, job.state);",
        replace: "true;",
      },
    ],
  },
  {
    name: "failed-jobs-vanish-silently",
    rule: "Failed jobs that are deleted early cause a warning.",
    ...FLOWS,
    caughtBy: ["jobs-kept"],
    edits: [{ file: "features/queue/machine/history.ts", find: 'if (id === "failed" &&', replace: "if (false &&" }],
  },
  {
    name: "reused-id-deletes-kept-job",
    rule: "A job that the program has asked to keep stays when a new job takes its id.",
    ...JOBS,
    caughtBy: ["jobs-kept"],
    edits: [
      {
        file: "features/queue/machine/history.ts",
        find: "      this.#kept.put(queue, earlier);",
        replace: "      this.#kept.put(queue, job);\n      this.delete(queue, job, context);",
      },
    ],
  },
  {
    name: "cancelled-job-retried",
    rule: "A job that was cancelled while it ran gets no further attempt.",
    ...FLOWS,
    caughtBy: ["jobs-stop"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "  if (active.taken.isCancelled) {",
        replace: "  if (false) {",
      },
    ],
  },
  {
    name: "worker-misses-cancellation",
    rule: "A worker learns at once that its job was cancelled.",
    ...JOBS,
    caughtBy: ["jobs-stop"],
    edits: [
      {
        file: "features/queue/machine/removal.ts",
        find: 'context.emit({ type: "cancel"',
        replace: 'void ({ type: "cancel"',
      },
    ],
  },
  {
    name: "signal-aborts-after-success",
    rule: "The signal of a job is not aborted if the job ends normally.",
    ...JOBS,
    caughtBy: ["jobs-stop"],
    edits: [
      { file: "features/queue/worker/taken-job.ts", find: 'if (end === "finished") return null;', replace: "" },
      { file: "features/queue/worker/job-signal.ts", find: "this.#suspensions++;", replace: "" },
    ],
  },
  {
    name: "similar-jobs-overlap",
    rule: "A job waits for an earlier job with its deduplication id.",
    ...GROUPS,
    caughtBy: ["identity-exclusive"],
    edits: [
      { file: "features/queue/machine/state.ts", find: "return mayOverlap !== true &&", replace: "return false &&" },
    ],
  },
  {
    name: "debounced-jobs-pile-up",
    rule: "A debounced job replaces the job that waits behind a started job.",
    ...GROUPS,
    caughtBy: ["identity-exclusive"],
    edits: [
      {
        file: "features/queue/machine/deduplication.ts",
        find: "hasStarted(latest) ||",
        replace: "latest.taken !== undefined || latest.isBehind ||",
      },
    ],
  },
  {
    name: "debounce-keeps-old-data",
    rule: "A debounced job runs with the newest data.",
    ...GROUPS,
    caughtBy: ["jobs-exact"],
    edits: [
      {
        file: "features/queue/machine/deduplication.ts",
        find: "NOT_STARTED), data, options",
        replace: "NOT_STARTED), options",
      },
    ],
  },
  {
    name: "scheduled-jobs-pile-up",
    rule: "A schedule adds no job before its previous job has finished.",
    ...SCHEDULES,
    caughtBy: ["identity-exclusive"],
    edits: [
      {
        file: "features/queue/machine/schedules.ts",
        find: "previousJobOf(queue, schedule) !== undefined",
        replace: "false",
      },
    ],
  },
  {
    name: "schedule-ignores-limit",
    rule: "A schedule adds at most `limit` jobs, also if it is set again.",
    ...SCHEDULES,
    caughtBy: ["schedule-exact"],
    edits: [{ file: "features/queue/machine/schedules.ts", find: "isSame ? current.count : 0", replace: "0" }],
  },
  {
    name: "changed-schedule-drops-missed-times",
    rule: 'With `missed: "all"`, the times that have passed get their jobs, also if the schedule gets other times.',
    ...SCHEDULES,
    caughtBy: ["schedule-exact"],
    edits: [{ file: "features/queue/machine/schedules.ts", find: "[...owed, replaced]", replace: "owed" }],
  },
  {
    name: "each-result-has-a-watch",
    rule: "The calls of `result` for one queue share a watch.",
    ...JOBS,
    caughtBy: ["waiting-bounded"],
    edits: [
      { file: "features/queue/caller/shared-watch.ts", find: "this.#watches.get(topic) ?? {", replace: "{" },
      { file: "client/watches.ts", find: "this.#pending.set(key, pending);", replace: "" },
    ],
  },
];
