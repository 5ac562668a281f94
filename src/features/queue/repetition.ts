/** Computes the times of schedules. Clients do that, and not the machine: see `machine/schedules.ts`. */

import { toTimeMs } from "../../base/api/when.ts";
import { invalidArgument } from "../../base/errors.ts";
import { parseCron } from "../schedule/cron.ts";
import type { ScheduleOptions } from "./options.ts";
import type { PendingSchedule, Repetition } from "./records.ts";

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function toRepetition({ cron, timeZone, everyMs, startAt }: ScheduleOptions): Repetition {
  const start = startAt === undefined ? {} : { startAt: Math.ceil(toTimeMs("`startAt` of queue.schedule", startAt)) };
  if (cron !== undefined && everyMs === undefined) return { cron, timeZone: timeZone ?? "UTC", ...start };
  if (everyMs !== undefined && (cron ?? timeZone) === undefined) return { everyMs: Math.ceil(everyMs), ...start };
  throw invalidArgument("queue.schedule needs either `cron`, optionally with `timeZone`, or `everyMs`.");
}

/** Returns a function that computes the first scheduled time after a given time. */
export async function parseRepetition(repetition: Repetition): Promise<(afterMs: number) => number> {
  const { cron, timeZone, everyMs, startAt = 0 } = repetition;
  const next =
    everyMs === undefined
      ? await parseCron(cron, timeZone)
      : (afterMs: number) => startAt + (Math.floor((afterMs - startAt) / everyMs) + 1) * everyMs;
  return (afterMs) => next(Math.max(afterMs, startAt - 1));
}

/** Returns the arguments of the command `continueSchedule`. @throws if this host does not know the time zone */
export async function toContinuation(queue: string, schedule: PendingSchedule) {
  const { id, lastMs, afterMs } = schedule;
  const next = await parseRepetition(schedule);
  const nextMs = next(afterMs);
  return { queue, id, lastMs, nextMs, gapMs: next(nextMs) - nextMs };
}
