/** The results of a benchmark. Their JSON has the same field names as the output of the ceiling (see ceiling.ts). */

import type { Figures } from "./job.ts";

export interface ThroughputResult extends Figures {
  readonly connections: number;
  readonly outstanding: number;
  /** Set if they differ from the options. */
  readonly nodes?: number;
  readonly value_bytes?: number;
  /** The operations per second, divided by the ceiling's. */
  readonly ops_share?: number;
  /** The median latency, divided by the ceiling's. */
  readonly p50_multiple?: number;
}

export interface Skipped {
  /** Why the workload did not run. */
  readonly skipped: string;
}

/** The longest pause of a writer in each round. */
export interface Pauses {
  readonly median_ms: number;
  readonly max_ms: number;
  readonly pauses_ms: readonly number[];
}

interface IdleNode {
  readonly id: string;
  readonly role: "leader" | "follower";
  /** 100 is one CPU core. */
  readonly cpu_percent: number;
  readonly rss_mib: number;
}

export interface IdleResult {
  readonly seconds: number;
  readonly nodes: readonly IdleNode[];
}

export interface IdleClientsResult {
  readonly clients: number;
  readonly connect_seconds: number;
  /** The additional memory of the leader for each client. */
  readonly node_kib_per_client: number;
  readonly directory_kib_per_client: number;
  /** The time until the last client knew the new leader. */
  readonly leader_change_ms?: number;
}

/** Speed and memory of a cluster after a number of commands. */
export interface Milestone extends Figures {
  readonly commands: number;
  /** One number per node. */
  readonly rss_mib: readonly number[];
}

export interface GrowthResult {
  readonly keys: number;
  readonly at: readonly Milestone[];
}

/** The computer that ran the benchmark. */
interface HostInfo {
  readonly runtime: string;
  readonly platform: string;
  readonly cpu: string;
  readonly cpus: number;
}

/** The output of the ceiling, by workload. */
export type CeilingResult = Readonly<Record<string, Figures>>;

export interface Results {
  readonly nodes: number;
  readonly value_bytes: number;
  readonly seconds: number;
  readonly warm_up_calls: number;
  /** ISO 8601. */
  readonly started: string;
  readonly machine: HostInfo;
  /** The ceiling with the nodes and values of the options. */
  ceiling?: { readonly before: CeilingResult; readonly after: CeilingResult };
  /** By workload. */
  readonly throughput: Record<string, ThroughputResult>;
  transfer?: Pauses | Skipped;
  failover?: Pauses | Skipped;
  idle?: IdleResult;
  /** By workload. */
  readonly idleClients: Record<string, IdleClientsResult | Skipped>;
  growth?: GrowthResult;
}

/** The results as JSON, with all workloads at the top level. */
export const jsonOf = ({ throughput, idleClients, ...rest }: Results, indent = 0): string =>
  JSON.stringify({ ...rest, ...throughput, ...idleClients }, null, indent);
