/** Next.js and hot reload load the package several times into one process. Next.js itself is in test/deployments. */

import * as assert from "uvu/assert";
import * as redlock from "../../src/adapters/redlock.ts";
import * as errors from "../../src/base/errors.ts";
import { defineActor } from "../../src/index.ts";
import * as definition from "../../src/machine/typed/definition.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { suite } from "../support/suite.ts";

const test = suite("copies of the package");

const copyOf = (file: string) => import(`../../src/${file}?copy`);
const otherErrors: typeof errors = await copyOf("base/errors.ts");
const otherDefinition: typeof definition = await copyOf("machine/typed/definition.ts");
const otherRedlock: typeof redlock = await copyOf("adapters/redlock.ts");

test("instanceof and hasCode recognize the errors of another copy", () => {
  assert.is.not(otherErrors.ConclaveError, errors.ConclaveError);
  assert.instance(new otherErrors.ConclaveError("BUSY", ""), errors.ConclaveError);
  assert.ok(errors.hasCode(new otherErrors.ConclaveError("BUSY", ""), "BUSY"));
  assert.instance(new otherDefinition.Rejection("NO"), definition.Rejection);
  assert.instance(new otherRedlock.ResourceLockedError(), redlock.ResourceLockedError);
  assert.instance(new otherRedlock.ExecutionError("", []), redlock.ExecutionError);
});

test("instanceof still distinguishes other classes, subclasses and values that only look like an error", () => {
  class Special extends errors.ConclaveError {}
  const error = new errors.ConclaveError("BUSY", "");
  assert.instance(new Special("BUSY", ""), Special);
  assert.instance(new Special("BUSY", ""), otherErrors.ConclaveError);
  assert.not.instance(error, Special);
  for (const value of [null, undefined, "BUSY", { ...error }, new Error(), new definition.Rejection("BUSY")]) {
    assert.not.instance(value, errors.ConclaveError);
  }
});

test("a Rejection of another copy rejects a call, and does not count as a failure of the actor", async () => {
  const refuse = (): never => {
    throw new otherDefinition.Rejection("CLOSED_TODAY");
  };
  const shop = defineActor({ name: "shop", state: () => ({}), methods: { refuse } });
  await using cluster = await testCluster({ nodes: 1, actors: [shop] });
  const error = await cluster.client
    .actor(shop, "a")
    .refuse()
    .catch((thrown) => thrown);
  assert.equal([error.name, error.code], ["Rejection", "CLOSED_TODAY"]);
});

test.run();
