/** The rights that messages require, and the rights of the process at the other end of a link. */

/**
 * The rights, from the lowest to the highest. Each includes those before it:
 *
 * - `none`: for any process that can connect, for example to find the leader
 * - `read`: queries of the state
 * - `write`: commands
 * - `admin`: membership changes and backups
 * - `node`: messages between the nodes of a cluster
 */
export const RIGHTS = ["none", "read", "write", "admin", "node"] as const;
export type Right = (typeof RIGHTS)[number];

interface Typed {
  readonly type: string;
}

/** The right that each type of message requires. A type without a right does not compile. */
export type Rights<Message extends Typed> = Readonly<Record<Message["type"], Right>>;

/** The rights of the holder of a key. */
export interface Grant {
  /** `read`: queries and watches. `write`: also commands, locks and everything else that changes state. `admin`: also members and backups. */
  readonly right: "read" | "write" | "admin";
  /** Identifies the key in logs, and revokes it. Default: a random id. */
  readonly id?: string;
  /** The program or user that gets the key, for logs. */
  readonly subject?: string;
  /**
   * Limits the key to parts of the state: for each machine the keys, or the prefixes of keys. `keys` stands for the key-value
   * store, and `topics` for publish/subscribe; `locks` and `queues` are machines, too. Default: everything.
   */
  readonly allow?: Readonly<Record<string, readonly string[]>>;
  /** The time of day, in milliseconds since 1970, at which the key expires. Default: never. */
  readonly expiresMs?: number;
}

/** The process at the other end of a link. */
export interface Identity {
  readonly right: Right;
  /** Each of them must allow what the process does. None if it has the cluster's key, or if the cluster has no keys. */
  readonly grants: readonly Grant[];
}

/** Every process, if the cluster has no keys. */
export const UNRESTRICTED: Identity = { right: "node", grants: [] };

/** A part of the state that a command or query concerns. Each key stands for all keys that begin with it. */
export interface Scope {
  /** "" for the key-value store, null for all machines together: only keys without limits allow that. */
  readonly machine: string | null;
  readonly keys: readonly string[];
}

/** The type of a protocol's messages, as far as it decides who may send them. */
interface GuardedProtocol<Message> {
  rightOf(message: Message): Right;
  scopesOf?(message: Message): Iterable<Scope>;
}

/** Returns why a process may not send this message, or null if it may. */
export function findMissingRight<Message>(
  { right, grants }: Identity,
  protocol: GuardedProtocol<Message>,
  message: Message,
): string | null {
  const required = protocol.rightOf(message);
  if (RIGHTS.indexOf(right) < RIGHTS.indexOf(required)) {
    return `This requires the right "${required}", and the key has "${right}".`;
  }
  if (protocol.scopesOf === undefined || grants.every(({ allow }) => allow === undefined)) return null;
  for (const scope of protocol.scopesOf(message)) {
    const denied = grants.map((grant) => findDenied(grant, scope)).find((key) => key !== undefined);
    if (denied === undefined) continue;
    const machine = scope.machine === "" ? "the key-value store" : (scope.machine ?? "all machines");
    return `The key does not allow "${denied}" of ${machine}.`;
  }
  return null;
}

/** Stands for the key-value store in `allow`. No machine can have this name. */
export const KEY_VALUE_STORE = "keys";
/** Stands for publish/subscribe and presence in `allow`. No machine can have this name. */
export const TOPICS = "topics";

/** Returns a key that the grant does not allow, if there is one. A call without keys requires access to any part of the machine. */
function findDenied({ allow }: Grant, { machine, keys }: Scope): string | undefined {
  if (allow === undefined) return undefined;
  const name = machine === "" ? KEY_VALUE_STORE : machine;
  const prefixes = name !== null && Object.hasOwn(allow, name) ? (allow[name] ?? []) : [];
  if (prefixes.length === 0) return keys[0] ?? "";
  return keys.find((key) => !prefixes.some((prefix) => key.startsWith(prefix)));
}

/** Returns the name of the process in logs: its subject, or the id of its key. */
export const nameOf = ({ right, grants }: Identity): string =>
  grants.map(({ subject, id }) => subject ?? id).findLast((name) => name !== undefined) ?? right;
