/** Warnings about failures of the program's own code, for which there is no caller or no complete error. */

import { shorten } from "../errors.ts";

/** The defaults tolerate blocks of the event loop of 2 s. Those longer than this get a warning. */
export const BLOCK_MS_MAX = 2_400;

const WARNINGS_MAX = 100;
const TEXT_LENGTH_MAX = 2_000;
const warnings = new Set<string>();

/** Emits a process warning, each text once. @param detail shown below it, such as a stack trace */
export function warnOnce(fullText: string, detail = ""): void {
  const text = shorten(fullText, TEXT_LENGTH_MAX);
  if (warnings.has(text) || warnings.size >= WARNINGS_MAX) return;
  warnings.add(text);
  warn(text, detail);
}

/** Emits a process warning. The caller limits their rate. */
export function warn(text: string, detail = ""): void {
  globalThis.process?.emitWarning?.(text, { type: "ConclaveWarning", detail: shorten(detail, TEXT_LENGTH_MAX) });
}
