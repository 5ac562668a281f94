/**
 * Applies the schemas of a queue's definition. The cluster stores the input of a schema, and never its output. So each
 * reader parses the stored value with its own schema, and a transform is applied exactly once.
 */

import { suggestName } from "../../base/api/options.ts";
import { invalidArgument, messageOf } from "../../base/errors.ts";
import type { StandardSchema } from "../../machine/typed/definition.ts";
import { describeIssues } from "../../machine/typed/validate-args.ts";
import type { QueueDefinition } from "./definition.ts";

// Waiting for a schema would let later calls overtake the call that waits.
const RETURNS_PROMISE =
  "The schema has returned a promise, but must be synchronous. Move asynchronous checks into the worker. " +
  "(zod also returns a promise if a `refine` or a `transform` throws.)";

/** The output of a schema, or the reason why it has none. */
export type Parsed = { readonly value: unknown } | { readonly problem: string; readonly cause?: unknown };

/** Never throws. */
export function applySchema(schema: StandardSchema, value: unknown): Parsed {
  try {
    const result = schema["~standard"].validate(value);
    if (!("then" in result)) return result.issues === undefined ? result : { problem: describeIssues(result.issues) };
    result.then(undefined, () => {}); // An unhandled rejection would end the process.
    return { problem: RETURNS_PROMISE };
  } catch (cause) {
    return { problem: `The schema has thrown: ${messageOf(cause)}`, cause };
  }
}

function parse(queue: string, subject: string, schema: StandardSchema | undefined, value: unknown): unknown {
  if (schema === undefined) return value;
  const parsed = applySchema(schema, value);
  if (!("problem" in parsed)) return parsed.value;
  const message = `The ${subject} does not match the schema of the queue "${queue}": ${parsed.problem}`;
  throw invalidArgument(message, parsed.cause);
}

/** Returns the output of the schema, or the value itself without a schema. @throws ConclaveError `INVALID_ARGUMENT` */
export const parseData = ({ name, data }: QueueDefinition, value: unknown, subject = "data"): unknown =>
  parse(name, subject, data, value);

/** Like `parseData`, for a result. */
export const parseResult = ({ name, result }: QueueDefinition, value: unknown, subject = "result"): unknown =>
  parse(name, subject, result, value);

/** Like `parseResult`, but does not throw. Returns `[output, null]`, or `[undefined, message]` for an invalid result. */
export function readResult(
  definition: QueueDefinition,
  value: unknown,
): readonly [output: unknown, problem: string | null] {
  try {
    return [parseResult(definition, value), null];
  } catch (error) {
    return [undefined, messageOf(error)];
  }
}

/** Like `parseData`, for a message. */
export const parseMessage = (definition: QueueDefinition, name: string, value: unknown): unknown =>
  parse(definition.name, `message "${name}"`, schemaOfMessage(definition, name), value);

/** Returns undefined if the queue accepts all messages. @throws ConclaveError `INVALID_ARGUMENT` for an unknown name */
export function schemaOfMessage({ name: queue, messages }: QueueDefinition, name: string): StandardSchema | undefined {
  if (messages === undefined) return undefined;
  const [word = ""] = String(name).split(" ", 1);
  if (Object.hasOwn(messages, word)) return messages[word];
  const advice = suggestName(word, Object.keys(messages), "Add it to `messages` of `defineQueue`.");
  throw invalidArgument(`The queue "${queue}" has no message "${word}". ${advice}`);
}
