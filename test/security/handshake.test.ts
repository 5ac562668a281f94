/** The proofs in a handshake, attacked by a process that can read, change, repeat and send everything, but has no secret. */

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { hasCode } from "../../src/base/errors.ts";
import { admit, IN_PROCESS } from "../../src/security/admission.ts";
import type { Authenticator, Exchange, Verifier } from "../../src/security/authenticator.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { type Identity, type SecretGrant, UNRESTRICTED } from "../../src/security/rights.ts";
import { createSecret, deriveBytes, deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { SecretAuthenticator, type SecretAuthenticatorOptions } from "../../src/security/secret-authenticator.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: handshake");

const SECRET = createSecret();
const CERTIFICATE = "AA:BB";
const hello = (name: string, data: Uint8Array): Uint8Array => Buffer.concat([Buffer.from(name), data]);

const withSecrets = (
  secrets: readonly string[],
  options: Partial<SecretAuthenticatorOptions> = {},
): SecretAuthenticator =>
  new SecretAuthenticator({ secrets: secrets.map((secret) => parseSecret(secret)), ...options });

/** The parts of the handshake that an attacker between the two sides can change. */
interface Attack {
  /** The hellos as the other side receives them. */
  readonly dialerHello?: (hello: Uint8Array) => Uint8Array;
  readonly acceptorHello?: (hello: Uint8Array) => Uint8Array;
  readonly respond?: (response: Uint8Array, exchange: Exchange) => Uint8Array;
  readonly proof?: (proof: Uint8Array) => Uint8Array;
  /** The certificate that the dialer sees. */
  readonly certificate?: string | null;
}

const same = (bytes: Uint8Array): Uint8Array => bytes;

/** Lets two processes authenticate each other, and returns what the acceptor learns about the dialer. */
async function shakeHands(dialer: Authenticator, acceptor: Verifier, attack: Attack = {}): Promise<Identity> {
  const offer = dialer.offer();
  const sent = hello("dialer", offer);
  const acceptorHello = Buffer.from("acceptor");
  const atAcceptor: Exchange = {
    dialerHello: (attack.dialerHello ?? same)(sent),
    acceptorHello,
    certificate: CERTIFICATE,
  };
  const response = acceptor.respond(offer, atAcceptor);
  const atDialer: Exchange = {
    dialerHello: sent,
    acceptorHello: (attack.acceptorHello ?? same)(acceptorHello),
    certificate: attack.certificate === undefined ? CERTIFICATE : attack.certificate,
  };
  const received = attack.respond === undefined ? response : attack.respond(response, atDialer);
  const proof = await dialer.prove(received, atDialer);
  return acceptor.identify((attack.proof ?? same)(proof), response, atAcceptor);
}

async function rejects(code: string, handshake: Promise<unknown>): Promise<void> {
  const error = await handshake.then(
    () => null,
    (reason: unknown) => reason,
  );
  assert.ok(hasCode(error, code as "WRONG_SECRET"), `expected ${code}, not ${error}`);
}

const rename = (bytes: Uint8Array): Uint8Array => Buffer.from(Buffer.from(bytes).toString().replace(/[eo]r/, "x"));
const derived = (grant: Omit<SecretGrant, "allow">): string =>
  deriveSecret(parseSecret(SECRET), { allow: "all", ...grant });

test("the secret of the cluster gives all rights, and a derived secret those of its grants", async () => {
  assert.equal(await shakeHands(withSecrets([SECRET]), withSecrets([SECRET])), UNRESTRICTED);
  const reader = await shakeHands(withSecrets([derived({ right: "read", id: "r1" })]), withSecrets([SECRET]));
  assert.equal([reader.right, reader.secretIds], ["read", ["r1"]]);
});

test("a grant can't add rights to those of the secret from which it was derived", async () => {
  const reader = derived({ right: "read", id: "r1" });
  const secret = deriveSecret(parseSecret(reader), { right: "admin", id: "r2", allow: "all" });
  assert.is((await shakeHands(withSecrets([secret]), withSecrets([SECRET]))).right, "read");
});

test("a secret whose holder has added another subject is rejected", async () => {
  const own = parseSecret(derived({ right: "read", subject: "eve" }));
  const shakeHandsAs = (subject: string): Promise<Identity> => {
    const added = JSON.stringify({ right: "read", subject, allow: "all" });
    const secret = { ...own, grants: [...own.grants, added], bytes: deriveBytes(own.bytes, [added]) };
    return shakeHands(new SecretAuthenticator({ secrets: [secret] }), withSecrets([SECRET]));
  };
  assert.is((await shakeHandsAs("eve")).caller, "eve");
  await rejects("WRONG_SECRET", shakeHandsAs("ann"));
  assert.throws(() => deriveSecret(own, { right: "read", subject: "ann" }), /another subject/);
});

test("a token is rejected as a secret, also if its holder has added a grant", async () => {
  const own = parseSecret(deriveSecret(parseSecret(SECRET), { id: "eve", allow: { keys: ["a"] } }));
  await rejects("WRONG_SECRET", shakeHands(new SecretAuthenticator({ secrets: [own] }), withSecrets([SECRET])));
  for (const grant of [{ right: "write", allow: "all" }, { allow: { keys: ["a"] } }, { subject: "ann" }] as const) {
    const added = JSON.stringify(grant);
    const secret = { ...own, grants: [...own.grants, added], bytes: deriveBytes(own.bytes, [added]) };
    await rejects("WRONG_SECRET", shakeHands(new SecretAuthenticator({ secrets: [secret] }), withSecrets([SECRET])));
    assert.throws(() => deriveSecret(own, grant), /Nothing can be derived from a token/);
  }
});

test("a process with the secret of another cluster is rejected on both sides", async () => {
  await rejects("WRONG_SECRET", shakeHands(withSecrets([createSecret()]), withSecrets([SECRET])));
});

test("while a secret is replaced, processes with the old, the new or both secrets accept each other", async () => {
  const fresh = createSecret();
  const stages = [[SECRET], [fresh, SECRET], [fresh]];
  for (const [i, dialer] of stages.entries()) {
    for (const [j, acceptor] of stages.entries()) {
      const handshake = shakeHands(withSecrets(dialer), withSecrets(acceptor));
      if (Math.abs(i - j) < 2) assert.is((await handshake).right, "node");
      else await rejects("WRONG_SECRET", handshake);
    }
  }
});

test("a changed hello is rejected, on whichever side it was changed", async () => {
  await rejects("WRONG_SECRET", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { dialerHello: rename }));
  await rejects("WRONG_SECRET", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { acceptorHello: rename }));
});

test("a response or proof of an earlier handshake is rejected", async () => {
  const [dialer, acceptor] = [withSecrets([SECRET]), withSecrets([SECRET])];
  let response: Uint8Array = Buffer.alloc(0);
  let proof: Uint8Array = Buffer.alloc(0);
  await shakeHands(dialer, acceptor, { respond: (bytes) => (response = bytes), proof: (bytes) => (proof = bytes) });
  await rejects("WRONG_SECRET", shakeHands(dialer, acceptor, { respond: () => response }));
  await rejects("WRONG_SECRET", shakeHands(dialer, acceptor, { proof: () => proof }));
});

test("a client can't respond as a node, not even to a client with the same secret", async () => {
  const client = withSecrets([derived({ right: "admin" })]);
  const impostor = (_response: Uint8Array, exchange: Exchange): Uint8Array => client.respond(client.offer(), exchange);
  await rejects("WRONG_SECRET", shakeHands(client, withSecrets([SECRET]), { respond: impostor }));
});

test("an attacker who has a certificate that the dialer trusts, but no secret, is rejected", async () => {
  await rejects("WRONG_SECRET", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { certificate: "CC:DD" }));
  await rejects("WRONG_SECRET", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { certificate: null }));
});

test("a proof with the grants of another secret is rejected", async () => {
  const [reader, admin] = [derived({ right: "read" }), derived({ right: "admin" })].map((secret) =>
    parseSecret(secret),
  );
  const proof = (bytes: Uint8Array): Uint8Array =>
    Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(bytes).toString()), grants: admin?.grants }));
  assert.is.not(reader, undefined);
  await rejects(
    "WRONG_SECRET",
    shakeHands(withSecrets([derived({ right: "read" })]), withSecrets([SECRET]), { proof }),
  );
  const without = (bytes: Uint8Array): Uint8Array =>
    Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(bytes).toString()), grants: [] }));
  await rejects(
    "WRONG_SECRET",
    shakeHands(withSecrets([derived({ right: "read" })]), withSecrets([SECRET]), { proof: without }),
  );
});

test("a dialer without a secret is rejected with SECRET_REQUIRED, unless the cluster is about to get its first secret", async () => {
  const nothing = (): Uint8Array => new Uint8Array(0);
  await rejects("SECRET_REQUIRED", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { proof: nothing }));
  const open = admit(createSecurity({ secret: [SECRET, "none"] }, standardClock), IN_PROCESS);
  assert.ok(open.type === "admitted");
  assert.is((await shakeHands(withSecrets([SECRET]), open.verifier, { proof: nothing })).right, "node");
});

test("an expired or revoked secret is rejected with SECRET_EXPIRED", async () => {
  const secret = derived({ right: "read", id: "r1", expiresAt: 1_000 });
  const at = (timeMs: number, isRevoked = false): Promise<Identity> =>
    shakeHands(
      withSecrets([secret]),
      withSecrets([SECRET], { timeMs: () => timeMs, revokedSecrets: new Set(isRevoked ? ["r1"] : []) }),
    );
  assert.is((await at(999)).right, "read");
  await rejects("SECRET_EXPIRED", at(1_000));
  await rejects("SECRET_EXPIRED", at(999, true));
});

test("invalid bytes are rejected with WRONG_SECRET, and never throw anything else", async () => {
  const invalid = [
    "{",
    "[]",
    "null",
    JSON.stringify({ token: derived({ right: "read" }) }),
    '{"grants":["{"],"mac":""}',
    '{"grants":[],"mac":"AA"}',
  ];
  for (const text of invalid) {
    const bytes = (): Uint8Array => Buffer.from(text);
    await rejects("WRONG_SECRET", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { proof: bytes }));
    await rejects("WRONG_SECRET", shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { respond: bytes }));
  }
});

test("a proof with hundreds of strings is rejected, because an attacker could choose strings whose hashes collide", async () => {
  const shakeWith = (count: number): Promise<Identity> => {
    const padding = Array.from({ length: count }, (_, i) => `${i}`);
    const proof = (bytes: Uint8Array) =>
      Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(bytes).toString()), padding }));
    return shakeHands(withSecrets([SECRET]), withSecrets([SECRET]), { proof });
  };
  await shakeWith(3);
  assert.ok(hasCode(await shakeWith(300).catch((error: unknown) => error), "WRONG_SECRET"));
});

test.run();
