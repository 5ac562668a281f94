/** The folder in which the command line keeps compiled code. */

// @heavy @node-only

import { execFileSync } from "node:child_process";
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { IS_WINDOWS } from "../../support/platform.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: compile cache");

const PROGRAM = `
  const { useCompileCache } = await import("${import.meta.resolve("../../../src/tools/cli/processes/compile-cache.ts")}");
  useCompileCache(process.argv[1]);
  process.stdout.write(process.env.NODE_COMPILE_CACHE ?? "none");`;

test.skipIf(IS_WINDOWS ? "Windows has no modes" : null)(
  "if node_modules can't be written, the cache is in a temporary folder that no other user can write",
  () => {
    const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
    const env = { TMPDIR: folder };
    const cacheFor = (preferred: string): string =>
      execFileSync(process.execPath, ["--input-type=module", "--eval", PROGRAM, preferred], { env, encoding: "utf8" });
    const preferred = path.join(folder, "cache");
    assert.is(cacheFor(preferred), preferred);

    const unusable = path.join(folder, "file");
    writeFileSync(unusable, "");
    const temporary = cacheFor(unusable);
    assert.is(path.dirname(temporary), folder);
    chmodSync(temporary, 0o777);
    assert.is(cacheFor(unusable), "none");
    rmSync(folder, { recursive: true });
  },
);

test.run();
