/** Prepares the files that `conclave start` needs: a configuration, the data directories, and the compile cache. */

import { existsSync } from "node:fs";
import { rm, writeFile } from "node:fs/promises";
import * as module from "node:module";
import * as path from "node:path";
import type { FolderLock } from "../../base/environment.ts";
import { hasSystemCode } from "../../base/errors.ts";
import { LOCK_FILE } from "../../os/disk/data-lock.ts";
import { disk } from "../../os/disk/disk.ts";
import { toDiskError } from "../../storage/files.ts";
import { COMMAND_LINE, spawnProgram } from "./processes/child.ts";

/** The configuration of a cluster on this computer. */
export const DEMO_CONFIG = {
  cluster: "demo",
  directories: [{ url: "ws://127.0.0.1:7100" }],
  nodes: [1, 2, 3, 4].map((n) => ({ id: `n${n}`, url: `ws://127.0.0.1:${7100 + n}` })),
  heartbeatMs: 100,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
};

/** Writes the demo's configuration. @returns false if the file exists already @throws ConclaveError */
export async function writeDemoConfig(file: string): Promise<boolean> {
  try {
    await writeFile(file, `${JSON.stringify(DEMO_CONFIG, null, 2)}\n`, { flag: "wx" });
    return true;
  } catch (error) {
    if (hasSystemCode(error, ["EEXIST"])) return false;
    throw toDiskError(error, `Cannot write ${path.resolve(file)}`);
  }
}

/**
 * Checks that no process uses the data directories of a cluster, and deletes their contents with `clear`. It locks all
 * of them before it deletes anything, so that a running cluster loses nothing.
 *
 * @throws ConclaveError `DATA_LOCKED`, `DISK_FULL`, `DISK_FAILED`
 */
export async function prepareDataDirs(dirs: readonly string[], { clear }: { readonly clear: boolean }): Promise<void> {
  const locks: FolderLock[] = [];
  try {
    for (const dir of dirs) {
      await disk.makeFolder(dir);
      locks.push(await disk.lock(dir));
    }
    if (clear) for (const dir of dirs) await deleteContents(dir);
  } catch (error) {
    throw toDiskError(error, "Cannot prepare the data directories");
  } finally {
    for (const lock of locks) await lock.release();
  }
}

/**
 * Deletes all files but the lock. The identity file is deleted before the log, so after an interruption, the node
 * refuses to start with the remaining files.
 */
async function deleteContents(dir: string): Promise<void> {
  for (const name of await disk.list(dir)) {
    const isLock = name === LOCK_FILE || name.startsWith(`${LOCK_FILE}.`);
    if (!isLock) await rm(path.join(dir, name), { recursive: true });
  }
}

/**
 * Lets one process put the code of a node into an empty compile cache. Otherwise all nodes would strip the types of the
 * same files at the same time. A failure only makes the start slower.
 *
 * @returns null if there is nothing to do
 */
export function precompileNode(): Promise<void> | null {
  if ("Deno" in globalThis || "Bun" in globalThis || !COMMAND_LINE.endsWith(".ts")) return null;
  const folder = module.getCompileCacheDir();
  const marker = folder === undefined ? null : path.join(folder, "has-node");
  if (marker === null || existsSync(marker)) return null;
  const child = spawnProgram(COMMAND_LINE, ["node", "--help"], { isServer: true });
  const ended = new Promise((resolve) => child.once("exit", resolve).once("error", resolve));
  return ended.then(() => writeFile(marker, "")).catch(() => {});
}
