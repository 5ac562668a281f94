/** A job in the model of queues. */

import type { NewJob } from "../../../../src/features/queue/machine/producers.ts";
import type { JobState, OfJob } from "../../../../src/features/queue/records.ts";

export interface ModelJob extends OfJob {
  readonly options: Omit<NewJob, "deduplication" | "descendants">;
  readonly parent: ModelJob | null;
  readonly isOptional: boolean;
  readonly children: ModelJob[];
  /** The state is `removed` if the job was removed, or has finished and is not kept. */
  state: JobState | "removed";
  /** Larger for jobs that were added or retried later. */
  order: number;
  dueMs: number;
  /** The number of times that a worker has taken the job after it was added or retried. */
  starts: number;
  /** The id of the worker that has taken its most recent attempt, and the fencing token of that attempt. */
  taker: string;
  token: number;
  /** How the job has ended, as its parent sees it. Null while the parent still waits for it. */
  outcome: { readonly state: "completed" | "failed"; readonly result?: unknown } | null;
}
