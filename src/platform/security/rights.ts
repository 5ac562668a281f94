/** The rights that messages require, and the rights of the process at the other end of a link. */

import { shorten } from "../errors.ts";

/**
 * The rights, from the lowest to the highest. Each includes those before it:
 *
 * - `none`: for any process that can connect, for example to find the leader
 * - `read`: queries of the state
 * - `write`: commands
 * - `admin`: membership changes, backups and recordings
 * - `node`: messages between the nodes of a cluster
 */
export const RIGHTS = ["none", "read", "write", "admin", "node"] as const;
export type Right = (typeof RIGHTS)[number];

interface Typed {
  readonly type: string;
}

/** The right that each type of message requires. A type without a right does not compile. */
export type Rights<Message extends Typed> = Readonly<Record<Message["type"], Right>>;

/** The rights of the holder of a secret. */
export interface Grant {
  /**
   * `read`: queries and watches. `write`: also commands, locks and everything else that changes state. `admin`: also
   * members, backups and recordings, if `allow` is `"all"`.
   */
  readonly right: "read" | "write" | "admin";
  /** Identifies the secret in logs, and revokes it. Default: a random id. */
  readonly id?: string;
  /** The user or program that gets the secret. Commands and methods get it as `caller`. Derived secrets keep it. */
  readonly subject?: string;
  /**
   * The names that the secret may use, by machine and verb: `{ queues: { write: ["mail"], take: ["reports/"] } }`. A list
   * in place of the verbs stands for `read` and `write`. A name that ends with "/" stands for all that begin with it,
   * and "" for all. `keys` is the key-value store. Default: nothing.
   */
  readonly allow?: "all" | Readonly<Record<string, readonly string[] | Readonly<Record<string, readonly string[]>>>>;
  /** The time of day, in milliseconds since 1970, at which the secret expires. Default: never. */
  readonly expiresAt?: number;
}

/** The sender of a command or call, as the node has verified it. */
export interface Principal {
  /** The subject of its secret. A limited secret without one has its id here; any other secret null. */
  readonly caller: string | null;
  /** The same if the secret is limited, and otherwise null. All secrets of an account have one share, see `shares.ts`. */
  readonly account: string | null;
  /** The ids of its secret and of those from which that is derived. Each of them can be revoked. */
  readonly secretIds: readonly string[];
}

/** The process at the other end of a link. */
export interface Identity extends Principal {
  readonly right: Right;
  /** Each of them must allow what the process does. None if it has the cluster's secret, or if the cluster has no secrets. */
  readonly grants: readonly Grant[];
}

/** A node, and every process if the cluster has no secrets. */
export const UNRESTRICTED: Identity = { right: "node", grants: [], caller: null, account: null, secretIds: [] };

/** The names in `allow` that are not those of machines. No machine can have them. */
export const KEY_VALUE_STORE = "keys";
export const TOPICS = "topics";
export const METRICS = "metrics";
export const SUBJECTS = "subjects";

/** A part of the state that a message reads or changes. */
export interface Scope {
  /** A name in `allow`; null for the whole cluster, which no limited secret allows. */
  readonly machine: string | null;
  /** A secret has to allow one of them; any verb if there are none. */
  readonly verbs: readonly string[];
  /** `name`: this name alone. `prefix`: all that begin with it. `any`: a secret has to allow at least one of those. */
  readonly touches: "name" | "prefix" | "any";
  readonly name: string;
}

/** The verb with which a secret may use a message, command or query, and what that touches. */
export interface Access {
  /** With several, a secret needs one of them. */
  readonly verb: string | readonly string[];
  /**
   * `key`, the default: nothing but the data of its key. `prefix`: that of all keys that begin with it. `everything`:
   * the whole machine. `any`: nothing secret, so a secret needs only one name that begins with the key.
   */
  readonly touches?: "key" | "prefix" | "everything" | "any";
  /** The name that a secret has to allow. Default: the key of the call. */
  readonly name?: string;
}

/** A verb alone is short for `{ verb }`. A function gets the key of the call. */
export type AccessRule = string | Access | ((key: string) => Access);

export const WHOLE_CLUSTER: Scope = { machine: null, verbs: [], touches: "prefix", name: "" };
export const METRICS_SCOPE: Scope = { machine: METRICS, verbs: ["read"], touches: "prefix", name: "" };

/** Returns the scope of a call with this key. */
export function scopeOf(machine: string, rule: AccessRule, key: string): Scope {
  const access = typeof rule === "function" ? rule(key) : typeof rule === "string" ? { verb: rule } : rule;
  const { verb, touches = "key", name = key } = access as Access;
  const verbs = typeof verb === "string" ? [verb] : verb;
  if (touches === "everything") return { machine, verbs, touches: "prefix", name: "" };
  return { machine, verbs, touches: touches === "key" ? "name" : touches, name };
}

export const hasRight = ({ right }: Pick<Identity, "right">, required: Right): boolean =>
  RIGHTS.indexOf(right) >= RIGHTS.indexOf(required);

/** Returns why a process lacks a right, or null if it has it. */
export function findMissingRight(identity: Identity, required: Right): string | null {
  if (hasRight(identity, required)) return null;
  const { right, account } = identity;
  if (account === null) return `This requires the right "${required}", and the secret has "${right}".`;
  if (right === "none") return "The secret allows nothing. Name what it may use in `allow`.";
  return `This requires the right "${required}", and the secret is limited, with the right "${right}".`;
}

/** The most characters of a name that an error or a log repeats. */
const MAX_QUOTED_LENGTH = 100;

const quote = (name: string): string => JSON.stringify(shorten(name, MAX_QUOTED_LENGTH));

/** Returns why a process may not touch one of the scopes, or null if it may touch all. */
export function findMissingScope({ grants }: Pick<Identity, "grants">, scopes: Iterable<Scope>): string | null {
  for (const scope of scopes) {
    if (grants.every((grant) => allows(grant, scope))) continue;
    const { machine, verbs, touches, name } = scope;
    if (machine === null) return "This concerns the whole cluster, and the secret is limited.";
    const quoted = quote(name);
    const all = name === "" ? "all names" : `all names that begin with ${quoted}`;
    const names = { name: quoted, prefix: all, any: name === "" ? "any name" : `any name in ${quoted}` }[touches];
    const verb = verbs[0] === undefined ? "a verb" : `the verb "${verbs[0]}"`;
    return `The secret does not have ${verb} for ${names} of ${quote(machine)}.`;
  }
  return null;
}

function allows({ allow }: Grant, { machine, verbs, touches, name }: Scope): boolean {
  if (allow === "all") return true;
  if (machine === null) return false;
  return patternsOf(allow, machine, verbs).some((pattern) => {
    if (isPrefix(pattern) && name.startsWith(pattern)) return true;
    return touches === "any" ? pattern.startsWith(name) : touches === "name" && pattern === name;
  });
}

/** Whether a name in `allow` stands for all names that begin with it. */
export const isPrefix = (pattern: string): boolean => pattern === "" || pattern.endsWith("/");

/** Returns the names in `allow` for one of the verbs; for any verb if there are none. */
export function patternsOf(
  allow: Exclude<Grant["allow"], "all">,
  machine: string,
  verbs: readonly string[],
): readonly string[] {
  const allowed = (allow !== undefined && Object.hasOwn(allow, machine) ? allow[machine] : undefined) ?? [];
  const byVerb: Readonly<Record<string, readonly string[]>> = isList(allowed)
    ? { read: allowed, write: allowed }
    : allowed;
  const lists = Object.entries(byVerb).filter(([verb]) => verbs.length === 0 || verbs.includes(verb));
  return NO_NAMES.concat(...lists.map(([, names]) => names)); // `flatMap` takes twenty times as long.
}

const NO_NAMES: readonly string[] = [];

const isList = (value: unknown): value is readonly string[] => Array.isArray(value);

/** Returns the name of the process in logs: its subject, or the id of its secret. */
export const nameOf = ({ caller, secretIds, right }: Identity): string => caller ?? secretIds.at(-1) ?? right;
