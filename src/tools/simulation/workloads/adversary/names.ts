/** The names that the adversary and its victims own in every machine, and the program that they use. */

import { type ActorContext, defineActor } from "../../../../features/actors/definition.ts";
import { BUILT_IN_MACHINES } from "../../../../features/machines.ts";
import { defineChanges, defineMachine } from "../../../../machine/typed/definition.ts";
import { invalidArgument } from "../../../../platform/errors.ts";
import { KEY_VALUE_STORE, TOPICS } from "../../../../platform/security/rights.ts";
import type { ReportViolation } from "../../invariants.ts";

/**
 * Marks the values and names that the adversary must not see. The adversary never sends this text, and no random id
 * contains it.
 */
export const SECRET = "SECRET!";
/** The subjects of the tokens. Each subject is also the name that its token allows, and the name of its actor. */
export const ADVERSARY = "user/1";
export const VICTIMS = ["user/10", "user/2"];
/** A key that the adversary is only allowed to read. */
export const NEWS = "news";
/** A queue and a topic to which the adversary is only allowed to write. It must not add jobs with a group. */
export const INBOX = "inbox";

/**
 * Returns true if the name is the adversary's own, or a key or lock within it. On purpose, this does not use the code
 * that checks rights.
 */
export const isOwn = (name: string): boolean => /^user\/1(\/|(:(lock|semaphore|election))?(\0|$))/.test(name);

export const isSecret = (value: unknown): boolean => typeof value === "string" && value.includes(SECRET);

interface Named {
  readonly name: string;
}

/**
 * A user-defined machine with access rules. `clear` and `all` take the caller's key, but touch the data of all users.
 * They declare no `access`, so a limited secret must not be able to call them.
 */
export const vault = defineMachine({
  name: "vault",
  version: 1,
  state: () => ({ values: new Map<string, string>() }),
  key: "name",
  access: { put: "write", get: "read", changes: "read" },
  changes: defineChanges<string>({ maxCount: 20 }),
  commands: {
    put({ values }, { name, value }: Named & { readonly value: string }, context) {
      values.set(name, value);
      context.emit(value, name);
      return context.caller;
    },
    clear: ({ values }, _: Named) => values.clear(),
  },
  queries: {
    get: ({ values }, { name }: Named, { caller }) => ({ value: values.get(name), caller }),
    all: ({ values }, _: Named) => [...values],
  },
});

export const MACHINES = [...BUILT_IN_MACHINES, vault];
export const SPACES = ["", ...MACHINES.flatMap((one) => ("create" in one ? one.name : []))];

/** Returns the `allow` of a user: all verbs but `host`, for its own names. */
export function allowFor(subject: string) {
  const own = [subject, `${subject}/`];
  return {
    ...Object.fromEntries(MACHINES.map(({ name }) => [name, own])),
    [KEY_VALUE_STORE]: { read: [NEWS], write: own },
    [TOPICS]: { read: own, write: [...own, INBOX] },
    queues: { write: [...own, INBOX], group: own, take: own, manage: own },
  };
}

export const USER_TYPE = "user";
export const idOf = (name: string): string => name.slice(`${USER_TYPE}/`.length);

/**
 * Returns the actor type `user`. Its methods check their `caller`: an honest caller passes `SECRET` and its own
 * subject.
 */
export function createUser(report: ReportViolation) {
  const check = ({ id, caller }: ActorContext, text: unknown): void => {
    const name = `${USER_TYPE}/${id}`;
    if (isSecret(text) ? text === `${SECRET} ${caller}` : caller === ADVERSARY && isOwn(name)) return;
    report("access-limited", `${name} runs a call with ${JSON.stringify(text)} for the caller ${caller}`);
  };
  return defineActor({
    name: USER_TYPE,
    state: () => ({ calls: 0, text: "" }),
    methods: {
      say(context, text: string) {
        check(context, text);
        context.state = { calls: context.state.calls + 1, text };
        context.broadcast(text);
        return text;
      },
      read(context, text: string) {
        check(context, text);
        return context.state.text;
      },
      fail(): void {
        throw invalidArgument(`The ${SECRET} database is down.`);
      },
      reset: ({ caller }) => report("access-limited", `a private method runs for ${caller}`),
    },
    private: ["reset"],
  });
}

export type User = ReturnType<typeof createUser>;
