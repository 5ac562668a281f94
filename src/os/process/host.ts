/**
 * Facts about the host on which this process runs. An optional fact is unknown if Deno lacks the permission to read it.
 *
 * Keep the path of a system file out of string constants, and out of direct calls of `node:fs`. Nuxt and Vercel find
 * such paths with @vercel/nft, and would try to deploy the file of the build host.
 */

import * as fsp from "node:fs/promises";
import { isPermitted, readOptionalVariable, requirePermissions } from "./permissions.ts";

/** Docker, Podman and Kubernetes create these paths in a container. */
const CONTAINER_FILES = ["/.dockerenv", "/run/.containerenv", "/var/run/secrets/kubernetes.io"];
/** Kubernetes, Amazon ECS, Cloud Run, Fly.io and Heroku set these variables. They replace containers with their disks. */
export const PLATFORM_VARIABLES = [
  "KUBERNETES_SERVICE_HOST",
  "ECS_CONTAINER_METADATA_URI_V4",
  "K_SERVICE",
  "FLY_MACHINE_ID",
  "DYNO",
];

/** Whether a path exists. Returns false if Deno does not permit reading it. */
export const exists = async (path: string): Promise<boolean> =>
  isPermitted({ name: "read", path }) && (await fsp.stat(path).catch(() => null)) !== null;

/** Returns "" if the file can't be read. */
export const readSystemFile = async (path: string): Promise<string> =>
  isPermitted({ name: "read", path }) ? fsp.readFile(path, "utf8").catch(() => "") : "";

/** Returns the target of a symbolic link; undefined if the link can't be read. */
const readSystemLink = async (path: string): Promise<string | undefined> =>
  isPermitted({ name: "read", path }) ? fsp.readlink(path).catch(() => undefined) : undefined;

/** Returns the id of this boot of Linux, which is the same in all containers of a host; "" if it is unknown. */
export const readBootId = async (): Promise<string> => (await readSystemFile("/proc/sys/kernel/random/boot_id")).trim();

export const isOnHostingPlatform = (): boolean => PLATFORM_VARIABLES.some(readOptionalVariable);

/** Podman and systemd-nspawn set the variable `container`. */
export const isInContainer = async (): Promise<boolean> =>
  Boolean(readOptionalVariable("container")) || (await Promise.all(CONTAINER_FILES.map(exists))).includes(true);

/**
 * Returns the id of this process's network namespace, on Linux. Processes in different namespaces can't reach each
 * other at 127.0.0.1.
 */
export const getNetworkNamespace = (): Promise<string | undefined> => readSystemLink("/proc/self/ns/net");

/** Returns the id of this process's PID namespace, on Linux. A process id is valid only within its namespace. */
export const getPidNamespace = (): Promise<string | undefined> => readSystemLink("/proc/self/ns/pid");

/** Returns undefined on Windows, which has no user ids. @throws ConclaveError `CONFIG_INVALID` */
export function getUserId(): number | undefined {
  if (process.platform === "win32") return undefined;
  requirePermissions("check who owns the data directory", [{ name: "sys", kind: "uid" }]);
  return process.geteuid?.();
}
