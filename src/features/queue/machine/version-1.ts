/** The rules of queues in cluster version 1, where they differ from the current rules. */

import type { EarlierRules } from "../../../machine/typed/definition.ts";
import type { QueueChange } from "../transitions.ts";
import { releaseWaitingParents } from "./bullmq/dependencies.ts";
import { putSchedule, type ScheduleRequest } from "./schedules.ts";
import { settling } from "./settle.ts";
import type { Context, State } from "./state.ts";
import { checkPart, checkStoredCommand } from "./unreleased-data.ts";

/** A new interval or cron expression drops the missed times of the old one, also with `missed: "all"`. */
const schedule = (state: State, request: ScheduleRequest, context: Context) =>
  putSchedule(state, request, context, () => []);

export const queuesVersion1: EarlierRules<State, QueueChange> = {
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
