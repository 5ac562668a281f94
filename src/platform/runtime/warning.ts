/** Warnings about failures of the program's own code, for which there is no caller or no complete error. */

import { shorten } from "../errors.ts";

/** The defaults tolerate blocks of the event loop of 2 s. Those longer than this get a warning. */
export const MAX_BLOCK_MS = 2_400;

const MAX_WARNINGS = 100;
const MAX_TEXT_LENGTH = 2_000;
const warnings = new Set<string>();

/** Emits a process warning, each text once. @param detail shown below it, such as a stack trace */
export function warnOnce(fullText: string, detail = ""): void {
  const text = shorten(fullText, MAX_TEXT_LENGTH);
  if (warnings.has(text) || warnings.size >= MAX_WARNINGS) return;
  warnings.add(text);
  warn(text, detail);
}

/** Emits a process warning. The caller limits their rate. */
export function warn(text: string, detail = ""): void {
  globalThis.process?.emitWarning?.(text, { type: "ConclaveWarning", detail: shorten(detail, MAX_TEXT_LENGTH) });
}
