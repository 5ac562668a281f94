/** Leases and their keys on etcd. Each lease has a record of its own, and the revision that has created it is the token. */

import type { LeaseBackend } from "../../features/lease/backend.ts";
import type { LeaseChange, LeasedEntry, PutRequest } from "../../features/lease/machine.ts";
import { checkNames } from "../../features/shared/checks.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { decodePlain, leaseIdOf, type OwnedRecords, roundTtlMs } from "./owned-records.ts";
import { isLeaseMissing, type Record, type RecordChange } from "./records.ts";

/** The value of a leased key. */
interface LeasedValue extends Pick<LeasedEntry, "value" | "token"> {
  readonly author: string;
}

/**
 * @param leases the records of the leases, by owner
 * @param keys the leased keys
 */
export const etcdLeases = (leases: OwnedRecords, keys: OwnedRecords): LeaseBackend => ({
  roundTtlMs,

  async grant({ owner, ttlMs }, options) {
    const [record] = await leases.create({ owner, key: owner, value: null, ttlMs }, options);
    return { token: record?.created ?? 0 };
  },

  async renew({ owner }, options) {
    // The record of the lease is not one of its keys.
    return (await leases.renew(owner, options)) ? { keys: (await leases.countKeys(owner, options)) - 1 } : null;
  },

  revoke: ({ owner }, options) => leases.revoke(owner, options),

  async put({ owner, key, value, author = owner, ifUnclaimed = false }: PutRequest, options = {}) {
    checkNames(key, author);
    for (;;) {
      const lease = await leases.records.get(owner, options);
      if (lease === null) return false;
      const before = await keys.records.get(key, options);
      const token = lease.created;
      if (before !== null) {
        const present = decodePlain(before) as LeasedValue;
        if (present.token > token || (ifUnclaimed && present.author !== author)) {
          throw new Rejection("TAKEN", { token: present.token }, "Another lease has put this key.");
        }
      }
      const next: LeasedValue = { value, token, author };
      try {
        if (await keys.replace(key, before, { owner, value: next }, options)) return true;
      } catch (error) {
        if (isLeaseMissing(error)) return false;
        throw error;
      }
    }
  },

  async delete({ owner, key }, options = {}) {
    for (;;) {
      const before = await keys.records.get(key, options);
      if (before === null || before.lease !== leaseIdOf(owner)) return false;
      if (await keys.replace(key, before, null, options)) return true;
    }
  },

  async get(key, options = {}) {
    const record = await keys.records.get(key, options);
    return record && toEntry(record);
  },

  async list({ prefix, after }, options = {}) {
    const { entries, more, revision } = await keys.records.page(prefix, after, options);
    return { entries: entries.map(toEntry), more, revision };
  },

  async *changes(prefix, fromRevision, signal) {
    for await (const change of keys.records.changes(prefix, fromRevision, signal)) {
      yield { revision: change.record.revision, change: toChange(change) };
    }
  },
});

function toEntry(record: Record): LeasedEntry {
  const { value, token } = decodePlain(record) as LeasedValue;
  return { key: record.key, value, token };
}

/** etcd does not report whether a lease has expired or was released. */
function toChange({ type, key, record, before }: RecordChange): LeaseChange {
  if (type === "put") return { type, ...toEntry(record) };
  return { type: "deleted", key, token: before === null ? 0 : toEntry(before).token };
}
