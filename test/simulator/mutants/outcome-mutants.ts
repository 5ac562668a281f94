/** Mutants of the check of the outcomes of users' commands. */

import type { Edit, Mutant } from "./mutant.ts";

const mutant = (name: string, rule: string, edit: Edit): Mutant => ({
  name,
  rule,
  profile: "faulty",
  features: ["changed-code"],
  faultKinds: ["power-loss", "double-crash", "kill", "partition"],
  caughtBy: ["outcomes-kept", "ready-states-equal"],
  edits: [edit],
});

export const OUTCOME_MUTANTS: readonly Mutant[] = [
  mutant("changed-replay-accepted", "A node stops if its replay has other outcomes than the log records.", {
    file: "machine/outcomes.ts",
    find: "?? hash) !== hash",
    replace: "?? hash) === -1",
  }),
  mutant("unchecked-replay-read", "A node answers no query of a machine until its replay is checked.", {
    file: "server/requests/reads.ts",
    find: "this.#admission.findReplayError(query)",
    replace: "null",
  }),
  mutant("unchecked-replay-saved", "A node writes no snapshot until its replay is checked.", {
    file: "server/snapshots/snapshot-writer.ts",
    find: "if (replica.outcomes.isUnchecked()) return;",
    replace: "",
  }),
  mutant("answered-before-record", "A command is answered only when its record is committed.", {
    file: "server/divergence/outcome-check.ts",
    find: "applied.awaitsRecord",
    replace: "false",
  }),
  mutant("other-outcomes-ignored", "A node whose outcomes differ from their record has diverged.", {
    file: "server/divergence/outcome-check.ts",
    find: "this.#parts.stateRepair.diverge(index);",
    replace: "",
  }),
  mutant("adoption-ignored", "After the adoption of a state, every other node copies it.", {
    file: "server/divergence/adoption.ts",
    find: "this.#parts.stateRepair.diverge(index);",
    replace: "return;",
  }),
  mutant("adopted-without-operator", "Diverged nodes without a leader wait for an operator.", {
    file: "server/divergence/adoption.ts",
    find: "if (isAccepted && isAlone(raft)) this.#begin({ ok: () => {}, fail });",
    replace: "if (state.divergedAt !== null && leader === null) this.#begin({ ok: () => {}, fail: () => {} });",
  }),
  {
    ...mutant("diverged-node-campaigns", "A diverged node never leads. The node itself asserts that.", {
      file: "raft/state.ts",
      find: " && !raft.ineligible.has(raft.config.id)",
      replace: "",
    }),
    caughtBy: ["no-unexpected-error"],
  },
  mutant("resumed-command-not-named", "A node that starts names each command without a record before it runs it.", {
    file: "server/divergence/outcome-check.ts",
    find: "run.index <= this.#startIndex",
    replace: "run.index < this.#startIndex",
  }),
];
