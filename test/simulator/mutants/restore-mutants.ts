/** Mutants that break the rules of restores and forced clusters. */

import type { Mutant } from "./mutant.ts";

const RESTORES = { profile: "calm", features: ["restores"] } as const;

export const RESTORE_MUTANTS: readonly Mutant[] = [
  {
    ...RESTORES,
    name: "numbers-skip-from-backup",
    rule: "Numbers are not used again although a backup is restored twice, or an older one after a newer one.",
    caughtBy: ["generations-apart"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "this.#machine.skipNumbers(index);",
        replace: "this.#machine.skipNumbers(this.#appliedIndex + 1_000_000);",
      },
    ],
  },
  {
    ...RESTORES,
    name: "no-grace-period",
    rule: "A new generation grants no lock while a holder of the old one may not have noticed its loss.",
    caughtBy: ["mutual-exclusion"],
    edits: [{ file: "machine/leases.ts", find: "if (this.#isTooEarlyFor(command.ttlMs))", replace: "if (false)" }],
  },
  {
    ...RESTORES,
    name: "first-node-ignores-backup-of-another",
    rule: "No empty cluster starts if one of its nodes has a backup to restore.",
    caughtBy: ["backup-exact"],
    edits: [{ file: "server/membership/membership.ts", find: "(ids.find(hasBackup) ?? ids[0])", replace: "ids[0]" }],
  },
  {
    ...RESTORES,
    name: "restore-without-all-nodes",
    rule: "A backup is restored only if none of the configured nodes has data.",
    caughtBy: ["backup-exact"],
    edits: [
      {
        file: "server/start.ts",
        find: "if (identity.clusterId === null && identity.initialMembers.length === 1)",
        replace:
          "if (identity.clusterId === null && (identity.initialMembers.length === 1 || options.restore !== undefined))",
      },
    ],
  },
  {
    name: "backup-has-history",
    rule: "A backup has no history of changes, which could have deleted data.",
    profile: "calm",
    features: ["backups"],
    caughtBy: ["backup-exact"],
    edits: [{ file: "machine/state-snapshot.ts", find: "piece[1] === HISTORY_PIECE", replace: "false" }],
  },
];
