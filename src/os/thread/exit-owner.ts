/** Finds the task whose code ends a thread, by an uncaught error or by `process.exit`. */

import { AsyncLocalStorage } from "node:async_hooks";

/**
 * Returns the `AsyncLocalStorage` in which to run each task. `onExit` is not called if the runtime can't tell which
 * task has ended the thread.
 */
export function trackExitOwner<Task>(onExit: (owner: Task) => void): Pick<AsyncLocalStorage<Task>, "run"> {
  const tasks = new AsyncLocalStorage<Task>();
  process.on("exit", () => {
    const owner = tasks.getStore();
    if (owner !== undefined) onExit(owner);
  });
  return tasks;
}
