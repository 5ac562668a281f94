/** The rules of queues in cluster version 1, where they differ from the current rules. */

import type { EarlierRules } from "../../../machine/typed/definition.ts";
import type { QueueChange } from "../transitions.ts";
import { createDelayingArgs } from "./arguments.ts";
import { releaseWaitingParents } from "./bullmq/dependencies.ts";
import { hasEnded, putSchedule, type ScheduleRequest } from "./schedules.ts";
import { settling } from "./settle.ts";
import { type Context, nextTimesOf, type State } from "./state.ts";
import { awaitNextTime } from "./transition.ts";
import { checkPart, checkStoredCommand } from "./unreleased-data.ts";

/** The maximum number of schedules of one queue. */
const MAX_SCHEDULES = 1_000;

/** A new interval or cron expression drops the missed times of the old one, also with `missed: "all"`. */
const schedule = (state: State, request: ScheduleRequest, context: Context) =>
  putSchedule(state, request, context, () => [], MAX_SCHEDULES);

/** Lets the timers of the schedules follow the wall clock. The jobs that were added with `at` keep their delays. */
function upgrade(state: State, context: Context): void {
  for (const name of [...state.queues.keys()].sort()) {
    for (const row of state.schedules.valuesOf(name)) {
      const times = nextTimesOf(row);
      if (!times.isAdded && !hasEnded(times)) awaitNextTime(name, row, context);
    }
  }
}

export const queuesVersion1: EarlierRules<State, QueueChange> = {
  args: createDelayingArgs({}),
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
