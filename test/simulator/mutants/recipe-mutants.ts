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
        file: "platform/runtime/async/abort.ts",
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
        find: "job?.taken?.token !== token || job.taken.consumer !== consumer",
        replace: "job?.taken === undefined || job.taken.token < token",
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
        find: ".u53(serial).u53(changes.firstRevision)",
        replace: ".u53(0 * serial).u53(changes.firstRevision)",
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
        find: "const changes = newFeed(definition, reader.u53() - 1);",
        replace: "const changes = newFeed(definition, reader.u53());",
      },
    ],
  },
  {
    name: "changes-lost-in-upgrade",
    rule: "The changes of a state machine continue after an upgrade.",
    profile: "faulty",
    features: ["machines"],
    edits: [
      {
        file: "machine/typed/typed-machine.ts",
        find: "for (const change of old.changes.all()) changes.add(change);",
        replace: "",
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
          "    effects.addChange = (change) => changes.add({ ...change, revision: changes.lastRevision + 1 }, this.#feedOwner);\n    const result = tables.change(",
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
    rule: "A leader activates a version of a state machine only if all connected members support it.",
    profile: "partitioned",
    features: ["machines"],
    caughtBy: ["activation-supported"],
    edits: [
      {
        file: "server/machine-activation.ts",
        find: "others.every((id) => canRun(id, one))",
        replace: "others.some((id) => canRun(id, one))",
      },
    ],
  },
  {
    name: "absent-member-takes-machine-back",
    rule: "A member with an old program takes no state machine back.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["activation-forward"],
    edits: [
      {
        file: "machine/machines.ts",
        find: "version <= (present?.version ?? 0)",
        replace: "version === (present?.version ?? 0)",
      },
      {
        file: "server/machine-activation.ts",
        find: "version <= (active ?? 0)",
        replace: "version === (active ?? 0)",
      },
      {
        file: "server/machine-activation.ts",
        find: "canRun(id, one))) ?? 0",
        replace: "canRun(id, one))) ?? Math.min(active ?? 0, 1)",
      },
    ],
  },
  {
    name: "new-clients-wait-for-upgrade",
    rule: "Clients of a new version can use what the old version supports while that is active.",
    profile: "faulty",
    features: ["machines"],
    caughtBy: ["upgrade-without-outage"],
    edits: [
      {
        file: "client/machine-gate.ts",
        find: "names.has(method) || active.version",
        replace: "active.version",
      },
    ],
  },
];
