/**
 * Keeps the waits of idle workers open at the leader, see `server/requests/waits.ts`. An open wait sends no messages and
 * has no deadline, because the connection itself notices a dead leader.
 */

import { ConclaveError, hasCode } from "../platform/errors.ts";
import { isNodeFault, retryUntilAvailable } from "../platform/retry.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { WaitRequest } from "../transport/protocol/node.ts";
import type { LeaderTracker } from "./leader-tracker.ts";
import { Attempt } from "./request-queue.ts";
import type { Requests } from "./requests.ts";

export interface WaitsOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly requests: Requests;
}

export class Waits {
  readonly #options: WaitsOptions;
  /** The waits that were sent to the present leader, and have no answer. */
  readonly #open = new Set<Attempt>();

  constructor(options: WaitsOptions) {
    this.#options = options;
  }

  /**
   * Waits until jobs of a queue can probably start, also through changes of the leader. The caller then has to ask for
   * jobs in the name of the same consumer, or to call `decline`.
   *
   * @returns the most jobs that the caller should take, which can be Infinity
   * @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN`, or the reason why the secret is rejected
   */
  wait(request: WaitRequest, signal: AbortSignal): Promise<number> {
    return retryUntilAvailable(this.#options.environment, () => this.#waitAtLeader(request, signal), signal);
  }

  /** Tells the leader that a notified consumer will not ask for jobs, so that it notifies another worker at once. */
  decline(consumer: string): void {
    this.#options.leaderTracker.leader?.node.tell({ type: "end-wait", consumer });
  }

  /** Takes the waits back from a leader that might never answer, so that they go to the next leader. */
  handleLeaderLost(): void {
    for (const attempt of this.#open) attempt.abort?.();
  }

  async #waitAtLeader(request: WaitRequest, signal: AbortSignal): Promise<number> {
    const { leaderTracker, requests } = this.#options;
    // Only the search for the leader is an ordinary request. A request that stays open would count as a hanging call.
    const url = await requests.run({ to: "leader", repeatable: true, signal }, async ({ url }) => url);
    const attempt = new Attempt(leaderTracker, url, Number.POSITIVE_INFINITY, []);
    if (attempt.leader === null) throw leaderLost();
    this.#open.add(attempt);
    try {
      const { share } = await attempt.ask({ type: "wait", ...request }, { ...attempt.options, signal });
      return share ?? Number.POSITIVE_INFINITY;
    } catch (error) {
      if (isNodeFault(error)) leaderTracker.suspect(attempt.leader);
      if (!hasCode(error, "ABORTED")) throw error;
      leaderTracker.tell(url, { type: "end-wait", consumer: request.consumer });
      throw signal.aborted ? error : leaderLost();
    } finally {
      this.#open.delete(attempt);
    }
  }
}

const leaderLost = (): ConclaveError => new ConclaveError("NO_LEADER", "The leader has changed.");
