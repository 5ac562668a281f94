/** The meaning of grants. `declarations.test.ts` checks them against all messages of a node. */

import * as assert from "uvu/assert";
import { checkGrant, findForgedSubject, identityOf } from "../../../src/platform/security/grant.ts";
import {
  findMissingRight,
  findMissingScope,
  type Grant,
  RIGHTS,
  type Scope,
  UNRESTRICTED,
} from "../../../src/platform/security/rights.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: rights");

type Allow = NonNullable<Grant["allow"]>;

const limited = (allow: Allow, more: Partial<Grant> = {}): Grant => ({ right: "write", allow, ...more });

const isAllowed = (allows: readonly Allow[], scope: Partial<Scope>): boolean =>
  findMissingScope({ grants: allows.map((allow) => limited(allow)) }, [
    { machine: "keys", verbs: ["read"], touches: "name", name: "", ...scope },
  ]) === null;

test("a right includes all lower ones, and no higher one", () => {
  for (const [i, right] of RIGHTS.entries()) {
    for (const [j, required] of RIGHTS.entries()) {
      assert.is(findMissingRight({ ...UNRESTRICTED, right }, required) === null, i >= j, `${right} for ${required}`);
    }
  }
});

test("a name in a grant allows only itself, unless it ends with a slash", () => {
  const allow = { keys: ["user/1", "news/"] };
  for (const name of ["user/1", "news/", "news/a/b"]) assert.ok(isAllowed([allow], { name }), name);
  for (const name of ["user/10", "user/1/a", "user/", "news", ""]) assert.not(isAllowed([allow], { name }), name);
  assert.ok(isAllowed([allow], { touches: "prefix", name: "news/a" }));
  assert.not(isAllowed([allow], { touches: "prefix", name: "user/1" }));
});

test("a list of names allows the verbs read and write, and no others", () => {
  const isAllowedTo = (allow: Allow, verb: string) => isAllowed([allow], { machine: "queues", verbs: [verb] });
  const verbs = ["read", "write", "take", "constructor"];
  assert.equal(
    verbs.filter((verb) => isAllowedTo({ queues: [""] }, verb)),
    ["read", "write"],
  );
  assert.equal(
    verbs.filter((verb) => isAllowedTo({ queues: { take: [""] } }, verb)),
    ["take"],
  );
});

test("a limited secret allows nothing of a machine that has the name of a property of all objects", () => {
  const { allow = {} } = checkGrant(limited(JSON.parse('{"keys": ["a/"], "__proto__": [""]}')));
  assert.ok(isAllowed([allow], { name: "a/1" }));
  for (const machine of ["constructor", "toString", "__proto__"]) {
    assert.not(isAllowed([allow], { machine, name: "a/1" }), machine);
  }
});

test("of several grants, each must allow a call", () => {
  const allows: Allow[] = [{ keys: ["a/"] }, "all", { keys: ["a/b/", "c/"] }];
  assert.ok(isAllowed(allows, { name: "a/b/1" }));
  assert.not(isAllowed(allows, { name: "a/1" }));
  assert.not(isAllowed(allows, { name: "c/1" }));
});

test("a grant without `allow` has no right, and a limited one is not an administrator", () => {
  assert.is(identityOf([{ right: "admin", allow: "all" }]).right, "admin");
  assert.is(identityOf([{ right: "admin", allow: { keys: [""] } }]).right, "write");
  assert.is(identityOf([{ right: "admin" }]).right, "none");
});

test("the holder of a limited secret gets no other account or name by deriving secrets from it", () => {
  const issuer = limited("all", { id: "web" });
  const derived = limited({ keys: [""] }, { id: "chosen" });
  const namesOf = (...grants: Grant[]) => [identityOf(grants).caller, identityOf(grants).account];
  assert.equal(namesOf(issuer, limited({ keys: [""] }, { id: "t1", subject: "ann" }), derived), ["ann", "ann"]);
  assert.equal(namesOf(issuer, limited({ keys: [""] }, { id: "t1" }), derived), ["t1", "t1"]);
  assert.equal(namesOf(issuer), [null, null]);
});

test("a subject can be named once, and only by a secret that allows it", () => {
  const isValid = (...grants: Grant[]): boolean => findForgedSubject(grants) === null;
  const ann = limited({ keys: [""] }, { subject: "user/ann" });
  assert.ok(isValid(limited("all"), ann, ann, limited({})));
  assert.ok(isValid(limited({ subjects: ["user/"] }), ann));
  assert.not(isValid(limited({ subjects: ["team/"] }), ann));
  assert.not(isValid(limited({ keys: [""] }), ann));
  assert.not(isValid(limited("all", { subject: "user/bob" }), ann));
});

test("the reason for a denial is short, however long the name is", () => {
  const scope: Scope = { machine: "m".repeat(1e6), verbs: ["read"], touches: "name", name: "x".repeat(1e6) };
  assert.match(findMissingScope({ grants: [limited({})] }, [scope]) ?? "", /^.{100,300}$/);
});

test.run();
