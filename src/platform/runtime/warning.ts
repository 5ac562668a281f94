/** Warnings about failures of the program's own code, for which there is no caller or no complete error. */

const WARNINGS_MAX = 100;
const warnings = new Set<string>();

/** Emits a process warning, each text once. @param detail shown below it, such as a stack trace */
export function warnOnce(text: string, detail = ""): void {
  if (warnings.has(text) || warnings.size >= WARNINGS_MAX) return;
  warnings.add(text);
  globalThis.process?.emitWarning?.(text, { type: "ConclaveWarning", detail });
}
