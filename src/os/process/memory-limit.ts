/** Finds out how much memory this process can use before its runtime or the operating system ends it. */

import { totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";
import { resourceLimits } from "node:worker_threads";
import { isPermitted } from "./permissions.ts";

const MiB = 1024 * 1024;
/**
 * The memory that a process needs in addition to its long-lived objects: the runtime, compiled code, buffers and new
 * objects.
 */
const RUNTIME_BYTES = 128 * MiB;
/** V8's heap limit includes the space for new objects. By default, that takes less than this share. */
const YOUNG_SHARE = 1 / 8;
/**
 * The space for new objects on Deno. It is a constant, because it does not shrink when a flag lowers the heap limit,
 * and Deno does not reveal its flags.
 */
const DENO_YOUNG_BYTES = 96 * MiB;

const { Deno, Bun } = globalThis as { readonly Deno?: unknown; readonly Bun?: unknown };

/** Returns the maximum bytes of long-lived objects that fit both into the heap and into the container or host. */
export const getMemoryLimit = (): number => Math.max(0, Math.min(getHeapLimit(), getHostLimit() - RUNTIME_BYTES));

function getHeapLimit(): number {
  if (Bun !== undefined) return Number.POSITIVE_INFINITY; // Its heap has no limit.
  const { heap_size_limit: limit } = getHeapStatistics();
  if (Deno !== undefined) return limit - DENO_YOUNG_BYTES;
  const configuredMb = getOldSpaceMb();
  return configuredMb === undefined ? limit * (1 - YOUNG_SHARE) : configuredMb * MiB;
}

/**
 * Returns the limit with which Node was started. If the flag is repeated, its final value counts. The flag also applies
 * to worker threads.
 */
function getOldSpaceMb(): number | undefined {
  const flags = [process.env["NODE_OPTIONS"], ...process.execArgv].join(" ");
  const flagMb = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1]);
  return flagMb > 0 ? flagMb : resourceLimits.maxOldGenerationSizeMb;
}

function getHostLimit(): number {
  // Without the permission, the heap limit has to do. Deno derives that limit from the host's memory anyway.
  if (!isPermitted({ name: "sys", kind: "systemMemoryInfo" })) return Number.POSITIVE_INFINITY;
  return Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY);
}
