import type { Moment } from "../../../../base/async/moment.ts";
import type { Clock } from "../../../../base/environment.ts";
import type { QueueDefinition } from "../../definition.ts";
import type { JournalStart } from "../../protocol.ts";
import type { JobData } from "../../records.ts";
import type { Job } from "../job.ts";
import type { JournalAccess } from "./journal-client.ts";
import type { Ending } from "./outcomes.ts";

/** The surroundings of one run. `taken-job.ts` provides them, or `threads/thread-job.ts` in a thread. */
export interface StepsHost extends JournalStart, AttemptHost {
  readonly queue: string;
  readonly job: Pick<Job<unknown>, "id" | "createdAt" | "attempt" | "maxAttempts" | "signal"> & { data: unknown };
  /** The stored form of `job.data`, at the start of the run. */
  readonly data: JobData;
  readonly definition: QueueDefinition;
  readonly clock: Pick<Clock, "defer" | "setTimer">;
  /** Aborted when the worker begins to close. */
  readonly closing: AbortSignal | undefined;
  beginMoment(): Moment;
  warn(kind: string, text: string): void;
}

/** The part of the surroundings that is replaced when a suspended run continues in a new attempt. */
export interface AttemptHost {
  readonly journal: JournalAccess;
  /** Returns true if a call such as `ack` has ended the attempt. */
  hasEnded(): boolean;
  /** Ends the run as if the function had ended in this way. It is called once in each attempt. */
  onEnd(ending: Ending): void;
  /** Is called after `onEnd`, if the function has ended or has misused the job after the job was given back. */
  onLateEnd(ending: Ending): void;
}
