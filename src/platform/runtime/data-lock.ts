/**
 * Locks a data directory for one process. Node has no advisory file locks. Instead, a file names the owner of the lock,
 * and the lock is stale once the owner is dead (`data-lock-owner.ts`).
 *
 * A file whose owner might still run is never renamed or deleted. To take over a stale lock, a process creates the file
 * of the next generation: `lock`, then `lock.g1`, `lock.g2` and so on. Only one of several processes can create it,
 * with link(2). Before that process deletes the stale files, it lists the folder again. If another process has created
 * a file of another generation at the same time, the later one of the two sees both files, and gives up.
 */

import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { nanoid } from "nanoid";
import { ConclaveError } from "../errors.ts";
import { claimOwnership, getHostName, type Owner, ownerState } from "./data-lock-owner.ts";
import type { FolderLock } from "./environment.ts";
import { retryWhileInUse } from "./folders.ts";

/** The lock file of the first generation. The names of all other files of a lock start with it and a dot. */
export const LOCK_FILE = "lock";
const GENERATION = /^lock(?:\.g(\d+))?$/;
/** The version of the content of a lock file. */
const FORMAT_VERSION = 1;
const MAX_ATTEMPTS = 5;

/**
 * @throws ConclaveError `DATA_LOCKED`, or an error of the system. After an error, this call leaves no file in the
 * folder
 */
export async function lockFolder(folder: string): Promise<FolderLock & { readonly owner: Owner }> {
  // Use a random id, because processes in several containers that share a folder can have the same process id.
  const id = nanoid();
  const draft = path.join(folder, `${LOCK_FILE}.${id}`);
  const { owner, end } = await claimOwnership(folder, `${LOCK_FILE}.${id}.socket`);
  try {
    // The lock file is created as a hard link to this complete draft, so that no process reads a partial lock file.
    const content = JSON.stringify({ version: FORMAT_VERSION, ...owner });
    await fsp.writeFile(draft, content);
    const file = await createLockFile(folder, draft);
    let released: Promise<void> | null = null;
    const release = async (): Promise<void> => {
      try {
        // If the folder was deleted and created again, the file belongs to another process.
        if ((await readIfPresent(file).catch(() => content)) === content) await remove(file);
      } finally {
        await end();
      }
    };
    return {
      owner,
      release: () => {
        // Release only once, because a file of this name might later belong to another process.
        released ??= release();
        return released;
      },
    };
  } catch (error) {
    await end();
    throw error;
  } finally {
    await remove(draft);
  }
}

/**
 * Returns the running owner of a folder, or null if it has none. Writes nothing.
 *
 * @throws ConclaveError `DATA_LOCKED` if that can't be determined, or an error of the system
 */
export async function findOwner(folder: string): Promise<Owner | null> {
  for (const generation of await listGenerations(folder)) {
    const file = pathOf(folder, generation);
    const content = await readIfPresent(file);
    const owner = content === null ? null : parseOwner(folder, file, content);
    if (owner === null) continue;
    const state = await ownerState(folder, owner);
    if (state === "running") return owner;
    if (state === "unknown") throw locked(folder, file, owner, state);
  }
  return null;
}

/** Returns the path of the lock file. @throws ConclaveError `DATA_LOCKED` */
async function createLockFile(folder: string, draft: string): Promise<string> {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const before = await listGenerations(folder);
    await findStaleFiles(folder, before);
    const generation = Math.max(-1, ...before) + 1;
    const file = pathOf(folder, generation);
    if (!(await tryLink(draft, file))) continue;
    try {
      const others = (await listGenerations(folder)).filter((other) => other !== generation);
      for (const stale of await findStaleFiles(folder, others)) await remove(stale);
      return file;
    } catch (error) {
      await remove(file);
      if (!(error instanceof ConclaveError)) throw error;
    }
  }
  throw new ConclaveError("DATA_LOCKED", `Another process is locking the data directory ${folder}.`);
}

const remove = (file: string): Promise<void> => retryWhileInUse(() => fsp.rm(file, { force: true }));

const pathOf = (folder: string, generation: number): string =>
  path.join(folder, generation === 0 ? LOCK_FILE : `${LOCK_FILE}.g${generation}`);

/** Returns false if `file` exists. */
async function tryLink(draft: string, file: string): Promise<boolean> {
  try {
    await retryWhileInUse(() => fsp.link(draft, file));
    return true;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EEXIST") return false;
    throw error;
  }
}

async function listGenerations(folder: string): Promise<number[]> {
  const names = await fsp.readdir(folder);
  return names.flatMap((name) => {
    const match = GENERATION.exec(name);
    return match === null ? [] : [Number(match[1] ?? 0)];
  });
}

/**
 * Returns the lock files of these generations, and the sockets of their owners.
 *
 * @throws ConclaveError `DATA_LOCKED` if an owner runs, or if that can't be determined
 */
async function findStaleFiles(folder: string, generations: readonly number[]): Promise<string[]> {
  const stale: string[] = [];
  for (const generation of generations) stale.push(...(await staleFilesOf(folder, pathOf(folder, generation))));
  return stale;
}

async function staleFilesOf(folder: string, file: string): Promise<string[]> {
  const content = await readIfPresent(file);
  if (content === null) return [];
  const owner = parseOwner(folder, file, content);
  const state = owner === null ? "dead" : await ownerState(folder, owner);
  if (owner !== null && state !== "dead") throw locked(folder, file, owner, state);
  // Read the file again. The owner might seem dead only because it has just released the lock, and the file might now
  // belong to the next owner.
  if ((await readIfPresent(file)) !== content) return staleFilesOf(folder, file);
  return owner === null || owner.socket === null ? [file] : [file, path.join(folder, owner.socket)];
}

async function readIfPresent(file: string): Promise<string | null> {
  try {
    return await retryWhileInUse(() => fsp.readFile(file, "utf8"));
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return null;
    throw error;
  }
}

/**
 * Returns null if the file is empty or damaged, as it can be after a crash of the host.
 *
 * @throws ConclaveError `DATA_LOCKED`
 */
export function parseOwner(folder: string, file: string, content: string): Owner | null {
  try {
    const parsed: Partial<Owner & { version: number }> = JSON.parse(content);
    const { version, host, pid, started, socket, scope, isLocal } = parsed;
    if (typeof version === "number" && version > FORMAT_VERSION) {
      throw new ConclaveError(
        "DATA_LOCKED",
        `The data directory ${folder} was locked by a newer release of Conclave: ${file} has format version ${version}, and ` +
          `this release reads version ${FORMAT_VERSION}. Stop that process; if it no longer runs, delete the file.`,
      );
    }
    return typeof host === "string" &&
      typeof pid === "number" &&
      typeof started === "string" &&
      (typeof socket === "string" || socket === null) &&
      typeof scope === "string" &&
      typeof isLocal === "boolean"
      ? { host, pid, started, socket, scope, isLocal }
      : null;
  } catch (error) {
    if (error instanceof ConclaveError) throw error;
    return null;
  }
}

export const describeOwner = ({ pid, host }: Pick<Owner, "pid" | "host">): string =>
  host === "" ? `process ${pid}` : `process ${pid} on ${host}`;

function locked(folder: string, file: string, { pid, host }: Owner, state: "running" | "unknown"): ConclaveError {
  const owner = describeOwner({ pid, host });
  const isThisProcess = pid === process.pid && host === getHostName();
  const message =
    state === "unknown"
      ? `The data directory ${folder} was locked by ${owner}, and this host can't determine whether that still runs. Make ` +
        `sure that it does not, then delete ${file}.`
      : isThisProcess
        ? `This process (${pid}) already uses the data directory ${folder}. Close the node that uses it before you start ` +
          "another one, also when your program reloads its modules."
        : `The data directory ${folder} is used by ${owner}. Stop that process first, or choose another dataDir: two processes can't share one.`;
  return new ConclaveError("DATA_LOCKED", message);
}
