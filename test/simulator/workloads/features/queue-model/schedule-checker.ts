/**
 * Checks the jobs that schedules add: they stay within the schedule's bounds, and neither overlap nor pile up. With
 * `missed: "all"`, the times that have passed keep their jobs when the schedule gets other times.
 */

import type { ScheduleRequest } from "../../../../../src/features/queue/machine/schedules.ts";
import type { FeatureContext } from "../feature.ts";

/**
 * Each queue must have at most one schedule, without `mayOverlap`. A schedule with a `limit` must never change. A
 * schedule with `missed: "all"` must have evenly spaced times, and change them at most once.
 */
export function checkSchedules({ log, transitions, report }: FeatureContext): void {
  /** By the name of the queue. */
  const schedules = new Map<string, ScheduleRequest>();
  const added = new Map<string, number>();
  const unfinished = new Map<string, string>();
  /** The time of the most recent job, and the times that were missed before a change. */
  const lastMs = new Map<string, number>();
  const owed = new Map<string, number[]>();
  transitions.on((event, emitted) => {
    if (event.type === "command" && event.name === "schedule" && event.result.type === "done") {
      const request = event.args as ScheduleRequest;
      const old = schedules.get(request.queue);
      const hasMoved = old !== undefined && old.everyMs === request.everyMs && old.startAt !== request.startAt;
      if (event.result.value === null) {
        if (hasMoved) report("schedule-exact", `the schedule of ${request.queue} has got another startAt`);
        if (old?.missed === "all" && request.missed === "all" && old.everyMs !== request.everyMs) {
          const last = lastMs.get(request.queue);
          const untilMs = Math.min(log.loggedAt, request.timeMs - 1);
          const times: number[] = [];
          for (let ms = last === undefined ? old.timeMs : last + old.gapMs; ms <= untilMs; ms += old.gapMs)
            times.push(ms);
          owed.set(request.queue, times);
        }
        schedules.set(request.queue, request);
      }
    }
    for (const { queue, type, id, to } of emitted.filter(({ id }) => id.startsWith("schedule:"))) {
      if (to === null || to === "completed" || to === "failed") unfinished.delete(queue);
      if (type !== "added") continue;
      const { startAt = 0, endAt = Number.MAX_VALUE, limit = Number.MAX_VALUE } = schedules.get(queue) ?? {};
      const [timeMs, count] = [Number(/\d+$/.exec(id)?.[0]), 1 + (added.get(queue) ?? 0)];
      if (timeMs < startAt || timeMs > endAt || count > limit) {
        report("schedule-exact", `${id} is job ${count} of ${JSON.stringify(schedules.get(queue))}`);
      }
      const owedMs = owed.get(queue)?.shift() ?? timeMs;
      if (timeMs !== owedMs) report("schedule-exact", `${id} is added in place of the job for ${owedMs}`);
      lastMs.set(queue, timeMs);
      if (unfinished.has(queue)) report("identity-exclusive", `${id} is added before ${unfinished.get(queue)} ends`);
      added.set(queue, count);
      unfinished.set(queue, id);
    }
  });
}
