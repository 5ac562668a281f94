/** Mutants of jobs with steps: in the machine, which stores the journal, and in the worker, which replays it. */

import type { Invariant } from "../invariants.ts";
import type { Edit, Mutant } from "./mutant.ts";

const MACHINE = "features/queue/machine/journal.ts";
const TABLES = "features/queue/machine/journal-tables.ts";
const LIFECYCLE = "features/queue/machine/lifecycle.ts";
const PLACEMENT = "features/queue/machine/placement.ts";
const REPLAY = "features/queue/worker/steps/replay.ts";
const STEPS = "features/queue/worker/steps/steps.ts";
const CALLS = "features/queue/worker/steps/open-calls.ts";
const ENDINGS = "features/queue/worker/steps/endings.ts";
const ATTEMPT = "features/queue/worker/steps/attempt.ts";
const UNDO = "features/queue/worker/steps/undo.ts";
const DATA = "features/queue/worker/steps/data-versions.ts";
const COPY = "features/queue/worker/steps/journal-copy.ts";

const define = (name: string, rule: string, invariant: Invariant, edit: Edit, feature = "queue-workflows"): Mutant => ({
  name,
  rule,
  profile: "calm",
  features: [feature],
  caughtBy: [invariant],
  edits: [edit],
});

export const WORKFLOW_MUTANTS: readonly Mutant[] = [
  define("outcome-before-storing", "A function gets the outcome of a step only once it is stored.", "steps-once", {
    file: CALLS,
    find: "this.#writeCount++;",
    replace:
      'this.#writeCount++; if (state === "finished") { this.#setState(call, state, step); this.#owner.requestAdvance(); state = "busy"; }',
  }),
  define("retry-reopens-handled-failure", "`retry` keeps a failure that the function has compensated.", "steps-once", {
    file: TABLES,
    find: "order > handled && ",
    replace: "",
  }),
  define("replay-newest-first", "Each run gets the outcomes in the order of the journal.", "replays-equal", {
    file: CALLS,
    find: "this.#finished.get(this.#finished.minKey() as number)",
    replace: "this.#finished.valuesArray().at(-1)",
  }),
  define("journal-loses-order", "The journal has the order in which the steps have finished.", "replays-equal", {
    file: MACHINE,
    find: "    ...step,\n",
    replace: "    ...step,\n    order: step.order && sent.index + 1,\n",
  }),
  define("timeout-beats-earlier-message", "A message that has come before the timeout wins.", "messages-exact", {
    file: COPY,
    find: "sentMs <= wait.dueMs)",
    replace: "sentMs <= wait.dueMs && wait.dueMs > this.#elapsedMs)",
  }),
  define("message-to-active-job-lost", "A job keeps a message that comes while it runs.", "messages-exact", {
    file: MACHINE,
    find: "const before = job.journal ??",
    replace: 'if (job.taken !== undefined) return "sent"; const before = job.journal ??',
  }),
  {
    name: "suspension-misses-message",
    rule: "A message that the worker has not read prevents a suspension.",
    profile: "calm",
    features: ["queue-workflows"],
    caughtBy: ["waits-on-time"],
    edits: [
      { file: PLACEMENT, find: "journal, messageCount)", replace: "journal, journal.messages.count)" },
      { file: MACHINE, find: "suspension.messageCount === journal.messages.count && ", replace: "" },
    ],
  },
  define("job-sleeps-until-last-wait", "A suspended job wakes when its first wait is due.", "waits-on-time", {
    file: PLACEMENT,
    find: "Math.min(...waits",
    replace: "Math.max(...waits",
  }),
  define("suspension-omits-wait", "A worker suspends a job in all of its waits.", "waits-on-time", {
    file: ENDINGS,
    find: "suspend(waits, ",
    replace: "suspend(waits.slice(-1), ",
  }),
  define("sleep-ends-with-any-wake-up", "A wait ends only when it is due.", "waits-on-time", {
    file: CALLS,
    find: '"waiting", step, dueMs)',
    replace: '"waiting", step, 0)',
  }),
  define("step-gives-no-attempts", "Attempts count from the most recent finished step.", "jobs-exact", {
    file: MACHINE,
    find: "(isFresh ? job",
    replace: "(true ? job",
  }),
  define("step-ignores-own-attempts", "A step's `attempts` replaces those of the job.", "starts-bounded", {
    file: ATTEMPT,
    find: "attempts === undefined ?",
    replace: "true ?",
  }),
  define("undo-skipped", "A job that fails undoes each begun step.", "undos-exact", {
    file: COPY,
    find: "({ hasUndo }) => hasUndo",
    replace: "({ hasUndo, order }) => hasUndo && order",
  }),
  define("undo-oldest-first", "The newest step is undone first.", "undos-exact", {
    file: UNDO,
    find: ".reverse()",
    replace: "",
  }),
  define("completed-job-undoes", "A job that completes undoes nothing.", "undos-exact", {
    file: LIFECYCLE,
    find: 'outcome.state === "failed" && hasWorkToUndo(job)',
    replace: 'job.journal?.undoCount || (outcome.state === "failed" && hasWorkToUndo(job))',
  }),
  define("unknown-outcome-as-failed", "An interrupted step might have had an effect.", "undos-exact", {
    file: UNDO,
    find: "step.isInDoubt ?",
    replace: "false ?",
  }),
  define("cancel-aborts-undoable-step", "A cancelled job lets its steps finish.", "undos-exact", {
    file: "features/queue/worker/steps/journal-client.ts",
    find: "return this.#hasUndo &&",
    replace: "return false &&",
  }),
  define("child-added-twice", "A call adds its child once.", "children-once", {
    file: MACHINE,
    find: "sent.child !== undefined && childIndex === undefined",
    replace: "sent.child !== undefined",
  }),
  define("child-failure-ignored", "`job.child` throws the failure of its child.", "children-once", {
    file: CALLS,
    find: 'childEvent === "failed" &&',
    replace: "false &&",
  }),
  define("new-step-starts-in-past", "Nothing starts before the replay has ended.", "past-unchanged", {
    file: REPLAY,
    find: "if (missing !== undefined) this",
    replace: 'if (missing !== undefined && this.calls.select("new").length === 0) this',
  }),
  define("replay-omits-older-call", "A replay repeats every stored call.", "past-unchanged", {
    file: COPY,
    find: "|| !onlyWithUndo)",
    replace: "|| (!onlyWithUndo && (step.order ?? this.#lastOrder) === this.#lastOrder))",
  }),
  define("patched-true-in-past", "`patched` is false where the job has passed.", "past-unchanged", {
    file: COPY,
    find: "this.#unreplayed.size === 0",
    replace: "true",
  }),
  define("patched-false-at-new-place", "`patched` is true at a new place.", "past-unchanged", {
    file: COPY,
    find: "this.#unreplayed.size === 0",
    replace: "this.#stored.size === 0",
  }),
  define("patched-answers-twice", "`patched` has one answer for each name.", "past-unchanged", {
    file: COPY,
    find: "this.#patches.set(name, answer);",
    replace: "if (answer) this.#patches.set(name, answer);",
  }),
  define("outcome-overtakes-log", "`log` and `progress` never change the order of outcomes.", "replays-equal", {
    file: REPLAY,
    find: "if (this.#otherCalls.count > 0) return;",
    replace: "if (this.#otherCalls.count > 0) return void this.#handOverNext();",
  }),
  define("replay-logs-again", "A replay does not store its log lines again.", "replays-equal", {
    file: STEPS,
    find: "&& this.#replay.isRepeating",
    replace: "&& false",
  }),
  define("replay-reports-progress-again", "A replay does not report its progress again.", "replays-equal", {
    file: "features/queue/worker/program-job.ts",
    find: "this.#isRepeating ? requests.skipProgress()",
    replace: "false ? requests.skipProgress()",
  }),
  define("replay-starts-with-latest-data", "A replay starts with the data of the first run.", "replays-equal", {
    file: DATA,
    find: "this.#see(first);",
    replace: "",
  }),
  define("replay-misses-checkpoint", "A replay sees the data that a step has stored.", "replays-equal", {
    file: DATA,
    find: "this.#changes = changes;",
    replace: "",
  }),
  define("timeout-counts-as-read", "A receive that timed out has read nothing.", "bugs-block", {
    file: STEPS,
    find: "message === null &&",
    replace: "false &&",
  }),
  define("plain-error-fails-job", "Only an intended error fails a job that has steps.", "bugs-block", {
    file: ENDINGS,
    find: "if (isIntended(error))",
    replace: "if (!(error instanceof TypeError))",
  }),
  define("late-error-fails-job", "A timer's error does not fail a suspended job.", "bugs-block", {
    file: ENDINGS,
    find: "judge(ending) : ending,",
    replace: "ending : ending,",
  }),
  define("wrapped-error-blocks", "An intended error also counts as a cause.", "bugs-block", {
    file: ENDINGS,
    find: "causesLeft > 0 &&",
    replace: "false &&",
  }),
  define("lost-race-is-misuse", "A function may end while the loser of a race is open.", "bugs-block", {
    file: CALLS,
    find: "||= hasOthers &&",
    replace: "||= false &&",
  }),
  define("step-retried-after-return", "No step is tried again after the function has returned.", "steps-once", {
    file: REPLAY,
    find: " && step.attempts === undefined",
    replace: "",
  }),
  define("other-await-unnoticed", "Between steps, a function awaits only its job.", "bugs-block", {
    file: STEPS,
    find: "if (moment.isOver) throw",
    replace: "if (false) throw",
  }),
  define("blocked-job-undoes", "A bug blocks a job, and does not fail it.", "bugs-block", {
    file: "features/queue/machine/attempts.ts",
    find: "(isBlocked ? block : failAttempt)",
    replace: "failAttempt",
  }),
  define("held-step-repeats", "Only `retry` repeats a step whose result is not stored.", "bugs-block", {
    file: CALLS,
    find: "if (step.isHeld) this",
    replace: "if (false) this",
  }),
  define("stale-run-continues", "A suspended run continues only if no other run has stored steps.", "replays-equal", {
    file: "features/queue/worker/suspended-runs.ts",
    find: " || journal.token !== earlier.journal?.token",
    replace: "",
  }),
  define("drain-removes-workflow", "`drain` keeps the jobs that have steps.", "jobs-exact", {
    file: "features/queue/machine/removal.ts",
    find: "!isInWorkflow(state, visit.job) && ",
    replace: "",
  }),
  define(
    "journal-outlives-job",
    "The messages of a job are deleted with it.",
    "queue-exact",
    { file: TABLES, find: 'of ["steps", "messages"] as const', replace: 'of ["steps"] as const' },
    "queue-commands",
  ),
];
