/** Turns the errors of `pg` into errors with a code and a remedy. */

import { ConclaveError, hasCode, messageOf } from "../../platform/errors.ts";

/** Error codes of PostgreSQL (SQLSTATE); see appendix A of its manual. */
const READ_ONLY = "25006";
const MISSING_TABLE = ["42P01", "3F000"];

const WRONG_USER = "Check the user and the password.";
const WRONG_DATABASE = "Create the database, or correct its name.";
const OTHER_TABLES = "The schema has other tables with the same names. Choose another `schema`.";

/** The remedies for rejections, by the code or the text of the error. PgBouncer and `pg` itself have only texts. */
const REMEDIES: readonly (readonly [RegExp, (schema: string) => string])[] = [
  [/pg_hba/, () => "Allow this host and user in pg_hba.conf, or add ?sslmode=verify-full to the URL."],
  [/^28...|password|SASL|no such user/, () => WRONG_USER],
  [/^3D000|no such database/, () => WRONG_DATABASE],
  [
    /^42501/,
    (schema) =>
      `Let the user own the schema: CREATE SCHEMA ${schema} AUTHORIZATION name; If another user has created the ` +
      `tables: GRANT USAGE ON SCHEMA ${schema} TO name; GRANT ALL ON ALL TABLES IN SCHEMA ${schema} TO name;`,
  ],
  [/^25006/, () => "Connect to the primary, and not to a read-only replica."],
  [/^53100/, () => "Give the database more disk space."],
  [/^42P07|^42703/, () => OTHER_TABLES],
  [/certificate|does not support SSL/i, () => "Correct `sslmode` or `sslrootcert` in the URL."],
];

/** The classes of errors that end by themselves: of the connection, of a transaction, of resources, of a restart. */
const IS_TRANSIENT = /^(08|40|53|55|57)/;

const codeOf = (error: unknown): string => (error instanceof Error && "code" in error ? String(error.code) : "");

/** Whether the server has sent this error, and not the network or the driver. */
const isFromServer = (error: unknown): boolean => error instanceof Error && "severity" in error;

/** Returns `DATABASE_UNREACHABLE` or `DATABASE_REJECTED`. `details.sqlState` is the code of PostgreSQL, if any. */
export function toDatabaseError(cause: unknown, name: string, schema: string): ConclaveError {
  const code = codeOf(cause);
  // An `AggregateError`, of several addresses, has a code and no message.
  const reason = (messageOf(cause) || code).replace(/\.$/, "");
  const options = { cause, details: isFromServer(cause) ? { sqlState: code } : {} };
  const remedy = REMEDIES.find(([pattern]) => pattern.test(`${code} ${reason}`))?.[1](schema);
  if (remedy !== undefined || (isFromServer(cause) && !IS_TRANSIENT.test(code))) {
    return new ConclaveError(
      "DATABASE_REJECTED",
      `${name} rejects Conclave: ${reason}. ${remedy ?? ""}`.trim(),
      options,
    );
  }
  const check = "Check its address, that it runs, and that it has free connections.";
  return new ConclaveError("DATABASE_UNREACHABLE", `${name} can't be reached: ${reason}. ${check}`, options);
}

/** The error of a write to a standby. Reads raise it, too: their answers would be old. */
export const standbyError = (): Error => Object.assign(new Error("it is a standby"), { code: READ_ONLY });

export const isMissingTable = (error: unknown): boolean =>
  hasCode(error, "DATABASE_REJECTED") && MISSING_TABLE.includes(String(error.details["sqlState"]));
