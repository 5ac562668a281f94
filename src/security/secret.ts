/**
 * Secrets. The cluster's secret is 32 random bytes, which only nodes and directories (name servers) have. Weaker
 * secrets are derived from it, and from each other. Each derivation adds a grant, which restricts the secret further.
 * Nodes compute the bytes of a derived secret from its grants, so they need no list of secrets.
 *
 *     bytes of the cluster   --HKDF-->  authority, a key pair: signs the handshakes and certificates of nodes
 *                            --HKDF-->  proof of nodes
 *                            --HKDF-->  s0,  s1 = HMAC(s0, first grant),  s2 = HMAC(s1, second grant), …
 */

import {
  createHash,
  createHmac,
  createPublicKey,
  createSecretKey,
  hkdfSync,
  type KeyObject,
  randomBytes,
  timingSafeEqual,
} from "node:crypto";
import * as v from "valibot";
import { checkNoOptions } from "../base/api/options.ts";
import { ConclaveError, invalidArgument } from "../base/errors.ts";
import { MAX_SECRET_LENGTH } from "./authenticator.ts";
import { derivePrivateKey } from "./certificate.ts";
import { checkGrant, parseGrant, parseGrants } from "./grant.ts";
import type { Grant, SecretGrant } from "./rights.ts";
import { parseSmallJson } from "./small-json.ts";

const SECRET_BYTES = 32;
const CLUSTER_PREFIX = "conclave-secret-";
const ACCESS_PREFIX = "conclave-access-";

/** The longest chain of secrets that are derived from each other. */
export const MAX_GRANTS = 8;

/**
 * The key pair of a cluster. Holders of derived secrets have only the public half, so they can verify nodes but not
 * pose as one.
 *
 * @internal The published types must not need those of Node, because browser code imports them too.
 */
interface Authority {
  /** Identifies the secret of the cluster. It is not confidential. */
  readonly id: string;
  readonly publicKey: KeyObject;
  /** The public key as text. It is kept, because exporting it would take most of the time of creating a token. */
  readonly encodedKey: string;
  readonly privateKey: KeyObject | null;
}

/** @internal */
export interface Secret {
  readonly authority: Authority;
  /** The secret's grants as JSON, in the order in which they were added. Empty for the cluster's own secret. */
  readonly grants: readonly string[];
  /** The HMAC key with which a process proves that it has the secret. */
  readonly bytes: Uint8Array;
  /** The bytes from which weaker secrets are derived. */
  readonly parent: Uint8Array;
}

/**
 * Returns a new secret for a cluster.
 *
 * @example
 * ```ts
 * import { createSecret } from "conclave";
 *
 * const secret = createSecret();
 * console.log(secret.startsWith("conclave-")); // true
 * ```
 */
export function createSecret(...rest: []): string {
  checkNoOptions("createSecret", rest);
  return CLUSTER_PREFIX + randomBytes(SECRET_BYTES).toString("base64url");
}

/**
 * Whether a text is meant to be a secret of Conclave, and not a token of another issuer. The secret might still be
 * malformed.
 */
export const hasSecretPrefix = (text: string): boolean =>
  [CLUSTER_PREFIX, ACCESS_PREFIX].some((prefix) => text.includes(prefix));

/** Whether this is a derived secret of some cluster, and not a token of another issuer. */
export const isAccessSecret = (text: string): boolean => text.startsWith(ACCESS_PREFIX);

/**
 * @internal
 * @param source the option or variable that has the text, for errors
 * @throws ConclaveError `SECRET_INVALID`, without the text of the secret
 */
export function parseSecret(text: string, source = "This"): Secret {
  const secret = readSecret(text.trim());
  if (typeof secret !== "string") return secret;
  // Do not attach a cause, because errors of `JSON.parse` quote the text, which is a secret.
  throw new ConclaveError(
    "SECRET_INVALID",
    `${source} is not a valid secret. ${secret} "npx --no-install conclave secret" creates one.`,
  );
}

/** Returns the secret, or a sentence that says why the text is not a valid secret. */
function readSecret(text: string): Secret | string {
  if (text.startsWith(CLUSTER_PREFIX)) return parseClusterSecret(text.slice(CLUSTER_PREFIX.length));
  if (text.startsWith(ACCESS_PREFIX)) return parseAccessSecret(text);
  return text === ""
    ? "The list of secrets has an extra comma."
    : `A secret begins with ${CLUSTER_PREFIX} or ${ACCESS_PREFIX}.`;
}

function parseClusterSecret(text: string): Secret | string {
  const bytes = Buffer.from(text, "base64url");
  if (bytes.byteLength !== SECRET_BYTES || bytes.toString("base64url") !== text) {
    return "It is incomplete, or has additional characters.";
  }
  const privateKey = derivePrivateKey(derive(bytes, "authority", 48));
  const authority = { ...authorityOf(createPublicKey(privateKey)), privateKey };
  return { authority, grants: [], bytes: derive(bytes, "node"), parent: derive(bytes, "access") };
}

/** The JSON of a derived secret: the public half of the authority, the grants, and the bytes. */
const accessSecretSchema = v.object({
  authority: v.string(),
  grants: v.pipe(v.array(v.string()), v.minLength(1), v.maxLength(MAX_GRANTS)),
  bytes: v.pipe(
    v.string(),
    v.transform((text) => Buffer.from(text, "base64url")),
    v.length(SECRET_BYTES),
  ),
});

const decodeAccessSecret = (text: string) =>
  parseSmallJson(accessSecretSchema, Buffer.from(text.slice(ACCESS_PREFIX.length), "base64url").toString());

function parseAccessSecret(text: string): Secret | string {
  const problem = "It is incomplete, or was changed.";
  const decoded = decodeAccessSecret(text);
  if (decoded === null) return problem;
  const { authority, grants, bytes } = decoded;
  try {
    const publicKey = createPublicKey({ key: Buffer.from(authority, "base64url"), format: "der", type: "spki" });
    return { authority: authorityOf(publicKey), grants, bytes, parent: bytes };
  } catch {
    return problem;
  }
}

/**
 * Checks the HMAC of a derived secret that an unauthenticated client has sent. It parses neither the grants nor the key
 * of the authority, because the check does not need them, and a well-formed key can be slow to parse.
 *
 * @internal
 * @returns the grants; null unless the text was derived from one of `secrets`
 */
export function verifyAccessSecret(text: string, secrets: readonly Secret[]): readonly string[] | null {
  const decoded = decodeAccessSecret(text);
  if (decoded === null) return null;
  const { grants, bytes } = decoded;
  const isDerivedFrom = ({ parent, grants: own }: Secret): boolean =>
    own.every((grant, i) => grant === grants[i]) &&
    timingSafeEqual(bytes, deriveBytes(parent, grants.slice(own.length)));
  return secrets.some(isDerivedFrom) ? grants : null;
}

/** @internal Returns a new secret that is allowed to do only what both the given secret and the grant allow. */
export function deriveSecret({ authority, grants, parent }: Secret, grant: Grant | SecretGrant): string {
  if (grants.length === MAX_GRANTS) {
    throw invalidArgument(`This secret was derived ${MAX_GRANTS} times, which is the maximum.`);
  }
  const id = checkGrant(grant).id ?? randomBytes(6).toString("base64url");
  const text = JSON.stringify({ ...grant, id });
  parseGrants([...grants, text]);
  const json: v.InferInput<typeof accessSecretSchema> = {
    authority: authority.encodedKey,
    grants: [...grants, text],
    bytes: deriveBytes(parent, [text]).toString("base64url"),
  };
  const secret = ACCESS_PREFIX + Buffer.from(JSON.stringify(json)).toString("base64url");
  if (secret.length <= MAX_SECRET_LENGTH) return secret;
  const problem = `The secret would have ${secret.length} characters, of at most ${MAX_SECRET_LENGTH}`;
  throw invalidArgument(`${problem}. Allow a common prefix instead of many names.`);
}

/** The `parent` of each secret as a key. Node takes several times as long for an HMAC whose key is an array. */
const parentKeys = new WeakMap<Uint8Array, KeyObject>();

/** @internal Returns the bytes of the secret that is derived with these grants. */
export function deriveBytes(parent: Uint8Array, grants: readonly string[]): Buffer {
  const parentKey = parentKeys.get(parent) ?? createSecretKey(parent);
  parentKeys.set(parent, parentKey);
  let bytes: Buffer | null = null;
  for (const grant of grants)
    bytes = createHmac("sha256", bytes ?? parentKey)
      .update(grant)
      .digest();
  return bytes ?? Buffer.from(parent);
}

function authorityOf(publicKey: KeyObject): Authority {
  const der = publicKey.export({ format: "der", type: "spki" });
  const id = createHash("sha256").update(der).digest("base64url").slice(0, 12);
  return { id, publicKey, encodedKey: der.toString("base64url"), privateKey: null };
}

const derive = (bytes: Uint8Array, purpose: string, length = SECRET_BYTES): Buffer =>
  Buffer.from(hkdfSync("sha256", bytes, "conclave", purpose, length));

/** Returns the id that revokes a derived secret. @throws ConclaveError `SECRET_INVALID`, `INVALID_ARGUMENT` */
export function idOfSecret(text: string): string {
  const last = parseSecret(text).grants.at(-1);
  const id = last === undefined ? null : parseGrant(last).id;
  if (id === null) throw invalidArgument("The secret of a cluster can't be revoked. Replace it instead.");
  return id;
}
