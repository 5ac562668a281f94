/** Authentication with keys, on Node, Deno and Bun. Browsers have tokens instead (`token-authenticator.ts`). */

import { createHash, createHmac, randomBytes, sign, timingSafeEqual, verify } from "node:crypto";
import * as v from "valibot";
import { ConclaveError, messageOf } from "../errors.ts";
import { warnOnce } from "../runtime/warning.ts";
import type { Authenticator, Exchange, Verifier } from "./authenticator.ts";
import { checkGrant, findForgedSubject, identityOf, parseGrant } from "./grant.ts";
import { isAccessKey, type Key, MAX_GRANTS, parseKey, secretOf } from "./key.ts";
import type { Grant, Identity } from "./rights.ts";
import { REVOKED } from "./security.ts";

export interface KeyAuthenticatorOptions {
  /** The newest first: those after it are accepted while they are being replaced. */
  readonly keys: readonly Key[];
  /** Also connects to processes without a key. For the time in which a cluster gets its first key. */
  readonly allowsNoKey?: boolean;
  /** The time of day. Default: that of the system. */
  readonly timeMs?: (() => number) | undefined;
  /** Checks a token that was not created by this cluster. Returns null if it is not valid. */
  readonly authenticate?: ((token: string) => Promise<Grant | null>) | undefined;
  /** The ids of derived keys that are no longer accepted. It may change. */
  readonly revokedKeys?: ReadonlySet<string> | undefined;
}

/** All signatures have the same length. */
const SIGNATURE = { dsaEncoding: "ieee-p1363" } as const;

const offerSchema = v.object({
  nonce: v.string(),
  /** The ids of the cluster keys that the dialer accepts. */
  keys: v.array(v.string()),
});
const answerSchema = v.object({ statement: v.string(), signature: v.string() });
const statementSchema = v.object({
  /** The cluster key with which the acceptor signs; null if the two sides have none in common. */
  key: v.nullable(v.string()),
  nonce: v.string(),
  /** The certificate that the acceptor uses; null if another program encrypts its connections. */
  certificate: v.nullable(v.string()),
});
const proofSchema = v.union([
  v.object({ grants: v.pipe(v.array(v.string()), v.maxLength(MAX_GRANTS)), mac: v.string() }),
  v.object({ token: v.string() }),
]);

export class KeyAuthenticator implements Authenticator, Verifier {
  readonly #options: KeyAuthenticatorOptions;

  constructor(options: KeyAuthenticatorOptions) {
    this.#options = options;
  }

  offer(): Uint8Array {
    const { keys } = this.#options;
    return encode({ nonce: createNonce(), keys: keys.map(({ authority }) => authority.id) });
  }

  answer(offer: Uint8Array, exchange: Exchange): Uint8Array {
    const { keys } = this.#options;
    const offered = decode(offerSchema, offer)?.keys ?? [];
    const authority = keys.map((key) => key.authority).find(({ id }) => offered.includes(id));
    const privateKey = authority?.privateKey ?? null;
    const { certificate } = exchange;
    const key = privateKey === null ? null : authority?.id;
    const statement = JSON.stringify({ key, nonce: createNonce(), certificate });
    if (privateKey === null) return encode({ statement, signature: "" });
    const signature = sign("sha256", digestOf("acceptor", exchange, statement), { key: privateKey, ...SIGNATURE });
    return encode({ statement, signature: signature.toString("base64url") });
  }

  async prove(answer: Uint8Array, exchange: Exchange): Promise<Uint8Array> {
    const signed = decode(answerSchema, answer);
    if (signed === null) {
      if (this.#options.allowsNoKey) return new Uint8Array(0);
      throw new ConclaveError("WRONG_KEY", "it has no key. Start it with the key of the cluster");
    }
    const statement = decode(statementSchema, Buffer.from(signed.statement));
    if (statement === null) throw new ConclaveError("WRONG_KEY", "its answer is not valid");
    const { key: id, certificate } = statement;
    const key = this.#options.keys.find(({ authority }) => authority.id === id);
    if (key === undefined) throw new ConclaveError("WRONG_KEY", "it has the key of another cluster");
    const signature = Buffer.from(signed.signature, "base64url");
    const digest = digestOf("acceptor", exchange, signed.statement);
    if (!verify("sha256", digest, { key: key.authority.publicKey, ...SIGNATURE }, signature)) {
      throw new ConclaveError("WRONG_KEY", "it can't prove that it is a node of the cluster");
    }
    if (certificate !== null && certificate !== exchange.certificate) {
      throw new ConclaveError("WRONG_KEY", "another program decrypts the connection on the way to the node");
    }
    return encode({ grants: key.grants, mac: macOf(key.secret, exchange, answer).toString("base64url") });
  }

  async identify(proof: Uint8Array, answer: Uint8Array, exchange: Exchange): Promise<Identity> {
    const { timeMs = Date.now } = this.#options;
    if (proof.byteLength === 0) throw new ConclaveError("KEY_REQUIRED", "this cluster requires a key");
    const proven = decode(proofSchema, proof);
    if (proven === null) throw new ConclaveError("WRONG_KEY", "the proof of the key is not valid");
    const grants =
      "token" in proven ? await this.#grantsOfToken(proven.token) : this.#provenGrants(proven, answer, exchange);
    for (const { id, expiresAt = Number.POSITIVE_INFINITY } of grants) {
      if (expiresAt <= timeMs()) throw new ConclaveError("KEY_EXPIRED", "the key has expired");
      if (id !== undefined && this.#options.revokedKeys?.has(id)) throw new ConclaveError("KEY_EXPIRED", REVOKED);
    }
    const forged = findForgedSubject(grants);
    if (forged !== null) throw new ConclaveError("WRONG_KEY", forged);
    return identityOf(grants);
  }

  #provenGrants(
    { grants, mac }: { readonly grants: readonly string[]; readonly mac: string },
    answer: Uint8Array,
    exchange: Exchange,
  ): readonly Grant[] {
    const isProven = this.#options.keys.some(({ secret, parent }) =>
      isSame(mac, macOf(grants.length === 0 ? secret : secretOf(parent, grants), exchange, answer)),
    );
    if (!isProven) throw new ConclaveError("WRONG_KEY", "the key belongs to another cluster");
    return grants.map(parseGrant);
  }

  async #grantsOfToken(token: string): Promise<readonly Grant[]> {
    const { keys } = this.#options;
    if (isAccessKey(token)) {
      const key = tryParseKey(token);
      const isOwn = keys.some(
        ({ parent }) => key !== null && timingSafeEqual(key.secret, secretOf(parent, key.grants)),
      );
      if (key !== null && isOwn) return key.grants.map(parseGrant);
    } else {
      const grant = await this.#authenticate(token);
      if (grant !== null) return [grant];
    }
    throw new ConclaveError("WRONG_KEY", "the token is not valid");
  }

  /** The sender of the token does not get the text of an error of the program. */
  async #authenticate(token: string): Promise<Grant | null> {
    try {
      const grant = (await this.#options.authenticate?.(token)) ?? null;
      return grant === null ? null : checkGrant(grant);
    } catch (cause) {
      warnOnce(`\`authenticate\` has failed: ${messageOf(cause)}`);
      throw new Error("the token can't be checked", { cause });
    }
  }
}

/** Returns null if the token is incomplete. */
function tryParseKey(token: string): Key | null {
  try {
    return parseKey(token);
  } catch {
    return null;
  }
}

/** A digest of everything that was exchanged. The purpose keeps one side's proof from being used as the other's. */
function digestOf(purpose: string, { dialerHello, acceptorHello }: Exchange, last: string | Uint8Array): Buffer {
  const hash = createHash("sha256");
  for (const part of [`conclave ${purpose} 1`, dialerHello, acceptorHello, last]) {
    const bytes = Buffer.from(part);
    hash.update(`${bytes.byteLength} `).update(bytes);
  }
  return hash.digest();
}

const macOf = (secret: Uint8Array, exchange: Exchange, answer: Uint8Array): Buffer =>
  createHmac("sha256", secret)
    .update(digestOf("dialer", exchange, answer))
    .digest();

function isSame(text: string, expected: Uint8Array): boolean {
  const bytes = Buffer.from(text, "base64url");
  return bytes.byteLength === expected.byteLength && timingSafeEqual(bytes, expected);
}

const createNonce = (): string => randomBytes(16).toString("base64url");

const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value));

/** Returns null if the bytes are not valid: they come from processes that are not authenticated yet. */
function decode<T>(schema: v.GenericSchema<unknown, T>, bytes: Uint8Array): T | null {
  try {
    return v.parse(schema, JSON.parse(Buffer.from(bytes).toString()));
  } catch {
    return null;
  }
}
