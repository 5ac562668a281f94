/**
 * The clock that all processes of a host share: the time since the host has booted. Unlike the time of day, it can't be
 * set.
 */

import * as os from "node:os";
import type { Clock, Resolver } from "../../base/environment.ts";
import { isPermitted } from "./permissions.ts";

/** A saved copy, because the fake timers of test runners replace `hrtime`. */
const { bigint: getNanoseconds } = process.hrtime;

/**
 * Deno and Bun use `uptime`, because their `hrtime` starts with the process. `uptime` has only whole seconds, and
 * includes the time in which the host was suspended.
 */
export const hostClock: { readonly name: string; readonly stepMs: number; nowMs(): number } =
  "Deno" in globalThis || "Bun" in globalThis
    ? { name: "uptime", stepMs: 1_000, nowMs: () => os.uptime() * 1_000 }
    : { name: "hrtime", stepMs: 1, nowMs: () => Number(getNanoseconds()) / 1e6 };

/**
 * Returns an id of the host. Only Linux has a real id, so other systems use the host name. Linux does not fall back to
 * the name, because containers on different hosts can have the same name.
 */
export const findHostId = async (resolver: Resolver): Promise<string | null> =>
  (await resolver.getHostId()) ?? (process.platform === "linux" ? null : resolver.getHostName());

const UNKNOWN = { id: "", originMs: 0, errorMs: 0 };

/**
 * Measures the offset between a monotonic clock of this process and the clock of the host. See `HostClock` in the
 * protocol.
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
