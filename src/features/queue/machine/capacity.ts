/**
 * Decides what the end of an attempt can store when a quota is nearly full. A result is never dropped: its command is
 * rejected, and its worker waits. An error is shortened instead, because a job that can't end would keep the queue from
 * draining.
 */

import { type Growth, OverQuota, type WorkKind } from "../../../machine/quota.ts";
import { shallowSizeOf } from "../../../machine/size.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { payloadBytesOf } from "../../../platform/codec/payload.ts";
import { BRIEF_REASON_LENGTH } from "../bounds.ts";
import { type Ack, isKeptAsData, type OfJob, type OpenJob } from "../records.ts";
import { findHeldUp, flowKeyOf, yieldsToOtherFlows } from "./flows.ts";
import { sizeOfAttempt, sizeOfDetail } from "./job-rows.ts";
import { newPosition } from "./placement.ts";
import type { Context, QueueState } from "./state.ts";
import { transition } from "./transition.ts";

const YIELDS =
  "The quota of the cluster has no capacity for more flows until earlier flows have finished. Run workers for all " +
  "queues of these flows.";
/** A queue is crowded unless its children have this multiple of their own size as free capacity. */
const CHILDREN_GROWTH = 3;

/** @throws OverQuota unless a queue has the capacity for this growth */
function claim(kind: WorkKind, queue: string, growth: Growth, context: Context): void {
  const shortage = context.findShortage(kind, queue, growth);
  if (shortage !== null) throw new OverQuota(shortage);
}

/** The capacity that the results of one command need. The default history needs none, because it trims itself. */
export class ResultClaims {
  /** The queues that store a result: for a kept job, or for a parent. */
  readonly #queues = new Set<string>();
  /** The jobs whose results have to yield to other flows, by the key of the flow that each begins. */
  readonly #yielding = new Map<unknown, OpenJob>();
  #attemptBytes = 0;

  /** Call this before a job completes. */
  add({ state, name }: QueueState, job: OpenJob, ack: Partial<Ack>, context: Context): void {
    this.#attemptBytes += sizeOfAttempt(job);
    if ((ack.result ?? ack.resultError) === undefined) return;
    if (isKeptAsData(job, "completed")) this.#queues.add(name);
    if (job.parent !== undefined) this.#queues.add(job.parent.queue);
    if (yieldsToOtherFlows(state, job, context)) this.#yielding.set(flowKeyOf(state, job), job);
  }

  /**
   * Call this after all jobs have completed.
   *
   * @param own the queue of these jobs
   * @throws OverQuota; Rejection `QUOTA_EXCEEDED`, see `yieldsToOtherFlows`
   */
  check(own: QueueState, context: Context): void {
    const { state } = own;
    for (const queue of this.#queues) {
      const { bytes, payloadBytes } = state.growthOf();
      // The end of an attempt frees no capacity, because the next attempt gets that memory even in a full queue.
      const growth = { bytes: bytes + this.#attemptBytes, payloadBytes };
      claim("accepted", queue, growth, context);
      const [job] = this.#yielding.values();
      if (job === undefined) continue;
      // The results of the flows that have begun need enough capacity to double.
      if (growth.bytes > 0) growth.bytes += state.childResultBytes;
      if (growth.payloadBytes > 0) growth.payloadBytes += state.childPayloadBytes;
      if (context.findShortage("accepted", queue, growth) !== null && !findHeldUp(own, job, this.#yielding))
        throw new Rejection("QUOTA_EXCEEDED", undefined, YIELDS);
    }
  }
}

/**
 * Checks the children that a job which can wait has just added to other queues. They count for the queue of the job.
 * They also wait while their queues are crowded with children, which would take the capacity that their own results
 * need. A job that holds up a flow needs capacity only in the queues of its children, and that flow gets its slot next.
 *
 * @throws OverQuota; Rejection `QUOTA_EXCEEDED`
 */
export function checkChildren(own: QueueState, job: OpenJob, children: readonly OfJob[], context: Context): void {
  const [added, targets] = [own.state.growthOf(), [...new Set(children.map(({ queue }) => queue))]];
  const isCrowded = (name: string): boolean => {
    const { childBytes, childPayloadBytes, lists } = own.state.queues.get(name) as QueueState;
    if (own.childBytes > 0 && lists["waiting-children"].size > 0) return false; // The queues might wait for each other.
    const bytes = CHILDREN_GROWTH * (childBytes - added.bytes);
    const payloadBytes = CHILDREN_GROWTH * (childPayloadBytes - added.payloadBytes);
    return context.findShortage("follow-up", name, { bytes, payloadBytes }) !== null;
  };
  if (!targets.some(isCrowded) && context.findShortage("follow-up", own.name, added) === null) return;
  const heldUp = findHeldUp(own, job);
  for (const name of heldUp ? targets : [own.name]) claim("follow-up", name, added, context);
  if (heldUp === undefined) throw new Rejection("QUOTA_EXCEEDED", undefined, YIELDS);
  transition(own, "updated", { ...heldUp, position: newPosition(true, context) }, context);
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
