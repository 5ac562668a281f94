/**
 * Decides what the program's functions find in an `AsyncLocalStorage`. One client serves all requests of a process, so
 * its timers and batches inherit the context of whichever request came first. The program's functions must not see that
 * context:
 *
 * - A callback runs in the context in which the program has passed it to Conclave.
 * - The functions of actors and the methods of a `StateMachine` serve many callers, and run in an empty context.
 */

const { AsyncLocalStorage, AsyncResource } = process.getBuiltinModule("node:async_hooks");

class Context extends AsyncResource {
  /** Without this method, `jest --detectOpenHandles` reports each context as an open handle. */
  hasRef(): boolean {
    return false;
  }
}

/** Returns a variable whose value follows asynchronous calls. It costs nothing until it first gets a value. */
export const newContextVariable = <T>(): { run<R>(value: T, run: () => R): R; getStore(): T | undefined } =>
  new AsyncLocalStorage<T>();

/** Returns a function that calls `callback` in the current context. */
export function bindContext<Args extends unknown[], T>(callback: (...args: Args) => T): (...args: Args) => T {
  const context = new Context("conclave");
  // Each call gets a copy of the context. With `--no-async-context-frame`, `enterWith` would change it for all later calls.
  return (...args) =>
    context.runInAsyncScope(() => new Context("conclave").runInAsyncScope(callback, undefined, ...args));
}

/**
 * Returns the options with each of their functions bound to the current context. The options need not have been
 * validated yet.
 */
export function bindCallbacks<Options extends object>(options: Options): Options {
  let bound = options;
  for (const [name, value] of Object.entries(options ?? {})) {
    if (typeof value === "function") bound = { ...bound, [name]: bindContext(value.bind(options)) };
  }
  return bound;
}

/** Runs a function outside of all requests. */
export const withoutContext = runInEmptyContext(() => bindContext(<T>(run: () => T): T => run()));

/**
 * Runs a function in an empty context. The current context might belong to a request that has imported the package, and
 * no runtime has an API for an empty context. So this clears the symbols under which Node keeps its stores. On a
 * runtime without these symbols, the function runs in the context of the import.
 */
function runInEmptyContext<T>(run: () => T): T {
  const resource = new Context("conclave");
  for (const key of Object.getOwnPropertySymbols(resource)) {
    if (key.description === "kResourceStore" || key.description === "context_frame")
      Reflect.set(resource, key, undefined);
  }
  return resource.runInAsyncScope(run);
}
