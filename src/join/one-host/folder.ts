/**
 * The folder that the processes of one host share, in their data directory. Only its owner can enter it. It has:
 *
 *     .gitignore     keeps the folder out of git
 *     secret            the secret of the cluster, created by the first process
 *     lock, lock.*   the lock of the process that runs the node
 *     address        the URL of that node, and the owner of the lock for which it is valid
 *     local/         the data of the node, with a lock of its own
 */

import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { linkAbort, sleep } from "../../platform/runtime/abort.ts";
import { describeOwner, findOwner, lockFolder } from "../../platform/runtime/data-lock.ts";
import { type Owner, requireLockPermissions, waitForOwner } from "../../platform/runtime/data-lock-owner.ts";
import { retryWhileInUse } from "../../platform/runtime/folders.ts";
import { getNetworkNamespace, getUserId } from "../../platform/runtime/host.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { warn } from "../../platform/runtime/warning.ts";
import { createSecret, parseSecret } from "../../platform/security/secret.ts";
import { isNotFoundError, toDiskError } from "../../storage/index.ts";
import { resolveDataDir } from "../data-dir.ts";
import type { HeldNodeLock, Holder, NodeLock } from "../takeover/takeover.ts";

export const DEFAULT_DATA_DIR = ".conclave";
const FOLDER = "one-host";
/** The interval at which a process looks for the address while the holder starts its node. */
const ADDRESS_POLL_MS = 10;
const OTHER_USERS = 0o077;

interface Address {
  readonly url: string;
  readonly owner: string;
  readonly networkNamespace?: string | undefined;
}

export class HostFolder implements NodeLock {
  readonly path: string;
  readonly secret: string;

  private constructor(folder: string, secret: string) {
    this.path = folder;
    this.secret = secret;
  }

  /** @throws ConclaveError `DATA_FOREIGN`, `SECRET_INVALID`, `DISK_FULL`, `DISK_FAILED` */
  static create(dataDir: string): Promise<HostFolder> {
    const given = resolveDataDir(dataDir, FOLDER);
    return onDisk(given, async () => {
      requireLockPermissions(); // Now, and not at a takeover.
      await realEnvironment.disk.makeFolder(given);
      await makePrivate(given);
      const folder = await fsp.realpath(given);
      const secret = (await readSecret(folder)) ?? (await createFiles(folder));
      await checkOwner(path.join(folder, "secret"));
      return new HostFolder(folder, secret);
    });
  }

  /** Returns null if no process has used the data directory. @throws ConclaveError `SECRET_INVALID`, `DISK_FAILED` */
  static async find(dataDir: string): Promise<HostFolder | null> {
    const folder = path.resolve(dataDir, FOLDER);
    const secret = await onDisk(folder, () => readSecret(folder));
    return secret === null ? null : new HostFolder(folder, secret);
  }

  get place(): string {
    return this.path;
  }

  findHolder(): Promise<Holder | null> {
    return onDisk(this.path, async () => {
      // With another secret, this process could not connect, and no other one could connect to its node.
      if ((await readText(path.join(this.path, "secret"))) !== this.secret) {
        const message = `The folder ${this.path} was deleted or replaced while this process used it. Start it again.`;
        throw new ConclaveError("DATA_FOREIGN", message);
      }
      const owner = await findOwner(this.path);
      if (owner === null) return null;
      const name = describeOwner(owner);
      const address = await this.#readAddress(owner);
      if (address !== null) await this.#checkReachable(name, address);
      const waitForChange = (signal: AbortSignal): Promise<void> =>
        address === null ? this.#waitForAddress(owner, signal) : waitForOwner(this.path, owner, signal);
      return { name, url: address?.url ?? null, waitForChange };
    });
  }

  tryAcquire(): Promise<HeldNodeLock | null> {
    return onDisk(this.path, async () => {
      const lock = await lockFolder(this.path).catch((error: unknown) => {
        if (hasCode(error, "DATA_LOCKED")) return null;
        throw error;
      });
      if (lock === null) return null;
      const publish = async (url: string): Promise<void> => {
        const address: Address = { url, owner: idOf(lock.owner), networkNamespace: await getNetworkNamespace() };
        await fsp.writeFile(path.join(this.path, "address"), JSON.stringify(address), { mode: 0o600 });
      };
      return {
        publish: (url) => onDisk(this.path, () => publish(url)),
        release: () => onDisk(this.path, lock.release),
      };
    });
  }

  /** Returns null while the file is missing, incomplete, or that of an earlier owner. */
  async #readAddress(owner: Owner): Promise<Address | null> {
    try {
      const address: Address = JSON.parse(await fsp.readFile(path.join(this.path, "address"), "utf8"));
      return address.owner === idOf(owner) ? address : null;
    } catch {
      return null;
    }
  }

  async #waitForAddress(owner: Owner, given: AbortSignal): Promise<void> {
    const done = new AbortController();
    const signal = linkAbort(done, given);
    const ended = waitForOwner(this.path, owner, signal).then(() => done.abort());
    do await sleep(realEnvironment.clock, ADDRESS_POLL_MS, signal);
    while (!signal.aborted && (await this.#readAddress(owner)) === null);
    done.abort();
    await ended;
  }

  async #checkReachable(holder: string, { networkNamespace }: Address): Promise<void> {
    const own = await getNetworkNamespace();
    if (own === undefined || networkNamespace === undefined || own === networkNamespace) return;
    throw new ConclaveError(
      "DATA_LOCKED",
      `The folder ${this.path} is used by ${holder}, in another container, whose node this process can't reach. Stop ` +
        "that container first, or run a node in each container, with `discover` or `peers`.",
    );
  }
}

const idOf = ({ socket, pid, started }: Owner): string => socket ?? `${pid} ${started}`;

const onDisk = <T>(folder: string, use: () => Promise<T>): Promise<T> =>
  use().catch((error: unknown) => {
    throw toDiskError(error, `The folder ${folder} can't be used`);
  });

const readText = (file: string): Promise<string | null> =>
  fsp.readFile(file, "utf8").then(
    (text) => text.trim(),
    (error: unknown) => (isNotFoundError(error) ? null : Promise.reject(error)),
  );

async function readSecret(folder: string): Promise<string | null> {
  const file = path.join(folder, "secret");
  const secret = await readText(file);
  if (secret !== null) parseSecret(secret, `The content of ${file}`);
  return secret;
}

/** Returns the secret. Of several processes, only one can link its file, and none reads a part of it. */
async function createFiles(folder: string): Promise<string> {
  await fsp.writeFile(path.join(folder, ".gitignore"), "*\n");
  const secret = createSecret();
  const draft = path.join(folder, `secret.${realEnvironment.random.id()}`);
  try {
    const file = await realEnvironment.disk.open(draft, "create");
    try {
      await file.write(0, [new TextEncoder().encode(`${secret}\n`)]);
      await file.sync();
    } finally {
      await file.close();
    }
    await fsp.link(draft, path.join(folder, "secret"));
    return secret;
  } catch (error) {
    return (await readSecret(folder)) ?? Promise.reject(error);
  } finally {
    await retryWhileInUse(() => fsp.rm(draft, { force: true }));
  }
}

/** A copy, or Kubernetes with `fsGroup`, may have opened the folder to others. On Windows it inherits its rights. */
async function makePrivate(folder: string): Promise<void> {
  await checkOwner(folder);
  const isOpen = async (): Promise<boolean> => ((await fsp.stat(folder)).mode & OTHER_USERS) !== 0;
  if (process.platform === "win32" || !(await isOpen())) return;
  await fsp.chmod(folder, 0o700);
  if (!(await isOpen())) return;
  warn(
    "folder-readable",
    `Other users can read the secret in ${folder}: its file system has no permissions. Choose another dataDir.`,
  );
}

/** Another user could have created the file in advance, to know the secret. */
async function checkOwner(file: string): Promise<void> {
  const own = getUserId();
  const { uid } = await fsp.lstat(file);
  if (own === undefined || uid === own) return;
  const remedy = "Run all processes as the same user, change the owner, or choose another dataDir.";
  throw new ConclaveError("DATA_FOREIGN", `${file} belongs to user ${uid}, and this process to user ${own}. ${remedy}`);
}
