/** The commands that change one job, or the tree of its dependencies. */

import {
  type Children,
  createdAtOf,
  EARLIER,
  type FinishedJob,
  isFinished,
  type OfJob,
  type OpenJob,
  type StoredJob,
} from "../../records.ts";
import { outcomeOf } from "../children.ts";
import { endDeduplication } from "../deduplication.ts";
import { reopenDependency } from "../dependencies.ts";
import { findChild, findWaitingParent } from "../flows.ts";
import { continuesSeries, deleteJob, isRemovable } from "../manage.ts";
import { retryCommands } from "../retry.ts";
import { openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { reportRemoval } from "../steps.ts";
import { amend, transition } from "../transition.ts";

export interface RequeueOptions {
  /** Unlike `retry`, the job keeps its counts of attempts and of starts, unless these are set. */
  readonly resetsAttempts?: boolean | undefined;
  readonly resetsStarts?: boolean | undefined;
  readonly isFirst?: boolean | undefined;
}

export interface TreeRequest extends OfJob {
  /**
   * `tree` is the job with all its descendants. `pending-children` leaves the job, and all that are active or finished.
   */
  readonly scope: "job" | "tree" | "pending-children";
}

export const editCommands = {
  /** Lets a job that has finished in a state wait again. Returns false if there is no such job. */
  requeue(state: State, request: OfJob & RequeueOptions & Pick<FinishedJob, "state">, context: Context): boolean {
    const job = state.history.find(request);
    if (job?.data === undefined || job.state !== request.state) return false;
    return requeue(openQueue(state, request.queue), job, request, context);
  },

  /** Takes an unfinished dependency from its parent. */
  detach(state: State, request: OfJob & { readonly parent: OfJob }, context: Context) {
    const job = state.findJob(request);
    if (job?.data === undefined) return "no-job";
    if (state.findJob(request.parent)?.data === undefined) return "no-parent";
    const isNamed = job.parent?.queue === request.parent.queue && job.parent.id === request.parent.id;
    if (!isNamed || findWaitingParent(state, job) === undefined) return "not-pending";
    const queue = openQueue(state, request.queue);
    context.useReserve();
    amend(queue, { ...job, parent: undefined }, context);
    reportRemoval(queue, job, context);
    return "detached";
  },

  /**
   * Removes jobs in any state. For the scopes `job` and `tree`, it removes either all of them or none, and says why it
   * can't. An unknown job counts as removed.
   */
  removeTree(state: State, { scope, ...of }: TreeRequest, context: Context): "removed" | "active" | "scheduled" {
    const job = state.findJob(of);
    if (job?.data === undefined) return "removed";
    const root = [openQueue(state, of.queue), job] as const;
    const isPending = (queue: QueueState, child: StoredJob): boolean =>
      !isFinished(child) && isRemovable(queue, child, context);
    const below = scope === "job" ? [] : descendantsOf(...root, scope === "tree" ? () => true : isPending);
    const all = scope === "pending-children" ? [...below] : [root, ...below];
    if (scope !== "pending-children" && continuesSeries(state, of.queue, job)) return "scheduled";
    if (!all.every(([queue, one]) => isRemovable(queue, one, context))) return "active";
    for (const [queue, one] of all) {
      deleteJob(queue, one, context);
      endDeduplication(queue, one, context);
    }
    return "removed";
  },
};

/** Yields the children that pass a test and are not detached, each before those of its own children that do. */
function* descendantsOf(
  { state, name }: QueueState,
  { children }: StoredJob,
  test: (queue: QueueState, child: StoredJob) => boolean,
): Generator<readonly [QueueState, StoredJob]> {
  for (const [index, link] of children?.jobs.entries() ?? []) {
    const child = findChild(state, children as Children, link);
    if (child === undefined || outcomeOf(state.childOutcomes, name, children as Children, index)?.isDetached) continue;
    const queue = openQueue(state, link.queue);
    if (!test(queue, child)) continue;
    yield [queue, child];
    yield* descendantsOf(queue, child, test);
  }
}

/** Returns false if the job can't run again, see `retry`. */
export function requeue(queue: QueueState, job: FinishedJob, options: RequeueOptions, context: Context): boolean {
  const { id, data, createdMs, parent, children, progress, log, stack, stalls, processedBy, traceparent } = job;
  if (id.startsWith(EARLIER)) return false;
  // The jobs of a flow resume together. Only `retry` knows how.
  if ([parent, ...(children?.jobs ?? [])].some((link) => link !== undefined && link.onFailure === undefined)) {
    return retryCommands.retry(queue.state, { queue: queue.name, id }, context);
  }
  const serial = context.fencingToken();
  const key = job.deduplicationId;
  const holdsKey = key !== undefined && queue.state.deduplications.get(queue.name, key)?.job === id;
  const again: OpenJob = {
    ...{ id, serial, createdMs, parent, progress, log, stack, stalls, processedBy, traceparent },
    data: data as OpenJob["data"],
    options: queue.optionsOf(job.options, createdAtOf(job)),
    dueAfterMs: context.loggedAt - createdAtOf(job),
    deduplicationId: holdsKey ? key : undefined,
    reason: job.state === "completed" ? job.reason : undefined,
    position: options.isFirst ? -serial : undefined,
    attempts: options.resetsAttempts ? (stalls ?? 0) : job.attempts,
    starts: options.resetsStarts ? 0 : (job.starts ?? job.attempts),
    children: children && { ...children, runsAhead: true, abortedBy: undefined },
  };
  transition(queue, "retried", { ...again, isBehind: queue.hasEarlierJob(again) || undefined }, context);
  reopenDependency(queue.state, job, context);
  return true;
}
