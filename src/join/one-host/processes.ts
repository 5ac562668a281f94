/**
 * Lets the node of one host see that a process has ended. Each process that uses the node registers in the folder: it
 * listens on a socket, and describes itself in a file, as the owner of a lock does. `data-lock-owner.ts` says why that
 * is proof.
 *
 * The node deletes the files of a process when its log has the end. Missing files prove nothing, so deleting them is
 * always safe: the leases of that process then end by their time to live.
 */

import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { sleep } from "../../platform/runtime/abort.ts";
import { standardClock } from "../../platform/runtime/clock.ts";
import { parseOwner } from "../../platform/runtime/data-lock.ts";
import { claimOwnership, type Owner, ownerState, waitForOwner } from "../../platform/runtime/data-lock-owner.ts";
import { retryWhileInUse } from "../../platform/runtime/folders.ts";
import type { ProcessWatch } from "../../server/options.ts";

const FILE = /^live\.([\w-]+)(?:\.socket|\.new)?$/;
/** Files that prove nothing are deleted at this age. Younger ones may belong to a process that is registering. */
const MAX_AGE_MS = 60_000;
/** A process without free file descriptors ends each wait at once. */
const RECHECK_MS = 20;

const fileOf = (folder: string, id: string): string => path.join(folder, `live.${id}`);
const socketOf = (id: string): string => `live.${id}.socket`;
const newSocketOf = (id: string): string => `live.${id}.new`;
const filesOf = (folder: string, id: string): string[] => [
  fileOf(folder, id),
  ...[socketOf(id), newSocketOf(id)].map((name) => path.join(folder, name)),
];

/** A named pipe has no file. */
const hasSocketFile = ({ socket }: Owner): boolean => socket !== null && process.platform !== "win32";

async function removeFiles(folder: string, id: string): Promise<void> {
  for (const file of filesOf(folder, id)) await retryWhileInUse(() => fsp.rm(file, { force: true })).catch(() => {});
}

/**
 * Registers this process, or worker thread. Returns the function that undoes this. Neither rejects: a process that may
 * not register, or finds the disk full, can still use the node.
 */
export async function registerProcess(folder: string, id: string): Promise<() => Promise<void>> {
  const claim = await claimOwnership(folder, newSocketOf(id)).catch(() => null);
  if (claim === null) return async () => {};
  await writeOwner(folder, id, claim.owner).catch(() => {});
  return () => removeFiles(folder, id).then(() => claim.end().catch(() => {}));
}

/** A worker thread that ends deletes its socket, and with it the proof, unless the socket has got another name. */
async function writeOwner(folder: string, id: string, owner: Owner): Promise<void> {
  const isRenamed = hasSocketFile(owner);
  if (isRenamed) await fsp.rename(path.join(folder, newSocketOf(id)), path.join(folder, socketOf(id)));
  await fsp.writeFile(fileOf(folder, id), JSON.stringify(isRenamed ? { ...owner, socket: socketOf(id) } : owner));
}

export class FolderProcesses implements ProcessWatch {
  readonly ended = new Set<string>();
  onEnd = (): void => {};
  readonly #folder: string;
  /** Each has its own signal: Node warns of many listeners on one. */
  readonly #watched = new Map<string, AbortController>();
  #isClosed = false;
  #lastLook: Promise<void> = Promise.resolve();
  /** Calls share the look that has not begun yet. */
  #nextLook: Promise<void> | null = null;

  constructor(folder: string) {
    this.#folder = folder;
  }

  look(): Promise<void> {
    this.#nextLook ??= this.#lastLook.then(async () => {
      this.#nextLook = null;
      const names = await fsp.readdir(this.#folder).catch(() => []);
      for (const id of new Set(names.flatMap((name) => FILE.exec(name)?.[1] ?? []))) {
        if (this.#isClosed || this.#watched.has(id) || this.ended.has(id)) continue;
        const owner = await this.#check(id);
        if (owner !== null) void this.#watch(id, owner);
      }
    });
    this.#lastLook = this.#nextLook;
    return this.#nextLook;
  }

  forget(id: string): void {
    this.ended.delete(id);
    void removeFiles(this.#folder, id);
  }

  close(): void {
    this.#isClosed = true;
    for (const watch of this.#watched.values()) watch.abort();
  }

  async #watch(id: string, owner: Owner): Promise<void> {
    if (this.#isClosed) return;
    const watch = new AbortController();
    const { signal } = watch;
    this.#watched.set(id, watch);
    for (;;) {
      await waitForOwner(this.#folder, owner, signal);
      if (signal.aborted || (await this.#check(id)) === null) break;
      await sleep(standardClock, RECHECK_MS, signal);
    }
    this.#watched.delete(id);
  }

  /** Reports a process that has ended, and returns one that runs. */
  async #check(id: string): Promise<Owner | null> {
    const owner = await this.#read(id);
    const state = owner === null ? "unknown" : await ownerState(this.#folder, owner).catch(() => "unknown");
    if (state === "running") return owner;
    // `ownerState` also calls an owner dead whose socket was deleted.
    if (state === "dead" && owner !== null && (await this.#hasFiles(id, owner))) {
      this.ended.add(id);
      this.onEnd();
    } else await this.#removeIfOld(id);
    return null;
  }

  async #read(id: string): Promise<Owner | null> {
    const file = fileOf(this.#folder, id);
    try {
      return parseOwner(this.#folder, file, await fsp.readFile(file, "utf8"));
    } catch {
      return null;
    }
  }

  async #hasFiles(id: string, owner: Owner): Promise<boolean> {
    const [file, socket] = await this.#statFiles(id);
    return file != null && (socket != null || !hasSocketFile(owner));
  }

  async #removeIfOld(id: string): Promise<void> {
    const ages = (await this.#statFiles(id)).flatMap((stat) => (stat ? standardClock.timeMs() - stat.mtimeMs : []));
    if (ages.some((ageMs) => Math.abs(ageMs) > MAX_AGE_MS)) await removeFiles(this.#folder, id);
  }

  #statFiles(id: string): Promise<({ readonly mtimeMs: number } | null)[]> {
    return Promise.all(filesOf(this.#folder, id).map((file) => fsp.lstat(file).catch(() => null)));
  }
}
