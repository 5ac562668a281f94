/**
 * Formats an error of the program with its causes. Other properties are omitted, because in the errors of HTTP clients,
 * such properties can contain passwords.
 */

import { messageOf, shorten } from "./errors.ts";

/**
 * The longest formatted stack, in UTF-16 units. It is small, because each job that waits for a retry stores a stack.
 */
export const MAX_STACK_LENGTH = 2_000;
const MAX_ERRORS = 8;
const SEPARATOR = "\nCaused by: ";

/** Returns the stacks of a thrown value, of its causes, and of the `errors` of an `AggregateError`. Never throws. */
export function formatStack(thrown: unknown): string {
  const errors = new Set([thrown]);
  for (const error of errors) {
    const aggregated = read(error, "errors");
    const causes = Array.from({ length: typeof aggregated === "object" ? MAX_ERRORS : 0 }, (_, i) =>
      read(aggregated, i),
    );
    for (const cause of [read(error, "cause"), ...causes]) {
      if (cause !== undefined && errors.size < MAX_ERRORS) errors.add(cause);
    }
  }
  // Each error gets an equal part of the length, because the innermost cause is often the most informative. `shorten`
  // adds one character.
  const maxLength = Math.floor(MAX_STACK_LENGTH / errors.size) - SEPARATOR.length - 1;
  return [...errors].map((error) => formatError(error, maxLength)).join(SEPARATOR);
}

function formatError(error: unknown, maxLength: number): string {
  const [name, code, message = messageOf(error), stack = ""] = ["name", "code", "message", "stack"].map((key) => {
    const value = read(error, key);
    return typeof value === "string" ? value : undefined;
  });
  const title = `${name ? `${name}: ` : ""}${message}${code ? ` (${code})` : ""}`;
  // Most runtimes begin the stack with the message. Search for the frames after it, because a message can contain text
  // that looks like frames.
  const start = stack.indexOf("\n    at ", stack.includes(message) ? stack.indexOf(message) + message.length : 0);
  const frames = start === -1 ? stack && `\n${stack}` : stack.slice(start);
  return shorten(shorten(title, Math.floor(maxLength / 2)) + frames, maxLength);
}

/** Reads a property without throwing. A thrown value can be anything, even an object whose getters throw. */
function read(value: unknown, key: string | number): unknown {
  try {
    return (value as Record<string, unknown> | undefined)?.[key];
  } catch {
    return undefined;
  }
}
