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
/** The only properties that describe a thrown object besides its name and message. They hold no passwords. */
export const SAFE_FIELDS = ["code", "status", "statusCode", "statusText", "type", "reason", "error"];
const UNKNOWN_OBJECT = "an object was thrown";
const SEPARATOR = "\nCaused by: ";

/** Returns the stacks of a thrown value, of its causes, and of the `errors` of an `AggregateError`. Never throws. */
export function formatStack(thrown: unknown): string {
  const errors = withCauses(thrown);
  // Each error gets an equal part of the length, because the innermost cause is often the most informative. `shorten`
  // adds one character.
  const maxLength = Math.floor(MAX_STACK_LENGTH / errors.size) - SEPARATOR.length - 1;
  return [...errors].map((error) => formatError(error, maxLength)).join(SEPARATOR);
}

/**
 * Returns one line that says what was thrown, such as "fetch failed: connect ECONNREFUSED 127.0.0.1:80". It is the
 * message of the value, followed by the messages of its causes that add information. Never throws.
 */
export function describeThrown(thrown: unknown): string {
  const messages = [describeValue(thrown)];
  for (const error of withCauses(thrown)) {
    const text = describeValue(error);
    if (text !== UNKNOWN_OBJECT && !messages.some((earlier) => earlier.includes(text))) messages.push(text);
  }
  return messages.join(": ");
}

function describeValue(value: unknown): string {
  if (typeof value === "string") return value || "an empty string was thrown";
  if (typeof value === "function") return "a function was thrown";
  if (!isObject(value)) return `${messageOf(value)} was thrown`;
  const message = readText(value, "message");
  if (message !== "" && read(value, "stack") !== undefined) return message;
  const fields = SAFE_FIELDS.flatMap((key) => {
    const field = read(value, key);
    return typeof field === "string" || typeof field === "number" ? [`${key}: ${field}`] : [];
  });
  const title = message || readText(value, "name") || toOwnText(value) || UNKNOWN_OBJECT;
  return fields.length === 0 ? title : `${title} (${fields.join(", ")})`;
}

/** Returns the result of an object's `toString`, or "" if that says nothing. */
function toOwnText(value: object): string {
  try {
    const text = String(value);
    return text.includes("[object ") ? "" : text;
  } catch {
    return "";
  }
}

/** Returns a thrown value, its causes, and the `errors` of an `AggregateError`. */
function withCauses(thrown: unknown): Set<unknown> {
  const errors = new Set([thrown]);
  for (const error of errors) {
    const aggregated = read(error, "errors");
    const causes = Array.from({ length: typeof aggregated === "object" ? MAX_ERRORS : 0 }, (_, i) =>
      read(aggregated, i),
    );
    // The bodies of many HTTP APIs have the form `{ error: { message } }`.
    const nested = read(error, "stack") === undefined ? read(error, "error") : undefined;
    for (const cause of [read(error, "cause"), isObject(nested) ? nested : undefined, ...causes]) {
      if (cause !== undefined && cause !== null && errors.size < MAX_ERRORS) errors.add(cause);
    }
  }
  return errors;
}

function formatError(error: unknown, maxLength: number): string {
  const [name, code, message = isObject(error) ? describeValue(error) : messageOf(error), stack = ""] = [
    "name",
    "code",
    "message",
    "stack",
  ].map((key) => {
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

const isObject = (value: unknown): value is object => typeof value === "object" && value !== null;

function readText(value: unknown, key: string): string {
  const text = read(value, key);
  return typeof text === "string" ? text : "";
}

/** Reads a property without throwing. A thrown value can be anything, even an object whose getters throw. */
function read(value: unknown, key: string | number): unknown {
  try {
    return (value as Record<string, unknown> | undefined)?.[key];
  } catch {
    return undefined;
  }
}
