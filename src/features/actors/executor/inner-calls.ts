/**
 * Finds the calls of other actors that a method has left behind. Such a call is cancelled when its actor sleeps or moves,
 * and no code learns of that, or of its error.
 *
 * An open call alone is not a mistake, because it might have lost a `Promise.race`, or belong to a `Promise.all` that has
 * rejected. So a call counts only if no code waits for its result, or if the method has returned without any wait after it.
 */

import { withAsyncStackIfAwaited } from "../../../base/api/async-stacks.ts";
import { type CountedPromise, countHandlers } from "../../../base/async/handlers.ts";

interface InnerCall {
  /** The actor and the method, such as `account/ann.add`. */
  readonly title: string;
  readonly promise: CountedPromise<unknown>;
  /** True until the code that has made the call had the chance to wait for something. */
  isNew: boolean;
  isOpen: boolean;
  /** The results of `catch` that have no handlers of their own. */
  readonly ignoredCatches: Set<unknown>;
}

export class InnerCalls {
  /** The calls that are open, and those that have failed before they got a handler. */
  readonly #calls = new Set<InnerCall>();
  /** True once a call has ended beside another. The loser of a race can then make a call just as the method returns. */
  #mayHaveRaced = false;

  /** Returns the promise for the method. Its rejection never counts as unhandled, because that would crash the process. */
  add(title: string, result: Promise<unknown>): Promise<unknown> {
    const promise = countHandlers(withAsyncStackIfAwaited(result));
    const call = { title, promise, isNew: true, isOpen: true, ignoredCatches: new Set() };
    this.#calls.add(call);
    promise.catch = (handler) => {
      const caught = countHandlers(promise.then(undefined, handler));
      call.ignoredCatches.add(caught);
      caught.onHandler = () => call.ignoredCatches.delete(caught);
      return caught;
    };
    // Takes two microtasks. The promise of a method that returns without another `await` runs its handlers in between.
    void Promise.resolve()
      .then()
      .then(() => (call.isNew = false));
    const end = (hasFailed: boolean): void => {
      call.isOpen = false;
      this.#mayHaveRaced ||= this.#calls.size > 1;
      // `withAsyncStackIfAwaited` has just added a handler of its own to a failed call.
      if (!hasFailed || --promise.handlerCount > 0) this.#calls.delete(call);
    };
    result.then(
      () => end(false),
      () => end(true),
    );
    return promise;
  }

  /** Returns the title of a call that the method has left behind. Has to be called as soon as the method has returned. */
  findLeftBehind(): string | undefined {
    const isLeftBehind = ({ promise, isNew, isOpen, ignoredCatches }: InnerCall): boolean =>
      promise.handlerCount <= (isOpen ? ignoredCatches.size : 0) || (isNew && !this.#mayHaveRaced);
    return this.#calls.values().find(isLeftBehind)?.title;
  }
}
