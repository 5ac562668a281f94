/**
 * Chooses the schema of the tables. Only the option `schema` names it. Deployments that share a database often differ
 * only in the schema that their connection names, and would then share one cluster by accident.
 */

import { invalidArgument } from "../../base/errors.ts";
import { readOptionalVariable } from "../../os/process/permissions.ts";
import { DEFAULT_SCHEMA } from "./default-schema.ts";
import type { DriverData } from "./driver.ts";

/** The parameters of a URL with which Prisma, JDBC and other drivers name a schema. */
const PARAMETERS = ["schema", "currentSchema", "search_path"];
/** Finds the setting in the `options` of a connection, where a backslash escapes a space. */
const SEARCH_PATH = /(?:-c\s*|--)search[_-]path=((?:\\.|\S)*)/gi;

/** @throws ConclaveError `INVALID_ARGUMENT` if the option is missing, and the connection names a schema */
export function chooseSchema(option: string | undefined, { settings, defaults }: DriverData): string {
  if (option !== undefined) return option;
  const url = new URLSearchParams(/\?[^#]*/.exec(String(settings["connectionString"]))?.[0]);
  for (const name of PARAMETERS) rejectOwnSchema(`The parameter "${name}" in the URL`, url.get(name));
  const options = url.get("options") || settings["options"] || readOptionalVariable("PGOPTIONS") || defaults["options"];
  const [, path] = [...String(options).matchAll(SEARCH_PATH)].at(-1) ?? [];
  rejectOwnSchema("The search_path in the URL, in the pool or in PGOPTIONS", path);
  return DEFAULT_SCHEMA;
}

/** Checks the first schema of a search path, because PostgreSQL creates the program's tables in that schema. */
function rejectOwnSchema(source: string, path: string | null | undefined): void {
  const first = path?.split(/[\s,"'\\]+/).find((name) => !["", "$user", "pg_catalog"].includes(name));
  if (first === undefined || first === "public" || first === DEFAULT_SCHEMA) return;
  throw invalidArgument(
    `${source} has no effect on Conclave, so deployments that differ only in it would share one cluster. Pass the ` +
      `option \`schema\` to \`postgres\`, or --schema to a command. If this deployment already has data in Conclave, ` +
      `pass "${DEFAULT_SCHEMA}" to keep that data. For a new, empty cluster, pass a name such as "conclave_staging".`,
  );
}
