/** The results of a benchmark as text and JSON. */

// @node-only

import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { jsonOf, type Results } from "../../../scripts/bench/results.ts";
import { resultsText } from "../../../scripts/bench/text.ts";
import { suite } from "../../support/suite.ts";

const test = suite("bench: results");

const figures = { ops: 200_000, p50_ms: 1, p99_ms: 2 };
const results: Results = {
  nodes: 3,
  value_bytes: 64,
  seconds: 5,
  warm_up_calls: 5_000,
  started: "2026-01-02T03:04:05.678Z",
  machine: { runtime: "node 24.0.0", platform: "linux 6", cpu: "A <fast> & small one", cpus: 2 },
  ceiling: { before: { pipelined: figures }, after: { pipelined: { ...figures, ops: 100_000 } } },
  throughput: {
    latency: {
      connections: 1,
      outstanding: 1,
      ops: 700,
      p50_ms: 1.234,
      p99_ms: 12.34,
      p50_multiple: 2.5,
      ops_share: 0.4,
    },
    pipelined: {
      connections: 10,
      outstanding: 100,
      ops: 50_000,
      p50_ms: 17,
      p99_ms: 100.4,
      ops_share: 0.333,
      p50_multiple: 17,
    },
    "nodes-5": { connections: 10, outstanding: 100, nodes: 5, ops: 20_000, p50_ms: 50, p99_ms: 120 },
  },
  transfer: { skipped: "needs at least 2 nodes" },
  failover: { median_ms: 36.05, max_ms: 412, pauses_ms: [30, 42.1, 412] },
  idle: { seconds: 20, nodes: [{ id: "n1", role: "leader", cpu_percent: 2.6, rss_mib: 120.4 }] },
  idleClients: {
    "clients-1000": {
      clients: 1_000,
      connect_seconds: 2.25,
      node_kib_per_client: 23.9,
      directory_kib_per_client: 25,
      leader_change_ms: 199.4,
    },
    "clients-10000": { skipped: "the limit here is 4096" },
  },
  growth: { keys: 10_000, at: [{ commands: 1_000_000, ...figures, rss_mib: [150.2, 140.9] }] },
};

test("the text has a table for each kind of result, and lists skipped workloads with the reason", () => {
  assert.is(
    stripVTControlCharacters(resultsText(results)),
    `3 nodes, 64-byte values, node 24.0.0, 2 x A <fast> & small one

workload   callers    ops/s  p50 ms  p99 ms  ops/ceiling  p50/ceiling
latency    1 x 1        700    1.23    12.3         40 %       2.50 x
pipelined  10 x 100  50,000    17.0     100         33 %      17.00 x
nodes-5    10 x 100  20,000    50.0     120

longest pauses  rounds  median ms  max ms
failover             3       36.0     412

idle for 20 s  role    CPU %  memory MiB
n1             leader    2.6         120

idle clients  connect s  leader KiB/client  directory KiB/client  leader change ms
       1,000        2.3               23.9                  25.0               199

 commands    ops/s  p50 ms  p99 ms  memory MiB
1,000,000  200,000    1.00    2.00    150, 141

skipped transfer: needs at least 2 nodes
skipped clients-10000: the limit here is 4096`,
  );
});

test("the text of a single workload without a ceiling is one small table", () => {
  const latency = { connections: 1, outstanding: 1, ops: 700, p50_ms: 1.234, p99_ms: 12.34 };
  const { ceiling: _, transfer: __, failover: ___, idle: ____, growth: _____, ...rest } = results;
  const text = stripVTControlCharacters(resultsText({ ...rest, throughput: { latency }, idleClients: {} }));
  assert.is(
    text.split("\n\n")[1],
    "workload  callers  ops/s  p50 ms  p99 ms\nlatency   1 x 1      700    1.23    12.3",
  );
  assert.is(text.split("\n\n").length, 2);
});

test("the JSON has all workloads at the top level, with the field names of the ceiling", () => {
  const json = JSON.parse(jsonOf(results));
  assert.is(json.nodes, 3);
  assert.is(json.value_bytes, 64);
  assert.is(json.latency.ops, 700);
  assert.is(json.latency.p50_ms, 1.234);
  assert.is(json.latency.p99_ms, 12.34);
  assert.is(json["clients-1000"].clients, 1_000);
  assert.is(json.failover.max_ms, 412);
  assert.not("throughput" in json);
  assert.not("idleClients" in json);
});

test.run();
