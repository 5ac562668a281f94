/**
 * Finds out whether the owner of a data directory still runs. The owner listens on a Unix domain socket in the
 * directory. The kernel accepts connections to it even while the process is paused, and refuses them as soon as the
 * process or its worker thread has ended. This also works between containers on one host, where host names and process
 * ids are not reliable.
 *
 * On Windows the socket is a named pipe. Where a file system has no sockets, such as a Windows drive in WSL, the
 * process id decides.
 *
 * An owner counts as dead only with proof. A check that is not permitted, as on Deno, or that fails, proves nothing.
 * Nor does a socket file that is missing or is a copy, because any program can delete or copy files. The process id
 * then decides too.
 */

import { execFile } from "node:child_process";
import * as fsp from "node:fs/promises";
import * as net from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import { onAbort } from "../../base/async/abort.ts";
import { standardClock } from "../../base/async/clock.ts";
import { sleep } from "../../base/async/wait.ts";
import { hasSystemCode } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { getPidNamespace, readBootId, readSystemFile } from "../process/host.ts";
import { isPermitted, requirePermissions } from "../process/permissions.ts";
import { createSocket, withSocketAddress } from "./socket-file.ts";

/** The process that holds the lock, as the lock file describes it. */
export interface Owner {
  readonly host: string;
  readonly pid: number;
  /** The start time of the process, in a format that depends on the system; "" if it is unknown. */
  readonly started: string;
  /** The name of the owner's socket in the data directory; null if the file system has no sockets. */
  readonly socket: string | null;
  /** The inode number of the socket's file; "" if the socket has no file. */
  readonly socketInode: string;
  /** The id that Linux chooses at each boot; "" if it is unknown. */
  readonly bootId: string;
  /** Identifies the kernel and the PID namespace in which `pid` is valid; "" if they are unknown. */
  readonly pidScope: string;
  /**
   * Identifies the kernel, and the mount or PID namespace, of the owner. A process with another scope might be unable
   * to see the owner although it runs.
   */
  readonly scope: string;
  /**
   * Whether only one host at a time can mount the file system. If so, an owner that was on another host must be dead.
   */
  readonly isLocal: boolean;
}

/**
 * `presumed-dead`: the owner's socket is gone, and the owner had another boot id. Usually the host has rebooted, but a
 * container that still runs can also have a boot id of its own.
 */
type State = "running" | "dead" | "presumed-dead" | "unknown";

/** The types of local file systems on Linux (statfs(2)). Any other type might be a network file system. */
const LOCAL_TYPES: ReadonlySet<number> = new Set([
  0xef53, // ext2, ext3, ext4
  0x58465342, // XFS
  0x9123683e, // Btrfs
  0xf2f52010, // F2FS
  0x2fc12fc1, // ZFS
  0xca451a4e, // bcachefs
  0x01021994, // tmpfs
  0x794c7630, // overlayfs
]);
/** The interval between checks of an owner that accepts no connection. */
const CHECK_MS = 100;
/** The major device number of disks on macOS, where the types of file systems have no fixed numbers. */
const MACOS_DISK = 1;

let ownStart: Promise<string> | undefined;

/** Returns "" if Deno does not permit reading the host name. */
export const getHostName = (): string => (isPermitted({ name: "sys", kind: "hostname" }) ? os.hostname() : "");

/** Returns the inode number of a file; "" if the file can't be found. */
export const readInode = (file: string): Promise<string> =>
  fsp.lstat(file, { bigint: true }).then(
    ({ ino }) => String(ino),
    () => "",
  );

/**
 * Checks Deno's permissions for the lock. Without them, a node would start once, but could not restart after a crash.
 *
 * @throws ConclaveError `CONFIG_INVALID`
 */
export function requireLockPermissions(): void {
  // Either permission lets a later process prove that the owner was on this host.
  const kind = process.platform === "linux" && getHostName() === "" ? "statfs" : "hostname";
  // Ask for all of `net`, because Deno permits single sockets only by name, and this socket has a random name.
  requirePermissions("lock the data directory with a socket", [{ name: "net" }, { name: "sys", kind }]);
}

/**
 * Makes this process, or worker thread, the owner of a folder until `end` is called. With `keepsFile`, the closed
 * socket remains as the proof of that end.
 *
 * @param socket the name of the socket to create, which ends with ".socket"
 * @throws ConclaveError `CONFIG_INVALID`, or the error of the system for a full disk
 */
export async function claimOwnership(
  folder: string,
  socket: string,
): Promise<{ readonly owner: Owner; end(keepsFile?: boolean): Promise<void> }> {
  requireLockPermissions();
  ownStart ??= processStart(process.pid);
  const waiting = new Set<net.Socket>(); // See `waitForOwner`.
  const keepOpen = (connection: net.Socket): void => {
    waiting.add(connection);
    connection.once("close", () => waiting.delete(connection));
    connection.on("error", () => {}).resume();
    connection.unref();
  };
  const server = await createSocket(folder, socket, keepOpen).catch((error: unknown) => {
    // A full disk does not mean that the file system has no sockets.
    if (hasSystemCode(error, ["ENOSPC", "EDQUOT"])) throw error;
    return null;
  });
  const owner: Owner = {
    host: getHostName(),
    pid: process.pid,
    started: await ownStart,
    socket: server === null ? null : socket,
    socketInode: await readInode(path.join(folder, socket)),
    bootId: await readBootId(),
    pidScope: await scopeOf(folder, false),
    scope: await scopeOf(folder, server !== null),
    isLocal: server !== null && (await isLocal(folder)),
  };
  if (server === null && owner.scope === "") {
    const remedy = "Choose a shorter path, on a local disk.";
    warn(
      "data-lock",
      `After a crash, the lock of ${folder} has to be deleted by hand: no socket can be created there. ${remedy}`,
    );
  }
  const end = async (keepsFile = false): Promise<void> => {
    if (server === null) return;
    await new Promise((resolve) => {
      server.close(resolve);
      for (const connection of waiting) connection.destroy();
    });
    if (!keepsFile) await fsp.rm(path.join(folder, socket), { force: true }).catch(() => {});
  };
  return { owner, end };
}

/**
 * Returns "unknown" if this host can't determine whether the owner of a folder runs.
 *
 * @param isCopy the lock file is a copy, as in a restored folder. Its owner has no claim to the copy, and counts as dead
 * unless its socket responds
 */
export async function ownerState(folder: string, owner: Owner, isCopy = false): Promise<State> {
  const { socket, scope, pidScope, bootId } = owner;
  const isInScope = scope !== "" && scope === (await scopeOf(folder, socket !== null));
  if (socket === null) return isInScope ? processState(owner) : "unknown";
  const response = await withSocketAddress(folder, socket, connect).catch((): State => "unknown");
  if (response !== "refused") return response;
  if (await hasOriginalSocket(path.join(folder, socket), owner)) {
    if (await mayBeOverloaded(folder, socket, owner)) return "running";
  } else if (!isCopy) {
    if (pidScope !== "" && pidScope === (await scopeOf(folder, false))) return processState(owner);
    const ownBootId = await readBootId();
    if (bootId === "" || ownBootId === "" || bootId === ownBootId) return "unknown";
    return owner.isLocal && (await isLocal(folder)) ? "presumed-dead" : "unknown";
  }
  return isInScope || (owner.isLocal && (await isLocal(folder))) ? "dead" : "unknown";
}

/** Always true on Windows, where no other program can delete or copy a named pipe. */
const hasOriginalSocket = async (file: string, { socketInode }: Owner): Promise<boolean> =>
  process.platform === "win32" || (socketInode !== "" && socketInode === (await readInode(file)));

/**
 * Whether the owner might still be running although it has refused a connection. macOS and Bun also refuse connections
 * if hundreds of them wait for a paused process.
 */
async function mayBeOverloaded(folder: string, socket: string, { pid, started }: Owner): Promise<boolean> {
  const bun: { fetch(url: string, options: object): Promise<unknown> } | undefined = Reflect.get(globalThis, "Bun");
  if (process.platform !== "darwin" && bun === undefined) return false;
  if (pid !== process.pid && started !== "" && started === (await processStart(pid))) return true;
  if (process.platform !== "linux" || bun === undefined) return false;
  // A process id means nothing in another container. Only the `fetch` of Bun reports a full queue as EAGAIN.
  const request = (unix: string) => bun.fetch("http://localhost/", { unix, signal: AbortSignal.timeout(CHECK_MS) });
  const error: unknown = await withSocketAddress(folder, socket, request).catch((thrown) => thrown);
  return hasSystemCode(error, ["EAGAIN"]) || (error instanceof Error && error.name === "TimeoutError");
}

/**
 * Resolves when the owner might have ended, or the signal is aborted. It keeps one connection open instead of polling,
 * because repeated connections would fill the accept queue of a paused owner.
 */
export async function waitForOwner(folder: string, { socket }: Owner, signal: AbortSignal): Promise<void> {
  // `open` resolves as soon as it is connected, because the address might be a temporary symbolic link. A process that
  // is killed during the wait would leave that link behind.
  const open = (address: string): Promise<{ readonly closed: Promise<void> } | null> =>
    new Promise((resolve) => {
      const connection = net.connect({ path: address }, () => resolve({ closed }));
      const removeListener = onAbort(signal, () => connection.destroy());
      connection.on("error", () => {}).resume();
      const closed = new Promise((onClose) => connection.once("close", onClose)).then(() => {
        removeListener();
        resolve(null);
      });
      if (signal.aborted) connection.destroy();
    });
  const opened = socket === null ? null : await withSocketAddress(folder, socket, open).catch(() => null);
  await (opened?.closed ?? sleep(standardClock, CHECK_MS, signal));
}

/**
 * Returns the `scope` of this process: the id of the running kernel, plus the device of the folder (with a socket) or
 * the PID namespace (without a socket). Returns "" if it is unknown.
 */
async function scopeOf(folder: string, hasSocket: boolean): Promise<string> {
  if (process.platform === "win32") return getHostName(); // Named pipes belong to the host, not to a drive.
  const kernel = (await readBootId()) || getHostName();
  if (kernel === "") return "";
  if (hasSocket) return `${kernel} ${(await fsp.stat(folder)).dev}`;
  if (process.platform !== "linux") return kernel;
  const namespace = await getPidNamespace();
  return namespace === undefined ? "" : `${kernel} ${namespace}`;
}

async function isLocal(folder: string): Promise<boolean> {
  if (process.platform === "darwin") return (await fsp.stat(folder)).dev >>> 24 === MACOS_DISK;
  if (process.platform !== "linux" || !isPermitted({ name: "sys", kind: "statfs" })) return false;
  return fsp.statfs(folder).then(
    ({ type }) => LOCAL_TYPES.has(type >>> 0),
    () => false,
  );
}

/** The state of the owner for each error of a connection. */
const STATES: Readonly<Record<string, State | "refused">> = {
  ECONNREFUSED: "refused",
  ENOENT: "refused",
  EACCES: "unknown",
  EPERM: "unknown",
};

const connect = (address: string): Promise<State | "refused"> =>
  new Promise((resolve) => {
    const connection = net.connect({ path: address });
    connection.once("connect", () => {
      connection.destroy();
      resolve("running");
    });
    connection.once("error", (error) => {
      // Linux reports EAGAIN for a paused process with many waiting connections.
      resolve(("code" in error ? STATES[String(error.code)] : undefined) ?? "running");
    });
  });

/**
 * Checks whether the lock's owner still runs, by its process id. Also compares the start time, because the system might
 * have given the id to a new process.
 */
async function processState({ pid, started }: Owner): Promise<State> {
  try {
    process.kill(pid, 0);
  } catch (error) {
    if (!hasSystemCode(error, ["EPERM"])) return hasSystemCode(error, ["ESRCH"]) ? "dead" : "unknown";
  }
  const current = await processStart(pid);
  return started === "" || current === "" || current === started ? "running" : "dead";
}

/** Returns the start time of a process; "ended" for a zombie process; "" if it is unknown. */
async function processStart(pid: number): Promise<string> {
  if (process.platform === "win32") return "";
  if (process.platform === "darwin") return processStartOnMacos(pid).catch(() => "");
  const stat = await readSystemFile(`/proc/${pid}/stat`);
  // Fields 3 and 22 of proc(5). The second field is in parentheses, and can contain spaces.
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return fields[0] === "Z" ? "ended" : (fields[19] ?? "");
}

const processStartOnMacos = (pid: number): Promise<string> =>
  new Promise((resolve) => {
    if (!isPermitted({ name: "run" })) return resolve("");
    execFile("/bin/ps", ["-o", "stat=", "-o", "lstart=", "-p", `${pid}`], { env: { TZ: "UTC" } }, (_, line) => {
      const [state = "", ...time] = line.trim().split(/\s+/);
      resolve(state.startsWith("Z") ? "ended" : time.join(" "));
    });
  });
