/** The lines of the standard input, if it is a pipe or a file. */

import { Buffer, isUtf8 } from "node:buffer";
import { rejectOnAbort } from "../../../base/async/wait.ts";
import { ConclaveError, invalidArgument } from "../../../base/errors.ts";

/** Enough for a `cas` with two values of the largest size. */
const MAX_LINE_MIB = 8;
const MAX_LINE_BYTES = MAX_LINE_MIB * 2 ** 20;

/** The text of a line, or the reason why it can't be read. */
export type Line = string | ConclaveError;

/** Yields each line. After an abort, it yields only the lines that it has read already. @throws read errors */
export async function* readLines(
  signal: AbortSignal,
  input: AsyncIterable<Buffer> = process.stdin,
): AsyncGenerator<Line> {
  const chunks = input[Symbol.asyncIterator]();
  // Latin-1 has one character for each byte, so a line can be decoded when it is complete.
  let bytes = "";
  let isAfterReturn = false;
  while (!signal.aborted) {
    const next = await rejectOnAbort(chunks.next(), signal).catch((error) =>
      signal.aborted ? null : Promise.reject(error),
    );
    if (next === null) return;
    if (next.done && bytes !== "") yield decodeLine(bytes);
    if (next.done) return;
    const chunk: string = next.value.toString("latin1");
    const parts = (isAfterReturn ? chunk.replace(/^\n/, "") : chunk).split(/\r\n?|\n/);
    isAfterReturn = chunk.endsWith("\r");
    for (const [i, part] of parts.entries()) {
      if (bytes.length <= MAX_LINE_BYTES) bytes += part;
      if (i === parts.length - 1) break;
      yield decodeLine(bytes);
      bytes = "";
    }
  }
}

function decodeLine(latin1: string): Line {
  if (latin1.length > MAX_LINE_BYTES) {
    return new ConclaveError(
      "TOO_LARGE",
      `The line has more than ${MAX_LINE_MIB} MiB. Put each command on its own line.`,
    );
  }
  const bytes = Buffer.from(latin1, "latin1");
  const remedy = "Save the file as text in UTF-8.";
  if (!isUtf8(bytes)) return invalidArgument(`The line is not UTF-8. ${remedy}`);
  if (bytes.includes(0)) return invalidArgument(`The line has a zero byte, as in UTF-16 or a binary file. ${remedy}`);
  return new TextDecoder().decode(bytes); // Removes a byte order mark.
}

/** Waits for the first line. Returns all lines, or null if there is none or the input can't be read. */
export async function waitForLines(signal: AbortSignal): Promise<AsyncIterable<Line> | null> {
  const lines = readLines(signal);
  const first = await lines.next().catch(() => null);
  if (first === null || first.done) return null;
  return (async function* () {
    yield first.value;
    yield* lines;
  })();
}
