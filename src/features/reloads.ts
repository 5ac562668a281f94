/** The interface through which `join` stops the singletons and workers of a module that the program has reloaded. */

/** Each method first stops the work of the same name that an earlier load of the program has started. */
export interface Reloads {
  /** Calls `run` with a signal that is also aborted when a later load replaces the singleton. */
  runSingleton<T>(
    name: string,
    signal: AbortSignal | undefined,
    run: (signal: AbortSignal) => Promise<T | undefined>,
  ): Promise<T | undefined>;
  /** Registers a worker. Returns a function to call when the worker has ended. */
  addWorker(queue: string, stop: () => void): () => void;
}
