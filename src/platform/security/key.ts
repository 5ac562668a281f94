/**
 * Keys. The cluster's key is a secret of 32 random bytes, which only nodes and directories have. Weaker keys are derived from
 * it, and from each other: each adds a grant that limits the one before. Nodes compute the secret of a derived key from its
 * grants, so they store nothing.
 *
 *     secret of the cluster  --HKDF-->  authority, a key pair: signs the handshakes and certificates of nodes
 *                            --HKDF-->  proof of nodes
 *                            --HKDF-->  s0,  s1 = HMAC(s0, first grant),  s2 = HMAC(s1, second grant), …
 */

import { createHash, createHmac, createPublicKey, hkdfSync, type KeyObject, randomBytes } from "node:crypto";
import { ConclaveError, invalidArgument } from "../errors.ts";
import { checkNoOptions } from "../options.ts";
import { MAX_KEY_LENGTH } from "./authenticator.ts";
import { derivePrivateKey } from "./certificate.ts";
import { findForgedSubject, parseGrant } from "./grant.ts";
import type { Grant } from "./rights.ts";

const SECRET_BYTES = 32;
const CLUSTER_PREFIX = "conclave-key-";
const ACCESS_PREFIX = "conclave-access-";
/** An invitation is the key of a cluster with addresses, see `platform/config/invitation.ts`. */
export const INVITATION_PREFIX = "conclave-invitation-";

/** How often keys can be derived from each other. */
export const MAX_GRANTS = 8;

/** The key pair of a cluster. Holders of derived keys have only the public half, so they can verify nodes but not pose as one. */
export interface Authority {
  /** Identifies the key of the cluster. Not a secret. */
  readonly id: string;
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject | null;
}

export interface Key {
  readonly authority: Authority;
  /** The texts of its grants, in the order in which they were added. None for the key of the cluster. */
  readonly grants: readonly string[];
  /** Proves that this process has the key. */
  readonly secret: Uint8Array;
  /** The secret from which weaker keys are derived. */
  readonly parent: Uint8Array;
}

/**
 * Returns a new key for a cluster.
 *
 * @example
 * ```ts
 * import { createKey } from "conclave";
 *
 * const key = createKey();
 * console.log(key.startsWith("conclave-")); // true
 * ```
 */
export function createKey(...rest: []): string {
  checkNoOptions("createKey", rest);
  return CLUSTER_PREFIX + randomBytes(SECRET_BYTES).toString("base64url");
}

/** Whether a text is meant to be a key of Conclave, and not a token of another issuer. It may be malformed. */
export const hasKeyPrefix = (text: string): boolean =>
  [CLUSTER_PREFIX, ACCESS_PREFIX, INVITATION_PREFIX].some((prefix) => text.includes(prefix));

/** Whether this is a derived key of some cluster, and not a token of another issuer. */
export const isAccessKey = (text: string): boolean => text.startsWith(ACCESS_PREFIX);

/**
 * @param source the option or variable that has the text, for errors
 * @throws ConclaveError `KEY_INVALID`, without the text of the key
 */
export function parseKey(text: string, source = "This"): Key {
  const key = readKey(text.trim());
  if (typeof key !== "string") return key;
  // It has no cause, because errors of `JSON.parse` quote the text.
  throw new ConclaveError("KEY_INVALID", `${source} is not a valid key. ${key} "npx conclave key" creates one.`);
}

/** Returns the key, or why the text is none. */
function readKey(text: string): Key | string {
  if (text.startsWith(CLUSTER_PREFIX)) return parseClusterKey(text.slice(CLUSTER_PREFIX.length));
  if (text.startsWith(ACCESS_PREFIX)) return parseAccessKey(text.slice(ACCESS_PREFIX.length));
  if (text.startsWith(INVITATION_PREFIX)) return parseInvitation(text.slice(INVITATION_PREFIX.length));
  if (/^["'`]/.test(text)) return "It is in quotes: remove them.";
  return text === "" ? "It has a comma too many." : `A key begins with ${CLUSTER_PREFIX} or ${ACCESS_PREFIX}.`;
}

function parseInvitation(text: string): Key | string {
  try {
    return parseKey(String(JSON.parse(Buffer.from(text, "base64url").toString()).key));
  } catch {
    return "It is an invitation that is incomplete, or was changed.";
  }
}

function parseClusterKey(text: string): Key | string {
  const secret = Buffer.from(text, "base64url");
  if (secret.byteLength !== SECRET_BYTES || secret.toString("base64url") !== text) {
    return "It is incomplete, or has additional characters.";
  }
  const privateKey = derivePrivateKey(derive(secret, "authority", 48));
  const authority = { ...authorityOf(createPublicKey(privateKey)), privateKey };
  return { authority, grants: [], secret: derive(secret, "node"), parent: derive(secret, "access") };
}

/** An access key as text: its grants, its secret, and the public half of the authority. */
interface AccessKeyText {
  readonly authority: string;
  readonly grants: readonly string[];
  readonly secret: string;
}

function parseAccessKey(text: string): Key | string {
  try {
    const json: AccessKeyText = JSON.parse(Buffer.from(text, "base64url").toString());
    const publicKey = createPublicKey({ key: Buffer.from(json.authority, "base64url"), format: "der", type: "spki" });
    const secret = Buffer.from(json.secret, "base64url");
    json.grants.forEach(parseGrant);
    if (json.grants.length === 0 || json.grants.length > MAX_GRANTS || secret.byteLength !== SECRET_BYTES)
      throw new RangeError("incomplete");
    return { authority: authorityOf(publicKey), grants: json.grants, secret, parent: secret };
  } catch {
    return "It is incomplete, or was changed.";
  }
}

/** Returns a key that can do what the given one can, within the limits of the grant. */
export function deriveKey({ authority, grants, parent }: Key, grant: Grant): string {
  if (grants.length === MAX_GRANTS) {
    throw invalidArgument(`This key was derived ${MAX_GRANTS} times, which is the maximum.`);
  }
  const id = grant.id ?? randomBytes(6).toString("base64url");
  const text = JSON.stringify({ ...parseGrant(JSON.stringify(grant)), id });
  const forged = findForgedSubject([...grants, text].map(parseGrant));
  if (forged !== null) throw invalidArgument(`subject: ${forged}.`);
  const json: AccessKeyText = {
    authority: authority.publicKey.export({ format: "der", type: "spki" }).toString("base64url"),
    grants: [...grants, text],
    secret: secretOf(parent, [text]).toString("base64url"),
  };
  const key = ACCESS_PREFIX + Buffer.from(JSON.stringify(json)).toString("base64url");
  if (key.length <= MAX_KEY_LENGTH) return key;
  const problem = `The key would have ${key.length} characters, of at most ${MAX_KEY_LENGTH}`;
  throw invalidArgument(`${problem}. Allow a common prefix instead of many names.`);
}

/** Returns the secret of the key that is derived with these grants. */
export const secretOf = (parent: Uint8Array, grants: readonly string[]): Buffer =>
  grants.reduce((secret, grant) => createHmac("sha256", secret).update(grant).digest(), Buffer.from(parent));

function authorityOf(publicKey: KeyObject): Authority {
  const hash = createHash("sha256").update(publicKey.export({ format: "der", type: "spki" }));
  return { id: hash.digest("base64url").slice(0, 12), publicKey, privateKey: null };
}

const derive = (secret: Uint8Array, purpose: string, bytes = SECRET_BYTES): Buffer =>
  Buffer.from(hkdfSync("sha256", secret, "conclave", purpose, bytes));
