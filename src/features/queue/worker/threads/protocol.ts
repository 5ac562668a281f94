/** The calls between a worker and a thread that runs its jobs. */

import type { SentError } from "../../../../base/async/thread-bridge.ts";
import { isObject } from "../../../../base/codec/plain-value.ts";
import type { CallOptions } from "../../../../client/options.ts";
import type { EncodedResult, SizeLimit } from "../../data.ts";
import type { Step } from "../../journal.ts";
import type { ChildJob, DelayOptions } from "../../options.ts";
import type { JournalStart, OfTakenJob } from "../../protocol.ts";
import type { JobData } from "../../records.ts";
import type { SentChunk } from "../../streams.ts";
import type { SentChild } from "../child-results.ts";
import type { NackOptions } from "../job.ts";
import type { Interruption } from "../job-signal.ts";
import type { JobFields } from "../program-job.ts";
import type { JournalAccess } from "../steps/journal-client.ts";
import type { FailedEnding } from "../steps/outcomes.ts";
import type { SchemaRequest, SentDefinition } from "./schema-requests.ts";

/** The values of `ThreadStart.expiry` after the job's signal was aborted, by the code of its reason. */
export const ABORTED: Readonly<Record<Interruption, bigint>> = { LOST: -1n, RELEASED: -2n, TIMEOUT: -3n, ABORTED: -4n };
/** The value of `ThreadStart.expiry` after the function has ended the attempt. */
export const NO_EXPIRY = 2n ** 62n;

/**
 * The progress of a job in its thread. `interrupted` means that leftovers of an earlier job, such as a timer, have
 * ended the thread. `endedInTime` means that the function has ended before `maxRunMs`.
 */
export const Stage = { sent: 0, started: 1, interrupted: 2, endedInTime: 3 } as const;

export interface ThreadStart extends JobFields, JournalStart, SizeLimit {
  readonly queue: string;
  readonly serial: number;
  readonly data: JobData;
  readonly definition: SentDefinition;
  readonly maxRunMs: number | undefined;
  /**
   * The time at which the job's signal is aborted, in milliseconds after the job's start. It is in shared memory
   * instead of a message, because a computing thread receives no messages, and a blocked main thread sends none.
   */
  readonly expiry: BigInt64Array;
  /**
   * The job's `Stage`. It is in shared memory, so that the main thread can still read it after the thread has crashed.
   */
  readonly stage: Int32Array;
}

/** Identifies an attempt whose function has continued after its job was given back. */
export type LateAttempt = Omit<OfTakenJob, "queue" | "consumer">;

export interface SentThrown extends FailedEnding {
  readonly error: SentError;
  /** See `describeThrown`. */
  readonly reason: string;
  /** See `formatStack`. */
  readonly stack: string;
}

/**
 * Copies a tree of children, and converts each child. Keeps cycles and invalid parts, so that the main thread rejects
 * them with the same errors as without a thread.
 *
 * @param convert also gets the option `queue` of the nearest ancestor in the tree that has one
 */
export function mapChildren(
  children: readonly ChildJob[],
  convert: (child: ChildJob, inherited: ChildJob["queue"]) => ChildJob,
): readonly ChildJob[] {
  const copies = new Map<unknown, ChildJob[]>();
  const copyAll = (all: readonly ChildJob[], queue?: ChildJob["queue"]): readonly ChildJob[] => {
    if (!Array.isArray(all) || copies.has(all)) return copies.get(all) ?? all;
    const copy: ChildJob[] = [];
    copies.set(all, copy);
    for (const child of all as readonly ChildJob[]) {
      copy.push(
        isObject(child)
          ? {
              ...convert(child, queue),
              ...(child.children && { children: copyAll(child.children, child.queue ?? queue) }),
            }
          : child,
      );
    }
    return copy;
  };
  return copyAll(children);
}

export type JobThreadFunctions = {
  load(url: string): Promise<void>;
  run(job: ThreadStart): Promise<EncodedResult | SentThrown>;
  /** Makes the thread read `expiry`, and abort the job's signal if necessary. */
  check(): void;
  /** Tells the thread that its worker is closing, so that jobs stop waiting for capacity. */
  close(): void;
};

/**
 * The functions that a thread calls in the main thread. `fencingToken` distinguishes the current job from leftover work
 * of an earlier job.
 */
export type WorkerFunctions = {
  progress(fencingToken: number, value: Uint8Array): void;
  log(fencingToken: number, line: string): Promise<void>;
  ack(fencingToken: number, options: CallOptions, result: Uint8Array | undefined): Promise<void>;
  nack(fencingToken: number, options: NackOptions): Promise<void>;
  moveToDelayed(fencingToken: number, when: DelayOptions): Promise<void>;
  extend(fencingToken: number, options: CallOptions): Promise<void>;
  waitForChildren(fencingToken: number, children: readonly ChildJob[]): Promise<void>;
  children(fencingToken: number): Promise<readonly SentChild[]>;
  addChunk(fencingToken: number, chunk: SentChunk): Promise<void>;
  updateData(fencingToken: number, data: JobData, options: CallOptions): Promise<void>;
  /** Applies a schema of the worker's queue. The thread blocks until the response is in shared memory. */
  applySchema(request: SchemaRequest): void;
  /** Calls `begin` of the job's `JournalAccess`. It has no response, so that each step needs only one open call. */
  beginStep(fencingToken: number, step: Step): void;
  /** Calls another method of the job's `JournalAccess`. */
  journal(fencingToken: number, method: keyof JournalAccess, args: readonly unknown[]): Promise<unknown>;
  /** See `StepsHost.onLateEnd`. The thread might already run another job. */
  endLate(attempt: LateAttempt, outcome: EncodedResult | SentThrown): void;
};
