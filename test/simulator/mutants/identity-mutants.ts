/** Mutants of the rules for nodes whose disk is not what it was, and of readiness. */

import type { Mutant } from "./mutant.ts";

const HINTS = { profile: "faulty", features: ["key-value"] } as const;

export const IDENTITY_MUTANTS: readonly Mutant[] = [
  {
    name: "second-cluster-continues",
    rule: "A node that has started a cluster alone stops when the members of its old cluster reach it.",
    ...HINTS,
    faultKinds: ["empty-seed"],
    caughtBy: ["one-cluster"],
    edits: [{ file: "server/membership/conflicts.ts", find: "!this.#yieldsTo(conflict)", replace: "true" }],
  },
  {
    name: "empty-seed-leads-at-once",
    rule: "A node that starts a cluster alone leads only after the members of an old cluster had time to reach it.",
    ...HINTS,
    faultKinds: ["empty-seed"],
    caughtBy: ["one-cluster"],
    edits: [{ file: "server/run.ts", find: "getLoneStartDelayMs(options.timing) }", replace: "0 }" }],
  },
  {
    name: "rolled-back-disk-accepted",
    rule: "A node that starts with less than it has acknowledged is rejected, and stops.",
    ...HINTS,
    faultKinds: ["rolled-back-disk"],
    edits: [
      {
        file: "server/membership/watermarks.ts",
        find: "return isBelow(watermark, observed.watermark) ?",
        replace: "return false ?",
      },
    ],
  },
  {
    name: "clone-accepted",
    rule: "A copy of the data of a running node is rejected, and stops.",
    ...HINTS,
    faultKinds: ["cloned-disk"],
    edits: [
      { file: "server/membership/conflicts.ts", find: "await this.#findTwin(hello)", replace: "null" },
      { file: "server/membership/conflicts.ts", find: "if (isTwin && ", replace: "if (false && " },
    ],
  },
  {
    name: "ready-without-leader",
    rule: "A node is not ready before it has found a leader.",
    ...HINTS,
    faultKinds: ["kill"],
    caughtBy: ["ready-means-safe"],
    edits: [
      {
        file: "server/membership/readiness.ts",
        find: "  #whyNotServing(): string | null {",
        replace: "  #whyNotServing(): string | null {\n    if (getLeader(this.#context.raft) === null) return null;",
      },
    ],
  },
  {
    name: "ready-while-behind",
    rule: "A restarted node is not ready before it has the entries that it has missed.",
    ...HINTS,
    faultKinds: ["kill"],
    caughtBy: ["ready-means-safe"],
    edits: [
      { file: "server/membership/readiness.ts", find: "this.#whyBehind() ??", replace: "" },
      { file: "server/membership/readiness.ts", find: "      this.#whyNotStarted()", replace: "      null" },
      { file: "server/membership/readiness.ts", find: '(state.may("ready") ? null', replace: "(true ? null" },
    ],
  },
];
