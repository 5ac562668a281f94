/**
 * Leases as a replicated state machine. A lease exists as long as its owner renews it, and has keys, which are deleted with it.
 *
 * When the time to live of a lease expires, the leader's timer commits the command `expire`. The instances of services are keys
 * of leases as well.
 */

import { type CommandContext, changesOf, machine, Rejection } from "../../machine/typed/definition.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";
import { checkInteger, checkNames, checkTtl, full } from "../shared/checks.ts";

export type LeaseChange =
  | ({ readonly type: "put" } & LeasedEntry)
  /** `deleted` by its owner, or with its lease when that was released; `expired` with its lease. */
  | { readonly type: "deleted" | "expired"; readonly key: string; readonly token: number };

/** A key that is attached to a lease. */
export interface LeasedEntry {
  readonly key: string;
  readonly value: unknown;
  /** The token of the lease: larger than that of every earlier lease. */
  readonly token: number;
}

interface LeaseState {
  readonly token: number;
  readonly ttlMs: number;
  readonly keys: Set<string>;
}

interface LeasedKeyState {
  readonly value: unknown;
  readonly token: number;
  /** The owner of the lease. */
  readonly owner: string;
  readonly author: string;
  readonly bytes: number;
}

type KeyGroup = Map<string, LeasedKeyState>;

interface State {
  /** By owner. */
  readonly leases: Map<string, LeaseState>;
  /** Keys by their first segment, so that listing the instances of a service does not pass over all others. */
  readonly groups: Map<string, KeyGroup>;
  /** The size of all keys and values. */
  bytes: number;
}

type Context = CommandContext<LeaseChange>;

export interface LeaseOwner {
  /** A random id that the client creates for each lease. It is secret: any client that knows it can release the lease. */
  readonly owner: string;
}

export interface PutRequest extends LeaseOwner {
  readonly key: string;
  readonly value: unknown;
  /** Identifies a client that uses several leases one after the other. Default: the owner of the lease. */
  readonly author?: string;
  /** Rejects the request if another author has put the key. */
  readonly ifUnclaimed?: boolean;
}

const LEASES_MAX = 100_000;
/** The most keys of one lease. */
const KEYS_MAX = 1_000;
const VALUE_BYTES_MAX = 64 * 1024;
/** The largest size of all keys and values together. */
const BYTES_MAX = 16 * 1024 * 1024;
const PAGE_MAX = 1_000;
const PAGE_BYTES_MAX = 1024 * 1024;

/** The state machine of `client.lease`, `client.leased` and `client.register`. */
export const leases = machine({
  name: "leases",
  version: 1,
  state: (): State => ({ leases: new Map(), groups: new Map(), bytes: 0 }),
  key: "key",
  keyless: ["grant", "renew", "revoke"],
  timerCommands: ["expire"],
  changes: changesOf<LeaseChange>({ countMax: 65_536 }),
  commands: {
    /** Creates a lease. If the owner has one already, restarts its time to live. */
    grant(state, { owner, ttlMs }: LeaseOwner & { readonly ttlMs: number }, context): { readonly token: number } {
      checkNames(owner);
      checkTtl(ttlMs);
      const present = state.leases.get(owner);
      if (present === undefined && state.leases.size >= LEASES_MAX) {
        throw full("leases", { leases: LEASES_MAX });
      }
      const lease = present ?? { token: context.token(), ttlMs, keys: new Set<string>() };
      if (present === undefined) state.leases.set(owner, lease);
      setTimer(owner, lease, context);
      return { token: lease.token };
    },

    /** Restarts the time to live, and returns the number of keys. Null if the lease has expired. */
    renew(state, { owner }: LeaseOwner, context): { readonly keys: number } | null {
      const lease = state.leases.get(owner);
      if (lease === undefined) return null;
      setTimer(owner, lease, context);
      return { keys: lease.keys.size };
    },

    /** Releases a lease, and deletes its keys. False if there was none. */
    revoke: (state, owner: LeaseOwner, context) => remove(state, owner, "deleted", context),

    /**
     * Sets a key, and attaches it to this lease, also if it was attached to an earlier one. False if this lease has expired.
     * Rejected with `TAKEN` if a later lease has the key.
     */
    put(state, { owner, key, value, author = owner, ifUnclaimed = false }: PutRequest, context): boolean {
      checkNames(key, author);
      const lease = state.leases.get(owner);
      if (lease === undefined) return false;
      const { token } = lease;
      const topic = groupOf(key);
      const before = state.groups.get(topic)?.get(key);
      const isTaken = before !== undefined && (before.token > token || (ifUnclaimed && before.author !== author));
      if (isTaken) throw new Rejection("TAKEN", { token: before.token }, "Another lease has put this key.");
      const valueBytes = encodeValue(value).byteLength;
      if (valueBytes > VALUE_BYTES_MAX)
        throw new Rejection(
          "TOO_LARGE",
          undefined,
          `The value of a leased key has ${valueBytes} bytes, and the limit is ${VALUE_BYTES_MAX}.`,
        );
      const bytes = key.length + valueBytes;
      if (!lease.keys.has(key) && lease.keys.size >= KEYS_MAX) {
        throw full("keys of one lease", { keys: KEYS_MAX });
      }
      if (state.bytes + bytes > BYTES_MAX) throw full("leased keys", { bytes: BYTES_MAX });
      if (before !== undefined) removeKey(state, key, before);
      const group = state.groups.get(topic) ?? newGroup(state, topic);
      group.set(key, { value, token, owner, author, bytes });
      lease.keys.add(key);
      state.bytes += bytes;
      context.emit({ type: "put", key, value, token }, topic);
      return true;
    },

    /** Deletes a key. False if it is not attached to this lease. */
    delete(state, { owner, key }: LeaseOwner & { readonly key: string }, context): boolean {
      const present = state.groups.get(groupOf(key))?.get(key);
      if (present?.owner !== owner) return false;
      removeKey(state, key, present);
      context.emit({ type: "deleted", key, token: present.token }, groupOf(key));
      return true;
    },

    /** The time to live has expired. Committed by the timer that `setTimer` starts; each renewal restarts it. */
    expire: (state, owner: LeaseOwner, context) => remove(state, owner, "expired", context),
  },
  queries: {
    get(state, { key }: Pick<LeasedEntry, "key">): LeasedEntry | null {
      const present = state.groups.get(groupOf(key))?.get(key);
      return present === undefined ? null : { key, value: present.value, token: present.token };
    },

    /** Keys that start with `key` after `after`, in order. Changes after `revision` follow this state. */
    list(
      state,
      {
        key: prefix,
        after,
        limit = PAGE_MAX,
      }: { readonly key: string; readonly after: string; readonly limit?: number },
      { revision },
    ): { readonly entries: readonly LeasedEntry[]; readonly more: boolean; readonly revision: number } {
      checkInteger("limit", limit, 1, PAGE_MAX);
      const found: [string, KeyGroup][] = [];
      for (const group of groupsWith(state, prefix)) {
        for (const key of group.keys()) if (key.startsWith(prefix) && key > after) found.push([key, group]);
      }
      found.sort(([a], [b]) => (a < b ? -1 : 1));
      const entries: LeasedEntry[] = [];
      let bytes = 0;
      for (const [key, group] of found) {
        const present = group.get(key);
        if (present === undefined || entries.length === limit || bytes > PAGE_BYTES_MAX) break;
        entries.push({ key, value: present.value, token: present.token });
        bytes += present.bytes;
      }
      return { entries, more: entries.length < found.length, revision };
    },
  },
});

/** The first segment of a key, including its slash. It is the topic of the key's changes. */
export function groupOf(key: string): string {
  const end = key.indexOf("/");
  return end < 0 ? key : key.slice(0, end + 1);
}

function* groupsWith(state: State, prefix: string): Generator<KeyGroup> {
  if (prefix.includes("/")) {
    const group = state.groups.get(groupOf(prefix));
    if (group !== undefined) yield group;
    return;
  }
  for (const [name, group] of state.groups) if (name.startsWith(prefix)) yield group;
}

function newGroup(state: State, name: string): KeyGroup {
  const group: KeyGroup = new Map();
  state.groups.set(name, group);
  return group;
}

function removeKey(state: State, key: string, { owner, bytes }: LeasedKeyState): void {
  const name = groupOf(key);
  const group = state.groups.get(name);
  group?.delete(key);
  if (group?.size === 0) state.groups.delete(name);
  state.leases.get(owner)?.keys.delete(key);
  state.bytes -= bytes;
}

/** Removes a lease and its keys. */
function remove(state: State, { owner }: LeaseOwner, type: "deleted" | "expired", context: Context): boolean {
  const lease = state.leases.get(owner);
  if (lease === undefined) return false;
  for (const key of [...lease.keys]) {
    const present = state.groups.get(groupOf(key))?.get(key);
    if (present === undefined) continue;
    removeKey(state, key, present);
    context.emit({ type, key, token: lease.token }, groupOf(key));
  }
  state.leases.delete(owner);
  context.clearTimer(owner);
  return true;
}

const setTimer = (owner: string, { ttlMs }: LeaseState, context: Context): void =>
  context.setTimer(owner, ttlMs, "expire", { owner }, { monotonic: true });
