/** Applies a worker's schemas in the main thread, for the stand-ins that `remote-schemas.ts` creates in its threads. */

import { encodeValue } from "../../../../base/codec/value-codec.ts";
import { messageOf } from "../../../../base/errors.ts";
import type { StandardSchema } from "../../../../machine/typed/definition.ts";
import { decodeData, encodeJobData } from "../../data.ts";
import type { QueueDefinition } from "../../definition.ts";
import type { JobData } from "../../records.ts";
import { applySchema } from "../../schemas.ts";

/** The schemas that a definition has. */
export interface SentDefinition {
  readonly name: string;
  readonly hasData: boolean;
  readonly hasResult: boolean;
  readonly messages: readonly string[] | undefined;
}

export type SchemaName = "data" | "result" | { readonly message: string };

export interface SchemaRequest {
  readonly schema: SchemaName;
  readonly value: JobData;
  /** Gets the length of the response as an Int32, followed by the response if that fits. */
  readonly shared: SharedArrayBuffer;
}

export type SchemaResponse = { readonly output: JobData } | { readonly problem: string };

export const LENGTH_PREFIX_BYTES = Int32Array.BYTES_PER_ELEMENT;

export const toSentDefinition = ({ name, data, result, messages }: QueueDefinition): SentDefinition => ({
  name,
  hasData: data !== undefined,
  hasResult: result !== undefined,
  messages: messages && Object.keys(messages),
});

/** Never throws, because the thread would wait forever. */
export function answerSchemaRequest(definition: QueueDefinition, { schema: name, value, shared }: SchemaRequest): void {
  const schema = typeof name === "string" ? definition[name] : definition.messages?.[name.message];
  const response = encodeValue(toResponse(schema as StandardSchema, value));
  const [header, body] = [new Int32Array(shared, 0, 1), new Uint8Array(shared, LENGTH_PREFIX_BYTES)];
  if (response.length <= body.length) body.set(response);
  Atomics.store(header, 0, response.length);
  Atomics.notify(header, 0);
}

function toResponse(schema: StandardSchema, value: JobData): SchemaResponse {
  try {
    const parsed = applySchema(schema, decodeData("value", value));
    return "problem" in parsed ? { problem: parsed.problem } : { output: encodeJobData(parsed.value, "output") };
  } catch (error) {
    return { problem: `In a thread, the output of a schema must be a plain value. ${messageOf(error)}` };
  }
}
