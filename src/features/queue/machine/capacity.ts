/**
 * Decides what the end of an attempt can store when a quota is nearly full. A result is never dropped: its command is
 * rejected, and its worker waits. An error is shortened instead, because a job that can't end would keep the queue from
 * draining.
 */

import { payloadBytesOf } from "../../../base/codec/payload.ts";
import { OverQuota, type WorkKind } from "../../../machine/quota.ts";
import { shallowSizeOf } from "../../../machine/size.ts";
import { BRIEF_REASON_LENGTH } from "../bounds.ts";
import type { Ack } from "../protocol.ts";
import { isKeptAsData, type OpenJob } from "../records.ts";
import { reservedTimerBytes, sizeOfAttempt, sizeOfDetail } from "./job-rows.ts";
import type { Context, QueueState, State } from "./state.ts";

/** The capacity that the results of one command need. The default history needs none, because it trims itself. */
export class ResultClaims {
  /** The queues that store a result: for a kept job, or for a parent. */
  readonly #queues = new Set<string>();
  #attemptBytes = 0;

  /** Call this before a job completes. */
  add({ name }: QueueState, job: OpenJob, ack: Partial<Ack>): void {
    this.#attemptBytes += sizeOfAttempt(job) + reservedTimerBytes(name, job);
    if ((ack.result ?? ack.resultError) === undefined) return;
    if (isKeptAsData(job, "completed")) this.#queues.add(name);
    if (job.parent !== undefined) this.#queues.add(job.parent.queue);
  }

  /** Call this after all jobs have completed. @throws OverQuota */
  check(state: State, context: Context): void {
    for (const queue of this.#queues) {
      const { bytes, payloadBytes } = state.growthOf();
      // The end of an attempt frees no capacity, because the next attempt gets that memory even in a full queue.
      const shortage = context.findShortage("accepted", queue, { bytes: bytes + this.#attemptBytes, payloadBytes });
      if (shortage !== null) throw new OverQuota(shortage);
    }
  }
}

export const canStoreProgress = (queue: string, progress: Uint8Array, context: Context): boolean =>
  context.findShortage("accepted", queue, { bytes: sizeOfDetail(progress), payloadBytes: 0 }) === null;

function canStoreError(kind: WorkKind, queue: string, { reason, stack }: OpenJob, context: Context): boolean {
  const growth = { bytes: sizeOfDetail(reason) + shallowSizeOf(stack), payloadBytes: payloadBytesOf(stack) };
  return context.findShortage(kind, queue, growth) === null;
}

/**
 * Returns a job that fails permanently with as much of its error as fits. A brief message was charged with the job.
 *
 * @param isInDefaultHistory true if the job moves to the history that trims itself
 */
export function withFittingError(
  { name }: QueueState,
  job: OpenJob,
  context: Context,
  isInDefaultHistory = job.parent === undefined && !isKeptAsData(job, "failed"),
): OpenJob {
  if (isInDefaultHistory || canStoreError("accepted", job.parent?.queue ?? name, job, context)) return job;
  return { ...job, reason: job.reason?.slice(0, BRIEF_REASON_LENGTH).toWellFormed(), stack: undefined };
}

/** Drops the error of a job that will run again, if the error would use the capacity that results need. */
export function dropErrorIfFull({ state, name }: QueueState, job: OpenJob, context: Context): void {
  if (!canStoreError("follow-up", name, job, context))
    state.jobs.put(name, { ...job, reason: undefined, stack: undefined });
}
