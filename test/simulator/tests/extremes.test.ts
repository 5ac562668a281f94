/** The adversary has extreme values for every argument. */

// @heavy @node-only

import * as assert from "uvu/assert";
import * as v from "valibot";
import { BUILT_IN_MACHINES } from "../../../src/features/machines.ts";
import { fields, list, matching, NAME, number } from "../../../src/features/shared/arguments.ts";
import { RejectedCall, TestMachine } from "../../features/test-machine.ts";
import { suite } from "../../support/suite.ts";
import { Prng } from "../engine/prng.ts";
import { createExtremeArgs } from "../workloads/adversary/attacks.ts";
import { extremesOf } from "../workloads/adversary/extremes.ts";

const test = suite("simulator: extreme arguments");

const ROUNDS = 20;

test("a nested option gets its bounds, a fraction, and a value beyond its bounds", () => {
  const create = extremesOf(fields({ jobs: list(fields({ id: NAME, delayMs: v.optional(number(10, 77)) })) }), "push");
  const prng = new Prng(1);
  const jobs = Array.from({ length: 300 }, () => create(prng) as { jobs: { id: string; delayMs?: number }[] }).flatMap(
    (args) => args.jobs,
  );
  const delays = new Set(jobs.map(({ delayMs }) => delayMs));
  for (const delayMs of [undefined, 10, 10.5, 77]) assert.ok(delays.has(delayMs), `${delayMs}`);
  assert.ok([...delays].some((delayMs) => !v.is(v.optional(number(10, 77)), delayMs)));
  assert.ok(jobs.some(({ id }) => id?.length === 512));
});

test("an option for which the adversary has no valid value is reported with its path", () => {
  for (const added of [v.date(), matching((value) => value === "rare", "rare")]) {
    const schema = fields({ backoff: v.optional(fields({ added: v.optional(added) })) });
    assert.throws(() => extremesOf(schema, "push"), /push\.backoff\.added/);
  }
});

for (const definition of BUILT_IN_MACHINES) {
  if ("create" in definition) continue;
  const { name, commands, queries = {}, args = {} } = definition;

  test(`${name}: each command and query gets extreme arguments, and none makes the machine fail`, () => {
    const machine = new TestMachine({ ...definition, queries });
    const prng = new Prng(1);
    const untested = new Set(Object.keys(args));
    for (let round = 0; round < ROUNDS; round++) {
      for (const [method, schema] of Object.entries(args)) {
        const given = createExtremeArgs(prng, definition, method) as never;
        if ("value" in (schema?.["~standard"].validate(given) ?? {})) untested.delete(method);
        try {
          if (method in commands) machine.command(method, given, "lease");
          else machine.query(method, given);
        } catch (error) {
          assert.instance(error, RejectedCall, `${method}: ${error}`);
        }
      }
      machine.advance(prng.pick([1, 1_000]));
    }
    machine.endLease("lease");
    assert.equal([...untested], []);
  });
}

test.run();
