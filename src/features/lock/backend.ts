/** The backend of locks: an interface, and its implementation by the replicated state machine. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { CallOptions } from "../../client/options.ts";
import { hasCode } from "../../platform/errors.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { joinNames } from "../shared/checks.ts";
import { retryUntilAvailable } from "../shared/retry.ts";
import type { Holder, LockOwner, LockRenewal, LockRequest, locks } from "./machine.ts";

/** The leader that an election has chosen. */
export interface ElectedLeader {
  /** Its fencing token. */
  readonly token: number;
  /** The value that it has proclaimed. */
  readonly value: unknown;
}

/** Another backend can implement this: etcd, for example, by a key with a lease for every owner. */
export interface LockBackend {
  /** Returns the time to live that the backend grants for a requested one. Default: the same. */
  roundTtlMs?(ttlMs: number): number;
  /** Grants the lock, or adds the owner to the queue: then `token` is null. A retry returns what the owner has already. */
  acquire(
    request: LockRequest,
    options: CallOptions,
  ): Promise<{ readonly token: number | null; readonly revision: number }>;
  /** Restarts the time to live of a lock or a position in the queue. Null if it has expired, or can't change as requested. */
  renew(renewal: LockRenewal, options: CallOptions): Promise<{ readonly token: number | null } | null>;
  /** Releases the lock, or leaves the queue. */
  release(owner: LockOwner, options: CallOptions): Promise<unknown>;
  /** Changes the value for observers. False if the owner does not hold the lock. */
  update(owner: LockOwner & { readonly value: unknown }, options: CallOptions): Promise<boolean>;
  /** Resolves with the token when an owner in the queue gets the lock; see `GrantRequest.notified`. */
  notified(owner: LockOwner, fromRevision: number, signal: AbortSignal): Promise<number | null>;
  /** Yields the holder, and then the new one after every change. */
  watchHolder(name: string, signal: AbortSignal): AsyncGenerator<ElectedLeader | null, void, undefined>;
}

export const machineLocks = (client: () => ClientOf<typeof locks>, environment: ClientEnvironment): LockBackend => ({
  acquire: (request, options) => client().acquire(request, options),
  renew: async (renewal, options) => {
    const renewed = await client().renew(renewal, options);
    // Nodes of release 0.1.0 can't change the time to live.
    return renewal.ttlMs !== undefined && renewed?.ttlMs === undefined ? null : renewed;
  },
  release: (owner, options) => client().release(owner, options),
  update: (owner, options) => client().update(owner, options),
  notified: async ({ name, owner }, fromRevision, signal) => {
    const topic = joinNames(name, owner);
    for await (const { change } of client().changes({ topic, fromRevision, signal })) return change.token;
    return null;
  },
  async *watchHolder(name, signal) {
    for (let last: number | null | undefined; ; ) {
      const { holders, revision } = await retryUntilAvailable(environment, () =>
        client().inspect({ name }, { signal }),
      );
      const [holder = null] = holders;
      // After changes were missed, there may be no holder, as before.
      if (last === undefined || holder !== null || last !== null) yield holder === null ? null : leaderOf(holder);
      last = holder?.token ?? null;
      try {
        for await (const { change } of client().changes({ signal, topic: name, fromRevision: revision + 1 })) {
          const leader = "value" in change ? leaderOf(change) : null;
          last = leader?.token ?? null;
          yield leader;
        }
      } catch (error) {
        if (!hasCode(error, "COMPACTED")) throw error;
      }
    }
  },
});

const leaderOf = ({ token, value }: Holder): ElectedLeader => ({ token, value });
