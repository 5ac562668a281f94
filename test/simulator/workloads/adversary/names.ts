/** The names that the adversary and its victims own, and the program that they use. */

import { invalidArgument } from "../../../../src/base/errors.ts";
import { type ActorContext, defineActor } from "../../../../src/features/actors/definition.ts";
import { BUILT_IN_MACHINES } from "../../../../src/features/machines.ts";
import type { Allow } from "../../../../src/security/rights.ts";
import { ANY_ARGS } from "../../../support/open-actors.ts";
import type { ReportViolation } from "../../invariants.ts";

/**
 * Marks the values and names that the adversary must not see. The adversary never sends this text, and no random id
 * contains it.
 */
export const SECRET = "SECRET!";
/** The subjects of the tokens. Each subject is also the name that its token allows, and the name of its actor. */
export const ADVERSARY = "user/1";
export const VICTIMS = ["user/10", "user/2"];
/** The id of the secrets and tokens that can't write. Their messages also use this text wherever they need an id. */
export const INTRUDER = "intruder";
/** Every token allows each of these names for one purpose. For example, the topic "news" is confidential. */
export const PUBLIC = { key: "news", topic: "lobby", subscribedActor: "user/stage", calledActor: "user/inbox" };

/** Whether a name is the adversary's own. On purpose, this does not use the code that checks tokens. */
export const isOwn = (name: string): boolean => /^user\/1(\/|$)/.test(name);

export const isSecret = (value: unknown): boolean => typeof value === "string" && value.includes(SECRET);

export const SPACES = ["", ...BUILT_IN_MACHINES.flatMap((one) => ("create" in one ? one.name : []))];

export function allowFor(subject: string): Allow {
  const own = [subject, `${subject}/`];
  return {
    keys: [...own, PUBLIC.key],
    topics: [...own, PUBLIC.topic],
    actors: { read: [...own, PUBLIC.subscribedActor], write: [...own, PUBLIC.calledActor] },
  };
}

/** Returns a value as JSON, including the content of its Maps and Sets. */
const describe = (value: unknown): string =>
  JSON.stringify(value, (_, part: unknown) => {
    if (part instanceof Map) return [Object.fromEntries([...part].filter(([key]) => typeof key === "string")), ...part];
    return part instanceof Set ? [...part] : typeof part === "bigint" ? `${part}` : part;
  });

const PROTOTYPE_KEYS = /"__proto__":|"constructor":\{"prototype":/;

export const USER_TYPE = "user";
export const idOf = (name: string): string => name.slice(`${USER_TYPE}/`.length);

/**
 * Returns the actor type `user`. Its methods check their `caller`: an honest caller passes `SECRET` and its own
 * subject.
 */
export function createUser(report: ReportViolation) {
  const check = ({ id, caller }: ActorContext, text: unknown): void => {
    const name = `${USER_TYPE}/${id}`;
    const isAllowed = caller === ADVERSARY && (isOwn(name) || name === PUBLIC.calledActor);
    if (isSecret(text) ? text === `${SECRET} ${caller}` : isAllowed && !PROTOTYPE_KEYS.test(describe(text))) return;
    report("access-limited", `${name} runs a call with ${describe(text)} for the caller ${caller}`);
  };
  return defineActor({
    name: USER_TYPE,
    state: () => ({ calls: 0 }),
    methods: {
      say(context, text: string) {
        check(context, text);
        context.state.calls++;
        context.broadcast(text);
        return text;
      },
      read(context, text: string) {
        check(context, text);
        return context.state.calls;
      },
      fail(): void {
        throw invalidArgument(`The ${SECRET} database is down.`);
      },
      reset: ({ caller }) => report("access-limited", `a private method runs for ${caller}`),
      credit: ({ caller }) => report("access-limited", `a method without a schema runs for ${caller}`),
    },
    args: { say: ANY_ARGS, read: ANY_ARGS, fail: ANY_ARGS, reset: ANY_ARGS },
    private: ["reset"],
    volatile: true,
  });
}

export type User = ReturnType<typeof createUser>;
