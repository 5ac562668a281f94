/**
 * Locks, semaphores and elections on etcd. Each owner that wants a lock creates a record, which is an etcd key with the
 * owner's lease. The oldest record holds the lock, or for a semaphore, the oldest `permits` records do. The fencing
 * token is the revision at which the record was created.
 */

import { linkAbort, onAbort } from "../../base/async/abort.ts";
import { retryUntilAvailable } from "../../base/async/retry.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { hasCode, invalidArgument } from "../../base/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import type { ElectedLeader, LockBackend } from "../../features/lock/backend.ts";
import type { LockOwner, LockRequest } from "../../features/lock/machine.ts";
import { checkInteger } from "../../features/shared/checks.ts";
import { watchState } from "../../features/shared/watch-state.ts";
import { type EtcdLeases, leaseLost } from "./leases.ts";
import { decodePlain, type OwnedRecords } from "./owned-records.ts";
import type { Record } from "./records.ts";

/** The value of a record. */
interface LockValue {
  readonly permits: number;
  /** The value that the observers of an election get. */
  readonly value: unknown;
}

/** The limit exists because a waiting client reads one key for each permit. */
const MAX_PERMITS = 1_000;
/**
 * A waiting client reads its position again after this time. If its watch stalled unnoticed, it would block all clients
 * behind it.
 */
const MAX_WATCH_MS = 10_000;

interface Position {
  readonly record: Record;
  /** The fencing token if the owner holds the lock; null if it waits. */
  readonly token: number | null;
  /** The records that are older than this record, newest first. The list has at most `permits` records. */
  readonly ahead: readonly Record[];
  /** The revision of the store when this was read. */
  readonly revision: number;
}

/** The prefix of the records of a lock. No other lock has records with this prefix. */
const prefixOf = (name: string): string => `${encodeURIComponent(name)}/`;
const keyOf = ({ name, owner }: LockOwner): string => prefixOf(name) + owner;

export function etcdLocks(records: OwnedRecords, leases: EtcdLeases, environment: ClientEnvironment): LockBackend {
  /** Returns the position of a record. Older records can only disappear, so a holder never becomes a waiter again. */
  const positionOf = async (record: Record, options: CallOptions): Promise<Position> => {
    const { permits } = decodePlain(record) as LockValue;
    const request = {
      ...records.range(record.key.slice(0, record.key.lastIndexOf("/") + 1)),
      max_create_revision: `${record.created - 1}`,
      sort_target: "CREATE",
      sort_order: "DESCEND",
      limit: permits,
    };
    const { entries: ahead, revision } = await records.read(request, options);
    const token = ahead.length < permits ? record.created : null;
    return { record, token, ahead, revision };
  };

  /** A request for the oldest record of a lock, whose owner is a holder. */
  const oldestOf = (name: string) => ({
    ...records.range(prefixOf(name)),
    sort_target: "CREATE",
    sort_order: "ASCEND",
    limit: 1,
  });

  const find = async (owner: LockOwner, options: CallOptions): Promise<Position | null> => {
    const key = keyOf(owner);
    const requests = [{ key: records.encodeKey(key) }, oldestOf(owner.name)];
    const { entries, revision } = await records.readTogether(requests, options);
    const [own, oldest] = entries;
    if (own?.key !== key) return null;
    return oldest?.key === key ? { record: own, token: own.created, ahead: [], revision } : positionOf(own, options);
  };

  /** Creates the record of an owner whose lease is open. Returns null if the lock is not free, and `wait` is false. */
  const enter = async ({ name, owner, permits, value, wait }: LockRequest, options: CallOptions) => {
    checkInteger("permits", permits, 1, MAX_PERMITS);
    // Without `wait`, the record is created only if the lock is free, because it would otherwise delay other clients.
    const condition = wait ? [] : [{ ...records.range(prefixOf(name)), target: "CREATE", create_revision: "0" }];
    const record = { owner, key: keyOf({ name, owner }), value: { permits, value } };
    const create = () => records.create(record, options, { condition, also: oldestOf(name) });
    let [own, oldest] = await create();
    // The holder might be an earlier attempt of this client, whose release is still on its way.
    const holder = own === undefined || own.key === record.key ? "" : own.key.slice(prefixOf(name).length);
    if (await leases.finishEnd(holder, options)) [own, oldest] = await create();
    if (own === undefined || oldest === undefined || own.key !== record.key) return null;
    const { permits: others } = decodePlain(oldest) as LockValue;
    if (others !== permits) {
      throw invalidArgument(
        `Other clients use this semaphore with ${others} permits, not with ${permits}. All must pass the same number.`,
      );
    }
    return { token: own.key === oldest.key ? own.created : null };
  };

  /** Waits until the owner holds the lock, and returns its token. @throws ConclaveError `LOST` */
  const admitted = async (owner: LockOwner, signal: AbortSignal): Promise<number> => {
    for (;;) {
      const position = await retryUntilAvailable(environment, () => find(owner, { signal }), signal);
      if (position === null) throw leaseLost();
      const [next, ...others] = position.ahead;
      if (position.token !== null || next === undefined) return position.record.created;
      // For a lock, only the previous record is watched. For a semaphore, all records are, because any holder can free
      // a permit.
      const watched = others.length === 0 ? next.key : prefixOf(owner.name);
      const watch = new AbortController();
      const timer = environment.clock.setTimer(MAX_WATCH_MS, () => watch.abort());
      try {
        for await (const { type } of records.changes(watched, position.revision + 1, linkAbort(watch, signal))) {
          if (type === "delete") break;
        }
      } catch (error) {
        if (signal.aborted || !(watch.signal.aborted || hasCode(error, "COMPACTED"))) throw error;
      } finally {
        timer.cancel();
        watch.abort();
      }
    }
  };

  const hasRecord = async (owner: LockOwner, options: CallOptions = {}): Promise<boolean> =>
    (await records.get(keyOf(owner), options)) !== null;

  return {
    acquire: (request, lease, callerSignal) =>
      lease.use((id) =>
        lease.withSignal(callerSignal, async (signal) => {
          const owner = { name: request.name, owner: id };
          const entered = await enter({ ...request, ...owner }, { signal });
          if (entered === null) return null;
          // Checks the record at each renewal, because an administrator might delete it.
          if (lease.isHeld)
            onAbort(
              lease.signal,
              leases.checkAtRenewals(id, (options) => hasRecord(owner, options)),
            );
          return { ...owner, token: entered.token ?? (await admitted(owner, signal)) };
        }),
      ),

    async acquireFor({ ttlMs, ...owner }) {
      const nearestMs = leases.roundTtlMs(ttlMs);
      if (nearestMs !== ttlMs) {
        throw invalidArgument(
          `etcd locks for whole seconds, at least 2, and not for ${ttlMs} ms. Use ${nearestMs} ms.`,
        );
      }
      await leases.open(owner.owner, ttlMs);
      const entered = await enter({ ...owner, permits: 1, value: null, wait: false }, {});
      if (entered === null) await leases.end(owner.owner);
      return entered?.token ?? null;
    },

    async extend({ ttlMs, ...owner }) {
      const [grantedMs, exists] = await Promise.all([leases.keepAlive(owner.owner, {}), hasRecord(owner)]);
      if (grantedMs > 0 && grantedMs !== ttlMs) {
        throw invalidArgument(`etcd has granted ${grantedMs} ms, and can't extend by ${ttlMs} ms. Use the same time.`);
      }
      return grantedMs > 0 && exists;
    },

    release: ({ owner }) => leases.end(owner),

    async update({ value, ...owner }, options) {
      const position = await find(owner, options);
      if (position === null || position.token === null) return false;
      const { permits } = decodePlain(position.record) as LockValue;
      const next = { owner: owner.owner, value: { permits, value } };
      // Tries again if another call of this client has changed the value after `find`, for example a call with an
      // unknown outcome.
      return (await records.replace(position.record, next, options)) || this.update({ value, ...owner }, options);
    },

    async *watchHolder(name, signal) {
      const updates = watchState({
        environment,
        signal,
        page: (after) => records.page(prefixOf(name), after, { signal }),
        changes: async function* (fromRevision) {
          for await (const change of records.changes(prefixOf(name), fromRevision, signal)) {
            yield { revision: change.record.revision, change };
          }
        },
      });
      let existing = new Map<string, Record>();
      let last: Record | null | undefined;
      for await (const update of updates) {
        if (update.type === "current") existing = new Map(update.entries.map((record) => [record.key, record]));
        else if (update.change.type === "put") existing.set(update.change.key, update.change.record);
        else existing.delete(update.change.key);
        const holder = [...existing.values()].reduce<Record | null>(
          (first, record) => (first === null || record.created < first.created ? record : first),
          null,
        );
        if (last !== undefined && holder?.revision === last?.revision) continue;
        last = holder;
        yield holder && leaderOf(holder);
      }
    },
  };
}

const leaderOf = (record: Record): ElectedLeader => {
  const { value } = decodePlain(record) as LockValue;
  return { fencingToken: record.created, value };
};
