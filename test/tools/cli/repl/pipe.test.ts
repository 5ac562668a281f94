/** Commands whose output goes to another program. */

import { execFileSync } from "node:child_process";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../../../support/suite.ts";

const test = suite("repl: pipe");

test.slow("an output that is larger than the buffer of a pipe is not cut off when the process exits", () => {
  const bytes = 8 * 1024 * 1024;
  const runtimeArgs = "Deno" in globalThis ? ["run", "--allow-all", "--no-lock"] : [];
  const args = [...runtimeArgs, path.join(import.meta.dirname, "pipe-program.ts"), `${bytes}`];
  assert.is(execFileSync(process.execPath, args, { maxBuffer: 2 * bytes }).length, bytes);
});

test.run();
