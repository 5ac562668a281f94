/**
 * The folder that the processes of one host share, in their data directory. Only its owner can enter it. It has:
 *
 *     .gitignore     keeps the folder out of git
 *     id             a random id, by which a process notices that the folder was replaced
 *     lock, lock.*   the lock of the process that runs the node
 *     address        the URL of that node, and the owner of the lock for which it is valid
 *     node.*, auth.* the sockets of that node, for processes in other containers (`sockets.ts`)
 *     live.*         the processes that use the node, so that it sees their end (`processes.ts`)
 *     proof.*        the requests for the secret, which is in no file (`secret-exchange.ts`)
 *     local/         the data of the node, with a lock of its own
 */

import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { linkAbort } from "../../base/async/abort.ts";
import { sleep } from "../../base/async/wait.ts";
import type { Environment } from "../../base/environment.ts";
import { ConclaveError, hasCode } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { describeOwner, findOwner, lockFolder } from "../../os/disk/data-lock.ts";
import { type Owner, requireLockPermissions, waitForOwner } from "../../os/disk/data-lock-owner.ts";
import { createHardLink, retryWhileInUse, writeFlushed } from "../../os/disk/folders.ts";
import { connectToPortOrSocket, toUnixSocketUrl } from "../../os/network/unix-socket.ts";
import { getNetworkNamespace, getUserId } from "../../os/process/host.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { createSecret } from "../../security/secret.ts";
import type { Security } from "../../security/security.ts";
import { isNotFoundError, lostLockError, toDiskError } from "../../storage/index.ts";
import { findSharedFolder, ONE_HOST_FOLDER, readDataDir } from "../data-dir.ts";
import { type EnvironmentOptions, environmentOf, securityOf } from "../environment.ts";
import { gatewaySecurityOf } from "../gateway.ts";
import type { HeldNodeLock, NodeHolder, NodeLock } from "../takeover/takeover.ts";
import { registerProcess } from "./processes.ts";
import { isOffered, requestSecret, type SecretOffer } from "./secret-exchange.ts";
import { type HolderSockets, removeOldSockets, socketsOf } from "./sockets.ts";

/** The interval at which a process polls the file `address` while the holder of the lock starts its node. */
const ADDRESS_POLL_MS = 10;
const OTHER_USERS = 0o077;

interface Address {
  readonly url: string;
  readonly owner: string;
  readonly offer: SecretOffer;
  readonly networkNamespace?: string | undefined;
}

export interface HeldFolder extends HeldNodeLock {
  /** The secret that the node must use, and must offer to the other processes. */
  readonly secret: string;
  /** The sockets on which the node must listen, in addition to its ports. */
  readonly sockets: HolderSockets | null;
  /** Sets the offer of the secret that `publish` writes into the file `address`, so call it first. */
  onOffer(offer: SecretOffer): void;
}

export class HostFolder implements NodeLock<HeldFolder> {
  readonly path: string;
  /** The content of the file `id`. After `find`, it is empty until `exists` has returned true. */
  id: string;
  /**
   * The secret of the node. A process that takes over keeps the secret of the previous holder of the lock, so that
   * other processes need not request it again.
   */
  #secret = createSecret();
  /** The objects that have to follow `#secret`, each with its other options. */
  readonly #securities = new Map<Security, EnvironmentOptions>();
  #environment: Environment | null = null;
  readonly #processId = realEnvironment.random.id();
  #registered: ReturnType<typeof registerProcess> | null = null;

  private constructor(folder: string, id: string) {
    this.path = folder;
    this.id = id;
  }

  /** @throws ConclaveError `DATA_FOREIGN`, `DISK_FULL`, `DISK_FAILED` */
  static async create(dataDir: string): Promise<HostFolder> {
    const { path: given, outer } = await findSharedFolder(path.join(dataDir, ONE_HOST_FOLDER));
    if (outer !== undefined) {
      const remedy = `To share the data in ${outer}, pass the folder above that one as \`dataDir\`.`;
      warn("second-data-dir", `This project starts with empty data of its own, in ${given}. ${remedy}`);
    }
    return onDisk(given, async () => {
      requireLockPermissions(); // Fail now if Deno lacks a permission, and not later at a takeover.
      await realEnvironment.disk.makeFolder(given);
      await makePrivate(given);
      const folder = await fsp.realpath(given);
      const id = (await readId(folder)) ?? (await createFiles(folder));
      await realEnvironment.disk.syncFolder(folder); // The process that has created `id` might have failed since.
      await checkOwner(path.join(folder, "id"));
      return new HostFolder(folder, id);
    });
  }

  /** Returns the folder without creating it, for scripts and commands. @throws ConclaveError `INVALID_ARGUMENT` */
  static async find(given: string): Promise<HostFolder> {
    const dataDir = await readDataDir(given, ONE_HOST_FOLDER);
    return new HostFolder((await findSharedFolder(path.join(dataDir, ONE_HOST_FOLDER))).path, "");
  }

  /** Returns false until a program has created the folder. @throws ConclaveError `DATA_FOREIGN`, `DISK_FAILED` */
  exists(): Promise<boolean> {
    return onDisk(this.path, async () => {
      const id = await readId(this.path);
      if (id === null) return false;
      if (getUserId() !== 0) await checkOwner(path.join(this.path, "id")); // Root can connect to any user's node.
      this.id = id;
      return true;
    });
  }

  /**
   * The environment for this process's client. Its secret is updated to the secret of the current holder of the lock.
   */
  get environment(): Environment {
    this.#environment ??= {
      ...environmentOf({ secret: "none" }),
      network: { ...realEnvironment.network, connect: connectToPortOrSocket },
      security: this.createSecurity({}),
      processId: this.#processId,
    };
    return this.#environment;
  }

  /**
   * Returns a `Security` that always has the secret of the current holder of the lock.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`
   */
  createSecurity(options: EnvironmentOptions): Security {
    const security = gatewaySecurityOf({ ...options, secret: this.#secret });
    this.#securities.set(security, options);
    return security;
  }

  get place(): string {
    return this.path;
  }

  findHolder(): Promise<NodeHolder | null> {
    return onDisk(this.path, async () => {
      // If the folder was replaced, the client of this process would silently continue with the data of another
      // cluster.
      if ((await readId(this.path)) !== this.id) {
        const message = `The folder ${this.path} was deleted or replaced while this process used it. Restart the process.`;
        throw new ConclaveError("DATA_FOREIGN", message);
      }
      const owner = await findOwner(this.path);
      if (owner === null) return null;
      await this.#register();
      const name = describeOwner(owner);
      const address = await this.#readAddress(owner);
      if (address === null) return { name, url: null, waitForChange: (signal) => this.#waitForAddress(owner, signal) };
      const { url, offer } = await this.#findRoute(owner, address);
      return isOffered(this.#secret, offer)
        ? { name, url, waitForChange: (signal) => waitForOwner(this.path, owner, signal) }
        : { name, url: null, waitForChange: (signal) => this.#adoptSecret(offer, signal) };
    });
  }

  tryAcquire(): Promise<HeldFolder | null> {
    return onDisk(this.path, async () => {
      // A command that root runs must not start the node, because the program could not use the files that it writes.
      await checkOwner(path.join(this.path, "id"));
      const lock = await lockFolder(this.path).catch((error: unknown) => {
        if (hasCode(error, "DATA_LOCKED")) return null;
        throw error;
      });
      if (lock === null) return null;
      await this.#register();
      await removeOldSockets(this.path);
      let offer: SecretOffer;
      const publish = async (url: string): Promise<void> => {
        const address: Address = { url, offer, owner: idOf(lock.owner), networkNamespace: await getNetworkNamespace() };
        if (!(await lock.isHeld())) throw lostLockError(this.path);
        await fsp.writeFile(path.join(this.path, "address"), JSON.stringify(address), { mode: 0o600 });
      };
      return {
        secret: this.#secret,
        sockets: socketsOf(this.path, lock.owner),
        onOffer: (given) => {
          offer = given;
        },
        publish: (url) => onDisk(this.path, () => publish(url)),
        release: () => onDisk(this.path, lock.release),
      };
    });
  }

  async close(hasLeases: boolean): Promise<void> {
    // A process that stays registered loses its leases when it ends, and not only after their `ttlMs`.
    if (!hasLeases) await (await this.#registered)?.();
  }

  /**
   * Registers this process in the folder. Call it only when a node exists, because only a node deletes the files of
   * crashed processes.
   */
  async #register(): Promise<void> {
    this.#registered ??= registerProcess(this.path, this.#processId);
    await this.#registered;
  }

  async #adoptSecret(offer: SecretOffer, signal: AbortSignal): Promise<void> {
    const secret = await onDisk(this.path, () => requestSecret(this.path, offer, signal));
    if (secret === null) return;
    this.#secret = secret;
    // Update the objects in place, because clients and gateways keep references, and read them for each connection.
    for (const [security, options] of this.#securities) Object.assign(security, securityOf({ ...options, secret }));
  }

  /** Returns null while the file `address` is missing or incomplete, or was written by an earlier owner of the lock. */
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

  /**
   * Returns the URLs at which this process reaches the holder. It prefers the sockets unless it is certain to share the
   * holder's loopback interface, because in another container, an unrelated program might listen on the same ports.
   */
  async #findRoute(owner: Owner, address: Address): Promise<Pick<Address, "url" | "offer">> {
    const own = await getNetworkNamespace();
    const other = address.networkNamespace;
    if (own !== undefined && own === other) return address;
    const sockets = socketsOf(this.path, owner);
    if (sockets !== null) {
      return { url: toUnixSocketUrl(sockets.node), offer: { ...address.offer, url: toUnixSocketUrl(sockets.auth) } };
    }
    if (own === undefined || other === undefined) return address;
    throw new ConclaveError(
      "DATA_LOCKED",
      `The folder ${this.path} is used by ${describeOwner(owner)}, in another container, which could not create a Unix ` +
        "socket there. Use a volume on a local disk, or run a node in each container, with `discover` or `peers`.",
    );
  }
}

const idOf = ({ socket, pid, started }: Owner): string => socket ?? `${pid} ${started}`;

const onDisk = <T>(folder: string, use: () => Promise<T>): Promise<T> =>
  use().catch((error: unknown) => {
    throw toDiskError(error, `The folder ${folder} can't be used`);
  });

const readId = (folder: string): Promise<string | null> =>
  fsp
    .readFile(path.join(folder, "id"), "utf8")
    .catch((error) => (isNotFoundError(error) ? null : Promise.reject(error)));

/**
 * Creates `.gitignore` and `id`, and returns the id. A hard link creates `id` atomically, so only one process wins, and
 * no process reads a partial file.
 */
async function createFiles(folder: string): Promise<string> {
  await writeFlushed(path.join(folder, ".gitignore"), "*\n");
  const id = realEnvironment.random.id();
  const draft = path.join(folder, `id.${id}`);
  try {
    await writeFlushed(draft, id);
    await createHardLink(draft, path.join(folder, "id"));
    return id;
  } catch (error) {
    const other = await readId(folder);
    if (other === null) throw error;
    return other;
  } finally {
    await retryWhileInUse(() => fsp.rm(draft, { force: true }));
  }
}

/**
 * Restricts the folder to its owner, because copying it, or Kubernetes' `fsGroup`, might have made it accessible to
 * other users. On Windows, the folder keeps its inherited permissions.
 */
async function makePrivate(folder: string): Promise<void> {
  await checkOwner(folder);
  const isOpen = async (): Promise<boolean> => ((await fsp.stat(folder)).mode & OTHER_USERS) !== 0;
  if (process.platform === "win32" || !(await isOpen())) return;
  await fsp.chmod(folder, 0o700);
  if (!(await isOpen())) return;
  warn(
    "folder-readable",
    `Other users can use the data in ${folder}: its file system has no permissions. Choose another dataDir.`,
  );
}

/**
 * Throws if another user owns the file. That user could have created it in advance, to pose as the holder of the lock.
 */
async function checkOwner(file: string): Promise<void> {
  const own = getUserId();
  const { uid } = await fsp.lstat(file);
  if (own === undefined || uid === own) return;
  const remedy = "Run all processes as the same user, change the owner, or choose another dataDir.";
  throw new ConclaveError("DATA_FOREIGN", `${file} belongs to user ${uid}, and this process to user ${own}. ${remedy}`);
}
