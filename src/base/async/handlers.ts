/** Finds out whether a program awaits a promise. */

export interface CountedPromise<T> extends Promise<T> {
  /** How often the promise was awaited, or has got a handler. */
  handlerCount: number;
  onHandler?: () => void;
}

/**
 * The language has no hook for new handlers, but both `await` and `then` read `constructor`. A subclass with its own
 * `then` would delay the awaiting function, and hide it from stack traces.
 */
const COUNTED: ThisType<CountedPromise<unknown>> = {
  __proto__: Promise.prototype,
  handlerCount: 0,
  get constructor() {
    this.handlerCount++;
    this.onHandler?.();
    return Promise;
  },
};

/** Makes a promise count its handlers from now on. */
export const countHandlers = <T>(promise: Promise<T>): CountedPromise<T> => Object.setPrototypeOf(promise, COUNTED);
