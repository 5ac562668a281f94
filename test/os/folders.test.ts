/** New folders are durable, files that are in use on Windows are waited for, and unusual volumes are recognized. */

import callbacks, { promises as fs } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import * as os from "node:os";
import * as path from "node:path";
import { callbackify } from "node:util";
import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { join } from "../../src/index.ts";
import { disk } from "../../src/os/disk/disk.ts";
import { makeFolder, retryWhileInUse, syncFolder } from "../../src/os/disk/folders.ts";
import { asPlatform } from "../support/platform.ts";
import { afterTest, suite } from "../support/suite.ts";
import { codeOf } from "./code-of.ts";

const test = suite("os: folders");
const root = await fs.mkdtemp(path.join(os.tmpdir(), "conclave-folders-"));
test.after(() => fs.rm(root, { recursive: true }));

const NO_STUBS = "Deno" in globalThis || "Bun" in globalThis ? "only Node can replace functions of its modules" : null;

const failWith = (code: string): Promise<never> => Promise.reject(Object.assign(new Error(code), { code }));

function replace(module: object, functions: object): void {
  const original = Object.fromEntries(Object.keys(functions).map((name) => [name, Reflect.get(module, name)]));
  Object.assign(module, functions);
  syncBuiltinESMExports();
  afterTest(() => {
    Object.assign(module, original);
    syncBuiltinESMExports();
  });
}

function onFlush(flush: (folder: string) => Promise<unknown>): void {
  replace(fs, { open: async (folder: string) => ({ fd: folder, close: async () => {} }) });
  replace(callbacks, { fsync: callbackify(flush) });
}

test.skipIf(NO_STUBS)("the parent of each new folder is flushed, and no other folder", async () => {
  const flushed: string[] = [];
  onFlush(async (folder) => flushed.push(folder));
  await makeFolder(path.join(root, "a", "b"));
  assert.equal(flushed, [root, path.join(root, "a")]);
});

test.skipIf(NO_STUBS)("the flush of a folder fails for an error of the disk, but not for lack of support", async () => {
  let code = "EPERM";
  onFlush(() => failWith(code));
  await asPlatform("linux", async () => assert.is(await codeOf(syncFolder(root)), "EPERM"));
  await asPlatform("win32", async () => {
    assert.is(await codeOf(syncFolder(root)), "resolved");
    code = "EIO";
    assert.is(await codeOf(syncFolder(root)), "EIO");
  });
});

test.virtual("on Windows, an operation on a file that is in use is retried for about five seconds", async () => {
  const attempt = async (code: string, forMs: number): Promise<string> => {
    const endMs = standardClock.nowMs() + forMs;
    return codeOf(retryWhileInUse(async () => (standardClock.nowMs() < endMs ? failWith(code) : undefined)));
  };
  await asPlatform("win32", async () => {
    for (const code of ["EPERM", "EACCES", "EBUSY"]) assert.is(await attempt(code, 4_000), "resolved");
    assert.is(await attempt("EPERM", 10_000), "EPERM");
    assert.is(await attempt("ENOENT", 1), "ENOENT");
  });
  await asPlatform("linux", async () => assert.is(await attempt("EPERM", 1), "EPERM"));
});

test.skipIf(NO_STUBS)("the space of a volume is counted in its blocks, and not in its size for transfers", async () => {
  replace(fs, { statfs: async () => ({ bsize: 2 ** 20, frsize: 4_096, blocks: 1_000, bavail: 10 }) });
  assert.equal(await disk.space?.(root), { totalBytes: 4_096_000, freeBytes: 40_960 });
});

test.skipIf(NO_STUBS)("on a volume without hard links, `join` fails with a remedy", async () => {
  const used = { oneHost: true, dataDir: path.join(root, "used") } as const;
  await (await join({ ...used, thread: false })).close();
  const fresh = { oneHost: true, dataDir: path.join(root, "fresh") } as const;
  const fixed = { id: "a", peers: { a: "ws://127.0.0.1:1" }, dataDir: path.join(root, "fixed") };
  let code = "";
  replace(fs, { link: () => failWith(code) });
  for (code of ["ENOTSUP", "ENOSYS", "EPERM"]) {
    for (const options of [used, fresh, fixed]) {
      const error = await join({ ...options, thread: false }).catch((thrown) => thrown);
      assert.match(`${error.code} ${error.message}`, /^DISK_FAILED The volume of .* has no hard links.* local disk/);
    }
  }
});

test.skipIf(NO_STUBS)("a node starts with file handles that can't flush, as under Yarn's Plug'n'Play", async () => {
  await using handle = await fs.open(import.meta.filename);
  replace(Object.getPrototypeOf(handle), { sync: () => failWith("ENOSYS"), datasync: () => failWith("ENOSYS") });
  await using node = await join({ oneHost: true, dataDir: path.join(root, "yarn"), thread: false });
  assert.is(await node.client.counter("starts").add(), 1);
});

test.run();
