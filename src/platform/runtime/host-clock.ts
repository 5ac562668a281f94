/** The clock that all processes of a host share: the time since its start, which can't be set. */

import * as os from "node:os";
import process from "node:process";
import type { Clock, Resolver } from "./environment.ts";
import { isPermitted } from "./permissions.ts";

/** A copy, because test runners replace it. */
const { bigint: getNanoseconds } = process.hrtime;

/** On Deno and Bun, `hrtime` starts with the process. Their `uptime` has whole seconds, and includes a suspension. */
export const hostClock: { readonly name: string; readonly stepMs: number; nowMs(): number } =
  "Deno" in globalThis || "Bun" in globalThis
    ? { name: "uptime", stepMs: 1_000, nowMs: () => os.uptime() * 1_000 }
    : { name: "hrtime", stepMs: 1, nowMs: () => Number(getNanoseconds()) / 1e6 };

/** Only Linux has an id for the host. There a name can't replace it, because containers of many hosts may share one. */
export const findHostId = async (resolver: Resolver): Promise<string | null> =>
  (await resolver.getHostId()) ?? (process.platform === "linux" ? null : resolver.getHostName());

const UNKNOWN = { id: "", originMs: 0, errorMs: 0 };

/**
 * Relates a monotonic clock to that of the host. See `HostClock` in the protocol.
 *
 * @param hostId null if it is not known
 */
export function relateToHost(clock: Clock, hostId: string | null): typeof UNKNOWN {
  if (hostId === null || !isPermitted({ name: "sys", kind: "osUptime" })) return UNKNOWN;
  const beforeMs = clock.nowMs();
  const originMs = Math.round(hostClock.nowMs() - beforeMs);
  const errorMs = hostClock.stepMs + Math.ceil(clock.nowMs() - beforeMs);
  return originMs < 0 ? UNKNOWN : { id: `${hostClock.name} ${hostId}`, originMs, errorMs };
}
