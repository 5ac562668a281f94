/**
 * Runs one test file after the other for test/run.ts, which sends their paths as lines. The files share a process,
 * because loading and optimizing the sources takes longer than most files.
 *
 * A file has ended when the event loop is empty, as if it had run alone. A socket or timer that a file leaves open
 * therefore fails that file, and not the next file.
 */

import { readSync, writeSync } from "node:fs";
import module from "node:module";
import { setTimeout } from "node:timers/promises";
import { pathToFileURL } from "node:url";

/** The groups of suites that uvu runs. Each begins with its name. */
const queue: unknown[][] = [];
Object.assign(globalThis, { UVU_DEFER: true, UVU_QUEUE: queue });
const { exec } = await import("uvu");
const [endMarker = ""] = process.argv.splice(2);

/**
 * Reads the next path, or returns "" at the end of the input. It uses no stream, because a stream would keep the event
 * loop from becoming empty.
 */
async function readPath(): Promise<string> {
  const buffer = Buffer.alloc(4_096);
  for (;;) {
    try {
      return buffer.toString("utf8", 0, readSync(0, buffer)).trim();
    } catch (error) {
      const code = error instanceof Error && "code" in error ? error.code : null;
      if (code === "EOF") return ""; // On Windows.
      if (code !== "EAGAIN") throw error;
      await setTimeout(1);
    }
  }
}

async function runNextFile(): Promise<void> {
  const file = await readPath();
  if (file === "") return;
  queue[0] = [null];
  process.env["CONCLAVE_TEST_FILE"] = file; // For a file that starts itself again.
  await import(pathToFileURL(file).href);
  module.flushCompileCache?.(); // For child processes. Otherwise Node writes the cache only when it exits.
  await exec();
  // Exits after a failure, because a failed test may have left a server behind that would keep the process running.
  if (process.exitCode) return void process.stdout.write("\n", () => process.exit());
  process.once("beforeExit", () => {
    for (const output of [1, 2]) writeSync(output, endMarker);
    void setTimeout(0).then(runNextFile);
  });
}

await runNextFile();
