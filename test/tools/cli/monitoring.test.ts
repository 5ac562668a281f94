/** The alert rules and the dashboard that the package contains. `promtool` comes with Prometheus (Debian: `prometheus`). */

import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../../src/features/machines.ts";
import { SOFT_STATES } from "../../../src/features/soft-states.ts";
import { Machines } from "../../../src/machine/index.ts";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { withNodes } from "../../support/nodes.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: monitoring");

const FOLDER = path.join(PROJECT, "src", "tools", "cli", "monitoring");
const ALERTS = path.join(FOLDER, "alerts.yml");
const alerts = readFileSync(ALERTS, "utf8");
const dashboard = readFileSync(path.join(FOLDER, "dashboard.json"), "utf8");
const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-monitoring-"));
test.after(() => rmSync(folder, { recursive: true }));

interface Panel {
  readonly targets: readonly { readonly expr: string }[];
}
const queries = JSON.parse(dashboard).panels.flatMap(({ targets }: Panel) => targets.map(({ expr }) => expr));

test("the alert rules and the dashboard use only metrics that a node has", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServer("n1", {
      machine: new Machines(new KeyValueMachine(), BUILT_IN_MACHINES),
      softStates: SOFT_STATES,
    });
    const text = await (await fetch(`${cluster.urlOf("n1").replace(/^ws/, "http")}/metrics`)).text();
    const known = new Set([...text.matchAll(/^# TYPE (\w+)/gm)].map(([, name]) => name));
    const used = [...`${alerts}${queries}`.matchAll(/\bconclave_\w+/g)].map(([name]) => name);
    assert.ok(used.length > 20);
    assert.equal(
      used.filter((name) => !known.has(name.replace(/_bucket$/, ""))),
      [],
    );
  }));

/** Returns the output of a check. The input is a file, since JSON is valid YAML. */
function promtool(args: readonly string[], input: object): string {
  const file = path.join(folder, "input.yml");
  writeFileSync(file, JSON.stringify(input));
  const { status, stdout, stderr } = spawnSync("promtool", [...args, file], { encoding: "utf8" });
  assert.is(status, 0, stdout + stderr);
  return stdout;
}

/** The metrics of a healthy node and of one that has every problem, in the notation of promtool: `start+increment×times`. */
const SERIES = [
  ['up{job="conclave"', "1x30", "0x30"],
  ["conclave_server_has_leader{", "1x30", "0x30"],
  ["conclave_server_leader_changes_seen_total{", "0 1x29", "0+1x30"],
  ["conclave_server_election_timeout_seconds{", "2.5x30", "2.5x30"],
  ['conclave_disk_wal_fsync_duration_seconds_bucket{le="0.256"', "0+9x30", "0x30"],
  ['conclave_disk_wal_fsync_duration_seconds_bucket{le="0.512"', "0+9x30", "0+9x30"],
  ['conclave_disk_wal_fsync_duration_seconds_bucket{le="+Inf"', "0+9x30", "0+9x30"],
  ["conclave_state_bytes{", "60x30", "80x30"],
  ["conclave_state_quota_bytes{", "100x30", "100x30"],
  ["conclave_state_quota_rejections_total{", "3x30", "0+1x30"],
  ["conclave_disk_quota_used_bytes{", "60x30", "80x30"],
  ["conclave_disk_quota_bytes{", "100x30", "100x30"],
  ["conclave_disk_quota_rejections_total{", "3x30", "0+1x30"],
  ["conclave_machine_failures_total{", "3x30", "0+1x30"],
  ["conclave_disk_full{", "0x30", "1x30"],
  ["conclave_server_state_diverged{", "0x30", "1x30"],
  ["conclave_event_loop_delay_seconds{", "1x30", "1.5x30"],
] as const;

interface Situation {
  readonly name: string;
  /** The values of each metric on n1, which leads, and on n2, every minute. */
  readonly series: Readonly<Record<string, readonly [string, string]>>;
  readonly at: string;
  /** The labels of the only alert. */
  readonly firing?: string;
}

const LAST = "conclave_server_last_index";
const COMMITTED = "conclave_server_proposals_committed_total";
const APPLIED = "conclave_server_proposals_applied_total";
const BACKUP = "conclave_backup_last_success_timestamp_seconds";
const DAMAGED = "conclave_disk_damaged_payloads";
const DONE = 'conclave_queue_completed_jobs_total{queue="mails",';
const FAILED = 'conclave_queue_failed_jobs_total{queue="mails",cause="error",';
const EVICTED = 'conclave_queue_evicted_jobs_total{queue="mails",';
const BLOCKED = 'conclave_queue_blocked_jobs{queue="mails",';
const OLDEST = 'conclave_queue_oldest_waiting_job_timestamp_seconds{queue="mails",';
const both = (values: string): readonly [string, string] => [values, values];

/** The time of Prometheus starts at 0. */
const SITUATIONS: readonly Situation[] = [
  {
    name: "a busy cluster whose nodes are always a little behind",
    series: { [LAST]: both("90000+600000x20"), [COMMITTED]: both("50000+600000x20"), [APPLIED]: both("0+600000x20") },
    at: "15m",
  },
  {
    name: "an idle cluster, in which a former leader has entries that were never committed",
    series: { [LAST]: ["7x20", "9x20"], [COMMITTED]: both("7x20"), [APPLIED]: both("7x20") },
    at: "15m",
  },
  {
    name: "one entry that is not committed",
    series: { [LAST]: ["8x20", "7x20"], [COMMITTED]: both("7x20"), [APPLIED]: both("7x20") },
    at: "15m",
    firing: '{alertname="ConclaveCommitsStalled",instance="n1"}',
  },
  {
    name: "a follower that does not know that it is behind",
    series: { [LAST]: ["8x20", "7x20"], [COMMITTED]: ["8x20", "7x20"], [APPLIED]: ["8x20", "7x20"] },
    at: "15m",
    firing: '{alertname="ConclaveNodeLagging",instance="n2"}',
  },
  { name: "a new cluster before its first backup", series: { [BACKUP]: both("0x400") }, at: "6h30m" },
  {
    name: "a cluster that has never had a backup",
    series: { [BACKUP]: both("0x900") },
    at: "14h",
    firing: '{alertname="ConclaveNoBackup"}',
  },
  { name: "a node that has missed the last backup", series: { [BACKUP]: ["40000x900", "1x900"] }, at: "14h" },
  {
    name: "two backups that have failed",
    series: { [BACKUP]: both("1x900") },
    at: "14h",
    firing: '{alertname="ConclaveBackupTooOld"}',
  },
  { name: "a node that has lost its disk", series: { [BACKUP]: ["1x20", "1x5 0x15"] }, at: "15m" },
  {
    name: "a cluster that has lost all disks",
    series: { [BACKUP]: both("1x5 0x15") },
    at: "15m",
    firing: '{alertname="ConclaveClusterReplaced"}',
  },
  {
    name: "a follower that sees that the cluster tolerates no failure",
    series: { conclave_server_failure_tolerance: ["1x20", "1x5 0x15"], conclave_server_has_leader: both("1x20") },
    at: "15m",
    firing: '{alertname="ConclaveNoFailureTolerance",instance="n2"}',
  },
  {
    name: "a disk quota of 0",
    series: { conclave_disk_quota_bytes: both("100x5 0x15"), conclave_disk_quota_used_bytes: both("10x20") },
    at: "15m",
    firing: '{alertname="ConclaveSnapshotsFail",instance="n1"}',
  },
  {
    name: "a payload file that was repaired between two scrapes",
    series: { conclave_disk_damaged_payload_files_total: ["0x20", "0x5 1x15"], [DAMAGED]: both("0x20") },
    at: "15m",
    firing: '{alertname="ConclavePayloadsDamaged",instance="n2"}',
  },
  {
    name: "a payload that a node has lost before its restart",
    series: { [DAMAGED]: ["1x20", "0x20"] },
    at: "15m",
    firing: '{alertname="ConclavePayloadsDamaged",instance="n1"}',
  },
  {
    name: "a replica of another cluster",
    series: { conclave_server_foreign_replicas: ["0x5 1x15", "0x20"] },
    at: "15m",
    firing: '{alertname="ConclaveSecondCluster",instance="n1"}',
  },
  {
    name: "a queue in which a quarter of the jobs fail, beside a busier queue",
    series: { [DONE]: both("0+30x20"), [FAILED]: both("0+10x20"), [DONE.replace("mails", "news")]: both("0+9000x20") },
    at: "15m",
    firing: '{alertname="ConclaveJobsFailing",queue="mails"}',
  },
  {
    name: "a queue in which few jobs fail, and many are cancelled",
    series: {
      [DONE]: both("0+100x20"),
      [FAILED]: both("0+1x20"),
      [FAILED.replace("error", "cancelled")]: both("0+50x20"),
    },
    at: "15m",
  },
  {
    name: "a job that stays blocked",
    series: { [BLOCKED]: both("0x5 1x15") },
    at: "15m",
    firing: '{alertname="ConclaveJobsBlocked",queue="mails"}',
  },
  { name: "jobs that are blocked only during a deployment", series: { [BLOCKED]: both("0x12 9x3 0x5") }, at: "15m" },
  {
    name: "a call of an actor that keeps failing",
    series: { conclave_actor_calls_failing: both("0x5 1x15"), conclave_actor_calls_set_aside: both("0x20") },
    at: "15m",
    firing: '{alertname="ConclaveActorCallsFailing"}',
  },
  {
    name: "a call of an actor that is set aside",
    series: { conclave_actor_calls_failing: both("0x20"), conclave_actor_calls_set_aside: both("0x5 1x15") },
    at: "15m",
    firing: '{alertname="ConclaveActorCallsFailing"}',
  },
  {
    name: "a job that no worker takes",
    series: { [OLDEST]: both("60x20") },
    at: "18m",
    firing: '{alertname="ConclaveJobsWaitingTooLong",queue="mails"}',
  },
  { name: "a busy queue whose jobs wait for a minute", series: { [OLDEST]: both("-60+60x20") }, at: "18m" },
  { name: "a job that waits only on a node that lags", series: { [OLDEST]: ["60x2", "60x20"] }, at: "18m" },
  {
    name: "failed jobs that are evicted",
    series: { [EVICTED]: both("0x9 703x10") },
    at: "15m",
    firing: '{alertname="ConclaveFailedJobsEvicted",queue="mails"}',
  },
  {
    name: "a node that replays old failures and evictions after its restart",
    series: {
      [DONE]: both("9x20"),
      [FAILED]: ["703x20", "703x5 700 703x14"],
      [EVICTED]: ["703x20", "703x5 700 703x14"],
    },
    at: "15m",
  },
];

const hasPromtool = spawnSync("promtool", ["--version"]).status === 0;
const withPromtool = (name: string, body: () => void): void =>
  hasPromtool ? test.slow(name, body) : test.skipSlow(name, "this host has no promtool");

withPromtool("each alert fires for a node with the problem, and for no other", () => {
  const all = [...alerts.matchAll(/alert: (\w+)/g)].map(([, name]) => name);
  const names = all.filter((name) => !SITUATIONS.some(({ firing }) => firing?.includes(`"${name}"`)));
  const series = (start: string, instance: string): string =>
    `${start}${start.endsWith("{") ? "" : ","}instance="${instance}"}`;
  promtool(["test", "rules"], {
    rule_files: [ALERTS],
    tests: [
      {
        interval: "1m",
        input_series: SERIES.flatMap(([start, healthy, broken]) => [
          { series: series(start, "healthy"), values: healthy },
          { series: series(start, "broken"), values: broken },
        ]),
        promql_expr_test: [
          {
            expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})',
            eval_time: "20m",
            exp_samples: names.map((name) => ({ labels: `{alertname="${name}",instance="broken"}`, value: 1 })),
          },
        ],
      },
    ],
  });
});

withPromtool(
  "lag, stalled commits, missing backups and failing jobs raise their alerts, and similar situations raise none",
  () => {
    const tests = SITUATIONS.map(({ name, series, at, firing }) => ({
      name,
      interval: "1m",
      input_series: Object.entries({ ...series, conclave_server_is_leader: ["1x900", "0x900"] }).flatMap(
        ([metric, all]) =>
          all.map((values, i) => ({
            series: `${metric}${metric.includes("{") ? "" : "{"}job="conclave",instance="n${i + 1}"}`,
            values,
          })),
      ),
      promql_expr_test: [
        {
          expr: 'count by (alertname, instance, queue) (ALERTS{alertstate="firing"})',
          eval_time: at,
          exp_samples: firing === undefined ? [] : [{ labels: firing, value: 1 }],
        },
      ],
    }));
    promtool(["test", "rules"], { rule_files: [ALERTS], tests });
  },
);

withPromtool("a critical alert fires if no node of one cluster responds", () => {
  promtool(["test", "rules"], {
    rule_files: [ALERTS],
    tests: [
      {
        interval: "1m",
        input_series: ["n1", "n2"].flatMap((node) => [
          { series: `up{job="conclave-a",instance="${node}"}`, values: "1x9" },
          { series: `up{job="conclave-b",instance="${node}"}`, values: "0x9" },
        ]),
        promql_expr_test: [
          {
            expr: 'ALERTS{severity="critical",alertstate="firing"}',
            eval_time: "5m",
            exp_samples: [
              {
                labels: 'ALERTS{alertname="ConclaveNoLeader",alertstate="firing",job="conclave-b",severity="critical"}',
                value: 1,
              },
            ],
          },
        ],
      },
    ],
  });
});

withPromtool("the queries of the dashboard are valid", () => {
  const rules = queries.map((query: string, i: number) => ({
    record: `query:${i}`,
    expr: query.replaceAll("$__rate_interval", "1m"),
  }));
  assert.match(promtool(["check", "rules"], { groups: [{ name: "dashboard", rules }] }), `${rules.length} rules found`);
});

test.run();
