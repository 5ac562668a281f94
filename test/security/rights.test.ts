/** The meaning of grants. `declarations.test.ts` checks them against all messages of a node. */

import * as assert from "uvu/assert";
import { checkGrant, identityOf, parseGrants } from "../../src/security/grant.ts";
import { findMissingRight, type Grant, RIGHTS, type SecretGrant, UNRESTRICTED } from "../../src/security/rights.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: rights");

const identify = (...grants: (Grant | SecretGrant)[]) =>
  identityOf(parseGrants(grants.map((one) => JSON.stringify(one))));
const WEB: SecretGrant = { right: "write", allow: "all", id: "web" };
const NO_NAMES = { readKey: [], subscribeToTopic: [], subscribeToActor: [], callActor: [] };

test("a right includes all lower ones, and no higher one", () => {
  for (const [i, right] of RIGHTS.entries()) {
    for (const [j, required] of RIGHTS.entries()) {
      assert.is(findMissingRight({ ...UNRESTRICTED, right }, required) === null, i >= j, `${right} for ${required}`);
    }
  }
});

test("a list of actors allows calling and subscribing, and a grant without `allow` allows nothing", () => {
  assert.equal(checkGrant({ allow: { actors: ["a/"] } }).names, {
    ...NO_NAMES,
    subscribeToActor: ["a/"],
    callActor: ["a/"],
  });
  assert.equal(checkGrant({}).names, NO_NAMES);
});

test("a token has no higher right and no later expiry than its secret, and is never an administrator", () => {
  const { right, expiresAt, secretIds } = identify({ ...WEB, right: "read", expiresAt: 5 }, { id: "t", expiresAt: 9 });
  assert.equal([right, expiresAt, secretIds], ["read", 5, ["web", "t"]]);
  assert.is(identify({ ...WEB, right: "admin" }, {}).right, "write");
  assert.throws(() => checkGrant({ right: "admin", allow: { keys: ["a"] } }), /can't administer/);
});

test("the holder of a token can't append a grant, and the holder of a secret can't change its subject", () => {
  for (const appended of [WEB, {}, { subject: "ann" }]) assert.throws(() => identify({}, appended), /from a token/);
  assert.throws(() => identify({ ...WEB, subject: "bob" }, { subject: "ann" }), /another subject/);
  assert.is(identify({ ...WEB, subject: "bob" }, {}).caller, "bob");
});

test.run();
