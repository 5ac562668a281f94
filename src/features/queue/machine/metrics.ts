/** The metrics of queues. Only the queues that have a row in `statistics.ts` have a label of their own. */

import type { Metric } from "../../../base/codec/prometheus.ts";
import { FAILURE_CAUSES, JOB_STATES } from "../records.ts";
import { oldestWaitingAt } from "./longest-wait.ts";
import { countsOf, namesOf } from "./queries.ts";
import type { State } from "./state.ts";
import { OTHER_QUEUES } from "./statistics.ts";

const newGauges = () => ({
  counts: { waiting: 0, delayed: 0, "waiting-children": 0, active: 0, completed: 0, failed: 0 },
  oldestAt: Number.POSITIVE_INFINITY,
  paused: 0,
  blocked: 0,
});

/** Returns the current values for each label. */
function gaugesOf(state: State) {
  const all = new Map(Array.from(state.statistics.rows(), ({ id }) => [id, newGauges()]));
  for (const name of namesOf(state)) {
    const label = all.has(name) ? name : OTHER_QUEUES;
    const gauges = all.get(label) ?? newGauges();
    all.set(label, gauges);
    const counts = countsOf(state, name);
    for (const each of JOB_STATES) gauges.counts[each] += counts[each];
    const queue = state.queues.get(name);
    gauges.oldestAt = Math.min(gauges.oldestAt, oldestWaitingAt(queue) ?? Number.POSITIVE_INFINITY);
    if (queue !== undefined && queue.row.pause !== null) gauges.paused++;
    gauges.blocked += queue?.blocked ?? 0;
  }
  return [...all];
}

export function metricsOf(state: State): Metric[] {
  const gauges = gaugesOf(state);
  const rows = [...state.statistics.rows()];
  const counter = (name: string, help: string, field: "completed" | "retried" | "evicted") => {
    const samples = rows.map((row) => ({ labels: { queue: row.id }, value: row[field] }));
    return { name, type: "counter", help, samples } as const;
  };
  return [
    {
      name: "conclave_queue_jobs",
      type: "gauge",
      help: "The jobs of a queue, by state. Completed and failed jobs count while they are kept.",
      samples: gauges.flatMap(([queue, { counts }]) =>
        JOB_STATES.map((state) => ({ labels: { queue, state }, value: counts[state] })),
      ),
    },
    {
      name: "conclave_queue_oldest_waiting_job_timestamp_seconds",
      type: "gauge",
      help: "The start of the longest wait among the jobs of a queue that could start, in seconds since 1970.",
      samples: gauges.flatMap(([queue, { oldestAt }]) =>
        Number.isFinite(oldestAt) ? [{ labels: { queue }, value: oldestAt / 1_000 }] : [],
      ),
    },
    {
      name: "conclave_queue_paused",
      type: "gauge",
      help: `1 if a queue is paused. For "${OTHER_QUEUES}", the number of paused queues.`,
      samples: gauges.map(([queue, { paused }]) => ({ labels: { queue }, value: paused })),
    },
    {
      name: "conclave_queue_blocked_jobs",
      type: "gauge",
      help: "The jobs with steps that wait for corrected code.",
      samples: gauges.map(([queue, { blocked }]) => ({ labels: { queue }, value: blocked })),
    },
    counter("conclave_queue_completed_jobs_total", "Jobs that have completed.", "completed"),
    {
      name: "conclave_queue_failed_jobs_total",
      type: "counter",
      help: "Jobs that have failed for good, by cause.",
      samples: rows.flatMap((row) =>
        FAILURE_CAUSES.map((cause) => ({ labels: { queue: row.id, cause }, value: row[cause] })),
      ),
    },
    counter(
      "conclave_queue_retried_attempts_total",
      "Failed attempts after which the job had another attempt.",
      "retried",
    ),
    counter(
      "conclave_queue_evicted_jobs_total",
      "Failed jobs that the default retention has deleted early.",
      "evicted",
    ),
  ];
}
