/** Validates the arguments of calls with the schemas in `args`. */

import { type ConclaveError, invalidArgument, shorten } from "../../base/errors.ts";
import type { AnyMachine, SchemaIssue, StandardSchema } from "./definition.ts";

const MAX_ISSUES_SHOWN = 5;
const MAX_TEXT_LENGTH = 200;

/** The parts of a machine, or of a type of actors, that validation needs. */
type Callee = Pick<AnyMachine, "name" | "args">;

/**
 * Validates the arguments of a call with the schema in `args`, if there is one. The text of the error is short.
 *
 * @returns the output of the schema
 * @throws ConclaveError `INVALID_ARGUMENT`; any error of the schema
 */
export function validateArgs(callee: Callee, method: string, args: unknown): unknown {
  const schema = schemaOf(callee, method);
  if (schema === undefined) return args;
  const result = schema["~standard"].validate(args);
  if (result instanceof Promise) {
    result.catch(() => {}); // An unhandled rejection would end the process.
    // Asynchronous schemas are refused, because a later command could overtake this command while it waits.
    throw invalid(callee, method, 'schemas in "args" must be synchronous');
  }
  if (result.issues === undefined) return result.value;
  throw invalid(callee, method, describeIssues(result.issues, "args"));
}

/** Returns a short text with the location of each issue. @param list names the value, in case it is an array */
export const describeIssues = (issues: readonly SchemaIssue[], list = ""): string =>
  Array.from(issues.slice(0, MAX_ISSUES_SHOWN), (issue) => issueText(issue, list)).join("; ");

export const schemaOf = ({ args }: Callee, method: string): StandardSchema | undefined =>
  args !== undefined && Object.hasOwn(args, method) ? args[method] : undefined;

const invalid = ({ name }: Callee, method: string, why: string): ConclaveError =>
  invalidArgument(`${name}.${method}: ${why}`);

function issueText({ message, path = [] }: SchemaIssue, list: string): string {
  const keys = Array.from(path, (step) => (typeof step === "object" ? step.key : step));
  // The arguments of an actor's method are a list, and a position alone would be unclear.
  const location = keys
    .map((key, i) => (i === 0 && typeof key === "number" ? `${list}[${key}]` : stepText(key)))
    .join(".");
  const text = shorten(message, MAX_TEXT_LENGTH);
  return location === "" ? text : `${shorten(location, MAX_TEXT_LENGTH)}: ${text}`;
}

/** Returns "?" for other types, because the key of a Map can be any value. */
const stepText = (key: unknown): string => (typeof key === "string" || typeof key === "number" ? `${key}` : "?");
