/**
 * The JSON schema of the configuration, which editors use for completion and checks. It is generated from
 * src/config/schema.ts: `npm run schema` writes the file, and a test fails if it is out of date.
 */

import { writeFile } from "node:fs/promises";
import { toJsonSchema } from "@valibot/to-json-schema";
import { configSchema } from "../../src/config/schema.ts";

export const JSON_SCHEMA_FILE = new URL("../../src/config/cluster.config.schema.json", import.meta.url);

/** Returns the text of the schema file. JSON schema cannot express the rules of `findProblem`. */
export function jsonSchemaText(): string {
  const schema = toJsonSchema(configSchema, { ignoreActions: ["check"], typeMode: "input" });
  return `${JSON.stringify({ title: "Conclave cluster configuration", ...schema }, null, 2)}\n`;
}

if (import.meta.main) await writeFile(JSON_SCHEMA_FILE, jsonSchemaText());
