/** How the bytes of a pipe become lines. */

import { Buffer } from "node:buffer";
import { Readable } from "node:stream";
import * as assert from "uvu/assert";
import { readLines } from "../../../../src/tools/cli/repl/input.ts";
import { suite } from "../../../support/suite.ts";

const test = suite("repl: input");

/** Returns the lines, and the codes of those that can't be read. */
async function read(...chunks: readonly Buffer[]): Promise<string[]> {
  const lines = await Array.fromAsync(readLines(new AbortController().signal, Readable.from(chunks)));
  return lines.map((line) => (typeof line === "string" ? line : line.code));
}

test("the lines are the same wherever a chunk ends", async () => {
  const bytes = Buffer.from("\uFEFFZürich\r\n\r\na\u2028b\rc\n😀");
  for (let i = 1; i < bytes.length; i++) {
    assert.equal(await read(bytes.subarray(0, i), bytes.subarray(i)), ["Zürich", "", "a\u2028b", "c", "😀"]);
  }
});

test("a line that is not UTF-8 is refused, and the next one is read", async () => {
  assert.equal(await read(Buffer.from("Zürich\nBern\n", "latin1")), ["INVALID_ARGUMENT", "Bern"]);
  assert.equal(await read(Buffer.from("get a", "utf16le")), ["INVALID_ARGUMENT"]);
});

test("a line of more than 8 MiB is refused, and the next one is read", async () => {
  const chunks = Array.from({ length: 9 }, () => Buffer.alloc(2 ** 20, "x"));
  assert.equal(await read(...chunks, Buffer.from("\nget a\n")), ["TOO_LARGE", "get a"]);
});

test.run();
