/**
 * The promise of a step, which knows whether the job's function still waits for it. A `receive` that has lost a race must
 * not take a message, and a `sleep` that has lost a race must not suspend the job.
 *
 * JavaScript does not notify a promise that has lost a race, but the specification makes the loss observable. `await`
 * and `Promise.race` both read the promise's `constructor`. `Promise.race` then calls `then` of all its promises with
 * the same callbacks. So once one promise has called such a callback, the other promises have lost.
 */

type Callback = ((value: never) => unknown) | null | undefined;

/** `none` means that the function has not used the promise yet, and `lost` that it has used it only in decided races. */
export type Interest = "none" | "awaited" | "lost";

/** How often the promises of steps have called each callback. */
const calls = new WeakMap<object, number>();
const callsOf = (callback: Callback): number => (typeof callback === "function" && calls.get(callback)) || 0;

/** Returns true for the callbacks that `Promise.race` and its relatives pass. */
const isBuiltIn = (callback: Callback): boolean => String(callback).includes("[native code]");

function counted<C extends Callback>(callback: C): C {
  if (typeof callback !== "function") return callback;
  return ((value: never) => {
    calls.set(callback, callsOf(callback) + 1);
    return callback(value);
  }) as C;
}

export class StepPromise<T> extends Promise<T> {
  readonly #onListener: () => void;
  /** The reads of `constructor` that did not come from `Promise.race` or its relatives. Each is an `await`. */
  #awaits = 0;
  /** For each call of `then`, a function that returns true if that listener has lost. Null before the first call. */
  #listeners: Set<() => boolean> | null = null;

  static {
    Object.defineProperty(StepPromise.prototype, "constructor", {
      get(this: object) {
        if (#awaits in this) {
          this.#awaits++;
          this.#onListener();
        }
        return Promise; // For any other class, `Promise.race` would wrap the promise, and so hide its callbacks.
      },
    });
  }

  /** @param onListener is called whenever the function awaits this promise, or one that `then` has derived from it */
  constructor(source: Promise<T>, onListener: () => void) {
    super((resolve, reject) => void source.then(resolve, reject));
    this.#onListener = onListener;
  }

  get interest(): Interest {
    if (this.#awaits > 0) return "awaited";
    if (this.#listeners === null) return "none";
    for (const hasLost of this.#listeners) {
      if (!hasLost()) return "awaited"; // A promise that a loop reuses has a listener for each of its races.
      this.#listeners.delete(hasLost);
    }
    return "lost";
  }

  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const awaits = this.#awaits;
    // If the program calls `then` itself, an earlier read of `constructor` was an `await`, and it might reuse its callbacks.
    const isCombined = awaits > 0 && isBuiltIn(onError);
    const next = new StepPromise(super.then(counted(onValue), counted(onError)), () => {
      this.#listeners?.add(hasLost); // `next` might be awaited again after a lost race.
      this.#onListener();
    });
    this.#awaits = awaits - Number(isCombined);
    const countCalls = (): number => callsOf(onValue) + callsOf(onError);
    const callsBefore = countCalls();
    const hasLost = (): boolean => (isCombined && countCalls() > callsBefore) || next.interest === "lost";
    this.#listeners = (this.#listeners ?? new Set()).add(hasLost);
    return next;
  }
}
