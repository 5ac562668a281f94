/**
 * The Unix sockets through which processes in other containers reach the holder of the lock: `node.*` for their calls,
 * and `auth.*` for their requests for the secret. Each holder has its own names, so that a process never reaches the
 * next holder with the secret of the previous one.
 */

import * as fsp from "node:fs/promises";
import * as path from "node:path";
import type { Owner } from "../../os/disk/data-lock-owner.ts";

const FILE = /^(node|auth)\..+\.(socket|listen)$/;

/** The paths of the sockets, as this process sees them. Another container might mount the folder elsewhere. */
export interface HolderSockets {
  readonly node: string;
  readonly auth: string;
}

/**
 * Returns null if the system has no network namespaces, or the folder has no sockets. The names are as long as that of
 * the lock's socket, so a process that reaches that socket also reaches these.
 */
export function socketsOf(folder: string, { socket }: Owner): HolderSockets | null {
  if (process.platform !== "linux" || socket === null) return null;
  const fileOf = (prefix: string): string => path.join(folder, socket.replace(/^lock/, prefix));
  return { node: fileOf("node"), auth: fileOf("auth") };
}

/** Deletes the sockets that killed holders have left. Never rejects, because such files do no harm. */
export async function removeOldSockets(folder: string): Promise<void> {
  for (const name of await fsp.readdir(folder).catch(() => [])) {
    if (FILE.test(name)) await fsp.unlink(path.join(folder, name)).catch(() => {});
  }
}
