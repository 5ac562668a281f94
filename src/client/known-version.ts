/**
 * Holds back a request that needs cluster version 2, until the leader has said whether that version is active. A version
 * stays active, so the client asks only until it has got that answer.
 */

import { containsTemporal } from "../base/codec/temporal.ts";
import { ConclaveError } from "../base/errors.ts";
import type { Request } from "./request-queue.ts";
import type { Requests } from "./requests.ts";

export const temporalTooEarly = (): ConclaveError =>
  new ConclaveError(
    "NOT_SUPPORTED",
    "A value of Temporal needs cluster version 2, because release 0.1.0 can't read it. Upgrade Conclave in all " +
      "processes, and wait ten minutes. Until then, pass a Date or text.",
  );

export class KnownVersion {
  readonly #requests: Pick<Requests, "run">;
  #hasVersion2 = false;
  #asking: Promise<boolean> | null = null;

  constructor(requests: Pick<Requests, "run">) {
    this.#requests = requests;
  }

  /** Call this when the cluster was restored or forced, because a backup can have a lower version. */
  forget(): void {
    this.#hasVersion2 = false;
  }

  /** Whether the cluster is known to accept these bytes. */
  accepts(bytes: Uint8Array): boolean {
    return this.#hasVersion2 || !containsTemporal(bytes);
  }

  /** Waits for a leader, unless the answer is known. @throws ConclaveError a permanent error, such as `CLOSED` */
  async hasVersion2(): Promise<boolean> {
    if (this.#hasVersion2) return true;
    this.#asking ??= this.#ask().finally(() => {
      this.#asking = null;
    });
    return this.#asking;
  }

  /**
   * Lets a request and the later ones of its queue wait for the version, if that matters. In version 1, the request
   * fails if its bytes have a value of Temporal.
   *
   * @param convert changes the request into its form for version 1, if it has one. If it throws, the request fails
   */
  guard(request: Request<never>, bytes: Uint8Array, convert?: () => void): void {
    if (this.#hasVersion2) return;
    const hasTemporal = containsTemporal(bytes);
    if (!hasTemporal && convert === undefined) return;
    request.isHeld = true;
    const release = (hasVersion2: boolean): void => {
      try {
        if (!hasVersion2 && hasTemporal) throw temporalTooEarly();
        if (!hasVersion2) convert?.();
      } catch (error) {
        request.cancel(error as ConclaveError);
      }
      request.isHeld = false;
      request.queue?.schedule();
    };
    this.hasVersion2().then(release, (error: ConclaveError) => request.cancel(error));
  }

  async #ask(): Promise<boolean> {
    const options = { to: "leader", repeatable: true, timeoutMs: Number.POSITIVE_INFINITY } as const;
    this.#hasVersion2 = await this.#requests.run(options, async (attempt) => {
      const { version = 1 } = await attempt.ask({ type: "subscribe" }); // Release 0.1.0 sends no version.
      if (version === null) throw new ConclaveError("BUSY", "The leader is still starting.");
      return version >= 2;
    });
    return this.#hasVersion2;
  }
}
