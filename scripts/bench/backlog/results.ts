/** The results of `npm run bench -- backlog`, and their table in Markdown. */

import { grouped, setupText } from "../comparison.ts";
import { markdown, short } from "../ratios.ts";

/** The memory of the node's process, and of Redis or PostgreSQL. A server that the system lacks has 0. */
export interface Memory {
  readonly node: number;
  readonly database: number;
}

export interface BacklogRow {
  readonly system: string;
  /** The versions of its programs. */
  readonly versions: readonly string[];
  readonly jobs: number;
  readonly job_bytes: number;
  /** The memory after the last job was added, and the most memory at any time. */
  readonly full_mib: Memory;
  readonly peak_mib: Memory;
  readonly disk_mib: number;
  readonly added_per_s: number;
  readonly run_per_s: number;
  readonly restart_s: number;
}

/** The content of the file that `--save` writes. */
export interface BacklogResults {
  /** The versions of all programs, and the processors. */
  readonly setup: string;
  readonly rows: readonly BacklogRow[];
}

/** Combines rows. A later row replaces an earlier row of the same system. */
export function resultsOf(all: readonly BacklogRow[]): BacklogResults {
  const rows = [...new Map(all.map((row) => [row.system, row])).values()];
  return { setup: setupText([...new Set(rows.flatMap(({ versions }) => versions))]), rows };
}

const memoryText = ({ node, database }: Memory): string =>
  [node, database].flatMap((mib) => (mib === 0 ? [] : [grouped(mib)])).join(" + ");

export function backlogText({ rows }: BacklogResults): string {
  const header = ["system", "jobs", "memory MiB", "peak MiB", "disk MiB", "added per s", "run per s", "restart s"];
  const cells = rows.map((row) => [
    row.system,
    `${grouped(row.jobs)} of ${grouped(row.job_bytes)} B`,
    memoryText(row.full_mib),
    memoryText(row.peak_mib),
    grouped(row.disk_mib),
    ...[row.added_per_s, row.run_per_s, row.restart_s].map(short),
  ]);
  return markdown([header, ...cells]);
}
