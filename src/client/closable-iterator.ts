/** Async iterators whose `return` takes effect at once, even while `next` waits. */

import { ConclaveError } from "../platform/errors.ts";
import { linkAbort } from "../platform/runtime/abort.ts";

const RETURNED = new ConclaveError("ABORTED", "The consumer ended the iteration.");

/**
 * Plain async generators handle `return` only after the `next` before it: a watch without changes would never end.
 *
 * @param signal the caller's signal, which ends the iteration with an error. It gets a listener at the first `next`
 * @param generate `signal` is aborted when the iteration ends; aborting `controller` ends it with that reason
 */
export function closableIterator<T>(
  signal: AbortSignal | undefined,
  generate: (signal: AbortSignal, controller: AbortController) => AsyncGenerator<T, void, undefined>,
): AsyncIterableIterator<T> {
  const controller = new AbortController();
  const generator = generate(controller.signal, controller);
  let isStarted = false;
  return {
    next: async () => {
      if (!isStarted) linkAbort(controller, signal);
      isStarted = true;
      try {
        const step = await generator.next();
        if (step.done === true) controller.abort(RETURNED);
        return step;
      } catch (error) {
        if (controller.signal.reason === RETURNED) return { done: true, value: undefined };
        controller.abort(error);
        throw error;
      }
    },
    return: () => {
      controller.abort(RETURNED);
      return generator.return();
    },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
