/** The errors that end the attempts of a job. They have a file of their own, so that importing them loads no worker. */

/**
 * Throw this in a worker's function to fail the job without further attempts. Any error with this name does the same.
 *
 * @example
 * ```ts
 * import { UnrecoverableError } from "conclave/client";
 *
 * const worker = client.queue<string>("mails").work(({ data }) => {
 *   if (!data.includes("@")) throw new UnrecoverableError("not an address");
 * });
 * await worker.close();
 * ```
 */
export class UnrecoverableError extends Error {
  override readonly name = "UnrecoverableError";
}

const MARK = Symbol("unrecoverable");

/** Marks an error of any class as unrecoverable, because another attempt would get the same error. */
export const markUnrecoverable = <E extends object>(error: E): E => Object.defineProperty(error, MARK, { value: true });

/**
 * Compares names instead of using `instanceof`, because a job's module might import another copy of the class. Never
 * throws, although the job's function might have thrown an object whose getters throw.
 */
export function isUnrecoverable(error: unknown): boolean {
  try {
    for (let type = error; typeof type === "object" && type !== null; type = Object.getPrototypeOf(type)) {
      if (MARK in type || [(type as Error).name, type.constructor?.name].includes("UnrecoverableError")) return true;
    }
  } catch {}
  return false;
}
