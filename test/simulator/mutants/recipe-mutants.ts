/** Mutants of the recipes, and of state machines: their timers, changes, snapshots and upgrades. */

import type { Mutant } from "./mutant.ts";

export const RECIPE_MUTANTS: readonly Mutant[] = [
  {
    name: "signal-depends-on-timer",
    rule: "A signal checks the clock when it is read, because a paused process runs its timers late.",
    profile: "calm",
    features: ["locks"],
    faultKinds: ["client-pause"],
    caughtBy: ["mutual-exclusion"],
    edits: [
      {
        file: "base/async/abort.ts",
        find: "this[CHECK]();",
        replace: "",
      },
    ],
  },
  {
    name: "lock-granted-twice",
    rule: "The next client gets a lock only after its holder has released it.",
    profile: "faulty",
    features: ["locks"],
    caughtBy: ["permit-limit"],
    edits: [
      {
        file: "features/lock/machine.ts",
        find: "of firstOf(waiting, name, 1)",
        replace: "of firstOf(waiting, name, 2)",
      },
    ],
  },
  {
    name: "former-holder-acknowledges-job",
    rule: "Only the client that has taken a job last can acknowledge it.",
    profile: "faulty",
    features: ["queues"],
    caughtBy: ["queue-exact", "mutual-exclusion"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "const job = heldJob(queue, consumer);",
        replace: "const job = queue.job(id);",
      },
      {
        file: "features/queue/machine/attempts.ts",
        find: "job?.id === id && job.taken.token === token",
        replace: "job?.taken?.token >= token",
      },
    ],
  },
  {
    name: "abandoned-job-lost",
    rule: "A job that is not acknowledged in time can be taken again.",
    profile: "faulty",
    features: ["queues"],
    caughtBy: ["resources-released", "queue-exact"],
    edits: [
      {
        file: "features/queue/machine/attempts.ts",
        find: "    transition(queue, isUncounted ?",
        replace: '    if (cause !== "stalled") transition(queue, isUncounted ?',
      },
    ],
  },
  {
    name: "snapshot-without-tokens",
    rule: "Snapshots contain the newest fencing token, so that none is used twice.",
    profile: "adversarial",
    features: ["locks"],
    edits: [
      {
        file: "machine/typed/typed-machine-snapshot.ts",
        find: ".u53(serial).u53(changes.lastRevision)",
        replace: ".u53(0 * serial).u53(changes.lastRevision)",
      },
    ],
  },
  {
    name: "change-revisions-lost-in-snapshot",
    rule: "Snapshots contain the revisions of the changes, so that no subscriber receives one twice.",
    profile: "adversarial",
    features: ["machines"],
    edits: [
      {
        file: "machine/typed/typed-machine-snapshot.ts",
        find: "lastRevision = reader.u53();",
        replace: "lastRevision = reader.u53() + 1;",
      },
      {
        file: "machine/change-feed.ts",
        find: "this.#lastRevision = firstRevision - 1;",
        replace: 'this.#lastRevision = firstRevision - Number(this.#options.match === "prefix");',
      },
    ],
  },
  {
    name: "rejected-command-not-rolled-back",
    rule: "A rejected command leaves the state unchanged.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["command-atomic"],
    edits: [
      {
        file: "machine/typed/tables.ts",
        find: "of journal.toReversed()) table.write",
        replace: "of journal.slice(0, 0)) table.write",
      },
    ],
  },
  {
    name: "rejected-command-emits-changes",
    rule: "A rejected command emits no changes.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["changes-exact", "command-atomic"],
    edits: [
      {
        file: "machine/typed/typed-machine.ts",
        find: "      changes.add({ key, bytes: bytes.slice(), revision: changes.lastRevision + 1 }, this.#feedOwner);",
        replace: "",
      },
      {
        file: "machine/typed/command-effects.ts",
        find: "    this.emitted.push({ key: topic, bytes: this.#encode(change) });",
        replace: "    this.addChange({ key: topic, bytes: this.#encode(change) });",
      },
      {
        file: "machine/typed/typed-machine.ts",
        find: "    const result = tables.change(",
        replace:
          "    effects.addChange = (change) => this.#state.changes.add({ ...change, revision: this.#state.changes.lastRevision + 1 }, this.#feedOwner);\n    const result = tables.change(",
      },
      {
        file: "machine/typed/command-effects.ts",
        find: "  serial: number;\n  readonly #definition",
        replace:
          "  serial: number;\n  addChange = (_: { topic: string; bytes: Uint8Array }): void => {};\n  readonly #definition",
      },
    ],
  },
  {
    name: "activated-too-early",
    rule: "A leader activates a cluster version only if all members support it.",
    profile: "partitioned",
    features: ["machines"],
    caughtBy: ["activation-supported"],
    edits: [
      {
        file: "server/activation.ts",
        find: "...hellos.map((one) => one?.versions.highest)",
        replace: "Math.max(...hellos.map((one) => one?.versions.highest ?? 0))",
      },
    ],
  },
  {
    name: "rules-of-the-installed-release",
    rule: "A command follows the rules of the active cluster version, whichever release applies it.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["state-machine-safety"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "beginEntry(index, this.#version.active,",
        replace: "beginEntry(index, this.highestVersion,",
      },
    ],
  },
  {
    name: "new-command-before-activation",
    rule: "A new release rejects a new command until its cluster version is active.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["state-machine-safety"],
    edits: [
      {
        file: "machine/typed/typed-machine.ts",
        find: "context.version < (since?.[call.name] ?? 0)",
        replace: "false",
      },
    ],
  },
  {
    name: "activation-leaves-timers",
    rule: "An activation converts the timers together with the rows.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["no-unexpected-error"],
    edits: [{ file: "machine/command-runner.ts", find: "this.#deadlines.convertTimers(convert);", replace: "" }],
  },
  {
    name: "new-cluster-waits-for-activation",
    rule: "A new cluster activates the highest version before its first command.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["new-cluster-version"],
    edits: [
      { file: "server/activation.ts", find: "const isNew = this.#isNewCluster;", replace: "const isNew = false;" },
    ],
  },
  {
    name: "snapshot-forgets-version",
    rule: "A snapshot restores the active cluster version.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["state-machine-safety"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "this.#version = version;",
        replace: "",
      },
    ],
  },
];
