/** The rules of queues in cluster version 1, where they differ from the current rules. */

import type { EarlierRules } from "../../../machine/typed/definition.ts";
import type { QueueChange } from "../transitions.ts";
import type { State } from "./state.ts";
import { checkPart, checkStoredCommand } from "./unreleased-data.ts";

export const queuesVersion1: EarlierRules<State, QueueChange> = {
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
