/** Tells `push` whether the function of a job has called it. Such a call gets more room than new work, see `WorkKind`. */

/** Browsers have no such contexts. */
const Storage = globalThis.process?.getBuiltinModule?.("node:async_hooks").AsyncLocalStorage;
const runningJob = Storage && new Storage<{ readonly hasEnded: boolean }>();

/**
 * Before Node 24, the first call slows all promises of the process. A worker therefore uses this only after a job has
 * lacked room, or if its jobs can't run again.
 */
export const runAsJob = <T>(job: { readonly hasEnded: boolean }, run: () => T): T =>
  runningJob === undefined ? run() : runningJob.run(job, run);

export const isInRunningJob = (): boolean => runningJob?.getStore()?.hasEnded === false;
