/** Mutants of virtual actors, and of `runOnce`. */

import type { Mutant } from "./mutant.ts";

export const ACTOR_MUTANTS: readonly Mutant[] = [
  {
    name: "former-owner-saves-actor",
    rule: "Only the current owner can save an actor.",
    profile: "calm",
    features: ["actors"],
    faultKinds: ["slow-client"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/machine.ts",
        find: "owned.owner === null || owned.token !== token",
        replace: "owned.owner === null",
      },
    ],
  },
  {
    name: "actor-moves-with-its-token",
    rule: "Each owner of an actor has a new fencing token.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact", "mutual-exclusion", "fencing-tokens", "resources-released"],
    edits: [
      {
        file: "features/actors/machine/slots.ts",
        find: "token: context.fencingToken()",
        replace: "token: record.token || context.fencingToken()",
      },
    ],
  },
  {
    name: "repeated-call-runs-again",
    rule: "A call whose result is saved does not take effect again.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/machine.ts",
        find: "        saveCall(state, name, call, limitResult(state, call, result, context.quotaBytes));\n",
        replace: "",
      },
    ],
  },
  {
    name: "late-attempt-runs-again",
    rule: "An attempt that arrives after the next call of its caller does not take effect again.",
    profile: "calm",
    features: ["actors"],
    faultKinds: ["directory-crash"], // The actor has to stay on its executor until the late attempt arrives.
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/saved-calls.ts",
        find: '  if (last !== undefined && last.number > call.number) return { type: "closed" };\n',
        replace: "",
      },
    ],
  },
  {
    name: "failed-call-takes-effect-late",
    rule: "After a call has failed, none of its attempts takes effect.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/machine/machine.ts",
        find: '      if (status.type === "new") saveCall(state, name, call, null);\n',
        replace: "",
      },
    ],
  },
  {
    name: "actor-answers-before-save",
    rule: "A caller gets a response only after the changes of its call are saved.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "this.#pendingResponses.push(",
        replace: "resolve(response);\n    this.#pendingResponses.push(",
      },
    ],
  },
  {
    name: "failed-call-changes-actor",
    rule: "A method that throws changes nothing.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/state-cache.ts",
        find: "      this.#cached = null;\n      return cached.state;",
        replace: "      return cached.state;",
      },
      {
        file: "features/actors/executor/state-cache.ts",
        find: "cached !== null && isSamePlain(",
        replace: "cached?.wasOnlyRead === true && isSamePlain(",
      },
    ],
  },
  {
    name: "actor-keeps-objects-of-last-call",
    rule: "Each call of an actor gets its own copy of the state.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/state-cache.ts",
        find: "state: copyOfPlain(state) as object, wasOnlyRead };",
        replace: "state, wasOnlyRead };",
      },
    ],
  },
  {
    name: "failed-one-way-call-dropped",
    rule: "A one-way call whose method throws is repeated.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "hasFailed ? repeatDelayMs(failures) : null",
        replace: "null",
      },
    ],
  },
  {
    name: "deadlock-not-reported",
    rule: "One call in a cycle of actors is rejected.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/actors/executor/awake-actor.ts",
        find: "    if (mayDeadlock) this.deadlocks.add(call, response);\n",
        replace: "",
      },
    ],
  },
  {
    name: "waiting-call-taken-for-deadlock",
    rule: "A call of an actor is rejected for a cycle only if there is one.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/deadlocks.ts",
        find: "    if (!method?.openCalls?.size) return;\n    const { id",
        replace:
          "    if (waiting !== undefined) this.#owner.reject(waiting, errorOf(waiting, probe));\n    if (!method?.openCalls?.size) return;\n    const { id",
      },
    ],
  },
  {
    name: "call-rejected-for-cycle-runs",
    rule: "A call that is rejected for a cycle does not start.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/awake-actor.ts",
        find: "this.#waiting.splice(index, 1)[0]?.resolve(failed(error));",
        replace: "this.#waiting[index]?.resolve(failed(error));",
      },
    ],
  },
  {
    name: "actor-released-while-running",
    rule: "A process releases an actor only after it has stopped it.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["mutual-exclusion", "actors-exact"],
    edits: [
      {
        file: "features/actors/executor/running-slots.ts",
        find: "kept: [...kept.keys()]",
        replace: "kept: []",
      },
    ],
  },
  {
    name: "actor-hides-gap",
    rule: "A subscriber of an actor learns that messages may be missing.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/actors/client.ts",
        find: "const { onGap, signal } = bindCallbacks(options);",
        replace: "const { signal } = options;\n    const onGap = () => {};",
      },
    ],
  },
  {
    name: "new-owner-ignores-saved-state",
    rule: "The next owner of an actor starts with the state that was saved last.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "this.#isDestroyed = this.#savedState === null;",
        replace: "this.#isDestroyed = this.#savedState === null || this.#revision > 0;",
      },
    ],
  },
  {
    name: "actor-saves-earlier-state",
    rule: "A save contains the changes of all calls that it responds to.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "const state = { bytes: this.#bytes,",
        replace: "const state = { bytes: this.savedBytes,",
      },
    ],
  },
  {
    name: "actors-of-crashed-process-lost",
    rule: "After a process has crashed, other processes run its actors.",
    profile: "faulty",
    features: ["actors"],
    faultKinds: ["client-crash"],
    caughtBy: ["resources-released", "calls-answered"],
    edits: [
      {
        file: "features/actors/machine/slots.ts",
        find: "if (owner === null || state.executors.get(NO_NAME, owner) === undefined) free.push(record);",
        replace: "if (owner === null) free.push(record);",
      },
    ],
  },
  {
    name: "executor-outlives-its-lease",
    rule: "An executor of actors is removed when its lease ends.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["resources-released", "calls-answered"],
    edits: [
      {
        file: "features/actors/machine/machine.ts",
        find: '      context.attach(executor, "leave", { executor });\n',
        replace: "",
      },
    ],
  },
  {
    name: "forwarded-call-runs-again",
    rule: "If a method runs again, the calls that it makes take effect once.",
    profile: "adversarial",
    features: ["actors"],
    faultKinds: ["client-crash", "client-pause"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/caller/calls.ts",
        find: "from?.placeOf(name, method, args) ?? this.#conversations.take()",
        replace: "this.#conversations.take()",
      },
    ],
  },
  {
    name: "due-calls-not-read-by-next-owner",
    rule: "An executor that gets a slot runs the calls that fell due before.",
    profile: "faulty",
    features: ["actors"],
    faultKinds: ["client-crash", "client-pause", "kill"],
    edits: [{ file: "features/actors/machine/slots.ts", find: "  notifyOwners(state, context);\n", replace: "" }],
  },
  {
    name: "scheduled-calls-lost-in-move",
    rule: "The next owner of an actor makes its scheduled calls.",
    profile: "faulty",
    features: ["actors"],
    faultKinds: ["client-crash", "client-pause"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "features/actors/executor/actor-store.ts",
        find: "this.timers = this.#stored?.timers ?? [];",
        replace: "this.timers = [];",
      },
    ],
  },
  {
    name: "aborted-method-takes-effect",
    rule: "A method that is aborted changes nothing, even if it returns later.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/method-run.ts",
        find: "    this.#reason = reason; //",
        replace: '    if (reason.code !== "LOST") return;\n    this.#reason = reason; //',
      },
    ],
  },
  {
    name: "timeout-stops-calling-method",
    rule: "The timeout of its caller does not stop a method that has called another actor.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [{ file: "features/actors/executor/method-run.ts", find: "(hasTimedOut || this", replace: "(this" }],
  },
  {
    name: "rejected-save-keeps-state",
    rule: "After a save is rejected, the actor continues with the state that it has saved last.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/awake-actor.ts",
        find: "this.#store.rollBack();\n      wasHook",
        replace: "this.#store.phase = 'ready';\n      wasHook",
      },
    ],
  },
  {
    name: "stream-skips-items",
    rule: "A stream has no gaps.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [{ file: "features/actors/caller/stream-receiver.ts", find: "start > position.received || ", replace: "" }],
  },
  {
    name: "unsaved-call-runs-after-later-one",
    rule: "A call that has changed nothing does not run again after a later one has taken effect.",
    rare: "Its response has to be lost while its actor moves. features/actors/order.test.ts detects it.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [{ file: "features/actors/machine/machine.ts", find: "request.overtaken ?? []", replace: "[]" }],
  },
  {
    name: "abandoned-call-takes-effect-late",
    rule: "A call whose caller has given up does not take effect after a later one.",
    profile: "calm",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/caller/open-call.ts",
        find: "if (hasGivenUp) this.fields",
        replace: "if (false) this.fields",
      },
    ],
  },
  {
    name: "former-holder-marks-job",
    rule: "Only the caller that has claimed it can mark a job of `runOnce` as done.",
    profile: "adversarial",
    features: ["once"],
    faultKinds: ["slow-client", "client-pause", "isolation"],
    caughtBy: ["once-exact"],
    edits: [{ file: "features/once/client.ts", find: "if: [{ key, revision: token }],", replace: "" }],
  },
  {
    name: "finished-job-runs-again",
    rule: "A job of `runOnce` that is done does not run again within `rememberMs`.",
    profile: "calm",
    features: ["once"],
    caughtBy: ["once-exact"],
    edits: [{ file: "features/once/client.ts", find: "ttlMs: rememberMs }", replace: "ttlMs: 1 }" }],
  },
];
