/**
 * The histograms of the durations of jobs. They are not replicated. Only the leader counts jobs, and only for the entries
 * of its own term, so neither a follower nor a process that replays the log counts a job again.
 */

import { Histogram, type Metric } from "../../../base/codec/prometheus.ts";
import type { SoftStateHost } from "../../../server/soft-state.ts";
import { queues } from "../machine/machine.ts";
import type { State } from "../machine/state.ts";
import { OTHER_QUEUES, type Statistics } from "../machine/statistics.ts";

/** The bounds reach from 16 ms to 68 minutes. */
const newHistogram = (): Histogram => new Histogram(2 ** -6, 19);

export class Durations {
  readonly #host: SoftStateHost;
  readonly #byLabel = new Map<string, Histogram>();

  constructor(host: SoftStateHost) {
    this.#host = host;
  }

  observe(queue: string, durationsMs: readonly number[]): void {
    if (this.#host.replicated.time.term !== this.#host.getTerm()) return;
    const histogram = this.#histogramOf(this.#statistics?.get(queue) === undefined ? OTHER_QUEUES : queue);
    for (const ms of durationsMs) histogram.observe(ms / 1_000);
  }

  /** Includes empty histograms, because `rate` would miss the first jobs of a series that does not start at 0. */
  toMetric(): Metric {
    const rows = [...(this.#statistics?.rows() ?? [])];
    return {
      name: "conclave_queue_job_duration_seconds",
      type: "histogram",
      help: "How long the last run of a finished job has taken. Only the leader counts, so sum the nodes.",
      samples: rows.map(({ id }) => ({ labels: { queue: id }, value: this.#histogramOf(id) })),
    };
  }

  /** Before it adds a histogram, drops those of the queues that have lost their rows in the statistics. */
  #histogramOf(label: string): Histogram {
    if (!this.#byLabel.has(label)) {
      for (const old of this.#byLabel.keys()) if (this.#statistics?.get(old) === undefined) this.#byLabel.delete(old);
      this.#byLabel.set(label, newHistogram());
    }
    return this.#byLabel.get(label) as Histogram;
  }

  get #statistics(): Statistics | undefined {
    return (this.#host.replicated.getTables(queues.name) as State | undefined)?.statistics;
  }
}
