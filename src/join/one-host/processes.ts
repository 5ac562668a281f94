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

const FILE = /^live\.([\w-]+)(?:\.socket)?$/;
/** Files that prove nothing are deleted at this age. Younger ones may belong to a process that is registering. */
const MAX_AGE_MS = 60_000;
/** A process without free file descriptors ends each wait at once. */
const RECHECK_MS = 20;

const fileOf = (folder: string, id: string): string => path.join(folder, `live.${id}`);
const socketOf = (id: string): string => `live.${id}.socket`;

const remove = (file: string): Promise<void> => retryWhileInUse(() => fsp.rm(file, { force: true })).catch(() => {});

/**
 * Registers this process, or worker thread. Returns the function that undoes this. Neither rejects: a process that may
 * not register, or finds the disk full, can still use the node.
 */
export async function registerProcess(folder: string, id: string): Promise<() => Promise<void>> {
  const claim = await claimOwnership(folder, socketOf(id)).catch(() => null);
  if (claim === null) return async () => {};
  await fsp.writeFile(fileOf(folder, id), JSON.stringify(claim.owner)).catch(() => {});
  return () => remove(fileOf(folder, id)).then(() => claim.end().catch(() => {}));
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
    void this.#removeFiles(id);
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
    if (state === "dead" && (await this.#hasFiles(id, owner?.socket != null))) {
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

  async #hasFiles(id: string, hasSocket: boolean): Promise<boolean> {
    const [file, socket] = await this.#statFiles(id);
    return file != null && (socket != null || !hasSocket || process.platform === "win32"); // A pipe has no file.
  }

  async #removeIfOld(id: string): Promise<void> {
    const ages = (await this.#statFiles(id)).flatMap((stat) => (stat ? standardClock.timeMs() - stat.mtimeMs : []));
    if (ages.some((ageMs) => Math.abs(ageMs) > MAX_AGE_MS)) await this.#removeFiles(id);
  }

  #statFiles(id: string): Promise<({ readonly mtimeMs: number } | null)[]> {
    return Promise.all(this.#filesOf(id).map((file) => fsp.lstat(file).catch(() => null)));
  }

  async #removeFiles(id: string): Promise<void> {
    await Promise.all(this.#filesOf(id).map(remove));
  }

  #filesOf(id: string): string[] {
    return [fileOf(this.#folder, id), path.join(this.#folder, socketOf(id))];
  }
}
