/**
 * Decides whether an `add` is follow-up work, which gets more capacity than new work. BullMQ does not say which job has
 * called `add`. So each `add` counts while a worker of the same client runs a job of that queue, because a full queue
 * could otherwise not drain if its jobs add their next steps.
 */

import type { QueueClientOptions } from "../../features/queue/context.ts";
import { onAbort } from "../../platform/runtime/async/abort.ts";
import type { QueueLink } from "./connection.ts";

type ActiveJobs = { readonly size: number };

/** For each client and queue, the active jobs of each open worker. */
const workers = new WeakMap<QueueClientOptions, Map<string, Set<ActiveJobs>>>();

/** Registers a worker until its link closes. */
export function addWorker({ queues, queue, closed }: QueueLink, jobs: ActiveJobs): void {
  const ofClient = workers.get(queues) ?? new Map<string, Set<ActiveJobs>>();
  const ofQueue = ofClient.get(queue) ?? new Set();
  workers.set(queues, ofClient.set(queue, ofQueue.add(jobs)));
  onAbort(closed, () => {
    ofQueue.delete(jobs);
    if (ofQueue.size === 0) ofClient.delete(queue);
  });
}

export const isFollowUp = (client: QueueClientOptions, queue: string): boolean =>
  [...(workers.get(client)?.get(queue) ?? [])].some(({ size }) => size > 0);
