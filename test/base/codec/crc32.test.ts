/** The CRC of stored data survives a bug in the V8 of Node 26. */

// @node-only

import { spawnSync } from "node:child_process";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";

const test = suite("codec: crc32");

for (const kind of ["bytes", "text"]) {
  test.slow(`a collection of garbage during the CRC of ${kind} does not abort the process`, () => {
    const program = path.join(import.meta.dirname, "crc32-program.ts");
    const flags = ["--gc-global", "--no-concurrent-recompilation"];
    const { status, stderr } = spawnSync(process.execPath, [...flags, program, kind], { encoding: "utf8" });
    assert.is(status, 0, stderr.slice(0, 200));
  });
}

test.run();
