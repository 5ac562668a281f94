/** Measures operations per second, each workload with a load process of its own. */

import type { BenchRun } from "./bench-run.ts";
import { relativeTo } from "./ceiling.ts";
import type { BenchCluster } from "./cluster.ts";
import { usageOfProcesses } from "./idle.ts";
import type { BenchPlan } from "./plan.ts";
import type { GrowthResult, Milestone, Results, ThroughputResult } from "./results.ts";
import { rounded } from "./samples.ts";
import { PIPELINED, THROUGHPUTS, type Throughput } from "./workloads.ts";

/** Workloads that share a cluster. */
interface Group {
  readonly nodes: number;
  readonly valueBytes: number;
  /** Whether the ceiling has the same workloads. */
  readonly isCompared: boolean;
  readonly workloads: Throughput[];
}

/** Runs the throughput workloads of the plan, and adds their results. @throws Failure, ConclaveError */
export async function measureThroughput(benchRun: BenchRun, plan: BenchPlan, results: Results): Promise<void> {
  const chosen = THROUGHPUTS.filter(({ name }) => plan.workloads.includes(name));
  for (const group of groupsOf(chosen, plan)) await measureGroup(benchRun, plan, group, results);
}

function groupsOf(chosen: readonly Throughput[], plan: BenchPlan): readonly Group[] {
  const groups = new Map<string, Group>();
  for (const workload of chosen) {
    const isCompared = workload.counterpart !== undefined;
    const { nodes = plan.nodes, valueBytes = plan.valueBytes } = workload;
    const key = `${isCompared}/${workload.nodes ?? "any"}/${valueBytes}`;
    const group = groups.get(key) ?? { nodes, valueBytes, isCompared, workloads: [] };
    group.workloads.push(workload);
    groups.set(key, group);
  }
  return [...groups.values()];
}

/** The ceiling runs directly before and after, because the speed of a computer changes over time. */
async function measureGroup(benchRun: BenchRun, plan: BenchPlan, group: Group, results: Results): Promise<void> {
  const { nodes, valueBytes, workloads } = group;
  const file = group.isCompared ? plan.ceiling : null;
  const before = file === null ? null : await benchRun.runCeiling({ file, nodes, valueBytes });
  await benchRun.withCluster(nodes, async (cluster) => {
    for (const workload of workloads) {
      results.throughput[workload.name] = await measure(benchRun, cluster, workload, plan);
    }
  });
  if (file === null || before === null) return;
  const after = await benchRun.runCeiling({ file, nodes, valueBytes });
  if (nodes === plan.nodes && valueBytes === plan.valueBytes) results.ceiling ??= { before, after };
  for (const { name, counterpart = "" } of workloads) {
    const [result, first, second] = [results.throughput[name], before[counterpart], after[counterpart]];
    if (result === undefined || first === undefined || second === undefined) continue;
    results.throughput[name] = { ...result, ...relativeTo(result, first, second) };
  }
}

async function measure(
  benchRun: BenchRun,
  { config }: BenchCluster,
  workload: Throughput,
  { seconds, warmUpCalls, valueBytes: plannedBytes }: BenchPlan,
): Promise<ThroughputResult> {
  const { name, operation, connections, outstanding, keys, nodes, valueBytes = plannedBytes } = workload;
  const callers = { connections, outstanding };
  const job = { type: "throughput", config, operation, ...callers, keys, valueBytes, warmUpCalls, seconds } as const;
  const figures = await benchRun.withLoad(job, name, async (load) => {
    const report = await load.next("figures");
    await load.next("done");
    return report.figures;
  });
  const own = {
    ...(nodes === undefined ? {} : { nodes }),
    ...(workload.valueBytes === undefined ? {} : { value_bytes: workload.valueBytes }),
  };
  return { ...callers, ...own, ...figures };
}

const GROWTH_MILESTONES = [1_000_000, 2_000_000, 5_000_000, 10_000_000];
const GROWTH_KEYS = 10_000;
const MIB = 1024 * 1024;

/** Measures whether speed and memory stay the same after millions of commands. @throws Failure, ConclaveError */
export function measureGrowth(benchRun: BenchRun, { nodes, valueBytes }: BenchPlan): Promise<GrowthResult> {
  return benchRun.withCluster(nodes, (cluster) => {
    const { config, ids } = cluster;
    const milestones = GROWTH_MILESTONES;
    const job = { type: "growth", config, keys: GROWTH_KEYS, valueBytes, milestones, ...PIPELINED } as const;
    return benchRun.withLoad(job, "growth", async (load) => {
      const at: Milestone[] = [];
      for (const _ of milestones) {
        const { commands, figures } = await load.next("milestone");
        const usage = await usageOfProcesses(cluster, ids);
        const rss_mib = [...usage.values()].map(({ residentBytes }) => rounded(residentBytes / MIB, 1));
        at.push({ commands, ...figures, rss_mib });
      }
      await load.next("done");
      return { keys: GROWTH_KEYS, at };
    });
  });
}
