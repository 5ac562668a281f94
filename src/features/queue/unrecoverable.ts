/** The error that ends the attempts of a job. It has a file of its own, so that importing it loads no worker. */

/**
 * Thrown by the function of a worker for a job that must not be tried again. Any error with this name has that effect.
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
