/**
 * Lets a thread use the schemas of its worker. Schemas are functions, and can't enter a thread. So the thread has
 * stand-ins, which send each value to `schema-requests.ts` in the main thread. They block until the output is in shared
 * memory, because their callers need schemas to be synchronous.
 */

import { decodeValue } from "../../../../base/codec/value-codec.ts";
import type { StandardSchema } from "../../../../machine/typed/definition.ts";
import { decodeData, encodeJobData } from "../../data.ts";
import type { QueueDefinition } from "../../definition.ts";
import type { JobData } from "../../records.ts";
import {
  LENGTH_PREFIX_BYTES,
  type SchemaName,
  type SchemaRequest,
  type SchemaResponse,
  type SentDefinition,
} from "./schema-requests.ts";

/** An output is usually about as large as its input. A larger output takes a second request. */
const SPARE_BYTES = 1_024;

export function toRemoteDefinition(sent: SentDefinition, send: (request: SchemaRequest) => void): QueueDefinition {
  const toStandIn = (schema: SchemaName): StandardSchema => ({
    "~standard": {
      version: 1,
      vendor: "conclave",
      validate(value) {
        const response = ask(schema, encodeJobData(value), send);
        if ("problem" in response) return { issues: [{ message: response.problem }] };
        return { value: decodeData("output", response.output) };
      },
    },
  });
  const messages = sent.messages?.map((message) => [message, toStandIn({ message })] as const);
  return {
    name: sent.name,
    ...(sent.hasData && { data: toStandIn("data") }),
    ...(sent.hasResult && { result: toStandIn("result") }),
    ...(messages && { messages: Object.fromEntries(messages) }),
  };
}

function ask(schema: SchemaName, value: JobData, send: (request: SchemaRequest) => void): SchemaResponse {
  for (let expectedBytes = value.length; ;) {
    const shared = new SharedArrayBuffer(LENGTH_PREFIX_BYTES + expectedBytes + SPARE_BYTES);
    const header = new Int32Array(shared, 0, 1);
    send({ schema, value, shared });
    Atomics.wait(header, 0, 0);
    expectedBytes = Atomics.load(header, 0);
    const body = new Uint8Array(shared, LENGTH_PREFIX_BYTES);
    if (expectedBytes <= body.length) return decodeValue(body.slice(0, expectedBytes)) as SchemaResponse;
  }
}
