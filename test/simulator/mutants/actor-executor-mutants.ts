/** Mutants of the executors of actors: their crashes, handovers, versions, patches and users. */

import type { Mutant } from "./mutant.ts";

export const ACTOR_EXECUTOR_MUTANTS: readonly Mutant[] = [
  {
    name: "crashes-of-call-not-counted",
    rule: "A scheduled call that ends its process is set aside after at most four crashes.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/machine.ts",
        find: "if (!isClosed) countCrashes",
        replace: "if (false) countCrashes",
      },
    ],
  },
  {
    name: "innocent-call-set-aside",
    rule: "A call is not set aside for the crash of another one.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/due-actors.ts",
        find: "if (isAlone && call.crashes >= MAX_CRASHES)",
        replace: "if (call.crashes >= MAX_CRASHES)",
      },
      {
        file: "features/actors/machine/due-actors.ts",
        find: "CRASHES_OF_SUSPECT = 2",
        replace: "CRASHES_OF_SUSPECT = 9",
      },
    ],
  },
  {
    name: "call-set-aside-after-one-crash",
    rule: "A call is not set aside because one process has ended.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/due-actors.ts",
        find: "if (isAlone && call.crashes >= MAX_CRASHES)",
        replace: "if (isAlone)",
      },
    ],
  },
  {
    name: "failing-call-set-aside",
    rule: "A one-way call is repeated however often its method has failed.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [{ file: "features/actors/machine/version-1.ts", find: "version === 1 && failures", replace: "failures" }],
  },
  {
    name: "method-aborted-by-move",
    rule: "A method is not aborted because its slot moves.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/running-slots.ts",
        find: "    const kept = this.#keepActors(slot);",
        replace:
          "    for (const actor of [...slot.actors.values()]) actor.stop();\n    const kept = this.#keepActors(slot);",
      },
    ],
  },
  {
    name: "canary-converts-actors",
    rule: "Without a downgrade, a newer executor gets no actors while an older one runs.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [{ file: "features/actors/machine/versions.ts", find: " && readerOf(executor) <= oldest", replace: "" }],
  },
  {
    name: "downgraded-state-not-read",
    rule: "With a downgrade, the version before reads every save.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      { file: "features/actors/executor/saved-state.ts", find: "saved.previous !== undefined", replace: "false" },
    ],
  },
  {
    name: "patch-to-earlier-state",
    rule: "A save has the changes since the save before it.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "this.#stored = actor && toSaved(actor, {",
        replace: "this.#stored = actor && toSaved({ ...actor, state: this.#stored?.state ?? state }, {",
      },
    ],
  },
  {
    name: "patch-to-converted-state",
    rule: "After an upgrade, a save has the changes to the state that the cluster has, not to the converted one.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "this.#stored = actor;",
        replace: "this.#stored = actor && { ...actor, state: this.#savedState?.bytes ?? actor.state };",
      },
    ],
  },
  {
    name: "revoked-call-saved",
    rule: "A call of an actor is not saved after its secret is revoked.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["access-limited"],
    edits: [
      { file: "features/actors/machine/machine.ts", find: "context.revocations?.has(secretId)", replace: "false" },
    ],
  },
  {
    name: "user-repeats-call-of-other-actor",
    rule: "A user who repeats a call does not make other actors run saved calls again.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/attempts.ts",
        find: "=== 1 && !isCausedByUser(call)",
        replace: "=== 1 && call.user === null",
      },
    ],
  },
];
