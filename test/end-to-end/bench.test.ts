/** `node scripts/bench.ts` as users run it. */

// @slow @full-tier @node-only @long

import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout } from "node:timers/promises";
import * as assert from "uvu/assert";
import { readConfig } from "../../src/config/index.ts";
import { connectToCluster } from "../../src/tools/cli/processes/connect.ts";
import { suite } from "../support/suite.ts";
import { Running, scriptCommand } from "./cluster.ts";

const test = suite("end-to-end: bench");

/** More than the default, for a busy host. */
const SLOW = { timeoutMs: 90_000 };

/** Runs the benchmark in a temporary folder. Checks that it leaves no file and no process. */
async function withBench(
  args: readonly string[],
  body: (bench: Running, folder: string) => Promise<void>,
  env: Readonly<Record<string, string>> = {},
): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-bench-test-"));
  const [command, rest] = scriptCommand("bench.ts");
  const bench = new Running(command, [...rest, ...args], { TMPDIR: folder, NO_COLOR: "1", ...env });
  try {
    await body(bench, folder);
    assert.equal(readdirSync(folder), [], "no file is left");
    assert.equal(processesOf(folder), [], "no process is left");
  } finally {
    await bench.kill("SIGKILL");
    rmSync(folder, { recursive: true, force: true });
  }
}

/** The ids and arguments of the processes that the benchmark has started: each has a file in its folder as an argument. */
const processesOf = (folder: string): string[] =>
  execFileSync("ps", ["-Awwo", "pid=,args="], { encoding: "utf8" })
    .split("\n")
    .filter((line) => line.includes(folder));

const pidsOf = (folder: string, args = ""): number[] =>
  processesOf(folder)
    .filter((line) => line.includes(args))
    .map((line) => Number.parseInt(line, 10));

/** Leaves out the lines of progress, which begin after ten seconds. */
const errorsOf = (bench: Running): string => bench.errors.replace(/^(latency.*)?\n/gm, "");

/** Waits until the first cluster and its load process run. @returns the path of the configuration */
async function untilRunning(folder: string): Promise<string> {
  while (!processesOf(folder).some((line) => line.includes('"throughput"'))) await setTimeout(50);
  const [bench = ""] = readdirSync(folder);
  const config = path.join(folder, bench, "1", "cluster.config.json");
  assert.ok(existsSync(config));
  assert.is(processesOf(folder).length, 5, "a directory, three nodes and a load process");
  return config;
}

test.slow(
  "bench prints and saves the results of the chosen workloads",
  async () => {
    const kept = mkdtempSync(path.join(os.tmpdir(), "conclave-results-test-"));
    const file = path.join(kept, "results.json");
    try {
      await withBench(
        ["--only", "latency,gets-latency", "--seconds", "1", "--warm-up", "10", "--json", "--save", file],
        async (bench) => {
          assert.equal(await bench.exited, { code: 0, signal: null }, bench.errors);
          const results = JSON.parse(bench.output);
          assert.equal([results.nodes, results.value_bytes], [3, 64]);
          for (const { connections, outstanding, ops, p50_ms, p99_ms } of [results.latency, results["gets-latency"]]) {
            assert.equal([connections, outstanding], [1, 1]);
            assert.ok(ops > 0 && p50_ms > 0 && p99_ms >= p50_ms, bench.output);
          }
          assert.not("callers" in results);
          assert.equal(JSON.parse(readFileSync(file, "utf8")), results);
        },
      );
    } finally {
      rmSync(kept, { recursive: true });
    }
  },
  SLOW,
);

test.slow(
  "bench measures the pauses of a writer in ten leadership transfers and ten failovers",
  () =>
    withBench(["--only", "transfer,failover", "--json"], async (bench) => {
      assert.equal(await bench.exited, { code: 0, signal: null }, bench.errors);
      const { transfer, failover } = JSON.parse(bench.output);
      for (const { median_ms, max_ms, pauses_ms } of [transfer, failover]) {
        assert.is(pauses_ms.length, 10);
        assert.ok(median_ms > 0 && max_ms >= median_ms, bench.output);
      }
    }),
  SLOW,
);

test.slow(
  "bench prints its results even if it cannot save them",
  () => {
    const kept = mkdtempSync(path.join(os.tmpdir(), "conclave-results-test-"));
    const args = ["--only", "latency", "--seconds", "1", "--warm-up", "0", "--json", "--save", path.join(kept, "file")];
    return withBench(args, async (bench, folder) => {
      await untilRunning(folder);
      rmSync(kept, { recursive: true });
      assert.equal(await bench.exited, { code: 1, signal: null });
      assert.ok(JSON.parse(bench.output).latency.ops > 0);
      assert.match(bench.errors, /^DISK_FAILED --save: ENOENT.*$/m, bench.errors);
      assert.not.match(bench.errors, /^ +at /m);
    });
  },
  SLOW,
);

/** A program for `--ceiling`. It ends at once, or never if CEILING_HANGS is set. */
const CEILING = `
import { spawn } from "node:child_process";
import { appendFileSync } from "node:fs";
const figures = { ops: 1e9, p50_ms: 1e-6, p99_ms: 1 };
const [...args] = process.argv.slice(2);
if (args[0] === "child") setInterval(() => {}, 1000);
else if (process.env.CEILING_HANGS) {
  const runtime = "Deno" in globalThis ? ["run", "--allow-all"] : [];
  spawn(process.execPath, [...runtime, process.argv[1], "child", process.env.TMPDIR], { stdio: "ignore" });
  setInterval(() => {}, 1000);
} else {
  appendFileSync(process.argv[1] + ".log", args.join(" ") + "\\n");
  console.log(JSON.stringify({ args, latency: figures, callers: figures, pipelined: figures }));
}
`;

async function withCeiling(body: (file: string) => Promise<void>): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-ceiling-test-"));
  const file = path.join(folder, "ceiling.mjs");
  writeFileSync(file, CEILING);
  try {
    await body(file);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test.slow(
  "with --ceiling, bench also shows its results relative to a run of the ceiling before and one after",
  () =>
    withCeiling((ceiling) =>
      withBench(
        [
          "--only",
          "latency,stale-latency,large",
          "--seconds",
          "0.5",
          "--warm-up",
          "0",
          "--value",
          "32",
          "--json",
          "--ceiling",
          ceiling,
        ],
        async (bench) => {
          assert.equal(await bench.exited, { code: 0, signal: null }, bench.errors);
          const { latency, large, ceiling: both, "stale-latency": stale } = JSON.parse(bench.output);
          assert.equal(both.before.args, ["--nodes", "3", "--value", "32", "--json"]);
          assert.equal(both.after, both.before);
          assert.ok(latency.ops_share < 0.01 && latency.p50_multiple > 100, bench.output);
          assert.not("ops_share" in stale, "the ceiling has no such workload");
          assert.ok(large.ops_share < 0.01 && large.p50_multiple > 100, bench.output);
          const valueSizes = readFileSync(`${ceiling}.log`, "utf8").match(/--value \d+/g);
          assert.equal(valueSizes, ["--value 32", "--value 32", "--value 1024", "--value 1024"]);
        },
      ),
    ),
  SLOW,
);

test.slow(
  "Ctrl-C also ends a running ceiling and its children",
  () =>
    withCeiling((ceiling) =>
      withBench(
        ["--only", "latency", "--ceiling", ceiling],
        async (bench, folder) => {
          while (!processesOf(folder).some((line) => line.includes(" child "))) await setTimeout(50);
          await bench.kill("SIGINT");
        },
        { CEILING_HANGS: "1" },
      ),
    ),
  SLOW,
);

for (const [signal, code] of [
  ["SIGINT", 130],
  ["SIGTERM", 143],
] as const) {
  test.slow(
    `${signal} during a workload ends all processes of the benchmark and removes its files`,
    () =>
      withBench(["--only", "latency", "--seconds", "600"], async (bench, folder) => {
        await untilRunning(folder);
        await bench.kill(signal);
        assert.equal(await bench.exited, { code, signal: null }, bench.errors);
        assert.is(bench.output, "");
      }),
    SLOW,
  );
}

for (const [child, args] of [
  ["a node", "conclave.ts node"],
  ["the load process", '"throughput"'],
] as const) {
  test.slow(
    `bench reports no failure if Ctrl-C reaches ${child} first, while it starts`,
    () =>
      withBench(["--only", "latency", "--seconds", "600"], async (bench, folder) => {
        let children: number[] = [];
        while (children.length === 0) children = pidsOf(folder, args);
        for (const pid of children) process.kill(pid, "SIGINT");
        await Promise.race([bench.exited, setTimeout(500)]);
        await bench.kill("SIGINT");
        assert.equal(await bench.exited, { code: 130, signal: null });
        assert.is(errorsOf(bench), "");
      }),
    SLOW,
  );
}

test.slow(
  "bench exits with 1 and WRONG_RESULT if another client writes to its cluster",
  () =>
    withBench(["--only", "latency", "--seconds", "5", "--warm-up", "0", "--json"], async (bench, folder) => {
      const client = await connectToCluster(await readConfig(await untilRunning(folder)));
      while (!bench.isOver) {
        await client.put("not from the benchmark", "1", { timeoutMs: 500 }).catch(() => {});
        await setTimeout(20);
      }
      await client.close();
      assert.equal(await bench.exited, { code: 1, signal: null }, bench.errors);
      assert.match(bench.errors, /^WRONG_RESULT Applied twice: .*\n$/m, bench.errors);
      assert.is(bench.output, "");
    }),
  SLOW,
);

test.slow(
  "bench exits with 1 and the name of the node if a node is killed",
  () =>
    withBench(["--only", "latency", "--seconds", "600"], async (bench, folder) => {
      await untilRunning(folder);
      for (const pid of pidsOf(folder, "--id n2")) process.kill(pid, "SIGKILL");
      assert.equal(await bench.exited, { code: 1, signal: null });
      assert.match(errorsOf(bench), /^FAILED n2 was killed by SIGKILL\n$/, bench.errors);
    }),
  SLOW,
);

test.run();
