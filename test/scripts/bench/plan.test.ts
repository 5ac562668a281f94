/** The options of the benchmark. */

// @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { COMPARISONS } from "../../../scripts/bench/names.ts";
import { define, readPlan } from "../../../scripts/bench/plan.ts";
import { DEFAULT_WORKLOADS, WORKLOADS } from "../../../scripts/bench/workloads.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { throwingCommand } from "../../support/arguments.ts";
import { suite } from "../../support/suite.ts";

const test = suite("bench: plan");

const planOf = (...args: string[]) => readPlan(define(throwingCommand()).parse(args, { from: "user" }).opts());

test("by default, bench runs all workloads that take less than a minute, with three nodes and values of 64 bytes", () => {
  const { workloads, ...others } = planOf();
  assert.equal(others, { nodes: 3, valueBytes: 64, seconds: 5, warmUpCalls: 5_000, ceiling: null });
  assert.equal(workloads, DEFAULT_WORKLOADS);
  assert.not(workloads.includes("growth"));
  assert.ok(["latency", "callers", "pipelined", "failover", "nodes-7"].every((name) => workloads.includes(name)));
});

test("`--warm-up 0` turns the warm-up off", () => assert.is(planOf("--warm-up", "0").warmUpCalls, 0));

test("--only selects workloads and groups, which run in a fixed order", () => {
  assert.equal(planOf("--only", "growth,gets,latency").workloads, [
    "latency",
    "gets-latency",
    "gets-callers",
    "gets-pipelined",
    "growth",
  ]);
  assert.equal(planOf("--only", "clients").workloads, ["clients-1000", "clients-10000"]);
  assert.equal(planOf("--only", "pipelined").workloads, ["pipelined"]);
});

for (const [args, message] of [
  [["--nodes", "0"], /--nodes .* Use a whole number from 1 to 31\.$/],
  [["--nodes", "three"], /--nodes/],
  [["--value", "9"], /--value .* Use a whole number from 10 /],
  [["--value", "1e3"], /--value/],
  [["--seconds", "0"], /--seconds .* Use a number above 0/],
  [["--seconds", ""], /--seconds/],
  [["--warm-up", "-1"], /--warm-up .* Use a whole number from 0 to 1000000\.$/],
  [["--warm-up", ""], /--warm-up/],
  [["--only", "latenci"], /^Unknown workload "latenci"\. Choose from latency, callers, .*growth\.$/],
  [["--only", ""], /^Unknown workload ""/],
  [["--only", "idle", "--ceiling", "ceiling.mjs"], /^--ceiling needs one of these workloads/],
] as const) {
  test(`bench rejects invalid options: ${JSON.stringify(args)}`, () => {
    assert.throws(
      () => planOf(...args),
      (error: unknown) => message.test(messageOf(error)),
    );
  });
}

test("`bench --help` lists every workload and every comparison", () => {
  let help = "";
  define(throwingCommand())
    .configureOutput({ writeOut: (text) => (help += text) })
    .outputHelp();
  for (const name of WORKLOADS) assert.match(help, new RegExp(`\\b${name}\\b`));
  for (const name of COMPARISONS.keys()) assert.match(help, new RegExp(`^  ${name} +\\w`, "m"));
});

for (const [script, args, message] of [
  ["bench.ts", ["--only", "nothing"], /^INVALID_ARGUMENT Unknown workload "nothing".*\n$/],
  ["bench.ts", ["--ceiling", "/nowhere/ceiling.mjs"], /^INVALID_ARGUMENT --ceiling: .*nowhere.* does not exist\.\n$/],
  [
    "bench.ts",
    ["--save", "/nowhere/results.json"],
    /^INVALID_ARGUMENT --save: the folder .*nowhere does not exist\.\n$/,
  ],
  ["bench.ts", ["--save", "/"], /^INVALID_ARGUMENT --save: \/ is a folder.*\n$/],
  ["bench.ts", ["zookeeper"], /^INVALID_ARGUMENT Unknown benchmark "zookeeper"\. Choose from etcd, redis, .*\n$/],
  ["bench.ts", ["--bogus"], /^INVALID_ARGUMENT .*--bogus.*--help.*\n$/],
] as const) {
  test.slow(`a script reports a mistake on one line, and exits with 1: ${script} ${args.join(" ")}`, () => {
    const [command, rest] = scriptCommand(script);
    const env = { ...process.env, NO_COLOR: "1" };
    const { status, stdout, stderr } = spawnSync(command, [...rest, ...args], { encoding: "utf8", env });
    assert.is(status, 1);
    assert.is(stdout, "");
    assert.match(stderr, message);
  });
}

test.run();
