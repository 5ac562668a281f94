/** Clients that wait for one another at a barrier. Some give up. */

import { barriers } from "../../../../src/features/barrier/machine.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";

const BARRIER = "barrier";
const PARTIES = 3;
const TTLS_MS = [200, 400, 800];
const MAX_WAIT_MS = 1_500;

export const createBarrierWorkload: CreateFeatureWorkload = ({ report }) => {
  /** The number of calls that have passed with each token. */
  const rounds = new Map<number, number>();
  let arrived = 0;
  let newestToken = 0;

  const pass = async ({ client, prng }: Worker, options: { readonly signal?: AbortSignal }): Promise<void> => {
    const tokenBefore = newestToken;
    arrived++;
    const { fencingToken: token } = await client.barrier(BARRIER, {
      ...options,
      parties: PARTIES,
      ttlMs: prng.pick(TTLS_MS),
    });
    if (token <= tokenBefore) report("fencing-tokens", `a barrier opens with token ${token} after ${tokenBefore}`);
    newestToken = Math.max(newestToken, token);
    const passed = (rounds.get(token) ?? 0) + 1;
    rounds.set(token, passed);
    if (passed > PARTIES) report("barrier-complete", `${passed} calls pass a barrier for ${PARTIES} together`);
    if (rounds.size * PARTIES > arrived) {
      report("barrier-complete", `a barrier for ${PARTIES} has opened ${rounds.size} times for ${arrived} calls`);
    }
  };

  return {
    work: (worker) => pass(worker, { signal: abortAfter(worker, worker.prng.between(0, MAX_WAIT_MS)) }),
    // The call of a process that was killed counts as waiting until its lease ends.
    findUnreleased: async ({ client }) =>
      (await client.machine(barriers).inspect({ name: BARRIER })).waiting > 0 ? "a party waits at the barrier" : null,
    finish: async (worker) => void (await Promise.all(Array.from({ length: PARTIES }, () => pass(worker, {})))),
  };
};
