/** The results of `npm run bench -- quiet`, and their table in Markdown. */

import { grouped } from "../comparison.ts";
import { markdown, short } from "../ratios.ts";

export const REDIS = "Redis, with its server";

export interface QuietRow {
  readonly system: string;
  readonly jobs_per_s: number;
  /** Both are sums of all processes. */
  readonly cpu_ms_per_s: number;
  readonly memory_mib: number;
}

/** The content of the file that `--save` writes. */
export interface QuietResults {
  /** The versions of all programs, and the processors. */
  readonly setup: string;
  readonly loads: readonly QuietRow[];
}

export function quietText({ setup, loads }: QuietResults): string {
  const cells = loads.map(({ system, jobs_per_s, cpu_ms_per_s, memory_mib }) => {
    const redis = loads.find((row) => row.system === REDIS && row.jobs_per_s === jobs_per_s);
    const ratio = system === REDIS || !redis?.cpu_ms_per_s ? "" : `**${short(cpu_ms_per_s / redis.cpu_ms_per_s)} x**`;
    const load = jobs_per_s === 0 ? "idle" : `${jobs_per_s} jobs per s`;
    return [load, system, short(cpu_ms_per_s), ratio, grouped(memory_mib)];
  });
  return `${setup}.\n\n${markdown([["load", "backend", "CPU ms per s", "CPU against Redis", "memory MiB"], ...cells])}`;
}
