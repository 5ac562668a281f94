/**
 * The disk can fill up at any step of a start or a takeover on one host. Unlike `storage/full-disk.test.ts`, this
 * includes the steps that use no `Disk`: folders, locks, sockets and the address.
 */

// @heavy @node-only
// @own-process: it replaces functions of `node:fs`, and counts the open files.

import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { Server } from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { messageOf } from "../../src/base/errors.ts";
import { warningOutput } from "../../src/base/warning.ts";
import { type ClusterNode, hasCode, join } from "../../src/index.ts";
import { findOwner } from "../../src/os/disk/data-lock.ts";
import { allowFailure } from "../support/machines.ts";
import { eventually } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("join: full disk");
const LONG = { timeoutMs: 30_000 };
const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), "conclave-full-")));
test.after(() => fs.rmSync(root, { recursive: true }));
const createFolder = (): string => path.join(fs.mkdtempSync(`${root}/`), "data");
warningOutput.emit = () => {};

/** Called before each change of the disk. If it throws, the change does not happen. */
let onStep = (_step: string): void => {};
const noSpace = (): Error => Object.assign(new Error("ENOSPC: no space left on device"), { code: "ENOSPC" });

/** @param describe returns the step of a call, or null if the call changes nothing */
function intercept(owner: object, name: string, describe: (self: unknown, args: unknown[]) => string | null): void {
  const original = Reflect.get(owner, name);
  Reflect.set(owner, name, async function (this: unknown, ...args: unknown[]) {
    const step = describe(this, args);
    if (step !== null) onStep(step);
    return original.apply(this, args);
  });
}

/** The paths of the open files, by their descriptors. */
const files = new Map<number, string>();
const { open, writeFile } = fs.promises;
const probe = await open(root);
for (const name of ["writev", "writeFile", "truncate"]) {
  intercept(Object.getPrototypeOf(probe), name, (handle) => `${name} ${files.get(Object(handle).fd)}`);
}
await probe.close();
for (const name of ["fsync", "fdatasync"] as const) {
  const flush = fs[name];
  Reflect.set(fs, name, (descriptor: number, done: (error: unknown) => void) => {
    Promise.try(() => onStep(`sync ${files.get(descriptor)}`)).then(() => flush(descriptor, done), done);
  });
}
Object.assign(fs.promises, {
  async open(file: string, flags: string, mode?: number) {
    if (flags.includes("w")) onStep(`create ${file}`);
    const handle = await open(file, flags, mode);
    files.set(handle.fd, file);
    return handle;
  },
  // As on a real disk, a failed write leaves an empty file.
  async writeFile(file: string, content: string, options?: object) {
    onStep(`create ${file}`);
    await writeFile(file, "", options);
    if (content !== "") onStep(`write ${file}`);
    await writeFile(file, content, options);
  },
});
for (const name of ["mkdir", "appendFile", "link", "rename", "rm"]) {
  intercept(fs.promises, name, (_, [file]) => `${name} ${file}`);
}
syncBuiltinESMExports();
const { listen } = Server.prototype;
Server.prototype.listen = function (this: Server, ...args: unknown[]) {
  try {
    const { path: file } = Object(args[0]);
    if (file !== undefined) onStep(`listen ${file}`);
    return Reflect.apply(listen, this, args);
  } catch (error) {
    queueMicrotask(() => this.emit("error", error));
    return this;
  }
};

/** Makes each `join` act like that of another process. */
function joinSeparately(dataDir: string): Promise<ClusterNode> {
  Reflect.deleteProperty(globalThis, Symbol.for("conclave.oneHost"));
  return join({ oneHost: true, dataDir }).then(allowFailure);
}

const listOpenFiles = (): string[] =>
  fs.readdirSync("/proc/self/fd").flatMap((fd) => {
    try {
      return fs.readlinkSync(`/proc/self/fd/${fd}`);
    } catch {
      return [];
    }
  });

type Scenario = (dataDir: string, fill: () => void, free: () => void) => Promise<void>;

/** Only a failed flush of the log may stop a node, because the content of the disk is uncertain after it. */
const isExpected = (error: unknown): boolean =>
  hasCode(error, "DISK_FULL") || (hasCode(error, "DISK_FAILED") && /wal-|The log/.test(error.message));
const ignoreExpected = (error: unknown): null => {
  if (!isExpected(error)) throw error;
  return null;
};

/** Waits until the node takes a write, or has reported a failure. A full disk must not be such a failure. */
async function checkGoesOn(node: ClusterNode): Promise<void> {
  const isWritten = (): Promise<boolean> => node.client.put("a", "1", { timeoutMs: 500 }).then(Boolean, () => false);
  await eventually("a write", async () => node.status().failure !== null || isWritten());
  if (node.status().failure !== null) assert.is((await node.stopped)?.code, "DISK_FAILED");
  await node.close().catch(ignoreExpected);
}

async function start(dataDir: string, fill: () => void, free: () => void): Promise<void> {
  fill();
  const node = await joinSeparately(dataDir).catch(ignoreExpected);
  free();
  if (node === null) return;
  // Without a socket, a process in another container could not tell that the owner has ended.
  assert.is.not((await findOwner(path.join(dataDir, "one-host")))?.socket, null, "the lock has no socket");
  await checkGoesOn(node);
}

const SCENARIOS: Record<string, Scenario> = {
  "the first start": start,
  async "a restart"(dataDir, fill, free) {
    await (await joinSeparately(dataDir)).close();
    await start(dataDir, fill, free);
  },
  async "the start of a second process"(dataDir, fill, free) {
    const holder = await joinSeparately(dataDir);
    await start(dataDir, fill, free);
    await holder.close();
  },
  async "a takeover"(dataDir, fill) {
    const [first, second] = [await joinSeparately(dataDir), await joinSeparately(dataDir)];
    fill();
    await first.close().catch(ignoreExpected);
    await checkGoesOn(second);
  },
};

/** Lets `count` steps fail after the first `maxSteps`. Returns false if the scenario has fewer steps. */
async function attempt(scenario: Scenario, maxSteps: number, count: number): Promise<boolean> {
  const dataDir = createFolder();
  const openCount = listOpenFiles().length;
  const steps: string[] = [];
  const fill = (): void => {
    onStep = (step) => {
      if (steps.push(step) > maxSteps && steps.length <= maxSteps + count) throw noSpace();
    };
  };
  const free = (): void => {
    onStep = () => {};
  };
  try {
    await scenario(dataDir, fill, free).finally(free);
    for (const folder of ["one-host", "one-host/local"].map((name) => path.join(dataDir, name))) {
      assert.not(fs.existsSync(folder) && (await findOwner(folder)), `${folder} is still locked`);
    }
    const node = await joinSeparately(dataDir);
    await node.client.put("b", "1", LONG);
    await node.close();
    assert.is(fs.readFileSync(path.join(dataDir, "one-host", ".gitignore"), "utf8"), "*\n");
    await eventually("the closing of all files", () => listOpenFiles().length <= openCount);
  } catch (error) {
    assert.unreachable(`With a full disk at step ${maxSteps}, ${steps[maxSteps]}: ${messageOf(error)}`);
  }
  return steps.length > maxSteps;
}

test("the first start flushes the id of its folder, and its name, before the node starts", async () => {
  const dataDir = createFolder();
  const steps: string[] = [];
  onStep = (step) => void steps.push(step.replace(`${dataDir}${path.sep}`, ""));
  await (await joinSeparately(dataDir)).close();
  onStep = () => {};
  const order =
    /^sync .*gitignore$.*^sync one-host.id\..*^link one-host.id\..*^sync one-host$.*^mkdir one-host.local$/ms;
  assert.match(steps.join("\n"), order);
});

for (const [name, scenario] of Object.entries(SCENARIOS)) {
  for (const count of [1, 4]) {
    const title = `on one host, ${name} survives a full disk at any step, for ${count} steps`;
    // `listOpenFiles` needs the folder `/proc` of Linux.
    if (process.platform !== "linux" || !new RegExp(process.env["KILLS"] ?? "").test(title)) continue;
    test.full(title, async () => {
      await (await joinSeparately(createFolder())).close(); // Opens the files that the runtime keeps.
      let steps = 0;
      while (await attempt(scenario, steps, count)) steps++;
      test.note([`${steps} steps: ${title}`]);
    });
  }
}

test.run();
