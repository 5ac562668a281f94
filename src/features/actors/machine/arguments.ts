/** The arguments of the commands and queries that clients can send to the machine of actors. */

import * as v from "valibot";
import { MAX_TIME_MS } from "../../../base/limits.ts";
import {
  args,
  BOOLEAN,
  BYTES,
  COUNT,
  declare,
  fields,
  integer,
  list,
  matching,
  NAME,
  number,
  PROCESS,
  TEXT,
  text,
} from "../../shared/arguments.ts";
import { isName, isText } from "../../shared/checks.ts";
import { MAX_TAKEN_ACTORS, MAX_TAKEN_CALLS } from "./due-actors.ts";
import { MAX_LOADED_BYTES, MAX_ROW_KEY_LENGTH } from "./row-pages.ts";
import { type ActorTimer, type JoinChange, MAX_KEPT, type SentCall, SLOTS } from "./state.ts";

export const MAX_TYPES = 100;
export const MAX_VIEWER_METHODS = 100;
/** The maximum number of scheduled calls that one actor can have. */
export const MAX_TIMERS = 100;
/** The maximum number of users in one query `overLimit`. */
export const MAX_CHECKED_USERS = 500;
const MAX_ACTOR_NAME_LENGTH = 1_024;
/** Fits the longest result of `conversationOf`. */
const MAX_CONVERSATION_LENGTH = 400;
const MAX_ROOT_LENGTH = 512;

const TYPE = matching<string>((type) => isName(type) && !type.includes("/"), 'a name without "/"');
/** The type and the id of an actor, such as `room/lobby`, or only `room/`. */
const ACTOR = matching<string>(
  (name) => isText(name, MAX_ACTOR_NAME_LENGTH) && name.indexOf("/") > 0,
  `a type, "/" and an id, with at most ${MAX_ACTOR_NAME_LENGTH} characters`,
);
const VERSION = integer(1, 2 ** 31);
const SLOT = integer(0, SLOTS - 1);
const KEPT_SLOT = text(64);
const RELEASED_SLOT = fields({
  type: TYPE,
  slot: v.union([SLOT, KEPT_SLOT], "must be a slot"),
  token: COUNT,
  kept: v.optional(list(KEPT_SLOT, MAX_KEPT)),
});
const TIME = number(0, MAX_TIME_MS);
const BROWSER_ACCESS = fields({ forViewers: list(NAME, MAX_VIEWER_METHODS), volatile: BOOLEAN });
const NO_ARGUMENTS = declare(v.undefined("there must be no arguments"));

/** The subject of a user. */
export const USER = text(256);
const CALLING_TIMER = v.nullable(fields({ name: ACTOR, id: NAME, failures: COUNT }));

/**
 * The process that runs an actor also checks these fields before it runs a call, because an invalid value would fail a
 * save that includes other calls.
 */
export const CALL_FIELDS = {
  conversation: text(MAX_CONVERSATION_LENGTH),
  number: COUNT,
  attempt: COUNT,
  sinceMs: COUNT,
  timer: CALLING_TIMER,
  root: v.optional(text(MAX_ROOT_LENGTH)),
  causedBy: v.optional(USER),
};
const CALL = fields(CALL_FIELDS);
export const TIMER_FIELDS = {
  id: NAME,
  atMs: TIME,
  method: NAME,
  args: BYTES,
  failures: COUNT,
  causedBy: v.optional(USER),
};
const TIMER = fields({ ...TIMER_FIELDS, isTimeOfDay: v.optional(v.literal(true, "must be true")) });
const RESULT = v.strictTuple([CALL, BYTES], "must be a call and its result");
/** The process that runs an actor also checks this schema in `send`, for the same reason as `CALL_FIELDS`. */
export const SENT_CALL = v.strictTuple(
  [ACTOR, NAME, BYTES, v.optional(USER)],
  "must be an actor, a method and its arguments",
);
const JOIN_CHANGE = v.strictTuple([USER, BOOLEAN], "must be a user, and whether the user has joined");
const RECEIPT = fields({ id: NAME, failures: COUNT, repeatMs: v.nullable(TIME) });

/** The fields of a save that all cluster versions have. */
export const createSaveFields = (timerSchema: v.GenericSchema<ActorTimer>) => ({
  name: ACTOR,
  token: COUNT,
  revision: integer(0, Number.MAX_SAFE_INTEGER - 1),
  saveId: COUNT,
  actor: v.nullable(
    fields({
      version: VERSION,
      baseId: v.optional(COUNT),
      state: BYTES,
      previous: v.optional(BYTES),
      timers: list(
        v.lazy((timer) => (typeof timer === "number" ? COUNT : timerSchema)) as v.GenericSchema<ActorTimer | number>,
        MAX_TIMERS,
      ),
    }),
  ),
  rows: v.optional(BYTES),
  timeMs: TIME,
  results: list<Readonly<v.InferOutput<typeof RESULT>>>(RESULT),
  overtaken: v.optional(list<Readonly<v.InferOutput<typeof RESULT>>>(RESULT)),
  secretIds: v.optional(list(TEXT)),
  sent: v.optional(list<SentCall>(SENT_CALL)),
  setAside: v.optional(list(fields({ id: NAME, failures: COUNT }))),
  receipts: v.optional(list(RECEIPT)),
  joins: v.optional(list<JoinChange>(JOIN_CHANGE)),
});

export const ACTOR_ARGS = {
  join: args({
    executor: NAME,
    types: list(
      fields({
        name: TYPE,
        version: VERSION,
        hasDowngrade: v.optional(BOOLEAN),
        prefer: v.nullable(NAME),
        pages: v.optional(BROWSER_ACCESS),
      }),
      MAX_TYPES,
    ),
    zone: v.nullable(NAME),
    process: PROCESS,
  }),
  release: args({ executor: NAME, slots: list(RELEASED_SLOT, MAX_TYPES * SLOTS) }),
  save: args({ ...createSaveFields(TIMER), ownCalls: v.optional(list(COUNT)), formerJoins: v.optional(list(COUNT)) }),
  keepCall: args({ name: ACTOR, call: CALL }),
  closeCall: args({ name: ACTOR, call: CALL }),
  placement: args({ name: ACTOR }),
  load: args({ name: ACTOR }),
  pages: args({ name: ACTOR, start: text(MAX_ROW_KEY_LENGTH), maxBytes: integer(1, MAX_LOADED_BYTES) }),
  joins: args({ name: ACTOR, skip: COUNT, isFormer: v.optional(BOOLEAN) }),
  actorsWithJoins: args({ name: ACTOR }),
  generation: NO_ARGUMENTS,
  status: args({ name: ACTOR, call: CALL, user: v.optional(USER) }),
  overLimit: args({ users: list(USER, MAX_CHECKED_USERS) }),
  takeCalls: args({ executor: NAME, maxActors: integer(1, MAX_TAKEN_ACTORS) }),
  returnCalls: args({ executor: NAME, name: ACTOR, ids: list(NAME, MAX_TAKEN_CALLS) }),
  resumeSetAside: args({ id: NAME, isDiscarded: BOOLEAN }),
  setAside: args({ skip: COUNT }),
  failing: args({ after: v.nullable(fields({ name: ACTOR, id: NAME })) }),
  revocations: args({ afterIndex: COUNT }),
  list: args({ name: ACTOR, slot: SLOT, after: v.optional(text(MAX_ACTOR_NAME_LENGTH)) }),
  executors: NO_ARGUMENTS,
  pageAccess: NO_ARGUMENTS,
  sentCounts: NO_ARGUMENTS,
  counts: NO_ARGUMENTS,
};
