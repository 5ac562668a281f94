/** New folders are durable, and files that are in use on Windows are waited for. */

import { promises as fs } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { makeFolder, retryWhileInUse, syncFolder } from "../../src/os/disk/folders.ts";
import { asPlatform } from "../support/platform.ts";
import { afterTest, suite } from "../support/suite.ts";
import { codeOf } from "./code-of.ts";

const test = suite("os: folders");
const root = await fs.mkdtemp(path.join(os.tmpdir(), "conclave-folders-"));
test.after(() => fs.rm(root, { recursive: true }));

const NO_STUBS = "Deno" in globalThis || "Bun" in globalThis ? "only Node can replace functions of its modules" : null;

const failWith = (code: string): Promise<never> => Promise.reject(Object.assign(new Error(code), { code }));

function replace(functions: object): void {
  const original = { ...fs };
  Object.assign(fs, functions);
  syncBuiltinESMExports();
  afterTest(() => {
    Object.assign(fs, original);
    syncBuiltinESMExports();
  });
}

const onFlush = (flush: (folder: string) => Promise<unknown>): void =>
  replace({ open: async (folder: string) => ({ sync: () => flush(folder), close: async () => {} }) });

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

test.run();
