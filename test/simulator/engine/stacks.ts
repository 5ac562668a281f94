/**
 * Hides the stacks of errors from the simulated code. The cluster sends and stores stacks, for example that of a failed
 * job. With real stacks, a run would depend on the runtime, on the folder of the repository, and on line numbers.
 */

const hiddenFrames = new WeakMap<Error, string>();

/** Runs a function, during which the stacks of errors are empty. Runtimes format a stack when it is first read. */
export async function withoutStacks<T>(run: () => Promise<T>): Promise<T> {
  const { prepareStackTrace } = Error;
  Error.prepareStackTrace = (error, frames) => {
    hiddenFrames.set(error, frames.map((frame) => `\n    at ${frame}`).join(""));
    return "";
  };
  try {
    return await run();
  } finally {
    Error.prepareStackTrace = prepareStackTrace;
  }
}

/** Formats an error with its real stack, for the report of a violation. */
export const formatWithStack = (error: unknown): string =>
  error instanceof Error ? error.stack || `${error}${hiddenFrames.get(error) ?? ""}` : String(error);
