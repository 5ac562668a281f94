/** The memory of a server, and the size of its data. It needs Linux. */

import { readdir, readFile, stat } from "node:fs/promises";
import * as path from "node:path";

/** Returns "" for a process that has just ended. */
const readProc = (file: string): Promise<string> => readFile(`/proc/${file}`, "utf8").catch(() => "");

const bytesOf = (text: string, field: string): number =>
  1_024 * Number(new RegExp(`^${field}:\\s+(\\d+) kB`, "m").exec(text)?.[1] ?? 0);

/**
 * Returns the resident memory of a process and its children. Memory that they share counts once: the buffers of
 * PostgreSQL, or the data of Redis while a child rewrites the log. For a single process, this is its RSS.
 */
export async function memoryOf(pid: number): Promise<number> {
  const children = (await readProc(`${pid}/task/${pid}/children`)).match(/\d+/g) ?? [];
  const status = await readProc(`${pid}/status`);
  if (children.length === 0) return bytesOf(status, "VmRSS");
  const shares = await Promise.all([pid, ...children].map((one) => readProc(`${one}/smaps_rollup`)));
  return shares.reduce(
    (sum, text) => sum + bytesOf(text, "Pss_Anon") + bytesOf(text, "Pss_Shmem"),
    bytesOf(status, "RssFile"),
  );
}

/** Returns the disk space of all files in and below a folder. */
export async function diskBytesOf(folder: string): Promise<number> {
  const names = await readdir(folder, { recursive: true });
  const files = await Promise.all(names.map((name) => stat(path.join(folder, name)).catch(() => null)));
  return files.reduce((sum, file) => sum + 512 * (file?.blocks ?? 0), 0);
}
