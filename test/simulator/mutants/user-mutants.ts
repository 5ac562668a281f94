/** Mutants of the users of an actor, of their hooks, and of subscriptions that load data. */

import type { Mutant } from "./mutant.ts";

const PRESENT_USERS = "features/actors/executor/present-users.ts";
const USER_HOOKS = "features/actors/executor/user-hooks.ts";
const LOADER = "browser/subscription.ts";
const USERS = { profile: "calm", features: ["browser-users"] } as const;

export const USER_MUTANTS: readonly Mutant[] = [
  {
    name: "reports-not-restored",
    rule: "A gateway sends its reports again to a new leader.",
    ...USERS,
    profile: "faulty",
    caughtBy: ["users-exact", "hooks-paired"],
    edits: [
      {
        file: "features/topics/client/presence.ts",
        find: "for (const own of this.#own) {",
        replace: "for (const own of []) {",
      },
    ],
  },
  {
    name: "new-subject-not-reported",
    rule: "A token with another subject makes the former user leave, and the new user join.",
    ...USERS,
    caughtBy: ["users-exact", "hooks-paired"],
    edits: [{ file: "gateway/request-scheduler.ts", find: "request.changeUser();", replace: "{}" }],
  },
  {
    name: "reload-is-leave",
    rule: "A user who returns within `leaveAfterMs` does not leave.",
    ...USERS,
    caughtBy: ["users-exact"],
    edits: [{ file: PRESENT_USERS, find: "definition.leaveAfterMs ?? LEAVE_AFTER_MS", replace: "0" }],
  },
  {
    name: "call-overtakes-report",
    rule: "A page's call waits until its earlier subscription is reported.",
    ...USERS,
    caughtBy: ["users-exact"],
    edits: [
      { file: "gateway/request-scheduler.ts", find: "if (access[1] === request.name) return false;", replace: "{}" },
    ],
  },
  {
    name: "saved-join-repeated",
    rule: "An actor that loads a saved join does not run its hook again.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [{ file: USER_HOOKS, find: "{ isListed: true, hasJoined: true }", replace: "{ isListed: true }" }],
  },
  {
    name: "leave-brings-back-destroyed-actor",
    rule: "The hooks of a user who was there at `destroy` can't create the actor again.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [
      { file: "features/actors/executor/method-runner.ts", find: "canCreate: !isFormer && ", replace: "canCreate: " },
    ],
  },
  {
    name: "abandoned-actor-sleeps",
    rule: "A new owner wakes the actors that have saved joins, even if nothing calls them.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [{ file: "features/actors/executor/user-waker.ts", find: "await this.#wake(names);", replace: "" }],
  },
  {
    name: "rejected-hook-counts-as-done",
    rule: "A hook whose save is rejected is repeated.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [
      {
        file: "features/actors/executor/awake-actor.ts",
        find: 'hooks.end(user, response.type === "done")',
        replace: 'hooks.end(user, response.type === "done" || this.#store.phase === "rejected")',
      },
    ],
  },
  {
    name: "load-doubles-broadcasts",
    rule: "A page skips the broadcasts that the result of its load already contains.",
    ...USERS,
    caughtBy: ["loads-exact"],
    edits: [{ file: LOADER, find: " && (token - phase.token || sequence - phase.sequence) > 0", replace: "" }],
  },
  {
    name: "load-drops-early-broadcasts",
    rule: "A page keeps the broadcasts that overtake the result of its load.",
    ...USERS,
    caughtBy: ["loads-exact"],
    edits: [{ file: LOADER, find: "phase.early.push(broadcast);", replace: "{}" }],
  },
];
