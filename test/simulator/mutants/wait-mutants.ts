/** Mutants of the waits of idle workers. Most of them lose a wake-up. */

import type { Mutant } from "./mutant.ts";

const LEADER = "features/queue/waits/leader.ts";
const CLIENT = "features/queue/waits/client.ts";
const WAITS = { profile: "calm", features: ["queue-waits"], caughtBy: ["jobs-start"] } as const;

export const WAIT_MUTANTS: readonly Mutant[] = [
  {
    name: "wait-ignores-earlier-jobs",
    rule: "A worker that begins to wait is notified of the jobs that can start already.",
    ...WAITS,
    profile: "faulty",
    edits: [{ file: LEADER, find: "if (available > 0 || hold !== null) this.#due.add(queue);", replace: "" }],
  },
  {
    name: "late-client-loses-waits",
    rule: "The leader responds to the waits that it takes from a late client, so that the client can repeat them.",
    ...WAITS,
    edits: [{ file: LEADER, find: "this.#remove(other)?.ok(TAKE_ANY);", replace: "this.#remove(other);" }],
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
