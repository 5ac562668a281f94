/** The rules of queues in cluster version 1, where they differ from the current rules. */

import { isObject, type PlainObject } from "../../../base/codec/plain-value.ts";
import type { EarlierRules } from "../../../machine/typed/definition.ts";
import type { QueueChange } from "../transitions.ts";
import { createDelayingArgs } from "./arguments.ts";
import { releaseWaitingParents } from "./bullmq/dependencies.ts";
import { hasEnded, putSchedule, type ScheduleRequest } from "./schedules.ts";
import { settling } from "./settle.ts";
import { type Context, nextTimesOf, type State } from "./state.ts";
import { awaitNextTime } from "./transition.ts";
import { checkPart, checkStoredCommand } from "./unreleased-data.ts";

/** A new interval or cron expression drops the missed times of the old one, also with `missed: "all"`. */
const schedule = (state: State, request: ScheduleRequest, context: Context) =>
  putSchedule(state, request, context, () => []);

/** Lets the timers of the schedules follow the wall clock. The jobs that were added with `at` keep their delays. */
function upgrade(state: State, context: Context): void {
  for (const name of [...state.queues.keys()].sort()) {
    for (const row of state.schedules.valuesOf(name)) {
      const times = nextTimesOf(row);
      if (!times.isAdded && !hasEnded(times)) awaitNextTime(name, row, context);
    }
  }
}

/** Returns the arguments of a command with plain delays in place of its times of day, or undefined if it has none. */
export function toPlainDelays<Args extends object>(args: Args): Args | undefined {
  return hasTimeOfDay(args) ? (withoutTimeOfDay(args) as Args) : undefined;
}

/** The fields of arguments that can contain further delays. */
const PARTS = ["jobs", "rows", "descendants", "steps", "child"];

function hasTimeOfDay(part: unknown): boolean {
  if (Array.isArray(part)) return part.some(hasTimeOfDay);
  return isObject(part) && ("isTimeOfDay" in part || PARTS.some((name) => hasTimeOfDay((part as PlainObject)[name])));
}

function withoutTimeOfDay(part: unknown): unknown {
  if (Array.isArray(part)) return part.map(withoutTimeOfDay);
  if (!isObject(part)) return part;
  const { isTimeOfDay: _, ...others } = part as PlainObject;
  for (const name of PARTS) if (name in others) others[name] = withoutTimeOfDay(others[name]);
  return others;
}

const args = createDelayingArgs({});

export const queuesVersion1: EarlierRules<State, QueueChange> = {
  args,
  convertArgs: Object.fromEntries(Object.keys(args).map((name) => [name, toPlainDelays])),
  upgrade,
  commands: settling({ schedule }, releaseWaitingParents),
  tables: {
    ids: [
      "queues",
      "jobs",
      "groups",
      "deduplications",
      "schedules",
      "operations",
      "garbage",
      "links",
      "outcomes",
      "steps",
      "messages",
      "failedJobs",
      "optionalJobs",
      "keptJobs",
      "failedLists",
      "lists",
      "statistics",
      "lastRuns",
      "forgottenRuns",
      "receipts",
      "outbox",
      "jobSchedulers",
      "numbers",
    ],
    checkPart,
  },
  checkStoredCommand,
};
