/** Tells `push` whether the function of a job has called it. Such a call gets more room than new work, see `WorkKind`. */

import { ConclaveError } from "../../platform/errors.ts";

export interface RunningJob {
  readonly queue: string;
  readonly hasEnded: boolean;
  /** True once the function has added a job in this attempt. */
  hasAddedJobs: boolean;
  /** See `RoomWaits.repeat`. */
  waitForRoom<T>(error: unknown, send: () => Promise<T>): Promise<T>;
}

const { AsyncLocalStorage } = process.getBuiltinModule("node:async_hooks");
const runningJob = new AsyncLocalStorage<RunningJob>();

/**
 * Before Node 24, the first call slows all promises of the process. A worker therefore uses this only after a job has
 * lacked room, or if its jobs can't run again.
 */
export const runAsJob = <T>(job: RunningJob, run: () => T): T => runningJob.run(job, run);

export function getRunningJob(): RunningJob | undefined {
  const job = runningJob.getStore();
  return job?.hasEnded ? undefined : job;
}

/**
 * Adds jobs for a running job. Once that job has added some, it waits for room, because each new run would add them
 * again. It never waits for its own queue, which needs the worker to make room.
 *
 * @param push adds all jobs but the first `addedCount`, and returns their ids
 */
export async function pushFollowUps(
  job: RunningJob,
  queue: string,
  push: (addedCount: number) => Promise<string[]>,
): Promise<string[]> {
  let ids: string[] = [];
  const send = async (): Promise<string[]> => {
    try {
      ids = ids.concat(await push(ids.length));
      return ids;
    } catch (error) {
      if (error instanceof ConclaveError && Array.isArray(error.details["ids"])) ids = ids.concat(error.details["ids"]);
      throw error;
    } finally {
      job.hasAddedJobs ||= ids.length > 0;
    }
  };
  return send().catch((error: unknown) =>
    job.hasAddedJobs && job.queue !== queue ? job.waitForRoom(error, send) : Promise.reject(error),
  );
}
