/** The role `worker`: runs the jobs of the queue. */

import { tasks } from "./tasks.mjs";

function run(job) {
  // During a deployment, a new web process may add a kind of job that this worker lacks. Leave it to a new worker.
  if (!Object.hasOwn(tasks, job.name)) return job.moveToDelayed({ delayMs: 1_000 });
  return tasks[job.name](job);
}

function onError(error, job) {
  if (job === null) throw error; // The worker has stopped, so the process ends.
  console.error(`Attempt ${job.attempt} of job ${job.id} has failed:`, error);
}

export function start(queue) {
  // If a worker is killed, other workers get its jobs after `visibilityTimeoutMs`. A job may run for longer than that.
  queue.work(run, { concurrency: 10, visibilityTimeoutMs: 10_000, onError });
  console.log("waiting for jobs");
}
