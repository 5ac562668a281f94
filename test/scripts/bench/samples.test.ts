/** Statistics of a benchmark. */

// @node-only

import * as assert from "uvu/assert";
import { relativeTo } from "../../../scripts/bench/ceiling.ts";
import { clientsPerProcess } from "../../../scripts/bench/idle.ts";
import { median, percentile, rounded, Samples } from "../../../scripts/bench/samples.ts";
import { linuxUsage, psUsage } from "../../../scripts/bench/usage.ts";
import { suite } from "../../support/suite.ts";

const test = suite("bench: samples");

test("a percentile is one of the samples", () => {
  const hundred = Array.from({ length: 100 }, (_, i) => i + 1);
  assert.is(percentile(hundred, 0.5), 51);
  assert.is(percentile(hundred, 0.99), 100);
  assert.is(percentile(hundred, 1), 100);
  assert.is(percentile([7], 0.5), 7);
  assert.is(percentile([], 0.5), 0);
});

test("the median of an even number of values is the mean of the middle two", () => {
  assert.is(median([3, 1, 2]), 2);
  assert.is(median([4, 1, 3, 2]), 2.5);
  assert.is(median([]), 0);
});

test("samples grow without a limit, and are sorted", () => {
  const samples = new Samples();
  for (let i = 100_000; i > 0; i--) samples.add(i);
  assert.is(samples.count, 100_000);
  const sorted = samples.sorted();
  assert.equal([sorted.length, sorted[0], sorted[1], sorted[99_999]], [100_000, 1, 2, 100_000]);
});

test("figures are rounded to three decimal places, or fewer", () => {
  assert.is(rounded(1.23456), 1.235);
  assert.is(rounded(1.26, 1), 1.3);
});

test("results of bench are compared with the mean of two runs of the ceiling", () => {
  const before = { ops: 100, p50_ms: 1, p99_ms: 0 };
  const after = { ops: 300, p50_ms: 3, p99_ms: 0 };
  assert.equal(relativeTo({ ops: 50, p50_ms: 5, p99_ms: 0 }, before, after), { ops_share: 0.25, p50_multiple: 2.5 });
});

test("CPU time and memory are read from /proc, also if the process name has parentheses", () => {
  const stat = "42 (a b) S) R 1 42 42 0 -1 4194304 9 0 0 0 123 45 0 0 20 0 7 0 100 200 300";
  const status = "Name:\ta b) S\nVmPeak:\t  9999 kB\nVmRSS:\t    2048 kB\n";
  assert.equal(linuxUsage(stat, status), { cpuMs: 1_680, residentBytes: 2_097_152 });
});

test("CPU time and memory are parsed from each format of ps", () => {
  assert.equal(psUsage("  0:01.25  1024\n"), { cpuMs: 1_250, residentBytes: 1_048_576 });
  assert.is(psUsage("01:02:03 1").cpuMs, 3_723_000);
  assert.is(psUsage("2-01:00:00 1").cpuMs, 176_400_000);
});

test("idle clients are divided among as many processes as their connections need", () => {
  assert.equal(clientsPerProcess(1_000, 3, 20_000), [1_000]);
  assert.equal(clientsPerProcess(10_000, 3, 20_000), [2_500, 2_500, 2_500, 2_500]);
  const narrow = clientsPerProcess(1_000, 3, 1_400);
  assert.ok(!("skipped" in narrow));
  assert.equal(narrow, [250, 250, 250, 250]);
  assert.equal(clientsPerProcess(1_001, 3, 1_400), [250, 250, 250, 251]);
});

test("a workload that needs too many open files is skipped with the reason", () => {
  const parts = clientsPerProcess(10_000, 3, 4_096);
  assert.ok("skipped" in parts);
  assert.match(parts.skipped, /10000 clients .* 10200 open files.* 4096 \(ulimit -Hn\)/);
});

test.run();
