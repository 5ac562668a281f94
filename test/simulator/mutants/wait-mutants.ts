/** Mutants of the waits of idle workers. Most of them lose a wake-up. */

import type { Mutant } from "./mutant.ts";

const LEADER = "features/queue/waits/leader.ts";
const CLIENT = "features/queue/waits/client.ts";
const SETTLE = "features/queue/machine/settle.ts";
const REPORT = "workerReportsOf(context)?.handleChange(name);";
const WAITS = { profile: "calm", features: ["queue-waits"], caughtBy: ["jobs-start"] } as const;

/** Reports the change of a queue only under a condition. */
const reportIf = (condition: string): Mutant["edits"] => [
  { file: SETTLE, find: REPORT, replace: `if (${condition}) ${REPORT}` },
];

/** Lets a wait hang after an error, and keeps the request queue from taking it back when the leader is lost. */
const hangAfter = (code: string): Mutant["edits"] => [
  { file: CLIENT, find: "repeatable: true", replace: "repeatable: false, isWrite: false" },
  {
    file: CLIENT,
    find: "throw error;",
    replace: `if (hasCode(error, "${code}")) await new Promise(() => {});\nthrow error;`,
  },
];

export const WAIT_MUTANTS: readonly Mutant[] = [
  {
    name: "wait-ignores-earlier-jobs",
    rule: "A worker that begins to wait is notified of the jobs that can start already.",
    ...WAITS,
    profile: "faulty",
    edits: [{ file: LEADER, find: "if (available > 0 || hold !== null) this.#due.add(queue);", replace: "" }],
  },
  {
    name: "end-of-delay-wakes-no-worker",
    rule: "Workers that wait are notified when the delay of a job ends.",
    ...WAITS,
    edits: reportIf('queue.transitions[0]?.[0] !== "due"'),
  },
  {
    name: "only-jobs-wake-workers",
    rule: "Workers that wait are notified when a pause ends or a limit is lifted, although no job changes.",
    ...WAITS,
    edits: reportIf("queue.transitions.length > 0"),
  },
  {
    name: "end-of-job-wakes-no-worker",
    rule: "Workers that wait are notified when the end of a job frees a slot of a concurrency limit.",
    ...WAITS,
    features: ["queue-groups"],
    edits: reportIf('queue.transitions[0]?.[0] !== "completed"'),
  },
  {
    name: "job-waits-for-silent-worker",
    rule: "If a notified worker does not ask for its job, other workers are notified.",
    ...WAITS,
    edits: [{ file: LEADER, find: "    this.#replaceLateWorkers();\n", replace: "" }],
  },
  {
    name: "notification-leaves-with-worker",
    rule: "If a worker leaves after its notification, another worker is notified.",
    ...WAITS,
    edits: [
      {
        file: LEADER,
        find: "if (wait?.client === client) this.#remove(wait);",
        replace: "if (wait?.client === client) this.#remove(wait), this.#due.delete(wait.queue);",
      },
    ],
  },
  {
    name: "late-client-loses-waits",
    rule: "The leader responds to the waits that it takes from a late client, so that the client can repeat them.",
    ...WAITS,
    edits: [{ file: LEADER, find: "this.#remove(other)?.ok(TAKE_ANY);", replace: "this.#remove(other);" }],
  },
  {
    name: "wait-not-repeated-at-next-leader",
    rule: "A client repeats its waits after a change of the leader.",
    ...WAITS,
    profile: "faulty",
    edits: hangAfter("NOT_LEADER"),
  },
  {
    name: "wait-not-repeated-on-next-link",
    rule: "A client repeats its waits after it has lost its connection.",
    ...WAITS,
    profile: "faulty",
    edits: hangAfter("UNREACHABLE"),
  },
  {
    name: "wait-outlives-its-link",
    rule: "A client waits for a job only as long as it is connected.",
    profile: "calm",
    features: ["queues"],
    faultKinds: ["client-crash"],
    caughtBy: ["resources-released"],
    edits: [{ file: LEADER, find: "this.#handleLinkLost(delivery.peer);", replace: ";" }],
  },
  {
    name: "aborted-wait-stays",
    rule: "A client that no longer wants a job ends its wait.",
    profile: "calm",
    features: ["queues"],
    caughtBy: ["resources-released"],
    edits: [{ file: CLIENT, find: "if (isOver)", replace: "if (false)" }],
  },
];
