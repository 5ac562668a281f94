/**
 * Locks a data directory for one process. Node has no advisory file locks. Instead, a file names the owner of the lock,
 * and the lock is stale once the owner is dead (`data-lock-owner.ts`).
 *
 * A file whose owner might still run is never renamed or deleted. To take over a stale lock, a process creates the file
 * of the next generation: `lock`, then `lock.g1`, `lock.g2` and so on. Only one of several processes can create it,
 * with link(2). Before that process deletes the stale files, it lists the folder again. If another process has created
 * a file of another generation at the same time, the later one of the two sees both files, and gives up.
 *
 * Another program can delete the lock file, and so let a second process in. The owner therefore has to keep checking
 * that it still has its file (`storage/fenced-disk.ts`).
 */

import * as fs from "node:fs";
import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { promisify } from "node:util";
import { nanoid } from "nanoid";
import { standardClock } from "../../base/async/clock.ts";
import { retryRead } from "../../base/async/retry-read.ts";
import type { FolderLock } from "../../base/environment.ts";
import { ConclaveError, hasSystemCode } from "../../base/errors.ts";
import { claimOwnership, getHostName, type Owner, ownerState, readInode } from "./data-lock-owner.ts";
import { createHardLink, retryWhileInUse } from "./folders.ts";

/** The lock file of the first generation. The names of all other files of a lock start with it and a dot. */
export const LOCK_FILE = "lock";
const GENERATION = /^lock(?:\.g(\d+))?$/;
/** The version of the content of a lock file. */
const FORMAT_VERSION = 1;
const MAX_ATTEMPTS = 5;

/** Describes a lock that this process has taken. It can be sent to another thread. */
export interface LockFile extends Pick<FolderLock, "hasSeenOwnerEnd"> {
  readonly file: string;
  readonly dev: bigint;
  readonly ino: bigint;
}

export interface DataLock extends FolderLock {
  readonly owner: Owner;
  readonly lockFile: LockFile;
}

export const isLockFile = (found: fs.BigIntStats, { dev, ino }: LockFile): boolean =>
  found.ino === ino && found.dev === dev;

/** Returns true if the lock file is still in its place. Waits during a short fault of the volume. */
export const hasLockFile = (lockFile: LockFile): Promise<boolean> =>
  retryRead(standardClock, () => fsp.stat(lockFile.file, { bigint: true })).then(
    (found) => isLockFile(found, lockFile),
    () => false,
  );

/** Returns `isHeld`. All calls share the next check until it begins, so that they use at most one thread of the pool. */
function createCheck(lockFile: LockFile): () => Promise<boolean> {
  let last = Promise.resolve(true);
  let next: Promise<boolean> | null = null;
  return () => {
    next ??= last.then(() => {
      next = null;
      return hasLockFile(lockFile);
    });
    last = next;
    return next;
  };
}

/**
 * @throws ConclaveError `DATA_LOCKED`, or an error of the system. After an error, this call leaves no file in the
 * folder
 */
export async function lockFolder(folder: string): Promise<DataLock> {
  // Use a random id, because processes in several containers that share a folder can have the same process id.
  const id = nanoid();
  const draft = path.join(folder, `${LOCK_FILE}.${id}`);
  const { owner, end: endClaim } = await claimOwnership(folder, `${LOCK_FILE}.${id}.socket`);
  // On some file systems, a full disk even prevents deletions. A lock file that remains is stale only with its socket.
  const end = async (): Promise<void> => endClaim(await isNamedInLock(folder, id));
  try {
    // The lock file is created as a hard link to this complete draft, so that no process reads a partial lock file.
    await fsp.writeFile(draft, "");
    const content = JSON.stringify({ version: FORMAT_VERSION, ...owner, inode: await readInode(draft) });
    await fsp.appendFile(draft, content);
    const { descriptor, ...lockFile } = await createLockFile(folder, draft);
    const { file, hasSeenOwnerEnd } = lockFile;
    let released: Promise<void> | null = null;
    const release = async (): Promise<void> => {
      try {
        await promisify(fs.close)(descriptor);
        // If the folder was deleted and created again, the file belongs to another process.
        if ((await readIfPresent(file).catch(() => content)) === content) await remove(file);
      } catch (error) {
        if (owner.socket === null) throw error; // Otherwise closing the socket releases the lock.
      } finally {
        await end();
      }
    };
    return {
      owner,
      lockFile,
      hasSeenOwnerEnd,
      isHeld: createCheck(lockFile),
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
    await remove(draft).catch(() => {}); // A draft locks nothing.
  }
}

/** Whether a lock file contains the id of an owner. */
async function isNamedInLock(folder: string, id: string): Promise<boolean> {
  for (const generation of await listGenerations(folder).catch(() => [])) {
    if ((await readIfPresent(pathOf(folder, generation)).catch(() => null))?.includes(id)) return true;
  }
  return false;
}

/**
 * Returns the running owner of a folder, or null if it has none. Writes nothing.
 *
 * @throws ConclaveError `DATA_LOCKED` if that can't be determined, or an error of the system
 */
export async function findOwner(folder: string): Promise<Owner | null> {
  for (const generation of await listGenerations(folder)) {
    const file = pathOf(folder, generation);
    const lock = await inspectLock(folder, file);
    if (lock?.state === "running") return lock.owner;
    if (lock?.state === "unknown") throw locked(folder, file, lock.owner, lock.state);
  }
  return null;
}

/**
 * Creates the lock file, and opens it. While the file is open, no other file can get its inode number.
 *
 * @throws ConclaveError `DATA_LOCKED`
 */
async function createLockFile(folder: string, draft: string): Promise<LockFile & { readonly descriptor: number }> {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const before = await listGenerations(folder);
    await findStaleLocks(folder, before);
    const generation = Math.max(-1, ...before) + 1;
    const file = pathOf(folder, generation);
    if (!(await tryLink(draft, file))) continue;
    try {
      const others = (await listGenerations(folder)).filter((other) => other !== generation);
      const stale = await findStaleLocks(folder, others);
      for (const one of stale.flatMap(({ files }) => files)) await remove(one);
      const { dev, ino } = await fsp.stat(file, { bigint: true });
      // Not a `FileHandle`, which the garbage collector might close.
      const descriptor = await retryWhileInUse(() => promisify(fs.open)(file, "r"));
      const hasSeenOwnerEnd = stale.some(({ state }) => state === "dead");
      return { descriptor, file: path.resolve(file), dev, ino, hasSeenOwnerEnd };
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
    await createHardLink(draft, file);
    return true;
  } catch (error) {
    if (hasSystemCode(error, ["EEXIST"])) return false;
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

interface StaleLock {
  /**
   * A lock file is "invalid" if it is damaged or a copy, or if its owner is only presumed dead. The process that wrote it
   * might still run, and then stops because its lock file is gone.
   */
  readonly state: "dead" | "invalid";
  /** The lock file, and the socket of its owner. */
  readonly files: readonly string[];
}

type FoundLock = StaleLock | { readonly state: "running" | "unknown"; readonly owner: Owner };

/** @throws ConclaveError `DATA_LOCKED` if an owner runs, or if that can't be determined */
async function findStaleLocks(folder: string, generations: readonly number[]): Promise<StaleLock[]> {
  const stale: StaleLock[] = [];
  for (const generation of generations) {
    const file = pathOf(folder, generation);
    const lock = await inspectLock(folder, file);
    if (lock === null) continue;
    if ("owner" in lock) throw locked(folder, file, lock.owner, lock.state);
    stale.push(lock);
  }
  return stale;
}

/** Returns null if the file does not exist. */
async function inspectLock(folder: string, file: string): Promise<FoundLock | null> {
  const content = await readIfPresent(file);
  if (content === null) return null;
  const lock = await inspectContent(folder, file, content);
  // Read the file again. The socket might be missing only because its owner has just released the lock, and the file
  // might now belong to the next owner.
  return (await readIfPresent(file)) === content ? lock : inspectLock(folder, file);
}

async function inspectContent(folder: string, file: string, content: string): Promise<FoundLock> {
  const owner = parseOwner(folder, file, content);
  if (owner === null) return { state: "invalid", files: [file] };
  const isCopy = JSON.parse(content).inode !== (await readInode(file));
  const state = await ownerState(folder, owner, isCopy);
  if (state === "running" || state === "unknown") return { state, owner };
  const files = owner.socket === null ? [file] : [file, path.join(folder, owner.socket)];
  return { state: state === "dead" && !isCopy ? "dead" : "invalid", files };
}

async function readIfPresent(file: string): Promise<string | null> {
  try {
    return await retryWhileInUse(() => fsp.readFile(file, "utf8"));
  } catch (error) {
    if (hasSystemCode(error, ["ENOENT"])) return null;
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
    const { version, host, pid, started, socket, socketInode, bootId, pidScope, scope, isLocal } = parsed;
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
      typeof socketInode === "string" &&
      typeof bootId === "string" &&
      typeof pidScope === "string" &&
      typeof scope === "string" &&
      typeof isLocal === "boolean"
      ? { host, pid, started, socket, socketInode, bootId, pidScope, scope, isLocal }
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
        `sure that it does not, then delete ${file}. Two hosts can't share a data directory.`
      : isThisProcess
        ? `This process (${pid}) already uses the data directory ${folder}. Close the node that uses it before you start ` +
          "another one, also when your program reloads its modules."
        : `The data directory ${folder} is used by ${owner}. Stop that process first, or choose another dataDir: two processes can't share one.`;
  return new ConclaveError("DATA_LOCKED", message);
}
