/**
 * Keeps the waits of idle workers open at the leader, see `leader.ts`. An open wait sends no messages and has no
 * deadline, because the connection itself notices a dead leader.
 */

import { hasCode } from "../../../base/errors.ts";
import type { LeaderAccess } from "../../../client/client-core.ts";
import { WAITS_ACTOR } from "./idle-workers.ts";
import { type JobWaitRequest, waitsProtocol } from "./protocol.ts";

const WAIT = { to: "leader", repeatable: true, staysOpen: true, timeoutMs: Number.POSITIVE_INFINITY } as const;

export interface Waits {
  /**
   * Waits until jobs of a queue can probably start, also through changes of the leader. The caller then has to ask for
   * jobs in the name of the same consumer, or to call `decline`.
   *
   * @returns the most jobs that the caller should take, which can be Infinity
   * @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN`, or the reason why the secret is rejected
   */
  wait(request: JobWaitRequest, signal: AbortSignal): Promise<number>;
  /** Tells the leader that a notified consumer will not ask for jobs, so that it notifies another worker at once. */
  decline(consumer: string): void;
}

export function createWaits({ context, requests, leaderTracker }: LeaderAccess): Waits {
  const end = (url: string | undefined, consumer: string): void => {
    const node = leaderTracker.linkedNodes.find((peer) => peer.url === url);
    node?.ref(WAITS_ACTOR, waitsProtocol).tell({ type: "end-wait", consumer });
  };
  return {
    wait: (request, signal) =>
      requests.run({ ...WAIT, signal }, async (attempt) => {
        const { url } = attempt;
        const waits = context.ref(`${url}/${WAITS_ACTOR}`, waitsProtocol);
        try {
          return (await waits.ask({ type: "wait", ...request }, attempt)) ?? Number.POSITIVE_INFINITY;
        } catch (error) {
          // If the same node leads again, the wait might have been repeated already, and must not be ended.
          const isOver = hasCode(error, "ABORTED") && (signal.aborted || leaderTracker.leader?.url !== url);
          if (isOver) end(url, request.consumer);
          throw error;
        }
      }),
    decline: (consumer) => end(leaderTracker.leader?.url, consumer),
  };
}
