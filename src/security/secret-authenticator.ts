/** Authentication with the secret of the cluster, or with a secret that is derived from it. */

import { createHash, createHmac, randomBytes, sign, timingSafeEqual, verify } from "node:crypto";
import * as v from "valibot";
import { ConclaveError, messageOf } from "../base/errors.ts";
import { ownFields } from "../base/own-fields.ts";
import type { Authenticator, Exchange, Verifier } from "./authenticator.ts";
import { type CheckedGrant, identityOf, isToken, parseGrants } from "./grant.ts";
import type { RevokedIds } from "./revoked-ids.ts";
import type { Identity } from "./rights.ts";
import { deriveBytes, isAccessSecret, MAX_GRANTS, type Secret, verifyAccessSecret } from "./secret.ts";
import { REVOKED } from "./security.ts";
import { parseSmallJson } from "./small-json.ts";

export interface SecretAuthenticatorOptions {
  /**
   * The secrets, the preferred one first. The other secrets are still accepted while the cluster's secret is being
   * replaced.
   */
  readonly secrets: readonly Secret[];
  /** Also connects to processes that have no secret. That is needed while a running cluster gets its first secret. */
  readonly allowsNoSecret?: boolean;
  /** The time of day. Default: that of the system. */
  readonly timeMs?: (() => number) | undefined;
  /** The ids of revoked secrets. Their owner can add ids at any time. */
  readonly revokedSecrets?: Pick<RevokedIds, "has"> | undefined;
}

/** This encoding gives all signatures the same length. */
const SIGNATURE = { dsaEncoding: "ieee-p1363" } as const;

const offerSchema = v.object({
  nonce: v.string(),
  /** The ids of the cluster secrets that the dialer accepts. */
  secrets: v.array(v.string()),
});
const responseSchema = v.object({ statement: v.string(), signature: v.string() });
const statementSchema = v.object({
  /** The cluster secret with which the acceptor signs; null if the two sides have none in common. */
  secret: v.nullable(v.string()),
  nonce: v.string(),
  /** The certificate that the acceptor uses; null if another program encrypts its connections. */
  certificate: v.nullable(v.string()),
});
const proofSchema = v.object({ grants: v.pipe(v.array(v.string()), v.maxLength(MAX_GRANTS)), mac: v.string() });

export class SecretAuthenticator implements Authenticator, Verifier {
  readonly #options: SecretAuthenticatorOptions;

  constructor(options: SecretAuthenticatorOptions) {
    this.#options = ownFields(options);
  }

  offer(): Uint8Array {
    const { secrets } = this.#options;
    return encode({ nonce: createNonce(), secrets: secrets.map(({ authority }) => authority.id) });
  }

  respond(offer: Uint8Array, exchange: Exchange): Uint8Array {
    const { secrets } = this.#options;
    const offered = decode(offerSchema, offer)?.secrets ?? [];
    const authority = secrets.map((secret) => secret.authority).find(({ id }) => offered.includes(id));
    const privateKey = authority?.privateKey ?? null;
    const { certificate } = exchange;
    const secret = privateKey === null ? null : authority?.id;
    const statement = JSON.stringify({ secret, nonce: createNonce(), certificate });
    if (privateKey === null) return encode({ statement, signature: "" });
    const signature = sign("sha256", digestOf("acceptor", exchange, statement), { key: privateKey, ...SIGNATURE });
    return encode({ statement, signature: signature.toString("base64url") });
  }

  async prove(response: Uint8Array, exchange: Exchange): Promise<Uint8Array> {
    const signed = decode(responseSchema, response);
    if (signed === null) {
      if (this.#options.allowsNoSecret) return new Uint8Array(0);
      throw new ConclaveError("WRONG_SECRET", "it has no secret. Start it with the secret of the cluster");
    }
    const statement = parseSmallJson(statementSchema, signed.statement);
    if (statement === null) throw new ConclaveError("WRONG_SECRET", "its response is not valid");
    const { secret: id, certificate } = statement;
    const secret = this.#options.secrets.find(({ authority }) => authority.id === id);
    if (secret === undefined) throw new ConclaveError("WRONG_SECRET", "it has the secret of another cluster");
    const signature = Buffer.from(signed.signature, "base64url");
    const digest = digestOf("acceptor", exchange, signed.statement);
    if (!verify("sha256", digest, { key: secret.authority.publicKey, ...SIGNATURE }, signature)) {
      throw new ConclaveError("WRONG_SECRET", "it can't prove that it is a node of the cluster");
    }
    if (certificate !== null && certificate !== exchange.certificate) {
      throw new ConclaveError("WRONG_SECRET", "another program decrypts the connection on the way to the node");
    }
    return encode({ grants: secret.grants, mac: macOf(secret.bytes, exchange, response).toString("base64url") });
  }

  async identify(proof: Uint8Array, response: Uint8Array, exchange: Exchange): Promise<Identity> {
    if (proof.byteLength === 0) throw secretRequired();
    const proven = decode(proofSchema, proof);
    if (proven === null) throw new ConclaveError("WRONG_SECRET", "the proof of the secret is not valid");
    const { grants, mac } = proven;
    const isProven = this.#options.secrets.some(({ bytes, parent }) =>
      isSame(mac, macOf(grants.length === 0 ? bytes : deriveBytes(parent, grants), exchange, response)),
    );
    if (!isProven) throw new ConclaveError("WRONG_SECRET", "the secret belongs to another cluster");
    return this.#accept(grants);
  }

  identifyBearer(secret: string | null): Identity {
    if (secret === null) throw secretRequired();
    const grants = isAccessSecret(secret) ? verifyAccessSecret(secret, this.#options.secrets) : null;
    if (grants === null) throw new ConclaveError("WRONG_SECRET", "the secret is not valid");
    return this.#accept(grants);
  }

  /** Returns the identity of a secret whose HMAC is verified, unless its grants rule it out. */
  #accept(strings: readonly string[]): Identity {
    const { timeMs = Date.now, revokedSecrets } = this.#options;
    const grants = readGrants(strings);
    // The holder of a token can compute a valid proof too, and nodes do not check the names that a token allows.
    if (isToken(grants)) throw new ConclaveError("WRONG_SECRET", "an access token is not a secret");
    const identity = identityOf(grants);
    if (identity.expiresAt <= timeMs()) throw new ConclaveError("SECRET_EXPIRED", "the secret has expired");
    if (identity.secretIds.some((id) => revokedSecrets?.has(id))) throw new ConclaveError("SECRET_EXPIRED", REVOKED);
    return identity;
  }
}

const secretRequired = (): ConclaveError => new ConclaveError("SECRET_REQUIRED", "this cluster requires a secret");

/** @throws ConclaveError `WRONG_SECRET` if the holder of a secret has appended a grant that is not valid */
function readGrants(strings: readonly string[]): readonly CheckedGrant[] {
  try {
    return parseGrants(strings);
  } catch (error) {
    throw new ConclaveError("WRONG_SECRET", messageOf(error));
  }
}

/**
 * Returns a digest of everything that was exchanged. `purpose` keeps the proof of one side from being reused as the
 * proof of the other side.
 */
function digestOf(purpose: string, { dialerHello, acceptorHello }: Exchange, last: string | Uint8Array): Buffer {
  const hash = createHash("sha256");
  for (const part of [`conclave ${purpose} 1`, dialerHello, acceptorHello, last]) {
    const bytes = Buffer.from(part);
    hash.update(`${bytes.byteLength} `).update(bytes);
  }
  return hash.digest();
}

const macOf = (bytes: Uint8Array, exchange: Exchange, response: Uint8Array): Buffer =>
  createHmac("sha256", bytes)
    .update(digestOf("dialer", exchange, response))
    .digest();

function isSame(text: string, expected: Uint8Array): boolean {
  const bytes = Buffer.from(text, "base64url");
  return bytes.byteLength === expected.byteLength && timingSafeEqual(bytes, expected);
}

const createNonce = (): string => randomBytes(16).toString("base64url");

const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value));

/** Returns null if the bytes are not valid. */
const decode = <T extends object>(schema: v.GenericSchema<unknown, T>, bytes: Uint8Array): T | null =>
  parseSmallJson(schema, Buffer.from(bytes).toString());
