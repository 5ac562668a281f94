/** The rights that messages require, and the rights of the process at the other end of a connection. */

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

/** Says what a derived secret or token is allowed to do. */
export interface Grant {
  /**
   * `read` allows queries and watches. `write` also allows commands, locks and every other change of the state. `admin`
   * also allows membership changes, backups and recordings, but only if `allow` is `"all"`.
   */
  readonly right: "read" | "write" | "admin";
  /** The id by which logs name the secret, and by which you revoke it. Default: a random id. */
  readonly id?: string;
  /**
   * The user or program that gets the secret. Commands and methods receive this name as `caller`. Secrets that are
   * derived from this secret keep the subject.
   */
  readonly subject?: string;
  /**
   * The names that the secret is allowed to use, by feature or state machine and by verb: `{ queues: { write: ["mail"],
   * take: ["reports/"] } }`. A list in place of the verbs stands for `read` and `write`. A name that ends with "/"
   * allows all names that begin with it, and "" allows all names. `keys` is the key-value store. Default: nothing is
   * allowed.
   */
  readonly allow?: "all" | Readonly<Record<string, readonly string[] | Readonly<Record<string, readonly string[]>>>>;
  /** The time of day, in milliseconds since 1970, at which the secret expires. Default: never. */
  readonly expiresAt?: number;
}

/** The sender of a command or call, as the node has verified it. */
export interface Principal {
  /**
   * The subject of the sender's secret. Without a subject, it is the id of a limited secret, and null for any other
   * secret.
   */
  readonly caller: string | null;
  /**
   * Equal to `caller` if the secret is limited, and otherwise null. All secrets with the same account together get one
   * share of each limit, see `shares.ts`.
   */
  readonly account: string | null;
  /**
   * The ids of the sender's secret, and of the secrets from which it was derived. Revoking any of these ids revokes the
   * secret.
   */
  readonly secretIds: readonly string[];
}

/** The process at the other end of a connection. */
export interface Identity extends Principal {
  readonly right: Right;
  /**
   * The grants of the process's secret. Every grant must allow what the process does. Empty for the cluster's own
   * secret, and if the cluster has no secret.
   */
  readonly grants: readonly Grant[];
}

/** The identity of a node, and of every process in a cluster that has no secret. */
export const UNRESTRICTED: Identity = { right: "node", grants: [], caller: null, account: null, secretIds: [] };

/**
 * The keys of `Grant.allow` that are not state machines. These four names are reserved, so no machine can have them.
 */
export const KEY_VALUE_STORE = "keys";
export const TOPICS = "topics";
export const METRICS = "metrics";
export const SUBJECTS = "subjects";

/** A part of the state that a message reads or changes. */
export interface Scope {
  /**
   * The key in `Grant.allow`, such as "queues". Null stands for the whole cluster, which limited secrets can't access.
   */
  readonly machine: string | null;
  /** A secret must allow one of these verbs. If the list is empty, any verb is enough. */
  readonly verbs: readonly string[];
  /**
   * The names that a secret must allow. `name`: exactly `name`. `prefix`: all names that begin with `name`. `any`: at
   * least one name that begins with `name`.
   */
  readonly touches: "name" | "prefix" | "any";
  readonly name: string;
}

/** Declares the verb that a secret needs for a message, command or query, and which data the call touches. */
export interface Access {
  /** The required verb. If there are several verbs, a secret needs any one of them. */
  readonly verb: string | readonly string[];
  /**
   * The data that the call touches.
   *
   * - `key`, the default: only the data of the call's key.
   * - `prefix`: the data of all keys that begin with the call's key.
   * - `everything`: the whole machine.
   * - `any`: no confidential data, so it is enough if the secret allows any name that begins with the call's key.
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

/** The maximum length of a name that is quoted in an error or a log. */
const MAX_QUOTED_LENGTH = 100;

const quote = (name: string): string => JSON.stringify(shorten(name, MAX_QUOTED_LENGTH));

/** Returns why a process is not allowed to access one of the scopes, or null if all scopes are allowed. */
export function findMissingScope({ grants }: Pick<Identity, "grants">, scopes: Iterable<Scope>): string | null {
  for (const scope of scopes) {
    if (grants.every((grant) => allows(grant, scope))) continue;
    const { machine, verbs, touches, name } = scope;
    if (machine === null) return "This concerns the whole cluster, so it needs a secret without `allow`.";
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

/** Returns the names that `allow` lists for any of the verbs. If `verbs` is empty, returns the names for all verbs. */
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
