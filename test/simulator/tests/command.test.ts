/** `scripts/simulate.ts` as a user runs it, and its output after a violation. */

// @slow @full-tier @node-only @long

import { execFileSync, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import * as path from "node:path";
import { setTimeout } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { messageOf } from "../../../src/base/errors.ts";
import { PROJECT, Running, scriptCommand } from "../../end-to-end/cluster.ts";
import { throwingCommand } from "../../support/arguments.ts";
import { NO_SIGNALS } from "../../support/platform.ts";
import { suite } from "../../support/suite.ts";
import { define, readPlan } from "../command/arguments.ts";
import {
  addResult,
  createTotals,
  formatCommand,
  formatProgress,
  formatSummary,
  formatTraceLine,
  formatViolation,
} from "../command/report.ts";
import { simulateWithRejections } from "../command/unhandled-rejections.ts";
import { PROFILES } from "../faults/profiles.ts";
import { INVARIANTS } from "../invariants.ts";
import { simulate } from "../simulate.ts";
import type { SimulationOptions, SimulationResult, TraceLine } from "../types.ts";
import { keyValueWorkload } from "../workloads/key-value/workload.ts";
import { DivergingMachine } from "./diverging-machine.ts";

const test = suite("scripts: simulate");

const isNode = !("Deno" in globalThis) && !("Bun" in globalThis);
const [command, script] = scriptCommand("simulate.ts");

function run(...args: readonly string[]): { code: number | null; output: string; errors: string } {
  const { status, stdout, stderr } = spawnSync(command, [...script, ...args], {
    encoding: "utf8",
    env: { ...process.env, NO_COLOR: "1" },
  });
  return { code: status, output: stdout, errors: stderr };
}

test("a run without a violation prints a summary, and exits with 0", () => {
  const { code, output, errors } = run("--seed", "7", "--events", "1000");
  assert.is(code, 0, errors);
  const [verdict, ...summary] = output.split("\n");
  assert.is(verdict, "✔ no invariant was violated");
  for (const row of [
    /^seeds +1$/m,
    /^events +[1-9],\d{3}, [\d,]+ per second$/m,
    /^time +00:00:0\d\.\d{3} \(virtual\)$/m,
    /^clients +[\d,]+ operations, \d+ % of them actor calls and jobs$/m,
    /^actors .*calls \d/m,
    /^jobs .*added \d/m,
    /^faults +\d+: \w/m,
    /^coverage \w/m,
  ]) {
    assert.match(summary.join("\n"), row);
  }
  for (const counter of ["elections", "contested elections", "log truncations", "torn writes"]) {
    assert.match(output, `${counter} `);
  }
});

test.slow("simulate --json prints one object for all seeds", () => {
  const { code, output } = run("--seed", "7", "--seeds", "3", "--events", "300", "--profile", "faulty", "--json");
  assert.is(code, 0);
  const { seeds, events, eventsPerSecond, virtualMs, coverage, isInterrupted, failure } = JSON.parse(output);
  assert.equal({ seeds, isInterrupted, failure }, { seeds: 3, isInterrupted: false, failure: null });
  assert.ok(events >= 900 && eventsPerSecond > 0 && virtualMs > 0 && coverage.elections > 0, output);
});

test.slow("simulate --minutes runs random seeds until the time is up", () => {
  const { code, output } = run("--minutes", "0.005", "--events", "100");
  assert.is(code, 0);
  assert.ok(Number(/^seeds +(\d+)$/m.exec(output)?.[1]) >= 1, output);
});

test.slow("an unhandled promise rejection is a violation", async () => {
  const workload: SimulationOptions["workload"] = (context) => {
    const { work, ...others } = keyValueWorkload(context);
    return {
      ...others,
      work: async (worker) => {
        void Promise.reject(new Error("forgotten"));
        await work(worker);
      },
    };
  };
  const { violation } = await simulateWithRejections({ seed: 1, events: 1_000, workload });
  assert.is(violation?.invariant, "no-unexpected-error");
  assert.match(violation?.detail ?? "", /unhandled promise rejection: Error: forgotten/);
  assert.is((await simulateWithRejections({ seed: 1, events: 1_000 })).violation, null, "the next run is not affected");
});

test.slow("an invalid argument prints one line, and exits with 1", () => {
  for (const args of [
    ["--seed", "x"],
    ["--sed", "1"],
  ]) {
    const { code, output, errors } = run(...args);
    assert.is(code, 1);
    assert.is(output, "");
    assert.match(errors, /^\S.*\n$/);
  }
});

const planOf = (line: string) =>
  readPlan(
    define(throwingCommand())
      .parse(line.match(/\S+/g) ?? [], { from: "user" })
      .opts(),
  );

test("--seed, --seeds and --minutes determine the number of runs; without them, simulate runs for one minute", () => {
  const read = (line: string) => {
    const { firstSeed, maxSeeds, maxMinutes } = planOf(line);
    return { firstSeed, maxSeeds, maxMinutes };
  };
  const unlimited = Number.POSITIVE_INFINITY;
  assert.equal(read("--seed 7"), { firstSeed: 7, maxSeeds: 1, maxMinutes: unlimited });
  assert.equal(read("--seed 7 --seeds 3"), { firstSeed: 7, maxSeeds: 3, maxMinutes: unlimited });
  assert.equal(read("--seed 7 --minutes 2.5"), { firstSeed: 7, maxSeeds: unlimited, maxMinutes: 2.5 });
  assert.equal(read("--seeds 3"), { firstSeed: null, maxSeeds: 3, maxMinutes: unlimited });
  assert.equal(read(""), { firstSeed: null, maxSeeds: unlimited, maxMinutes: 1 });
});

test("one seed uses the adversarial profile by default, and several use all profiles in turn", () => {
  assert.equal([planOf("--seed 1").profiles, planOf("--seed 1").options], [["adversarial"], {}]);
  assert.equal([...new Set(planOf("--seeds 9").profiles)], PROFILES);
  const all = planOf("--seed 1 --profile calm --events 200 --nodes 4 --faults 3,17");
  assert.equal(all.profiles, ["calm"]);
  assert.equal(all.options, { events: 200, nodes: 4, faults: [3, 17] });
  assert.equal(planOf("--seed 1 --faults none").options.faults, []);
});

for (const [line, option] of [
  ["--seed 4294967296", "--seed"],
  ["--seed=", "--seed"],
  ["--seeds 0", "--seeds"],
  ["--events 1.5", "--events"],
  ["--nodes 2", "--nodes"],
  ["--profile mild", "--profile"],
  ["--minutes 0", "--minutes"],
  ["--seed 1 --faults a", "--faults"],
  ["--seed 1 --faults=", "--faults"],
  ["--faults 1", "--faults"],
  ["--trace", "--trace"],
  ["--seed 1 --seeds 2 --trace", "--trace"],
  ["--seed 1 --trace --json", "--trace"],
] as const) {
  test(`invalid arguments are rejected with the name of the option: ${line}`, () => {
    assert.throws(
      () => planOf(line),
      (error: unknown) => messageOf(error).includes(option),
    );
  });
}

for (const args of [
  ["--minutes", "1"],
  ["--seed", "1", "--events", "100000000"],
]) {
  test.skipIf(NO_SIGNALS).slow(`Ctrl-C prints the summary, and exits with 130: ${args.join(" ")}`, async () => {
    // Until the process has installed its signal handler, the signal ends it with another code.
    for (const waitMs of [1_500, 5_000, 30_000]) {
      const running = new Running(command, [...script, ...args, "--json"]);
      await setTimeout(waitMs);
      await running.kill("SIGINT");
      const { code } = await running.exited;
      if (code !== 130 && waitMs < 30_000) continue;
      assert.is(code, 130, running.errors);
      assert.is(JSON.parse(running.output).isInterrupted, true);
      return;
    }
  });
}

const TRACE_ARGS = [path.join(PROJECT, "scripts", "simulate.ts"), "--seed", "7", "--events", "2000", "--trace"];
const getTrace = (binary: string, args: readonly string[]): Buffer =>
  execFileSync(binary, [...args, ...TRACE_ARGS], { env: { ...process.env, NO_COLOR: "1" } });

let nodeTrace: Buffer | null = null;
for (const [runtime, ...args] of [["deno", "run", "--allow-all"], ["bun"]] as const) {
  const title = `the trace of a seed is the same on Node and on ${runtime}, byte for byte`;
  const binary = path.join(PROJECT, "node_modules", ".bin", runtime);
  if (!isNode) test.skip(title, "tested on Node");
  else if (!existsSync(binary)) test.skipSlow(title, `${runtime} is not installed`);
  else {
    test.slow(title, () => {
      nodeTrace ??= getTrace(command, []);
      assert.ok(nodeTrace.toString().split("\n").length > 2_000, "the trace is not empty");
      assert.ok(nodeTrace.equals(getTrace(binary, args)), "the traces differ");
    });
  }
}

const simulateFailure = (): Promise<SimulationResult> =>
  simulate({
    seed: 5,
    events: 3_000,
    workload: (context) => ({ ...keyValueWorkload(context), machine: () => new DivergingMachine() }),
  });

test("a violation is printed with the last events, an explanation, and the command that repeats the run", async () => {
  const { violation, recentTrace } = await simulateFailure();
  assert.ok(violation !== null);
  const text = formatViolation({ seed: 5, events: 3_000 }, violation, recentTrace);
  const lines = stripVTControlCharacters(text).split("\n");
  const traceLines = lines.slice(0, lines.indexOf(""));
  assert.is(traceLines.length, recentTrace.length);
  for (const line of traceLines) assert.match(line, /^00:00:0\d\.\d{3} (n\d|directory|fault \d+) +\S/);
  const [verdict, detail, where, repeat] = lines.slice(traceLines.length + 1);
  assert.is(verdict, `✘ state-machine-safety: ${INVARIANTS["state-machine-safety"]}`);
  assert.is(detail, `  ${violation.detail}`);
  assert.match(where ?? "", /^ {2}seed 5, profile adversarial, 00:00:0\d\.\d{3}, event [\d,]+$/);
  assert.is(repeat, "  node scripts/simulate.ts --seed 5 --profile adversarial --events 3000");
});

test("control characters in the description of a violation are escaped", () => {
  const violation = { invariant: "workload", detail: "one\nt\u001b[2Jwo", atMs: 1, event: 1 } as const;
  assert.match(formatViolation({ seed: 1 }, violation, []), "  one\n  t\\x1b[2Jwo\n");
});

test.slow("the command that repeats a run contains all of its options, and can be run", () => {
  assert.is(formatCommand({ seed: 1 }), "node scripts/simulate.ts --seed 1 --profile adversarial");
  const all = formatCommand({ seed: 1, profile: "calm", nodes: 3, events: 200, faults: [1, 2] });
  assert.is(all, "node scripts/simulate.ts --seed 1 --profile calm --nodes 3 --events 200 --faults 1,2");
  const withoutFaults = formatCommand({ seed: 1, events: 1_000, faults: [] });
  assert.match(run(...withoutFaults.split(" ").slice(2)).output, /^faults +none$/m);
});

test("a line of the trace contains the virtual time, the process, and what has happened", () => {
  const format = (line: TraceLine): string => stripVTControlCharacters(formatTraceLine(line));
  const atMs = 3_723_004.9;
  const logged = format({ atMs, process: "n1", type: "log", event: { type: "admitted" } });
  assert.match(logged, /^01:02:03\.004 n1 {8}\S/);
  assert.is(format({ atMs, process: "", type: "event", kind: "workload" }), "01:02:03.004           workload");
  const fault = { type: "fault", number: 3, kind: "isolation", detail: "n1 | n2" } as const;
  assert.is(format({ atMs, process: "", ...fault }), "01:02:03.004 fault 3   isolation n1 | n2");
});

test("the progress is one line, and the summary adds up all runs", async () => {
  const totals = createTotals();
  const results = [await simulateFailure(), await simulate({ seed: 1, events: 500 })];
  for (const result of results) addResult(totals, result);
  const sumOf = (get: (result: SimulationResult) => number): number =>
    results.reduce((sum, result) => sum + get(result), 0);
  const progress = stripVTControlCharacters(formatProgress(totals, 2_000));
  assert.match(progress, /^2 seeds; [\d,]+ events per second; virtual time [\d:.]+; \w.*; \d+ faults: \w[^\n]*$/);
  const summary = stripVTControlCharacters(formatSummary(totals, 2_000));
  assert.match(summary, `events   ${sumOf(({ events }) => events).toLocaleString("en-US")}, `);
  assert.match(summary, new RegExp(`^faults +${sumOf(({ faults }) => faults.length)}: `, "m"));
  assert.match(summary, `elections ${sumOf(({ coverage }) => coverage.elections)}`);
});

test.run();
