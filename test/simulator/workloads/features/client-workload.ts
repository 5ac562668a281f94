/**
 * Programs that connect, hold a lock and close their client. In runs with secrets, each has its own secret, which is
 * sometimes revoked.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Client, Lock } from "../../../../src/client.ts";
import { locks } from "../../../../src/features/lock/machine.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { CLIENT_GRANT, connectWith, hasSecrets } from "./tokens.ts";

const TIMEOUT_MS = 1_000;
const TTL_MS = 2_000;
/** If `close` took less than this time, it has not given up waiting for its releases, so the lock must be free. */
const MAX_CLOSE_MS = 200;

export const createClientWorkload: CreateFeatureWorkload = ({ nowMs, report }) => {
  let created = 0;

  /** Checks that the real client passes `FORBIDDEN` on to the program, for a secret that only reads. */
  const checkForbidden = async (worker: Worker, id: string): Promise<void> => {
    const { prng } = worker;
    const own = connectWith(worker, { right: "read", allow: "all", id }, TIMEOUT_MS);
    const calls = {
      put: () => own.put("other", ""),
      tryLock: () => own.tryLock("other"),
      publish: () => own.publish("other", null),
      revokeSecret: () => own.cluster.revokeSecret("other"),
    };
    const [name, call] = prng.pick(Object.entries<() => Promise<unknown>>(calls));
    try {
      await call();
      report("access-limited", `${name} succeeds with a secret that only reads`);
    } catch (error) {
      if (!hasCode(error, "FORBIDDEN")) throw error;
    } finally {
      await own.close();
    }
  };

  /** Checks that a repetition with an end does not let a later secret with the same id in. */
  const checkRepetition = async (worker: Worker, id: string): Promise<void> => {
    await worker.client.cluster.revokeSecret(id, { expiresInMs: 1 });
    const later = connectWith(worker, { ...CLIENT_GRANT, id }, TIMEOUT_MS);
    await later.put(id, "after the repetition").catch(() => {});
    await later.close();
  };

  const checkRevocation = async (worker: Worker, own: Client, id: string): Promise<void> => {
    const { client, prng } = worker;
    await client.cluster.revokeSecret(id);
    if (prng.chance(0.5)) await checkRepetition(worker, id);
    await own.put(id, "after the revocation").catch(() => {});
    if ((await client.delete(id)).existed) report("access-limited", `the secret ${id} writes after it was revoked`);
    await client.put(id, "");
    if (await own.get(id).catch(() => null)) report("access-limited", `the secret ${id} reads after it was revoked`);
    await client.delete(id);
  };

  /** Checks that `close` ends the calls that wait, and releases a leadership. */
  const checkClose = async (worker: Worker, own: Client, id: string): Promise<void> => {
    const options = { ttlMs: TTL_MS, signal: abortAfter(worker, TIMEOUT_MS) };
    const held = await own.elect(id, options);
    const isWatch = worker.prng.chance(0.5);
    const wait = isWatch ? own.watchPrefix(id).next() : own.elect(id, { ttlMs: TTL_MS });
    const waiting = wait.catch((error: unknown) => error);
    await own.publish(id, null);
    const startMs = nowMs();
    const wasHeld = held.isHeld;
    await own.close();
    const isReleased = wasHeld && nowMs() - startMs < MAX_CLOSE_MS;
    const ended = await waiting;
    // The history of changes is so short that a slow client can fall behind it while its watch starts.
    const isExpected = hasCode(ended, "CLOSED") || (isWatch && hasCode(ended, "COMPACTED"));
    if (wasHeld && !isExpected) report("calls-answered", `closing ends a call with ${ended}`);
    if (!held.signal.aborted) report("mutual-exclusion", "a closed client believes that it holds its lock");
    if (!isReleased) return;
    const { holders } = await worker.client.machine(locks).inspect({ name: `${id}:election` });
    if (holders.length > 0) report("resources-released", `the election ${id} is held after its client was closed`);
  };

  /** Checks that `close` lets the holder of a lock finish, with and without `withLock`. */
  const checkFinish = async (worker: Worker, own: Client, id: string): Promise<void> => {
    const run = async ({ signal }: Lock): Promise<void> => {
      void own.close();
      await worker.sleep(worker.prng.between(0, TIMEOUT_MS));
      if (hasCode(signal.reason, "RELEASED") && nowMs() - startMs < TTL_MS) {
        report("mutual-exclusion", `close has released the lock ${id} of a running function`);
      }
    };
    const startMs = nowMs();
    const options = { ttlMs: TTL_MS, signal: abortAfter(worker, TIMEOUT_MS) };
    if (worker.prng.chance(0.5)) return own.withLock(id, run, options);
    await using held = await own.lock(id, options);
    await run(held);
  };

  return {
    work: async (worker) => {
      const id = `program ${++created}/`;
      const own = connectWith(worker, { ...CLIENT_GRANT, id }, TIMEOUT_MS);
      try {
        const hasSecret = hasSecrets(worker);
        await own.delete(id);
        if (hasSecret) await checkForbidden(worker, id);
        if (hasSecret && worker.prng.chance(0.5)) await checkRevocation(worker, own, id);
        else await (worker.prng.chance(0.4) ? checkFinish : checkClose)(worker, own, id);
      } finally {
        await own.close();
      }
    },
  };
};
