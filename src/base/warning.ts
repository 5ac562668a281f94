/** Process warnings, for failures that need an operator's attention, and that no call reports. */

import { standardClock } from "./async/clock.ts";
import { onOneLine } from "./codec/escape.ts";
import type { Clock, Warn } from "./environment.ts";
import { shorten } from "./errors.ts";

/** A block of the event loop that is longer than this causes a warning. The default timeouts tolerate blocks of 2 s. */
export const MAX_BLOCK_MS = 2_400;

const PERIOD_MS = 60_000;
const MAX_MESSAGES_PER_PERIOD = 10;
const MAX_COUNTED_KINDS = 1_000;
const MAX_TEXT_LENGTH = 2_000;
const LAST_OF_PERIOD = "More warnings of this kind are left out for up to a minute.";

/**
 * Emits a process warning. Within a minute, each kind has at most ten warnings, and no text is repeated. So a client
 * that can cause one kind of failure neither floods the log, nor hides other kinds. The next warning of a
 * kind says how many were left out before it.
 */
export const warn: Warn = (kind, text, detail) => limited(kind, text, detail);

const createLimited = (): Warn => limitWarnings(standardClock, (text, detail) => warningOutput.emit(text, detail));
let limited = createLimited();

/** Forgets the earlier warnings, so that they hide no later ones. For tests, which share a process. */
export function forgetWarnings(): void {
  limited = createLimited();
}

/** The thread of a node sends its warnings to the program instead, because each thread has its own `process`. */
export const warningOutput = {
  emit(text: string, detail: string): void {
    process.emitWarning(text, { type: "ConclaveWarning", detail });
  },
};

/** Returns a function that limits, shortens and escapes warnings, and passes them to `emit`. */
export function limitWarnings(clock: Pick<Clock, "nowMs">, emit: (text: string, detail: string) => void): Warn {
  /** The current period of each kind, the oldest first. */
  const periods = new Map<string, { readonly endMs: number; readonly messages: Set<string> }>();
  /** For each kind, the number of warnings that were left out since the most recent one. */
  const leftOut = new Map<string, number>();
  return (kind, fullText, detail = "") => {
    const nowMs = clock.nowMs();
    for (const [oldKind, { endMs }] of periods) {
      if (endMs > nowMs) break;
      periods.delete(oldKind);
    }
    const period = periods.get(kind) ?? { endMs: nowMs + PERIOD_MS, messages: new Set() };
    periods.set(kind, period);
    const text = shorten(fullText, MAX_TEXT_LENGTH);
    const count = leftOut.get(kind) ?? 0;
    leftOut.delete(kind);
    if (period.messages.size === MAX_MESSAGES_PER_PERIOD || period.messages.has(text)) {
      const [oldestKind = ""] = leftOut.keys();
      if (leftOut.size === MAX_COUNTED_KINDS) leftOut.delete(oldestKind);
      leftOut.set(kind, count + 1);
      return;
    }
    period.messages.add(text);
    const lines = detail === "" ? [] : shorten(detail, MAX_TEXT_LENGTH).split("\n");
    if (count > 0) lines.push(`Warnings of this kind that were left out since the previous one: ${count}.`);
    if (period.messages.size === MAX_MESSAGES_PER_PERIOD) lines.push(LAST_OF_PERIOD);
    // With the indentation, text from a client can't pass as another line of the log.
    emit(onOneLine(text), lines.map((line) => `  ${onOneLine(line)}`).join("\n"));
  };
}
