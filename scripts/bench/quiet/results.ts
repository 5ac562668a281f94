/** The results of `npm run bench -- quiet`, and their table in Markdown. */

import { grouped } from "../comparison.ts";
import { markdown, short } from "../ratios.ts";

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

/** Each cell has the share of one core, and the memory. */
export function quietText({ loads }: QuietResults): string {
  const rates = [...new Set(loads.map(({ jobs_per_s }) => jobs_per_s))];
  const rows = [...new Set(loads.map(({ system }) => system))].map((system) => [
    system,
    ...loads
      .filter((row) => row.system === system)
      .map(({ cpu_ms_per_s, memory_mib }) => `${short(cpu_ms_per_s / 10)}%, ${grouped(memory_mib)} MiB`),
  ]);
  return markdown([["backend", ...rates.map((rate) => (rate === 0 ? "idle" : `${rate} jobs per s`))], ...rows]);
}
