/** The arguments of the commands and queries that clients can send to the machine of queues. */

import * as v from "valibot";
import { MISSED_RUNS } from "../schedule/last-runs.ts";
import {
  args,
  BOOLEAN,
  BYTES,
  COUNT,
  integer,
  matching,
  NAME,
  number,
  PREFIX,
  TTL,
  text,
} from "../shared/arguments.ts";
import { isName, NAME_LENGTH_MAX, NAME_RULE } from "../shared/checks.ts";
import { PAGE } from "../shared/named-page.ts";
import { jobIdOf, PRIORITY_MAX, SCHEDULED } from "./state.ts";

/** The longest text that says why an attempt has failed, in UTF-16 units. */
export const REASON_LENGTH_MAX = 1_000;
const ITEMS_MAX = 10_000_000;
const BYTES_MAX = 4 * 1024 * 1024 * 1024;
const ATTEMPTS_MAX = 1_000_000;
const DELAY_MS_MAX = 366 * 24 * 60 * 60 * 1_000;
/** The id of a job that a schedule has added is longer than that of the schedule. */
const JOB_ID_LENGTH_MAX = NAME_LENGTH_MAX + jobIdOf("", Number.MAX_SAFE_INTEGER).length;

const DELAY = number(0, DELAY_MS_MAX);
const PRIORITY = integer(0, PRIORITY_MAX);
const JOB = { queue: NAME, id: matching<string>((id) => isName(id, JOB_ID_LENGTH_MAX), NAME_RULE) };
const TAKER = { queue: NAME, taker: NAME };
const TAKEN_JOB = { ...JOB, ...TAKER, token: COUNT };
const SCHEDULE = { queue: NAME, id: NAME };

export const QUEUE_ARGS = {
  push: args({
    queue: NAME,
    id: matching<string>(
      (id) => isName(id) && !id.startsWith(SCHEDULED),
      `${NAME_RULE}, and not begin with "${SCHEDULED}"`,
    ),
    item: BYTES,
    delayMs: DELAY,
    priority: v.optional(PRIORITY),
    itemsMax: integer(1, ITEMS_MAX),
    bytesMax: integer(1, BYTES_MAX),
  }),
  take: args({ ...TAKER, wait: BOOLEAN, visibleMs: TTL, attemptsMax: integer(1, ATTEMPTS_MAX) }),
  extend: args(TAKEN_JOB),
  leave: args(TAKER),
  ack: args({ ...TAKEN_JOB, result: v.nullish(BYTES) }),
  awaitResult: args(JOB),
  nack: args({ ...TAKEN_JOB, delayMs: DELAY, reason: v.nullish(text(REASON_LENGTH_MAX)) }),
  revive: args(JOB),
  discard: args(JOB),
  setPaused: args({ queue: NAME, isPaused: BOOLEAN }),
  schedule: args({
    ...SCHEDULE,
    cron: NAME,
    timeZone: NAME,
    missed: v.picklist(MISSED_RUNS, `must be one of ${MISSED_RUNS.join(", ")}`),
    item: BYTES,
    priority: PRIORITY,
    timeMs: COUNT,
  }),
  continueSchedule: args({ ...SCHEDULE, lastMs: COUNT, nextMs: COUNT }),
  unschedule: args(SCHEDULE),
  status: args({ queue: NAME }),
  list: args({ queue: PREFIX, ...PAGE }),
  schedules: args({ queue: NAME }),
  dead: args({ queue: NAME, from: COUNT, limit: PAGE.limit }),
};
