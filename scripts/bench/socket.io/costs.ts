/** The costs of processes, from /proc. Unlike `usageOf`, this has the CPU time in microseconds. */

import { readdirSync, readFileSync } from "node:fs";

export interface Cost {
  readonly elapsedMs: number;
  readonly cpuUs: number;
  readonly memoryKiB: number;
  /** The bytes of sockets and files. Messages between the threads of a process are not among them. */
  readonly readBytes: number;
  readonly writtenBytes: number;
}

export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

/** Returns the totals since the start of a process. */
export function readCost(pid: number): Cost {
  const read = (file: string): string => readFileSync(`/proc/${pid}/${file}`, "utf8");
  const readField = (file: string, name: string): number =>
    Number(new RegExp(`${name}:\\s+(\\d+)`).exec(read(file))?.[1]);
  const readThreadUs = (id: string): number => {
    try {
      return Number.parseInt(read(`task/${id}/schedstat`), 10) / 1_000;
    } catch {
      return 0; // The thread has ended.
    }
  };
  return {
    elapsedMs: performance.now(),
    cpuUs: sum(readdirSync(`/proc/${pid}/task`).map(readThreadUs)),
    memoryKiB: readField("status", "RssAnon"),
    readBytes: readField("io", "rchar"),
    writtenBytes: readField("io", "wchar"),
  };
}

/** Subtracts, process by process. */
export const subtract = (costs: readonly Cost[], others: readonly Cost[], factor = 1): Cost[] =>
  costs.map((cost, i) => {
    const keys = Object.keys(cost) as (keyof Cost)[];
    return { ...cost, ...Object.fromEntries(keys.map((key) => [key, cost[key] - factor * (others[i]?.[key] ?? 0)])) };
  });

/** Subtracts the costs that the processes would have had in the same time without the work. */
export const subtractIdle = (costs: readonly Cost[], idle: readonly Cost[]): Cost[] =>
  subtract(costs, idle, (costs[0]?.elapsedMs ?? 0) / (idle[0]?.elapsedMs ?? 1));
