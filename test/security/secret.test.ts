import { inspect } from "node:util";
import * as assert from "uvu/assert";
import { ConclaveError } from "../../src/base/errors.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { parseGrant } from "../../src/security/grant.ts";
import type { Grant } from "../../src/security/rights.ts";
import { createSecret, deriveBytes, deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: secrets");

function grantsOf(secret: string): Grant[] {
  return parseSecret(secret).grants.map((text) => JSON.parse(text));
}

test("a secret always has the same authority, and each new secret has another one", () => {
  const secret = createSecret();
  assert.is(parseSecret(secret).authority.id, parseSecret(` ${secret}\n`).authority.id);
  assert.is.not(parseSecret(secret).authority.id, parseSecret(createSecret()).authority.id);
});

test("a derived secret has the public half of the authority, and the cluster can compute its secret", () => {
  const cluster = parseSecret(createSecret());
  const derived = parseSecret(deriveSecret(cluster, { right: "write", subject: "shop" }));
  assert.is(derived.authority.id, cluster.authority.id);
  assert.is(derived.authority.privateKey, null);
  assert.equal(Buffer.from(derived.bytes), deriveBytes(cluster.parent, derived.grants));
});

test("a token that is derived from a derived secret has the limits of both", () => {
  const writer = deriveSecret(parseSecret(createSecret()), { right: "write", id: "shop", allow: "all" });
  const reader = deriveSecret(parseSecret(writer), { right: "read", id: "report", allow: { keys: ["carts/"] } });
  assert.equal(grantsOf(reader), [
    { right: "write", id: "shop", allow: "all" },
    { right: "read", id: "report", allow: { keys: ["carts/"] } },
  ]);
});

test("secrets can be derived from each other eight times", () => {
  let secret = createSecret();
  for (let i = 0; i < 8; i++) secret = deriveSecret(parseSecret(secret), { right: "read", allow: "all" });
  assert.throws(() => deriveSecret(parseSecret(secret), { right: "read" }), /8 times/);
});

test("all parts of a process share one certificate and one list of revoked secrets", () => {
  const before = process.env["CONCLAVE_SECRET"];
  try {
    process.env["CONCLAVE_SECRET"] = createSecret();
    const { security } = realEnvironment;
    assert.ok(security !== undefined && realEnvironment.security === security);
    process.env["CONCLAVE_SECRET"] = createSecret();
    assert.ok(realEnvironment.security !== security);
  } finally {
    if (before === undefined) delete process.env["CONCLAVE_SECRET"];
    else process.env["CONCLAVE_SECRET"] = before;
  }
});

test("a derived secret without an id gets a random one, with which it can be revoked", () => {
  const cluster = parseSecret(createSecret());
  const ids = [1, 2].map(() => grantsOf(deriveSecret(cluster, { right: "read" }))[0]?.id);
  assert.type(ids[0], "string");
  assert.is.not(ids[0], ids[1]);
});

test("a text that is not a whole secret is rejected with SECRET_INVALID, and the error does not repeat it", () => {
  const secret = createSecret();
  const derived = deriveSecret(parseSecret(secret), { right: "read" });
  for (const text of ["", "hunter2", secret.slice(0, -1), `${secret}A`, derived.slice(0, -9), derived.slice(0, 40)]) {
    try {
      parseSecret(text);
      assert.unreachable(text);
    } catch (error) {
      assert.instance(error, ConclaveError);
      if (!(error instanceof ConclaveError)) return;
      assert.is(error.code, "SECRET_INVALID");
      assert.ok(text === "" || !`${error.message}${error.cause}`.includes(text));
    }
  }
});

test("the error for an invalid secret does not quote any part of it", () => {
  const text = `conclave-access-${Buffer.from('{"secret":hunter2}').toString("base64url")}`;
  assert.throws(
    () => parseSecret(text),
    (error: Error) => !inspect(error).includes("hunter2"),
  );
});

test("a grant with a misspelled field or an unknown right is rejected, because it would allow too much", () => {
  const cluster = parseSecret(createSecret());
  const wrong = [{ right: "read", alow: { keys: ["a/"] } }, { right: "node" }, { right: "read", allow: ["a/"] }];
  for (const grant of wrong) {
    assert.throws(
      () => deriveSecret(cluster, grant as unknown as Grant),
      (error: unknown) => error instanceof ConclaveError && error.code === "INVALID_ARGUMENT",
    );
  }
});

test("a token can allow hundreds of names, but a secret with hundreds of other strings is rejected", () => {
  const padding = Array.from({ length: 300 }, (_, i) => `${i}":\\`);
  const token = deriveSecret(parseSecret(createSecret()), { allow: { topics: padding } });
  assert.equal(parseGrant(parseSecret(token).grants[0] ?? "").names?.subscribeToTopic, padding);

  const encoded = /eyJ.*/.exec(token)?.[0] ?? "";
  const padded = JSON.stringify({ ...JSON.parse(Buffer.from(encoded, "base64url").toString()), padding });
  assert.throws(
    () => parseSecret(token.replace(encoded, Buffer.from(padded).toString("base64url"))),
    /not a valid secret/,
  );
});

test.run();
