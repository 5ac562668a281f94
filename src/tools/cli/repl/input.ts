/** The lines of the standard input, if it is a pipe or a file. */

import { createInterface } from "node:readline";

/** Yields each line. After an abort, it yields only the lines that it has read already. @throws read errors */
export async function* readLines(signal: AbortSignal): AsyncGenerator<string> {
  if (signal.aborted) return;
  const lines = createInterface({ input: process.stdin });
  signal.addEventListener("abort", () => lines.close());
  // Programs on Windows may write a byte order mark.
  for await (const line of lines) yield line.replace(/^\uFEFF/, "");
}

/** Waits for the first line. Returns all lines, or null if there is none or the input can't be read. */
export async function waitForLines(signal: AbortSignal): Promise<AsyncIterable<string> | null> {
  const lines = readLines(signal);
  const first = await lines.next().catch(() => null);
  if (first === null || first.done) return null;
  return (async function* () {
    yield first.value;
    yield* lines;
  })();
}
