/**
 * Lets the node of one host see that a process has ended. Each process that uses the node registers in the folder: it
 * listens on a socket, and describes itself in a file, as the owner of a lock does. `data-lock-owner.ts` explains why a
 * closed socket proves that the process has ended.
 *
 * The node deletes the files of a process once the end of that process is in the log. Deleting the files is always
 * safe, because the node never concludes from missing files that a process has ended. The leases of that process then
 * expire after `ttlMs`.
 */

import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { standardClock } from "../../base/async/clock.ts";
import { sleep } from "../../base/async/wait.ts";
import { parseOwner } from "../../os/disk/data-lock.ts";
import { claimOwnership, type Owner, ownerState, waitForOwner } from "../../os/disk/data-lock-owner.ts";
import { retryWhileInUse } from "../../os/disk/folders.ts";
import type { ProcessWatch } from "../../server/options.ts";

const FILE = /^live\.([\w-]+)(?:\.socket|\.listen)?$/;
/**
 * Incomplete registrations are deleted at this age. Younger files might belong to a process that is still registering.
 */
const MAX_AGE_MS = 60_000;
/**
 * The pause between two calls of `waitForOwner`. It prevents a busy loop, because `waitForOwner` returns at once while
 * the watched process has no free file descriptors.
 */
const RECHECK_MS = 20;

const fileOf = (folder: string, id: string): string => path.join(folder, `live.${id}`);
const socketOf = (id: string): string => `live.${id}.socket`;
const filesOf = (folder: string, id: string): string[] =>
  ["", ".socket", ".listen"].map((suffix) => fileOf(folder, id) + suffix);

async function removeFiles(folder: string, id: string): Promise<void> {
  for (const file of filesOf(folder, id)) await retryWhileInUse(() => fsp.rm(file, { force: true })).catch(() => {});
}

/**
 * Registers this process or worker thread, and returns a function that unregisters it. Neither function rejects,
 * because a process can use the node even if it lacks the permission or the disk space to register.
 */
export async function registerProcess(folder: string, id: string): Promise<() => Promise<void>> {
  const claim = await claimOwnership(folder, socketOf(id)).catch(() => null);
  if (claim === null) return async () => {};
  await fsp.writeFile(fileOf(folder, id), JSON.stringify(claim.owner)).catch(() => {});
  return () => removeFiles(folder, id).then(() => claim.end());
}

export class FolderProcesses implements ProcessWatch {
  readonly ended = new Set<string>();
  onEnd = (): void => {};
  readonly #folder: string;
  /** The watched processes by id. Each has its own signal, because Node warns about many listeners on one signal. */
  readonly #watched = new Map<string, AbortController>();
  #isClosed = false;
  #lastLook: Promise<void> = Promise.resolve();
  /** The next scan of the folder. All calls of `look` share it until it begins. */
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

  /** Returns the owner if the process still runs. Otherwise returns null, and calls `onEnd` if the end is certain. */
  async #check(id: string): Promise<Owner | null> {
    const owner = await this.#read(id);
    const state = owner === null ? "unknown" : await ownerState(this.#folder, owner).catch(() => "unknown");
    if (state === "running") return owner;
    if (state === "dead") {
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

  async #removeIfOld(id: string): Promise<void> {
    const stats = await Promise.all(filesOf(this.#folder, id).map((file) => fsp.lstat(file).catch(() => null)));
    const ages = stats.flatMap((stat) => (stat ? standardClock.timeMs() - stat.mtimeMs : []));
    if (ages.some((ageMs) => Math.abs(ageMs) > MAX_AGE_MS)) await removeFiles(this.#folder, id);
  }
}
