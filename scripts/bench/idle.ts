/** Measures CPU time and memory of a cluster without load, and the cost of idle clients. */

import type { Client } from "../../src/client.ts";
import type { BenchRun } from "./bench-run.ts";
import { type BenchCluster, DIRECTORY } from "./cluster.ts";
import { nowMs, sleep, transferLeadership, untilLeader } from "./leader-changes.ts";
import type { LoadProcess } from "./load-process.ts";
import type { BenchPlan } from "./plan.ts";
import type { IdleClientsResult, IdleResult, Skipped } from "./results.ts";
import { rounded } from "./samples.ts";
import { maxOpenFiles, type ProcessUsage, usageOf } from "./usage.ts";

const IDLE_SECONDS = 20;
/** The time before the measurement, in which the cluster starts and V8 compiles the code. */
const IDLE_SETTLE_MS = 15_000;
const KIB = 1_024;
const MIB = 1_024 * KIB;

/** @throws Failure, ConclaveError */
export function measureIdle(benchRun: BenchRun, { nodes }: BenchPlan): Promise<IdleResult> {
  return benchRun.withCluster(nodes, (cluster) =>
    benchRun.withClient(cluster, async (client) => {
      benchRun.show(`idle for ${IDLE_SECONDS} s`);
      const { id: leader } = await untilLeader(client);
      await sleep(IDLE_SETTLE_MS);
      const before = await usageOfProcesses(cluster, cluster.ids);
      const startMs = performance.now();
      await sleep(IDLE_SECONDS * 1_000);
      const elapsedMs = performance.now() - startMs;
      const after = await usageOfProcesses(cluster, cluster.ids);
      const results = cluster.ids.map((id) => {
        const cpuMs = (after.get(id)?.cpuMs ?? 0) - (before.get(id)?.cpuMs ?? 0);
        return {
          id,
          role: id === leader ? ("leader" as const) : ("follower" as const),
          cpu_percent: rounded((100 * cpuMs) / elapsedMs, 2),
          rss_mib: rounded((after.get(id)?.residentBytes ?? 0) / MIB, 1),
        };
      });
      return { seconds: IDLE_SECONDS, nodes: results };
    }),
  );
}

/** The usage of these processes by name. */
export async function usageOfProcesses(
  cluster: BenchCluster,
  names: readonly string[],
): Promise<ReadonlyMap<string, ProcessUsage>> {
  return new Map(await Promise.all(names.map(async (name) => [name, await usageOf(cluster.pid(name) ?? 0)] as const)));
}

/** With more clients, the load process would be the bottleneck. */
const MAX_CLIENTS_PER_PROCESS = 2_500;
/** An upper bound for open files that are not connections of clients. */
const OTHER_FILES = 200;
const CLIENTS_SETTLE_MS = 3_000;

/** The number of clients in each load process, or why this computer cannot run them. */
export function clientsPerProcess(clients: number, nodes: number, maxFiles: number): readonly number[] | Skipped {
  const needed = clients + OTHER_FILES;
  if (needed > maxFiles) {
    return {
      skipped: `a node with ${clients} clients needs ${needed} open files, and the limit is ${maxFiles} (ulimit -Hn)`,
    };
  }
  // While it searches for the leader, a client has connections to the directory and to every node.
  const possible = Math.floor((maxFiles - OTHER_FILES) / (nodes + 1));
  const perProcess = Math.max(1, Math.min(MAX_CLIENTS_PER_PROCESS, possible));
  const processes = Math.ceil(clients / perProcess);
  return Array.from({ length: processes }, (_, i) => Math.floor((clients + i) / processes));
}

/** @throws Failure, ConclaveError */
export async function measureIdleClients(
  benchRun: BenchRun,
  { nodes }: BenchPlan,
  name: string,
  clients: number,
): Promise<IdleClientsResult | Skipped> {
  const parts = clientsPerProcess(clients, nodes, maxOpenFiles());
  if ("skipped" in parts) return parts;
  return benchRun.withCluster(nodes, (cluster) =>
    benchRun.withClient(cluster, async (client) => {
      benchRun.show(name);
      await untilLeader(client);
      await sleep(CLIENTS_SETTLE_MS);
      const processes = [DIRECTORY, ...cluster.ids];
      const before = await usageOfProcesses(cluster, processes);
      const startMs = performance.now();
      const jobs = parts.map((part) => ({ type: "idle-clients", config: cluster.config, clients: part }) as const);
      return benchRun.withLoads(jobs, name, async (loads) => {
        await Promise.all(loads.map((load) => load.next("ready")));
        const connectSeconds = (performance.now() - startMs) / 1_000;
        await sleep(CLIENTS_SETTLE_MS);
        const after = await usageOfProcesses(cluster, processes);
        const kibPerClient = (process: string): number => {
          const bytes = (after.get(process)?.residentBytes ?? 0) - (before.get(process)?.residentBytes ?? 0);
          return rounded(bytes / KIB / clients, 1);
        };
        return {
          clients,
          connect_seconds: rounded(connectSeconds, 2),
          node_kib_per_client: kibPerClient((await untilLeader(client)).id),
          directory_kib_per_client: kibPerClient(DIRECTORY),
          ...(nodes === 1 ? {} : { leader_change_ms: rounded(await changeLeader(benchRun, client, loads), 1) }),
        };
      });
    }),
  );
}

/** Returns the time from the start of a leadership transfer until the last client knows the new leader. */
async function changeLeader(benchRun: BenchRun, client: Client, loads: readonly LoadProcess[]): Promise<number> {
  benchRun.show("a leader change");
  const { term } = await untilLeader(client);
  const startMs = nowMs();
  const informed = loads.map(async (load) => {
    for (;;) {
      const report = await load.next("leader-seen");
      if (report.term > term) return report.atMs;
    }
  });
  const [, ...informedMs] = await Promise.all([transferLeadership(client), ...informed]);
  return Math.max(...informedMs) - startMs;
}
