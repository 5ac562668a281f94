/** The names that the adversary and its victims own in every machine, and the program that they use. */

import { type ActorContext, defineActor } from "../../../../features/actors/definition.ts";
import { BUILT_IN_MACHINES } from "../../../../features/machines.ts";
import { defineChanges, defineMachine } from "../../../../machine/typed/definition.ts";
import { invalidArgument } from "../../../../platform/errors.ts";
import { KEY_VALUE_STORE, TOPICS } from "../../../../platform/security/rights.ts";
import type { ReportViolation } from "../../invariants.ts";

/** Marks the values and names that the adversary must not see. It never sends this text, and no random id has it. */
export const SECRET = "SECRET!";
/** Each subject is also the name that its tokens allow, and that of an actor. */
export const ADVERSARY = "user/1";
export const VICTIMS = ["user/10", "user/2"];
/** A key that the adversary may only read. */
export const NEWS = "news";
/** A queue and a topic to which the adversary may only write, without a group. */
export const INBOX = "inbox";

/** Whether the adversary owns a name, a key within it, or one of its locks. Does not use the code that checks rights. */
export const isOwn = (name: string): boolean => /^user\/1(\/|(:(lock|semaphore|election))?(\0|$))/.test(name);

export const isSecret = (value: unknown): boolean => typeof value === "string" && value.includes(SECRET);

interface Named {
  readonly name: string;
}

/** `clear` and `all` have a key, but ignore it, and declare no access. */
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

/** Returns the type of actors of which each user has one. Honest callers pass a secret that ends with their subject. */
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
