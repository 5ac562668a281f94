/** Clients in processes of their own: they exit when they should, and do not crash. */

// @heavy

import { spawn } from "node:child_process";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { RUNTIME_ARGUMENTS } from "../support/runtime.ts";
import { suite } from "../support/suite.ts";

/** A program that takes longer is killed. Shorter than the timeouts of requests, which `close` has to cancel. */
const TIMEOUT_MS = 50_000;

/** Runs one of the programs until it exits, and returns the result that it printed. */
async function run(program: string): Promise<unknown> {
  const file = path.join(import.meta.dirname, "program.ts");
  const child = spawn(process.execPath, [...RUNTIME_ARGUMENTS, file, program], {
    stdio: ["ignore", "pipe", "pipe"],
    timeout: TIMEOUT_MS,
    killSignal: "SIGKILL",
  });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (chunk) => {
      output += String(chunk);
    });
  }
  const [code, signal] = await new Promise<[number | null, string | null]>((resolve) => {
    child.once("close", (...end) => resolve(end));
  });
  const result = /^result: (.*)$/m.exec(output)?.[1];
  if (signal !== null) throw new Error(`it did not exit, and was killed; its output: ${output}`);
  if (code !== 0 || result === undefined) throw new Error(`it ended with ${code}: ${output}`);
  return JSON.parse(result);
}

const test = suite("client: process");

test("the process exits after a client with open calls was closed", async () => {
  assert.equal(await run("close-and-exit"), ["UNKNOWN_OUTCOME", "CLOSED", "CLOSED", "CLOSED"]);
});

test("a value that is too large for any message ends with TOO_LARGE, whatever `maxValueBytes` says", async () => {
  assert.is(await run("too-large-for-any-message"), "TOO_LARGE");
});

test("a listener that throws does not stop the others, and its error is an uncaught exception", async () => {
  assert.equal(await run("listener-throws"), ["n1", "it broke"]);
});

test("a directory that lists an invalid address does not crash the process", async () => {
  assert.is(await run("invalid-member"), "alive");
});

test("a leader with an invalid address does not crash the process", async () => {
  assert.is(await run("invalid-leader"), "alive");
});

test.run();
