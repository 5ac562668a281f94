/**
 * Keeps the waits of idle workers open at the leader, see `server/requests/waits.ts`. An open wait sends no messages and
 * has no deadline, because the connection itself notices a dead leader.
 */

import { hasCode } from "../platform/errors.ts";
import type { WaitRequest } from "../transport/protocol/node.ts";
import type { LeaderTracker } from "./leader-tracker.ts";
import type { Requests } from "./requests.ts";

const WAIT = { to: "leader", repeatable: true, staysOpen: true, timeoutMs: Number.POSITIVE_INFINITY } as const;

export type Waits = ReturnType<typeof createWaits>;

export const createWaits = (requests: Requests, leaderTracker: LeaderTracker) => ({
  /**
   * Waits until jobs of a queue can probably start, also through changes of the leader. The caller then has to ask for
   * jobs in the name of the same consumer, or to call `decline`.
   *
   * @returns the most jobs that the caller should take, which can be Infinity
   * @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN`, or the reason why the secret is rejected
   */
  wait: (request: WaitRequest, signal: AbortSignal): Promise<number> =>
    requests.run({ ...WAIT, signal }, async (attempt) => {
      try {
        return (await attempt.ask({ type: "wait", ...request })).share ?? Number.POSITIVE_INFINITY;
      } catch (error) {
        // If the same node leads again, the wait might have been repeated already, and must not be ended.
        const isOver = hasCode(error, "ABORTED") && (signal.aborted || leaderTracker.leader?.url !== attempt.url);
        if (isOver) leaderTracker.tell(attempt.url, { type: "end-wait", consumer: request.consumer });
        throw error;
      }
    }),

  /** Tells the leader that a notified consumer will not ask for jobs, so that it notifies another worker at once. */
  decline: (consumer: string): void => void leaderTracker.leader?.node.tell({ type: "end-wait", consumer }),
});
