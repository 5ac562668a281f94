/** The proofs in a handshake, attacked by a process that can read, change, repeat and send everything, but has no key. */

import * as assert from "uvu/assert";
import { hasCode } from "../../../src/platform/errors.ts";
import { admit, IN_PROCESS } from "../../../src/platform/security/admission.ts";
import type { Authenticator, Exchange, Verifier } from "../../../src/platform/security/authenticator.ts";
import { createSecurity } from "../../../src/platform/security/create-security.ts";
import { createKey, deriveKey, parseKey, secretOf } from "../../../src/platform/security/key.ts";
import { KeyAuthenticator, type KeyAuthenticatorOptions } from "../../../src/platform/security/key-authenticator.ts";
import { type Identity, UNRESTRICTED } from "../../../src/platform/security/rights.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: handshake");

const KEY = createKey();
const CERTIFICATE = "AA:BB";
const hello = (name: string, data: Uint8Array): Uint8Array => Buffer.concat([Buffer.from(name), data]);

const withKeys = (keys: readonly string[], options: Partial<KeyAuthenticatorOptions> = {}): KeyAuthenticator =>
  new KeyAuthenticator({ keys: keys.map((key) => parseKey(key)), ...options });

/** The parts of the handshake that an attacker between the two sides can change. */
interface Attack {
  /** The hellos as the other side receives them. */
  readonly dialerHello?: (hello: Uint8Array) => Uint8Array;
  readonly acceptorHello?: (hello: Uint8Array) => Uint8Array;
  readonly answer?: (answer: Uint8Array, exchange: Exchange) => Uint8Array;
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
  const answer = acceptor.answer(offer, atAcceptor);
  const atDialer: Exchange = {
    dialerHello: sent,
    acceptorHello: (attack.acceptorHello ?? same)(acceptorHello),
    certificate: attack.certificate === undefined ? CERTIFICATE : attack.certificate,
  };
  const received = attack.answer === undefined ? answer : attack.answer(answer, atDialer);
  const proof = await dialer.prove(received, atDialer);
  return acceptor.identify((attack.proof ?? same)(proof), answer, atAcceptor);
}

async function rejects(code: string, handshake: Promise<unknown>): Promise<void> {
  const error = await handshake.then(
    () => null,
    (reason: unknown) => reason,
  );
  assert.ok(hasCode(error, code as "WRONG_KEY"), `expected ${code}, not ${error}`);
}

const rename = (bytes: Uint8Array): Uint8Array => Buffer.from(Buffer.from(bytes).toString().replace(/[eo]r/, "x"));
const derived = (grant: Parameters<typeof deriveKey>[1]): string =>
  deriveKey(parseKey(KEY), { allow: "all", ...grant });

test("the key of the cluster gives all rights, and a derived key those of its grants", async () => {
  assert.equal(await shakeHands(withKeys([KEY]), withKeys([KEY])), UNRESTRICTED);
  const reader = await shakeHands(withKeys([derived({ right: "read", id: "r1" })]), withKeys([KEY]));
  assert.equal([reader.right, reader.keyIds], ["read", ["r1"]]);
});

test("a grant can't add rights to those of the key from which it was derived", async () => {
  const reader = derived({ right: "read", id: "r1" });
  const key = deriveKey(parseKey(reader), { right: "admin", id: "r2", allow: "all" });
  assert.is((await shakeHands(withKeys([key]), withKeys([KEY]))).right, "read");
});

test("a key whose holder has added another subject is rejected", async () => {
  const own = parseKey(derived({ right: "read", subject: "eve", allow: { keys: ["a"] } }));
  const shakeHandsAs = (subject: string): Promise<Identity> => {
    const added = JSON.stringify({ right: "read", subject, allow: "all" });
    const key = { ...own, grants: [...own.grants, added], secret: secretOf(own.secret, [added]) };
    return shakeHands(new KeyAuthenticator({ keys: [key] }), withKeys([KEY]));
  };
  assert.is((await shakeHandsAs("eve")).caller, "eve");
  await rejects("WRONG_KEY", shakeHandsAs("ann"));
  assert.throws(() => deriveKey(own, { right: "read", subject: "ann" }), /another subject/);
});

test("a process with the key of another cluster is rejected on both sides", async () => {
  await rejects("WRONG_KEY", shakeHands(withKeys([createKey()]), withKeys([KEY])));
});

test("while a key is replaced, processes with the old, the new or both keys accept each other", async () => {
  const fresh = createKey();
  const stages = [[KEY], [fresh, KEY], [fresh]];
  for (const [i, dialer] of stages.entries()) {
    for (const [j, acceptor] of stages.entries()) {
      const handshake = shakeHands(withKeys(dialer), withKeys(acceptor));
      if (Math.abs(i - j) < 2) assert.is((await handshake).right, "node");
      else await rejects("WRONG_KEY", handshake);
    }
  }
});

test("a changed hello is rejected, on whichever side it was changed", async () => {
  await rejects("WRONG_KEY", shakeHands(withKeys([KEY]), withKeys([KEY]), { dialerHello: rename }));
  await rejects("WRONG_KEY", shakeHands(withKeys([KEY]), withKeys([KEY]), { acceptorHello: rename }));
});

test("an answer or proof of an earlier handshake is rejected", async () => {
  const [dialer, acceptor] = [withKeys([KEY]), withKeys([KEY])];
  let answer: Uint8Array = Buffer.alloc(0);
  let proof: Uint8Array = Buffer.alloc(0);
  await shakeHands(dialer, acceptor, { answer: (bytes) => (answer = bytes), proof: (bytes) => (proof = bytes) });
  await rejects("WRONG_KEY", shakeHands(dialer, acceptor, { answer: () => answer }));
  await rejects("WRONG_KEY", shakeHands(dialer, acceptor, { proof: () => proof }));
});

test("a client can't answer as a node, not even to a client with the same key", async () => {
  const client = withKeys([derived({ right: "admin" })]);
  const impostor = (_answer: Uint8Array, exchange: Exchange): Uint8Array => client.answer(client.offer(), exchange);
  await rejects("WRONG_KEY", shakeHands(client, withKeys([KEY]), { answer: impostor }));
});

test("an attacker who has a certificate that the dialer trusts, but no key, is rejected", async () => {
  await rejects("WRONG_KEY", shakeHands(withKeys([KEY]), withKeys([KEY]), { certificate: "CC:DD" }));
  await rejects("WRONG_KEY", shakeHands(withKeys([KEY]), withKeys([KEY]), { certificate: null }));
});

test("a proof with the grants of another key is rejected", async () => {
  const [reader, admin] = [derived({ right: "read" }), derived({ right: "admin" })].map((key) => parseKey(key));
  const proof = (bytes: Uint8Array): Uint8Array =>
    Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(bytes).toString()), grants: admin?.grants }));
  assert.is.not(reader, undefined);
  await rejects("WRONG_KEY", shakeHands(withKeys([derived({ right: "read" })]), withKeys([KEY]), { proof }));
  const without = (bytes: Uint8Array): Uint8Array =>
    Buffer.from(JSON.stringify({ ...JSON.parse(Buffer.from(bytes).toString()), grants: [] }));
  await rejects("WRONG_KEY", shakeHands(withKeys([derived({ right: "read" })]), withKeys([KEY]), { proof: without }));
});

test("a dialer without a key is rejected with KEY_REQUIRED, unless the cluster is about to get its first key", async () => {
  const nothing = (): Uint8Array => new Uint8Array(0);
  await rejects("KEY_REQUIRED", shakeHands(withKeys([KEY]), withKeys([KEY]), { proof: nothing }));
  const open = admit(createSecurity({ keys: [KEY, "none"] }), IN_PROCESS);
  assert.ok(open.type === "admitted");
  assert.is((await shakeHands(withKeys([KEY]), open.verifier, { proof: nothing })).right, "node");
});

test("an expired or revoked key is rejected with KEY_EXPIRED", async () => {
  const key = derived({ right: "read", id: "r1", expiresAt: 1_000 });
  const at = (timeMs: number, isRevoked = false): Promise<Identity> =>
    shakeHands(
      withKeys([key]),
      withKeys([KEY], { timeMs: () => timeMs, revokedKeys: new Set(isRevoked ? ["r1"] : []) }),
    );
  assert.is((await at(999)).right, "read");
  await rejects("KEY_EXPIRED", at(1_000));
  await rejects("KEY_EXPIRED", at(999, true));
});

test("invalid bytes are rejected with WRONG_KEY, and never throw anything else", async () => {
  const invalid = [
    "{",
    "[]",
    "null",
    '{"token":"x"}',
    '{"token":"conclave-access-x"}',
    '{"grants":["{"],"mac":""}',
    '{"grants":[],"mac":"AA"}',
  ];
  for (const text of invalid) {
    const bytes = (): Uint8Array => Buffer.from(text);
    await rejects("WRONG_KEY", shakeHands(withKeys([KEY]), withKeys([KEY]), { proof: bytes }));
    await rejects("WRONG_KEY", shakeHands(withKeys([KEY]), withKeys([KEY]), { answer: bytes }));
  }
});

test.run();
