/** The parts of a client that the code in `caller` and `worker` uses. */

import type { ClientEnvironment } from "../../base/environment.ts";
import { warn } from "../../base/warning.ts";
import type { KnownVersion } from "../../client/known-version.ts";
import type { StartedWork } from "../../client/started-work.ts";
import type { Reloads } from "../reloads.ts";
import type { CallOrder } from "./caller/call-order.ts";
import type { JobWatches } from "./caller/job-watches.ts";
import type { QueueAccess } from "./feed.ts";
import type { NewJob, PushTarget } from "./machine/producers.ts";
import type { Waits } from "./waits/client.ts";
import type { OpenJobs } from "./worker/open-jobs.ts";

/**
 * A table in the program's PostgreSQL database. `push` with `transaction` inserts jobs there, and after the commit they
 * are moved into their queues.
 */
export interface Outbox {
  /** Inserts jobs. @throws ConclaveError `INVALID_ARGUMENT`, `DATABASE_REJECTED`; the errors of the driver */
  add(transaction: object, target: PushTarget & Pick<NewJob, "traceparent">, jobs: readonly JobRow[]): Promise<void>;
}

/** A job for the outbox. It has either `at` or `delayMs`, as a row of plain SQL does. */
export type JobRow = Omit<NewJob, "delayMs" | "isTimeOfDay"> & { readonly at?: number; readonly delayMs?: number };

export interface QueueClientOptions extends QueueAccess {
  /** Set only if the cluster keeps its state in PostgreSQL. */
  readonly outbox?: Outbox | undefined;
  /** Set only if processes share a node. */
  readonly reloads?: Reloads | undefined;
  readonly version: Pick<KnownVersion, "accepts" | "hasVersion2">;
  readonly work: StartedWork;
  readonly waits: Waits;
  readonly openJobs: OpenJobs;
  readonly callOrder: CallOrder;
  readonly jobWatches: JobWatches;
}

/**
 * Emits a process warning about a queue. Warnings are rate-limited for each kind and queue, so that many warnings of
 * one queue can't suppress the warnings of another queue.
 */
export function warnOfQueue(
  environment: ClientEnvironment,
  kind: string,
  queue: string,
  text: string,
  detail = "",
): void {
  (environment.warn ?? warn)(`${kind} ${queue}`, `Queue "${queue}": ${text}`, detail);
}
