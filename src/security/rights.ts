/** The rights that messages require, and the rights of the process at the other end of a connection. */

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

/**
 * The names that an access token allows. A name matches exactly. But a name that ends with "/" allows all names that
 * begin with it. An empty name is rejected.
 */
export interface Allow {
  /** The keys that the user can read. Listing and watching need a name that ends with "/". */
  readonly keys?: readonly string[];
  /** The topics to which the user can subscribe. */
  readonly topics?: readonly string[];
  /**
   * The actors, such as `room/7`, that the user can call and subscribe to. To allow only one of the two, list the
   * actors under `read` for subscribing, and under `write` for calling.
   */
  readonly actors?: readonly string[] | { readonly read?: readonly string[]; readonly write?: readonly string[] };
}

/** Says what the access token of an end user is allowed to do. */
export interface Grant {
  /** With `read`, the token can't call actors. Default: `write`. */
  readonly right?: "read" | "write";
  /** The id by which you revoke the token. `client.accessToken` chooses a random id by default. */
  readonly id?: string;
  /**
   * The name of the user. Methods of actors receive it as `caller`. All tokens with the same subject are limited
   * together, and revoking the subject ends them all. Default: the `id`.
   */
  readonly subject?: string;
  /** The keys, topics and actors that the token allows. Default: none. */
  readonly allow?: Allow;
  /**
   * The time of day, in milliseconds since 1970, at which the token expires. By default, a grant of `authenticate`
   * lasts ten minutes, and the function is called again before that time is over.
   */
  readonly expiresAt?: number;
}

/** Says what the derived secret of a trusted program is allowed to do. Its right applies to the whole cluster. */
export interface SecretGrant extends Omit<Grant, "right" | "allow"> {
  readonly right: "read" | "write" | "admin";
  readonly allow: "all";
}

/** The sender of a command or call, as the node has verified it. */
export interface Principal {
  /** The subject of the sender's secret or token. Null for a secret without a subject. */
  readonly caller: string | null;
  /**
   * The ids of the sender's secret, and of the secrets from which it was derived. Revoking any of these ids revokes the
   * secret.
   */
  readonly secretIds: readonly string[];
}

/** Makes secrets and tokens invalid before they expire. */
export interface Revocation {
  /** The id of the revoked secrets and tokens. */
  readonly id: string;
  /**
   * The time of day, in milliseconds since 1970, at which the revocation ends; infinite if it never does. Each process
   * compares it with the clock by which it lets tokens expire, so a token that expires earlier is never valid again.
   */
  readonly expiresAt: number;
}

/** The four things that a token can allow. */
export type Permission = "readKey" | "subscribeToTopic" | "subscribeToActor" | "callActor";

/** The names that a token allows, for each permission. */
export type Names = Readonly<Record<Permission, readonly string[]>>;

/** The process at the other end of a connection. No field is optional, so that none can be inherited. */
export interface Identity extends Principal {
  readonly right: Right;
  /** The time of day at which the secret expires; infinite if it never does. */
  readonly expiresAt: number;
}

/** The identity of a node, and of every process in a cluster that has no secret. */
export const UNRESTRICTED: Identity = {
  right: "node",
  caller: null,
  secretIds: [],
  expiresAt: Number.POSITIVE_INFINITY,
};

/** The reason for `FORBIDDEN` if no token can make a call. */
export const NOT_FOR_TOKENS =
  "An access token can only read and watch keys, subscribe to topics, and call and subscribe to actors. For jobs, " +
  "locks, writes and all other calls, use a route of your server, or a method of an actor, which knows `caller`.";

export const hasRight = ({ right }: Pick<Identity, "right">, required: Right): boolean =>
  RIGHTS.indexOf(right) >= RIGHTS.indexOf(required);

/** Returns why a process lacks a right, or null if it has it. */
export function findMissingRight(identity: Identity, required: Right): string | null {
  if (hasRight(identity, required)) return null;
  return `This requires the right "${required}", and the secret has "${identity.right}".`;
}

/** Returns the name of the process in logs: its subject, or the id of its secret. */
export const nameOf = ({ caller, secretIds, right }: Identity): string => caller ?? secretIds.at(-1) ?? right;
