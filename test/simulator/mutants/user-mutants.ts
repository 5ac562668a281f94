/** Mutants of the users of an actor, of their hooks, and of subscriptions that load data. */

import type { Mutant } from "./mutant.ts";

const PRESENT_USERS = "features/actors/executor/present-users.ts";
const USER_HOOKS = "features/actors/executor/user-hooks.ts";
const LOADER = "pages/client/subscription.ts";
const USERS = { profile: "calm", features: ["page-users"] } as const;

export const USER_MUTANTS: readonly Mutant[] = [
  {
    name: "old-report-stays",
    rule: "A gateway withdraws the report that a newer report replaces.",
    ...USERS,
    caughtBy: ["users-exact", "hooks-paired"],
    edits: [{ file: "pages/gateway/user-reports.ts", find: "    leave?.();\n", replace: "" }],
  },
  {
    name: "reports-not-restored",
    rule: "A gateway sends its reports again to a new leader.",
    ...USERS,
    profile: "faulty",
    caughtBy: ["users-exact", "hooks-paired"],
    edits: [
      {
        file: "features/topics/presence.ts",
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
    edits: [{ file: "pages/gateway/page.ts", find: "request.changeUser();", replace: "{}" }],
  },
  {
    name: "first-closed-tab-ends-stay",
    rule: "A user stays while any report lists that user.",
    ...USERS,
    caughtBy: ["users-exact", "hooks-paired"],
    edits: [{ file: PRESENT_USERS, find: "--stay.reports === 0", replace: "--stay.reports >= 0" }],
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
    edits: [{ file: "pages/gateway/page.ts", find: "if (access[1] === request.name) return false;", replace: "{}" }],
  },
  {
    name: "join-not-saved",
    rule: "A join is saved together with the changes of its hook.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [
      {
        file: "features/actors/executor/method-runner.ts",
        find: "!isJoin || isSaved || from.hasCalled",
        replace: "!isJoin",
      },
    ],
  },
  {
    name: "leave-keeps-join",
    rule: "The save of a leave deletes the saved join.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [{ file: "features/actors/machine/machine.ts", find: "else state.joins.delete(name, user);", replace: "" }],
  },
  {
    name: "saved-join-repeated",
    rule: "An actor that loads a saved join does not run its hook again.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [{ file: USER_HOOKS, find: "{ isListed: true, hasJoined: true }", replace: "{ isListed: true }" }],
  },
  {
    name: "abandoned-actor-sleeps",
    rule: "A new owner wakes the actors that have saved joins, even if nothing calls them.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [{ file: "features/actors/executor/user-waker.ts", find: "await this.#wake(names);", replace: "" }],
  },
  {
    name: "failed-hook-not-repeated",
    rule: "A hook that has thrown is repeated.",
    ...USERS,
    caughtBy: ["hooks-paired"],
    edits: [{ file: USER_HOOKS, find: "for (const { user } of this.#failed) this.update(user);", replace: "" }],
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
    name: "failed-hook-leaves-ghost",
    rule: "Pages get a gap if the users change without a hook, because a failed hook no longer applies.",
    ...USERS,
    caughtBy: ["loads-exact"],
    edits: [{ file: USER_HOOKS, find: "state.isListed !== wasListed", replace: "false" }],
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
  {
    name: "gap-during-load-ignored",
    rule: "A page loads again if a gap occurs during its load.",
    ...USERS,
    caughtBy: ["loads-exact"],
    edits: [{ file: LOADER, find: "this.#phase.hasGap = true;", replace: "{}" }],
  },
  {
    name: "load-not-repeated",
    rule: "A page loads its data again after each gap.",
    ...USERS,
    caughtBy: ["loads-exact"],
    edits: [
      {
        file: LOADER,
        find: "else void this.#load();",
        replace: 'else if (this.#phase.type === "waiting") void this.#load();',
      },
    ],
  },
];
