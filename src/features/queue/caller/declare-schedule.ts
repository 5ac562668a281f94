/** Creates or changes a schedule. Each process does that at each start, so a repeated call must not move the schedule. */

import { toTimeMs } from "../../../base/api/when.ts";
import { formatTime } from "../../../base/async/clock.ts";
import { rejectMisreadings } from "../../schedule/misreadings.ts";
import { translateRejections } from "../../shared/rejections.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import type { ScheduleCorrection } from "../machine/schedules.ts";
import type { ScheduleOptions } from "../options.ts";
import type { JobData, OfJob, SentOptions } from "../records.ts";
import { parseRepetition, toRepetition } from "../repetition.ts";
import { callOptionsOf } from "./push.ts";

/** @param job the queue, the id of the schedule, and the data and the options of its jobs */
export async function declareSchedule(
  client: QueueClientOptions,
  job: OfJob & SentOptions & { readonly data: JobData },
  options: ScheduleOptions,
): Promise<void> {
  const declared = toRepetition(options);
  if (declared.cron !== undefined) rejectMisreadings(declared.cron, declared.timeZone);
  const { missed = "last", limit } = options;
  const endAt =
    options.endAt === undefined ? undefined : Math.floor(toTimeMs("`endAt` of queue.schedule", options.endAt));
  const nowMs = client.environment.clock.timeMs();
  let known: ScheduleCorrection = { startAt: declared.startAt, doneMs: nowMs };
  for (;;) {
    const repetition = { ...declared, startAt: known.startAt };
    const next = await parseRepetition(repetition);
    const timeMs = next(Math.max(nowMs, known.doneMs));
    const request = { ...job, ...repetition, limit, endAt, missed, timeMs, gapMs: next(timeMs) - timeMs };
    const correction = await translateRejections(client.machine().schedule(request, callOptionsOf(options)));
    if (correction === null) break;
    known = correction;
  }
  if (known.startAt === declared.startAt) return;
  // A `startAt` such as "next Monday" differs each week, but gives the same times. It would only restart a `limit`.
  const [wanted, kept] = await Promise.all([
    parseRepetition(declared),
    parseRepetition({ ...declared, startAt: known.startAt }),
  ]);
  if (limit !== undefined || wanted(nowMs) !== kept(nowMs)) warnOfKeptStart(client, job, known.startAt);
}

function warnOfKeptStart({ environment }: QueueClientOptions, { queue, id }: OfJob, startAt: number | undefined): void {
  const problem = `The schedule "${id}" already exists with another \`startAt\`, and keeps its times and its count.`;
  const accept =
    startAt === undefined ? "Leave `startAt` out" : `Pass \`startAt: ${startAt}\` (${formatTime(startAt)})`;
  const move =
    "To move or restart the schedule, call `unschedule` once, and not at each start. That drops its missed times.";
  warnOfQueue(environment, "schedule-start-kept", queue, `${problem} ${accept} to agree with it. ${move}`);
}
