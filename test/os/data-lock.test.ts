/** One process at a time can lock a data directory. A lock is released when its owner ends. */

// @heavy

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, promises } from "node:fs";
import * as fs from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { connect } from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import { Worker } from "node:worker_threads";
import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { lockFolder } from "../../src/os/disk/data-lock.ts";
import { claimOwnership, type Owner } from "../../src/os/disk/data-lock-owner.ts";
import { asPlatform, IS_WINDOWS, NO_SHELL, NO_SIGNALS } from "../support/platform.ts";
import { RUNTIME_ARGUMENTS } from "../support/runtime.ts";
import { suite } from "../support/suite.ts";
import { codeOf } from "./code-of.ts";

const test = suite("os: data lock");
const root = await fs.mkdtemp(path.join(os.tmpdir(), "conclave-lock-"));
const fresh = (): Promise<string> => fs.mkdtemp(path.join(root, "folder-"));
test.after(() => fs.rm(root, { recursive: true }));

const NO_LOCAL_DISKS = IS_WINDOWS ? "Windows does not say which disks are local" : null;
const HAS_PIPES = IS_WINDOWS ? "the sockets of Windows do not depend on the file system" : null;
const NO_PS = existsSync("/bin/ps") && !IS_WINDOWS ? null : "this host has no ps";

const children: ChildProcess[] = [];
test.after(() => {
  for (const child of children) child.kill("SIGKILL");
});

/** Starts a process that tries to lock the folder, and returns what it reports. */
async function startHolder(
  folder: string,
  wrapper: readonly string[] = [],
  runtime: readonly string[] = [process.execPath, ...RUNTIME_ARGUMENTS],
): Promise<{ child: ChildProcess; result: string }> {
  const script = path.join(import.meta.dirname, "data-lock-holder.ts");
  const [command = "", ...words] = [...wrapper, ...runtime, script, folder];
  const child = spawn(command, words, { stdio: ["pipe", "pipe", "inherit"] });
  children.push(child);
  const [chunk] = await once(child.stdout, "data");
  return { child, result: String(chunk).trim() };
}

/** Changes the owner in the lock file. */
async function changeOwner(folder: string, changes: Partial<Owner>): Promise<void> {
  const file = path.join(folder, "lock");
  const owner = JSON.parse(await fs.readFile(file, "utf8"));
  await fs.writeFile(file, JSON.stringify({ ...owner, ...changes }));
}

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  const exited = once(child, "exit");
  child.kill(signal);
  await exited;
}

test("a folder can't be locked twice in one process, and the error says so", async () => {
  const folder = await fresh();
  await lockFolder(folder);
  const error = await lockFolder(folder).catch((thrown: unknown) => thrown);
  assert.ok(error instanceof Error);
  assert.match(error.message, `This process (${process.pid}) already uses the data directory ${folder}`);
});

test("of several simultaneous calls, only one locks the folder", async () => {
  for (let round = 0; round < 30; round++) {
    const folder = await fresh();
    const codes = await Promise.all(Array.from({ length: 5 }, () => codeOf(lockFolder(folder))));
    assert.equal(codes.sort(), ["DATA_LOCKED", "DATA_LOCKED", "DATA_LOCKED", "DATA_LOCKED", "resolved"]);
  }
});

test("another process can lock the folder only after the release", async () => {
  const folder = await fresh();
  const lock = await lockFolder(folder);
  assert.is((await startHolder(folder)).result, "DATA_LOCKED");
  await lock.release();
  assert.is((await startHolder(folder)).result, "locked");
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
});

test("the lock of a killed process can be taken over", async () => {
  const folder = await fresh();
  const { child, result } = await startHolder(folder);
  assert.is(result, "locked");
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
  await end(child, "SIGKILL");
  const lock = await lockFolder(folder);
  await lock.release();
});

test("the lock of a killed process with another host name can be taken over, as after a container was recreated", async () => {
  const folder = await fresh();
  const { child } = await startHolder(folder);
  await changeOwner(folder, { host: "3f2a9c01beef" });
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
  await end(child, "SIGKILL");
  assert.is(await codeOf(lockFolder(folder)), "resolved");
});

test.skipIf(NO_SIGNALS)("the lock of a paused process can't be taken over, however often it is checked", async () => {
  const folder = await fresh();
  const { child } = await startHolder(folder);
  child.kill("SIGSTOP");
  const { socket } = JSON.parse(await fs.readFile(path.join(folder, "lock"), "utf8"));
  // Fills the queue of connections that the process has not accepted.
  for (let i = 0; i < 600; i++) {
    const connection = connect(path.join(folder, socket));
    await once(connection, "connect").catch(() => {});
    connection.destroy();
  }
  for (let i = 0; i < 20; i++) assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
  await end(child, "SIGKILL");
  assert.is(await codeOf(lockFolder(folder)), "resolved");
});

test.skipIf(NO_LOCAL_DISKS)(
  "the lock of a killed process on another host can be taken over if the disk has moved to this one",
  async () => {
    const folder = await fresh();
    const { child } = await startHolder(folder);
    await changeOwner(folder, { scope: "another kernel", isLocal: true });
    await end(child, "SIGKILL");
    assert.is(await codeOf(lockFolder(folder)), "resolved");
  },
);

test("the lock of another host on a network file system can't be taken over, and the error names the remedy", async () => {
  const folder = await fresh();
  const { child } = await startHolder(folder);
  await changeOwner(folder, { host: "elsewhere", scope: "another kernel", isLocal: false });
  await end(child, "SIGKILL");
  const error = await lockFolder(folder).catch((thrown: unknown) => thrown);
  assert.ok(hasCode(error, "DATA_LOCKED"));
  assert.match(error.message, `on elsewhere, and this host can't determine whether that still runs`);
  assert.match(error.message, `delete ${path.join(folder, "lock")}.`);
});

test("the lock of a worker thread can be taken over only after the thread has ended", async () => {
  const folder = await fresh();
  const worker = new Worker(new URL("data-lock-holder.ts", import.meta.url), { workerData: folder });
  const [result] = await once(worker, "message");
  assert.is(result, "locked");
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
  await worker.terminate();
  // Deno closes the sockets of a thread some time after it reports the end of the thread.
  let code = await codeOf(lockFolder(folder));
  for (let i = 0; i < 1_000 && code === "DATA_LOCKED"; i++) code = await codeOf(lockFolder(folder));
  assert.is(code, "resolved");
});

test("a folder can be locked if its path is longer than the address of a socket may be", async () => {
  const folder = path.join(await fresh(), "long".repeat(40));
  await fs.mkdir(folder);
  const { child } = await startHolder(folder);
  assert.type(JSON.parse(await fs.readFile(path.join(folder, "lock"), "utf8")).socket, "string");
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
  await end(child, "SIGKILL");
  assert.is(await codeOf(lockFolder(folder)), "resolved");
});

test.skipIf(NO_PS)("on macOS, the socket of a folder with a long path is in that folder", () =>
  asPlatform("darwin", async () => {
    const folder = path.join(await fresh(), "long".repeat(40));
    await fs.mkdir(folder);
    const lock = await lockFolder(folder);
    const { socket } = JSON.parse(await fs.readFile(path.join(folder, "lock"), "utf8"));
    assert.equal((await fs.readdir(folder)).sort(), ["lock", socket]);
    assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
    await lock.release();
    assert.equal(await fs.readdir(folder), []);
  }),
);

test.skipIf(NO_PS)(
  "on macOS, a refused connection proves the end of the owner only if its process has ended",
  async () => {
    const folder = await fresh();
    await end((await startHolder(folder)).child, "SIGKILL");
    const { child } = await startHolder(await fresh());
    const time = execFileSync("/bin/ps", ["-o", "lstart=", "-p", `${child.pid}`], { env: { TZ: "UTC" } });
    await asPlatform("darwin", async () => {
      await changeOwner(folder, { pid: child.pid ?? 0, started: String(time).trim().replaceAll(/ +/g, " ") });
      assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
      await changeOwner(folder, { started: "Mon Jan 1 00:00:00 2024" });
      assert.is(await codeOf(lockFolder(folder)), "resolved");
    });
  },
);

test.skipIf(NO_SHELL)("a lock that fails on a full disk leaves no file", async () => {
  const folder = await fresh();
  // No file may exceed 0 bytes. A process that ignores the signal gets an error.
  const limited = `trap '' XFSZ; ulimit -f 0; exec "$@"`;
  const { result } = await startHolder(folder, ["sh", "-c", limited, "sh"]);
  assert.is(result, "EFBIG");
  assert.equal(await fs.readdir(folder), []);
});

/** Returns this process as the owner of a folder on a file system without sockets. */
async function withoutSocket(folder: string): Promise<Owner> {
  const { owner } = await claimOwnership(folder, "missing/socket");
  assert.is(owner.socket, null);
  return owner;
}

test.skipIf(HAS_PIPES)(
  "without a socket, the lock can be taken over when no process has the id of the owner",
  async () => {
    const folder = await fresh();
    const { child } = await startHolder(await fresh());
    const owner = { ...(await withoutSocket(folder)), pid: child.pid, started: "" };
    await fs.writeFile(path.join(folder, "lock"), JSON.stringify(owner));
    assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
    await end(child, "SIGKILL");
    assert.is(await codeOf(lockFolder(folder)), "resolved");
  },
);

test.skipIf(HAS_PIPES)(
  "without a socket, the lock can be taken over when a later process has the id of the owner",
  async () => {
    const folder = await fresh();
    const owner = await withoutSocket(folder);
    await fs.writeFile(path.join(folder, "lock"), JSON.stringify(owner));
    assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
    await fs.writeFile(path.join(folder, "lock"), JSON.stringify({ ...owner, started: "1" }));
    assert.is(await codeOf(lockFolder(folder)), "resolved");
  },
);

test.skipIf(HAS_PIPES)("without a socket, the lock of another container can't be taken over", async () => {
  const folder = await fresh();
  const owner = { ...(await withoutSocket(folder)), pid: 2 ** 30, scope: "another PID namespace" };
  await fs.writeFile(path.join(folder, "lock"), JSON.stringify(owner));
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
});

const LIMITED_DENO = [
  path.join(import.meta.dirname, "..", "..", "node_modules", "deno", "deno"),
  "run",
  "--no-prompt",
  ...["net", "read", "write", "env", "sys"].map((right) => `--allow-${right}`),
];

test.slow(
  "Deno without --allow-run respects the lock of a running process, and takes over that of a killed one",
  async () => {
    const folder = await fresh();
    const first = await startHolder(folder, [], LIMITED_DENO);
    assert.is(first.result, "locked");
    assert.is((await startHolder(folder, [], LIMITED_DENO)).result, "DATA_LOCKED");
    await end(first.child, "SIGKILL");
    assert.is((await startHolder(folder, [], LIMITED_DENO)).result, "locked");
  },
);

test.slow("Deno takes no lock that it could not take over after a crash", async () => {
  for (const right of ["--allow-net", "--allow-sys"]) {
    const runtime = LIMITED_DENO.filter((flag) => flag !== right);
    assert.is((await startHolder(await fresh(), [], runtime)).result, "CONFIG_INVALID");
  }
});

test.slow(
  "Deno without --allow-run respects a lock that it can check neither by socket nor by process id",
  async () => {
    const folder = path.join(await fresh(), "x".repeat(110));
    await fs.mkdir(folder);
    assert.is((await startHolder(folder, [], LIMITED_DENO)).result, "locked");
    assert.is((await startHolder(folder, [], LIMITED_DENO)).result, "DATA_LOCKED");
  },
);

test("an invalid lock file can be taken over", async () => {
  for (const content of ["", "{", "null", "7", '{"pid":"x"}', "\0\0\0\0"]) {
    const folder = await fresh();
    await fs.writeFile(path.join(folder, "lock"), content);
    assert.is(await codeOf(lockFolder(folder)), "resolved", JSON.stringify(content));
    assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
  }
});

test("a lock file of a newer version can't be taken over, and the error names the version and the remedy", async () => {
  const folder = await fresh();
  const file = path.join(folder, "lock");
  await fs.writeFile(file, JSON.stringify({ version: 2, process: 1 }));
  const error = await lockFolder(folder).catch((thrown: unknown) => thrown);
  assert.ok(hasCode(error, "DATA_LOCKED"));
  assert.match(error.message, `${file} has format version 2, and this release reads version 1`);
  assert.match(error.message, "delete the file");
});

test("only one of several processes takes over a stale lock", async () => {
  const folder = await fresh();
  const { child } = await startHolder(folder);
  await end(child, "SIGKILL");
  const rivals = await Promise.all(Array.from({ length: 4 }, () => startHolder(folder)));
  const result = rivals.map((rival) => rival.result).sort();
  assert.equal(result, ["DATA_LOCKED", "DATA_LOCKED", "DATA_LOCKED", "locked"]);
});

test.random("only one of several simultaneous calls takes over a stale lock", async (runs) => {
  const abandoned = await fresh();
  const gone = await startHolder(abandoned);
  await end(gone.child, "SIGKILL");
  const stale = await fs.readFile(path.join(abandoned, "lock"), "utf8");
  for (let round = 0; round < runs(100); round++) {
    const folder = await fresh();
    await fs.writeFile(path.join(folder, "lock"), stale);
    const codes = await Promise.all(Array.from({ length: 6 }, () => codeOf(lockFolder(folder))));
    assert.is(codes.filter((code) => code === "resolved").length, 1, `round ${round}: ${codes}`);
    assert.is(
      (await fs.readdir(folder)).length,
      IS_WINDOWS ? 1 : 2,
      "only the lock file and the socket of the new owner exist",
    );
  }
});

/** Locks the folder from several callers at once, which releases it again each time. @returns how often it was locked */
async function takeInTurns(folder: string, durationMs: number): Promise<number> {
  let owners = 0;
  let count = 0;
  const endMs = performance.now() + durationMs;
  const takeRepeatedly = async (): Promise<void> => {
    while (count === 0 || performance.now() < endMs) {
      const lock = await lockFolder(folder).catch(() => null);
      if (lock === null) continue;
      count++;
      owners++;
      assert.is(owners, 1);
      await new Promise((resolve) => setImmediate(resolve));
      owners--;
      await lock.release();
    }
  };
  await Promise.all(Array.from({ length: 6 }, takeRepeatedly));
  return count;
}

test("there is never more than one owner while the lock is released and taken repeatedly", async () => {
  const folder = await fresh();
  assert.ok((await takeInTurns(folder, 100)) > 0);
  await (await lockFolder(folder)).release();
  assert.equal(await fs.readdir(folder), []);
});

test.slow("there is never more than one owner, however long each access to the disk takes", async () => {
  const original = { ...promises };
  const { readdir, readFile, link, rm } = original;
  const delayed = Object.entries({ readdir, readFile, link, rm }).map(([name, call]) => [
    name,
    async (...args: never[]) => {
      const turnCount = Math.random() < 0.2 ? Math.random() * 30 : 0;
      for (let i = 0; i < turnCount; i++) await new Promise((resolve) => setImmediate(resolve));
      return (call as (...all: never[]) => unknown)(...args);
    },
  ]);
  Object.assign(promises, Object.fromEntries(delayed));
  syncBuiltinESMExports();
  try {
    assert.ok((await takeInTurns(await fresh(), 10_000)) > 0);
  } finally {
    Object.assign(promises, original);
    syncBuiltinESMExports();
  }
});

test("a release leaves no file, and a second release does not affect the next owner", async () => {
  const folder = await fresh();
  const lock = await lockFolder(folder);
  await lock.release();
  assert.equal(await fs.readdir(folder), []);
  const { result } = await startHolder(folder);
  await lock.release();
  assert.is(result, "locked");
  assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
});

test("a missing folder can't be locked", async () => {
  assert.is(await codeOf(lockFolder(path.join(await fresh(), "missing"))), "ENOENT");
});

async function deleteSocket(folder: string): Promise<void> {
  await fs.rm(path.join(folder, JSON.parse(await fs.readFile(path.join(folder, "lock"), "utf8")).socket));
}

test.skipIf(HAS_PIPES)(
  "after its socket was deleted, a lock can be taken over only when its owner has ended",
  async () => {
    const folder = await fresh();
    const { child } = await startHolder(folder);
    await deleteSocket(folder);
    assert.is(await codeOf(lockFolder(folder)), "DATA_LOCKED");
    await end(child, "SIGKILL");
    assert.ok((await lockFolder(folder)).hasSeenOwnerEnd);
  },
);

test.skipIf(process.platform === "linux" ? null : "only Linux has containers")(
  "after its socket was deleted, the lock of another container can be taken over only after a reboot",
  async () => {
    const folder = await fresh();
    await lockFolder(folder);
    await deleteSocket(folder);
    await changeOwner(folder, { pid: 2 ** 30, pidScope: "another PID namespace" });
    assert.match(await lockFolder(folder).then(String, String), "can't determine whether that still runs");
    await changeOwner(folder, { bootId: "an earlier boot", scope: "an earlier boot", isLocal: true });
    assert.is((await lockFolder(folder)).hasSeenOwnerEnd, false, "a container can have a boot id of its own");
  },
);

test.skipIf(HAS_PIPES)("a copy of a locked folder can be locked, and the original stays locked", async () => {
  const [folder, copy] = [await fresh(), await fresh()];
  const lock = await lockFolder(folder);
  await fs.copyFile(path.join(folder, "lock"), path.join(copy, "lock"));
  assert.equal([(await lockFolder(copy)).hasSeenOwnerEnd, await lock.isHeld()], [false, true]);
});

test("a lock is no longer held after its file was deleted, also when the next owner has a file of that name", async () => {
  const folder = await fresh();
  const first = await lockFolder(folder);
  await fs.rm(path.join(folder, "lock"));
  assert.not(await first.isHeld());
  const second = await lockFolder(folder);
  assert.equal([await first.isHeld(), await second.isHeld(), second.hasSeenOwnerEnd], [false, true, false]);
});

test.skipIf("Deno" in globalThis || "Bun" in globalThis ? "only Node can replace an export of node:fs" : null)(
  "a lock is still held after a check of its file has failed with EIO",
  async () => {
    const lock = await lockFolder(await fresh());
    const { stat } = promises;
    const use = (replacement: unknown): void => {
      Object.assign(promises, { stat: replacement });
      syncBuiltinESMExports();
    };
    use(async () => {
      use(stat);
      throw Object.assign(new Error("i/o error"), { code: "EIO" });
    });
    assert.ok(await lock.isHeld());
  },
);

test.run();
