/** Async iterators whose `return` takes effect at once, even while `next` waits. */

import { withCaller } from "../base/api/async-stacks.ts";
import { linkAbort } from "../base/async/abort.ts";
import { ConclaveError } from "../base/errors.ts";

const RETURNED = new ConclaveError("ABORTED", "The consumer ended the iteration.");

/**
 * Wraps an async generator, so that `return` ends it at once. A plain generator handles `return` only after its pending
 * `next`, so a watch without changes could never be ended.
 *
 * @param signal the caller's signal, which ends the iteration with an error. It is not listened to before the first
 * `next`
 * @param generate gets a signal that is aborted when the iteration ends, and the controller of that signal
 * @param link passes the abort of the caller's signal on to that controller
 */
export function closableIterator<T>(
  signal: AbortSignal | undefined,
  generate: (signal: AbortSignal, controller: AbortController) => AsyncGenerator<T, void, undefined>,
  link: (controller: AbortController, signal: AbortSignal | undefined) => void = linkAbort,
): AsyncIterableIterator<T> {
  const controller = new AbortController();
  const generator = generate(controller.signal, controller);
  let isStarted = false;
  return {
    next: async () => {
      if (!isStarted) link(controller, signal);
      isStarted = true;
      try {
        const step = await generator.next();
        if (step.done === true) controller.abort(RETURNED);
        return step;
      } catch (error) {
        if (controller.signal.reason === RETURNED) return { done: true, value: undefined };
        controller.abort(error);
        throw error === signal?.reason ? error : withCaller(error);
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
