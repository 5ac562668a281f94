/** The results of a benchmark as tables. */

import { table } from "../../src/tools/cli/output/layout.ts";
import { colours } from "../../src/tools/cli/output/text.ts";
import type { Results, Skipped, ThroughputResult } from "./results.ts";

const grouped = (value: number): string => value.toLocaleString("en-US");
const ms = (value: number): string => value.toFixed(value < 10 ? 2 : value < 100 ? 1 : 0);

/** Aligns numbers to the right, from the column `from` on. */
function alignedRight(rows: readonly (readonly string[])[], from: number): string[][] {
  const widths = rows[0]?.map((_, i) => Math.max(...rows.map((row) => row[i]?.length ?? 0))) ?? [];
  return rows.map((row) => row.map((cell, i) => (i < from ? cell : cell.padStart(widths[i] ?? 0))));
}

export function resultsText(results: Results): string {
  const { nodes, value_bytes, machine } = results;
  const head = `${nodes} nodes, ${value_bytes}-byte values, ${machine.runtime}, ${machine.cpus} x ${machine.cpu}`;
  const parts = [
    colours.bold(head),
    throughputText(results),
    pausesText(results),
    idleText(results),
    idleClientsText(results),
    growthText(results),
    skippedText(results),
  ];
  return parts.filter((part) => part !== "").join("\n\n");
}

/** A table, or nothing if it has no rows. */
const tableOf = (head: readonly string[], rows: readonly (readonly string[])[], textColumns = 1): string =>
  rows.length === 0 ? "" : table(alignedRight([head, ...rows], textColumns));

function throughputText({ throughput }: Results): string {
  const isCompared = Object.values(throughput).some(({ ops_share }) => ops_share !== undefined);
  const rows = Object.entries(throughput).map(([name, result]) => throughputRow(name, result, isCompared));
  const head = ["workload", "callers", "ops/s", "p50 ms", "p99 ms"];
  if (isCompared) head.push("ops/ceiling", "p50/ceiling");
  return tableOf(head, rows, 2);
}

function throughputRow(name: string, result: ThroughputResult, isCompared: boolean): string[] {
  const { connections, outstanding, ops, p50_ms, p99_ms, ops_share, p50_multiple } = result;
  const row = [name, `${connections} x ${outstanding}`, grouped(ops), ms(p50_ms), ms(p99_ms)];
  if (!isCompared) return row;
  return [
    ...row,
    ops_share === undefined ? "" : `${(100 * ops_share).toFixed(0)} %`,
    p50_multiple === undefined ? "" : `${p50_multiple.toFixed(2)} x`,
  ];
}

const isMeasured = <Result extends object>(result: Result | Skipped | undefined): result is Result =>
  result !== undefined && !("skipped" in result);

function pausesText({ transfer, failover }: Results): string {
  const rows = Object.entries({ transfer, failover }).flatMap(([name, result]) => {
    if (!isMeasured(result)) return [];
    return [[name, `${result.pauses_ms.length}`, ms(result.median_ms), ms(result.max_ms)]];
  });
  return tableOf(["longest pauses", "rounds", "median ms", "max ms"], rows);
}

function idleText({ idle }: Results): string {
  if (idle === undefined) return "";
  const rows = idle.nodes.map(({ id, role, cpu_percent, rss_mib }) => [
    id,
    role,
    cpu_percent.toFixed(1),
    rss_mib.toFixed(0),
  ]);
  return tableOf([`idle for ${idle.seconds} s`, "role", "CPU %", "memory MiB"], rows, 2);
}

function idleClientsText({ idleClients }: Results): string {
  const rows = Object.values(idleClients).flatMap((result) => {
    if (!isMeasured(result)) return [];
    const { clients, connect_seconds, node_kib_per_client, directory_kib_per_client, leader_change_ms } = result;
    return [
      [
        grouped(clients),
        connect_seconds.toFixed(1),
        node_kib_per_client.toFixed(1),
        directory_kib_per_client.toFixed(1),
        leader_change_ms === undefined ? "" : ms(leader_change_ms),
      ],
    ];
  });
  const head = ["idle clients", "connect s", "leader KiB/client", "directory KiB/client", "leader change ms"];
  return tableOf(head, rows, 0);
}

function growthText({ growth }: Results): string {
  if (growth === undefined) return "";
  const rows = growth.at.map(({ commands, ops, p50_ms, p99_ms, rss_mib }) => [
    grouped(commands),
    grouped(ops),
    ms(p50_ms),
    ms(p99_ms),
    rss_mib.map((mib) => mib.toFixed(0)).join(", "),
  ]);
  return tableOf(["commands", "ops/s", "p50 ms", "p99 ms", "memory MiB"], rows, 0);
}

function skippedText({ transfer, failover, idleClients }: Results): string {
  return Object.entries({ transfer, failover, ...idleClients })
    .flatMap(([name, result]) => (result !== undefined && "skipped" in result ? [`${name}: ${result.skipped}`] : []))
    .map((line) => colours.yellow(`skipped ${line}`))
    .join("\n");
}
