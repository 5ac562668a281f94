/** `defineQueue` gives a queue the schemas of its data, its results and its messages. `schemas.ts` applies them. */

import { checkOptions, type OptionTypes } from "../../base/api/options.ts";
import { isObject } from "../../base/codec/plain-value.ts";
import { invalidArgument } from "../../base/errors.ts";
import type { StandardSchema } from "../../machine/typed/definition.ts";
import { isName, NAME_RULE } from "../shared/checks.ts";
import type { ChildJob } from "./options.ts";

type MessageSchemas = Readonly<Record<string, StandardSchema>>;

/**
 * The name and the schemas of a queue, as `defineQueue` takes and returns them. The schemas must be synchronous. A value
 * without a schema is not checked, and has the type `unknown`.
 */
export interface QueueDefinition<
  Data extends StandardSchema = StandardSchema,
  Result extends StandardSchema = StandardSchema,
  Messages extends MessageSchemas = MessageSchemas,
> {
  readonly name: string;
  /** Checks the data of each job, when it is added and when it starts. `job.data` is the output of this schema. */
  readonly data?: Data;
  /** Checks the value that a worker returns. `queue.result` returns the output of this schema. */
  readonly result?: Result;
  /**
   * The names that `queue.send` and `job.receive` accept, each with the schema of its messages. A name is one word. The
   * schema of "approval" also applies to "approval 17".
   *
   * @experimental
   */
  readonly messages?: Messages;
}

/** The schemas of some libraries are functions. */
const SCHEMA = "object or function?" as "object?";

const DEFINITION_OPTIONS: OptionTypes<QueueDefinition> = {
  name: "string",
  data: SCHEMA,
  result: SCHEMA,
  messages: "object?",
};

/** Marks the results of `defineQueue`. The symbol is registered, because a job's module might import another copy of the package. */
const IS_DEFINITION = Symbol.for("conclave.queueDefinition");

/**
 * Defines a queue by its name and its schemas, which can come from zod, valibot, or any other library that implements
 * Standard Schema. Pass the result to `client.queue`, or as the `queue` of a child. Producers and workers then get their
 * types from the schemas, and wrong values are rejected.
 *
 * @example
 * ```ts
 * import { defineQueue } from "conclave/client";
 * import * as v from "valibot";
 *
 * const refunds = defineQueue({ name: "refunds", data: v.object({ euros: v.number() }), result: v.string() });
 * const queue = client.queue(refunds);
 * await using worker = queue.work(({ data }) => `paid ${data.euros.toFixed(2)}`);
 * console.log(await queue.result(await queue.push({ euros: 20 }))); // paid 20.00
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function defineQueue<
  Data extends StandardSchema = StandardSchema,
  Result extends StandardSchema = StandardSchema,
  Messages extends MessageSchemas = MessageSchemas,
>(options: QueueDefinition<Data, Result, Messages>): QueueDefinition<Data, Result, Messages> {
  checkOptions<QueueDefinition>("defineQueue", options, DEFINITION_OPTIONS);
  const { name, data, result, messages = {} } = options;
  if (!isName(name)) throw invalidArgument(`The \`name\` of defineQueue must be ${NAME_RULE}.`);
  if (data !== undefined) checkSchema(name, "data", data);
  if (result !== undefined) checkSchema(name, "result", result);
  if ("~standard" in messages)
    throw invalidArgument(
      `\`messages\` of the queue "${name}" needs a schema for each name, as in { approval: schema }.`,
    );
  for (const [message, schema] of Object.entries(messages)) {
    if (!isName(message) || message.includes(" "))
      throw invalidArgument(`Each name in \`messages\` of the queue "${name}" must be one word, unlike "${message}".`);
    checkSchema(name, `messages.${message}`, schema);
  }
  return Object.defineProperty({ ...options }, IS_DEFINITION, { value: true });
}

function checkSchema(queue: string, option: string, schema: unknown): void {
  if (typeof Object(schema)["~standard"]?.validate === "function") return;
  throw invalidArgument(
    `\`${option}\` of the queue "${queue}" must be a Standard Schema, such as z.object({ … }) of zod.`,
  );
}

export const isDefinition = (queue: unknown): queue is QueueDefinition => isObject(queue) && IS_DEFINITION in queue;

/** Converts the first argument of `client.queue`. @throws ConclaveError `INVALID_ARGUMENT` */
export function toDefinition(queue: string | QueueDefinition): QueueDefinition {
  if (!isObject(queue)) return { name: queue };
  if (isDefinition(queue)) return queue;
  throw invalidArgument("client.queue needs a name, or the result of `defineQueue`.");
}

/** Returns the definition that applies to a child, by its option `queue`. The name of another queue has no schemas. */
export function definitionOfChild(queue: ChildJob["queue"], parent: QueueDefinition): QueueDefinition {
  if (queue === undefined || queue === parent.name) return parent;
  if (typeof queue === "string") return { name: queue };
  return "definition" in queue ? (queue.definition as QueueDefinition) : queue;
}
