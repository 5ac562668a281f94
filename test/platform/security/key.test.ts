import { inspect } from "node:util";
import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/platform/errors.ts";
import { realEnvironment } from "../../../src/platform/runtime/real-environment.ts";
import { createKey, deriveKey, parseKey, secretOf } from "../../../src/platform/security/key.ts";
import type { Grant } from "../../../src/platform/security/rights.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: keys");

function grantsOf(key: string): Grant[] {
  return parseKey(key).grants.map((text) => JSON.parse(text));
}

test("a key always has the same authority, and each new key has another one", () => {
  const key = createKey();
  assert.is(parseKey(key).authority.id, parseKey(` ${key}\n`).authority.id);
  assert.is.not(parseKey(key).authority.id, parseKey(createKey()).authority.id);
});

test("a derived key has the public half of the authority, and the cluster can compute its secret", () => {
  const cluster = parseKey(createKey());
  const derived = parseKey(deriveKey(cluster, { right: "write", subject: "shop" }));
  assert.is(derived.authority.id, cluster.authority.id);
  assert.is(derived.authority.privateKey, null);
  assert.equal(Buffer.from(derived.secret), secretOf(cluster.parent, derived.grants));
});

test("a key that is derived from a derived key has the limits of both", () => {
  const writer = deriveKey(parseKey(createKey()), { right: "write", id: "shop" });
  const reader = deriveKey(parseKey(writer), { right: "read", id: "report", allow: { keys: ["carts/"] } });
  assert.equal(grantsOf(reader), [
    { right: "write", id: "shop" },
    { right: "read", id: "report", allow: { keys: ["carts/"] } },
  ]);
});

test("keys can be derived from each other eight times", () => {
  let key = createKey();
  for (let i = 0; i < 8; i++) key = deriveKey(parseKey(key), { right: "read" });
  assert.throws(() => deriveKey(parseKey(key), { right: "read" }), /8 times/);
});

test("all parts of a process share one certificate and one list of revoked keys", () => {
  const before = process.env["CONCLAVE_KEY"];
  try {
    process.env["CONCLAVE_KEY"] = createKey();
    const { security } = realEnvironment;
    assert.ok(security !== undefined && realEnvironment.security === security);
    process.env["CONCLAVE_KEY"] = createKey();
    assert.ok(realEnvironment.security !== security);
  } finally {
    if (before === undefined) delete process.env["CONCLAVE_KEY"];
    else process.env["CONCLAVE_KEY"] = before;
  }
});

test("a derived key without an id gets a random one, with which it can be revoked", () => {
  const cluster = parseKey(createKey());
  const ids = [1, 2].map(() => grantsOf(deriveKey(cluster, { right: "read" }))[0]?.id);
  assert.type(ids[0], "string");
  assert.is.not(ids[0], ids[1]);
});

test("a text that is not a whole key is rejected with KEY_INVALID, and the error does not repeat it", () => {
  const key = createKey();
  const derived = deriveKey(parseKey(key), { right: "read" });
  for (const text of ["", "secret", key.slice(0, -1), `${key}A`, derived.slice(0, -9), derived.slice(0, 40)]) {
    try {
      parseKey(text);
      assert.unreachable(text);
    } catch (error) {
      assert.instance(error, ConclaveError);
      if (!(error instanceof ConclaveError)) return;
      assert.is(error.code, "KEY_INVALID");
      assert.ok(text === "" || !`${error.message}${error.cause}`.includes(text));
    }
  }
});

test("the error for an invalid key does not quote any part of it", () => {
  const text = `conclave-access-${Buffer.from('{"secret":hunter2}').toString("base64url")}`;
  assert.throws(
    () => parseKey(text),
    (error: Error) => !inspect(error).includes("hunter2"),
  );
});

test("a grant with a misspelled field or an unknown right is rejected, because it would allow too much", () => {
  const cluster = parseKey(createKey());
  const wrong = [{ right: "read", alow: { keys: ["a/"] } }, { right: "node" }, { right: "read", allow: ["a/"] }];
  for (const grant of wrong) {
    assert.throws(
      () => deriveKey(cluster, grant as unknown as Grant),
      (error: unknown) => error instanceof ConclaveError && error.code === "INVALID_ARGUMENT",
    );
  }
});

test.run();
