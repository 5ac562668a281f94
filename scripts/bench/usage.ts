/** CPU time, memory and limits of processes. */

import { execFile, execFileSync } from "node:child_process";
import { readFile } from "node:fs/promises";
import { promisify } from "node:util";

export interface ProcessUsage {
  /** CPU time since the start of the process, in user and kernel mode. */
  readonly cpuMs: number;
  readonly residentBytes: number;
}

/** The unit of CPU time in /proc (USER_HZ). */
const TICK_MS = 10;
const KIB = 1_024;

/** @throws Error if the process does not exist */
export async function usageOf(pid: number): Promise<ProcessUsage> {
  if (process.platform === "linux") {
    const [stat, status] = await Promise.all(
      ["stat", "status"].map((file) => readFile(`/proc/${pid}/${file}`, "utf8")),
    );
    return linuxUsage(stat ?? "", status ?? "");
  }
  const { stdout } = await promisify(execFile)("ps", ["-o", "time=,rss=", "-p", String(pid)]);
  return psUsage(stdout);
}

/** Parses /proc/PID/stat and /proc/PID/status. */
export function linuxUsage(stat: string, status: string): ProcessUsage {
  // The program's name, in parentheses, can contain spaces and parentheses.
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  const [userTicks, systemTicks] = [Number(fields[11]), Number(fields[12])];
  const residentKiB = Number(/^VmRSS:\s+(\d+) kB$/m.exec(status)?.[1]);
  return { cpuMs: (userTicks + systemTicks) * TICK_MS, residentBytes: residentKiB * KIB };
}

/** Parses the output of `ps -o time=,rss=`: `[[DD-]HH:]MM:SS[.CC] KIB`. */
export function psUsage(text: string): ProcessUsage {
  const [time = "", residentKiB = ""] = text.trim().split(/\s+/);
  const [clock = "", days = "0"] = time.split("-").reverse();
  const seconds = clock.split(":").reduce((sum, part) => sum * 60 + Number(part), 0);
  return { cpuMs: (Number(days) * 86_400 + seconds) * 1_000, residentBytes: Number(residentKiB) * KIB };
}

/** The highest number of open files, and so of connections, that a process can have. */
export function maxOpenFiles(): number {
  if (process.platform === "win32") return Number.POSITIVE_INFINITY;
  const limit = execFileSync("sh", ["-c", "ulimit -Hn"], { encoding: "utf8" }).trim();
  return limit === "unlimited" ? Number.POSITIVE_INFINITY : Number(limit);
}
