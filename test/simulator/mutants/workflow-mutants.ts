/** Mutants of jobs with steps: in the machine, which stores the journal, and in the worker, which replays it. */

import type { Invariant } from "../invariants.ts";
import type { Edit, Mutant } from "./mutant.ts";

const MACHINE = "features/queue/machine/journal.ts";
const TABLES = "features/queue/machine/journal-tables.ts";
const PLACEMENT = "features/queue/machine/placement.ts";
const STEPS = "features/queue/worker/steps/steps.ts";
const COPY = "features/queue/worker/steps/journal-copy.ts";

const define = (name: string, rule: string, invariant: Invariant, edit: Edit, feature = "queue-workflows"): Mutant => ({
  ...{ name, rule, profile: "calm" },
  ...{ features: [feature], caughtBy: [invariant], edits: [edit] },
});

export const WORKFLOW_MUTANTS: readonly Mutant[] = [
  define("stored-step-runs-again", "A run gets the stored outcome of a step, and does not run it.", "steps-once", {
    file: STEPS,
    find: "if (stored?.order !== undefined) this",
    replace: 'if (stored?.order !== undefined && stored.type !== "step") this',
  }),
  define("outcome-before-storing", "A function gets the outcome of a step only once it is stored.", "steps-once", {
    file: STEPS,
    find: "this.#writeCount++;",
    replace: 'this.#writeCount++; if (state === "finished") this.#handOver(Object.assign(call, { step }));',
  }),
  define("running-step-never-stored", "The result of a step replaces the row that shows it as running.", "steps-once", {
    file: MACHINE,
    find: "if (before?.order === undefined)",
    replace: "if (before?.order === undefined && before?.token === undefined)",
  }),
  define("retry-reopens-handled-failure", "`retry` keeps a failure that the function has compensated.", "steps-once", {
    file: TABLES,
    find: "hasFailed && order > handled",
    replace: "hasFailed",
  }),
  define("replay-in-order-of-calls", "Each run gets the outcomes in the order of the journal.", "replays-equal", {
    file: STEPS,
    find: "this.#finished.splice(index + 1, 0, call);",
    replace: "this.#finished.push(call);",
  }),
  define("journal-loses-order", "The journal has the order in which the steps have finished.", "replays-equal", {
    file: MACHINE,
    find: "    ...step,\n",
    replace: "    ...step,\n    order: step.order && sent.index + 1,\n",
  }),
  define("message-received-twice", "No later run takes a message that a receive has taken.", "messages-exact", {
    file: COPY,
    find: "this.#count(step);",
    replace: "this.#count({ ...step, message: undefined });",
  }),
  define("losing-receive-takes-message", "A receive that has lost a race takes no message.", "messages-exact", {
    file: "features/queue/worker/steps/step-promise.ts",
    find: 'return "lost";',
    replace: 'return "awaited";',
  }),
  define("receive-overtakes-winner", "A receive takes no message while a step is being stored.", "messages-exact", {
    file: STEPS,
    find: "if (this.#writeCount === 0) void",
    replace: "void",
  }),
  define("timeout-beats-earlier-message", "A message that has come before the timeout wins.", "messages-exact", {
    file: COPY,
    find: "sentMs <= dueMs)",
    replace: "sentMs <= dueMs && dueMs > this.#elapsedMs)",
  }),
  define("repeated-message-doubled", "A job gets one message for each id.", "messages-exact", {
    file: TABLES,
    find: "this.#messageIds.add(toEntry(after));",
    replace: "{}",
  }),
  define("message-to-active-job-lost", "A job keeps a message that comes while it runs.", "messages-exact", {
    file: MACHINE,
    find: "const queue = openQueue(state, request.queue);",
    replace: 'if (job.taken !== undefined) return "sent"; const queue = openQueue(state, request.queue);',
  }),
  define("message-wakes-no-job", "A message wakes the job that waits for it.", "waits-on-time", {
    file: MACHINE,
    find: "if (!state.journals.awaitedMessages(",
    replace: "if (true || !state.journals.awaitedMessages(",
  }),
  define(
    "suspension-misses-message",
    "A message that the worker has not read prevents a suspension.",
    "waits-on-time",
    {
      file: PLACEMENT,
      find: "let index = messageCount;",
      replace: "let index = journal.messages.count;",
    },
  ),
  define("job-sleeps-until-last-wait", "A suspended job wakes when its first wait is due.", "waits-on-time", {
    file: PLACEMENT,
    find: "Math.min(...waits",
    replace: "Math.max(...waits",
  }),
  define("suspension-omits-wait", "A worker suspends a job in all of its waits.", "waits-on-time", {
    file: STEPS,
    find: "this.#suspend(waits);",
    replace: "this.#suspend(waits.slice(-1));",
  }),
  define("sleep-ends-with-any-wake-up", "A wait ends only when it is due.", "waits-on-time", {
    file: STEPS,
    find: '["waiting", stored.dueMs]',
    replace: '["waiting", 0]',
  }),
  define("sleep-starts-at-zero", "A wait starts at the cluster's time of its first command.", "waits-on-time", {
    file: MACHINE,
    find: "toDueMs(context.elapsedMs, delayMs)",
    replace: "toDueMs(0, delayMs)",
  }),
  define("changing-name-resets-attempts", "Only a run that has caught up gets new attempts.", "starts-bounded", {
    file: STEPS,
    find: " && this.#copy.hasCaughtUp",
    replace: "",
  }),
  define("any-record-resets-attempts", "The machine resets the attempts only on request.", "starts-bounded", {
    file: MACHINE,
    find: "request.resetsAttempts ?",
    replace: "true ?",
  }),
  define("step-gives-no-attempts", "Attempts count from the most recent finished step.", "jobs-exact", {
    file: MACHINE,
    find: "request.resetsAttempts ?",
    replace: "false ?",
  }),
  define(
    "journal-outlives-job",
    "The messages of a job are deleted with it.",
    "queue-exact",
    { file: TABLES, find: 'of ["steps", "messages"] as const', replace: 'of ["steps"] as const' },
    "queue-commands",
  ),
];
