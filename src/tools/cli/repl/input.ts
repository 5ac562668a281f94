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
  // The decoder removes a byte order mark. Zeros are valid in UTF-8, but only UTF-16 puts them into commands.
  if (isUtf8(bytes) && !bytes.includes(0)) return new TextDecoder().decode(bytes);
  return invalidArgument("The line is not text in UTF-8. Save the file with the encoding UTF-8.");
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
