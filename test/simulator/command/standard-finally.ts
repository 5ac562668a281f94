/**
 * Replaces `Promise.prototype.finally` by the steps of the standard (ECMA-262, 27.2.5.3).
 *
 * Bun's own version takes two microtask turns less. The scheduler counts these turns, so a seed would give other events
 * on Bun than on Node and Deno.
 */
export function useStandardFinally(): void {
  Promise.prototype.finally = function (this: Promise<unknown>, onFinally) {
    if (typeof onFinally !== "function") return this.then();
    return this.then(
      (value) => Promise.resolve(onFinally()).then(() => value),
      (reason: unknown) =>
        Promise.resolve(onFinally()).then(() => {
          throw reason;
        }),
    );
  };
}
