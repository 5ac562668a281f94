/** The backend of leases: an interface, and its implementation by the replicated state machine. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { CallOptions, ReadOptions } from "../../client/options.ts";
import type { LockBackend } from "../lock/backend.ts";
import type { EntryPage } from "../shared/watch-state.ts";
import {
  groupOf,
  type LeaseChange,
  type LeasedEntry,
  type LeaseOwner,
  type leases,
  type PutRequest,
} from "./machine.ts";

/** Another backend can implement this: etcd, for example, by its own leases. */
export interface LeaseBackend extends Pick<LockBackend, "roundTtlMs"> {
  /** Creates a lease. A retry returns the lease that the owner has already. */
  grant(request: LeaseOwner & { readonly ttlMs: number }, options: CallOptions): Promise<{ readonly token: number }>;
  /** Restarts the time to live, and returns the number of keys. Null if the lease has expired. */
  renew(owner: LeaseOwner, options: CallOptions): Promise<{ readonly keys: number } | null>;
  /** Releases a lease, and deletes its keys. */
  revoke(owner: LeaseOwner, options: CallOptions): Promise<unknown>;
  /** Sets a key, and attaches it to the lease. False if the lease has expired. Rejected with `TAKEN` if a later lease has it. */
  put(request: PutRequest, options?: CallOptions): Promise<boolean>;
  /** False if the key is not attached to the lease. */
  delete(request: LeaseOwner & { readonly key: string }, options?: CallOptions): Promise<boolean>;
  get(key: string, options?: ReadOptions): Promise<LeasedEntry | null>;
  /** Keys with a prefix after `after`, in order. */
  list(
    request: { readonly prefix: string; readonly after: string },
    options?: ReadOptions,
  ): Promise<EntryPage<LeasedEntry>>;
  /** The changes of keys with a prefix, from a revision on. */
  changes(
    prefix: string,
    fromRevision: number,
    signal: AbortSignal,
  ): AsyncIterable<{ readonly revision: number; readonly change: LeaseChange }>;
}

export const machineLeases = (client: () => ClientOf<typeof leases>): LeaseBackend => ({
  grant: (request, options) => client().grant(request, options),
  renew: (owner, options) => client().renew(owner, options),
  revoke: (owner, options) => client().revoke(owner, options),
  put: (request, options) => client().put(request, options),
  delete: (request, options) => client().delete(request, options),
  get: (key, options) => client().get({ key }, options),
  list: ({ prefix, after }, options) => client().list({ key: prefix, after }, options),
  async *changes(prefix, fromRevision, signal) {
    const topic = prefix.includes("/") ? { topic: groupOf(prefix) } : {};
    for await (const emission of client().changes({ ...topic, fromRevision, signal })) {
      if (emission.change.key.startsWith(prefix)) yield emission;
    }
  },
});
