/** Calls functions that the program has passed to the client. */

/** Calls a listener. If it throws, the error becomes an uncaught exception later, and the caller continues. */
export function callListener<T>(listener: (value: T) => void, value: T): void {
  try {
    listener(value);
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}
