/**
 * The secret for the tokens of pages on one host. The processes themselves always use a random secret, because they
 * need none from the program (`secret-exchange.ts`).
 */

import { readOptionalVariable } from "../../platform/runtime/process/permissions.ts";
import { loadSecurityFiles } from "../../platform/security/create-security.ts";
import { ownField } from "../../platform/security/own-fields.ts";
import type { Security } from "../../platform/security/security.ts";
import { securityOf } from "../environment.ts";
import { gatewaySecurityOf } from "../gateway.ts";
import type { OneHostOptions } from "./options.ts";

const VARIABLES = ["CONCLAVE_SECRET", "CONCLAVE_SECRET_FILE"];

/**
 * Returns undefined if the program has no secret. On Deno, that includes variables that the program can't read.
 *
 * @throws ConclaveError `SECRET_INVALID`, `SECRET_REQUIRED`, `INVALID_ARGUMENT`
 */
export async function loadProgramSecurity(options: OneHostOptions): Promise<Security | undefined> {
  const isSet = (variable: string): boolean => readOptionalVariable(variable) !== undefined;
  if (ownField(options, "secret") === undefined && !VARIABLES.some(isSet)) return undefined;
  const read = await loadSecurityFiles(options);
  return ownField(options, "server") === undefined ? securityOf(options, read) : gatewaySecurityOf(options, read);
}
