/** The error that ends the attempts of a job. It has a file of its own, so that importing it loads no worker. */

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
