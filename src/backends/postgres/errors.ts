/** Turns the errors of `pg` into errors with a code and a remedy. */

import { ConclaveError, hasCode, invalidArgument, isError, messageOf } from "../../base/errors.ts";

/** Error codes of PostgreSQL (SQLSTATE); see appendix A of its manual. */
const READ_ONLY = "25006";
const SERIALIZATION_FAILURE = "40001";
const CANNOT_CONNECT_NOW = "57P03";
const MISSING_TABLE = ["42P01", "3F000"];

/** The names that error messages use. */
export interface DatabaseNames {
  /** The name of the database: see `DriverData`. */
  readonly name: string;
  /** See `DriverData`. */
  readonly isUrlAmbiguous: boolean;
  /** The name of the schema, in SQL quotes. */
  readonly schema: string;
  /** Undefined until the connection is open. */
  readonly user: string | undefined;
  /** See `DatabaseConnection`. */
  readonly hasOwnSession: boolean;
}

/** The failure of a connection that has been silent for too long. */
export class Timeout extends Error {}

export const invalidUrl = (): ConclaveError =>
  invalidArgument(
    "The URL for `postgres` has to look like postgres://user:password@host:5432/database, with one host, and " +
      "without stray quotes or a comment. In the password, encode characters such as / ? # % with `encodeURIComponent`.",
  );

export const unsafeDriverError = (): ConclaveError =>
  new ConclaveError(
    "NOT_SUPPORTED",
    "The driver for PostgreSQL changes the bytes that it sends or receives, so it would destroy Conclave's data. " +
      "pg.native (pg-native) does that, and TypeORM uses it if it is installed. Pass `postgres` the URL of the " +
      "database, or a `new pg.Pool` without `native`, and do not set NODE_PG_FORCE_NATIVE.",
  );

const HIDDEN_REASON =
  "The reason is not shown, because it may quote a part of the password. To see it, write the user and the password " +
  "before the host in the URL, and encode them and all parameters with `encodeURIComponent`";

const TLS =
  "Put sslmode=verify-full into the URL, and for a private authority also sslrootcert=FILE. sslmode=no-verify " +
  "encrypts without checking the server.";

const USE_PRIMARY = "Connect to the primary, and not to a standby or a read-only replica.";

const OWN_POOL =
  "If the URL leads to a pooler such as PgBouncer, transactions of your program might use all sessions of the pool. " +
  'Give Conclave a pool of its own: see "Behind PgBouncer" in the guide to PostgreSQL. Otherwise check that the ' +
  "database runs.";

/** The remedies for rejections, by the code or the text of the error. PgBouncer and `pg` itself report no codes. */
const REMEDIES: readonly (readonly [RegExp, string | ((session: DatabaseNames) => string)])[] = [
  [/pg_hba/, `Allow this host and user in pg_hba.conf. Or does the server require TLS? ${TLS}`],
  [/^28...|password|SASL|no such user/, "Check the user and the password."],
  [/^3D000|no such database/, "Create the database, or correct its name."],
  [/^42501/, grantRights],
  [/^25006|^0A000 .*during recovery/, USE_PRIMARY],
  [/^53100/, "Give the database more disk space."],
  [/^42P01/, ({ schema }) => `Restore that table. Or delete all data with "DROP SCHEMA ${schema} CASCADE".`],
  [/^42P07|^42703/, "The schema has other tables with the same names. Choose another `schema`."],
  [/does not support SSL/, "Turn TLS on in the server, or remove sslmode from the URL."],
  [/certificate/i, TLS],
  [/^(ENOENT|EACCES) .*open/, "Correct the path of that file in the URL."],
  [/--allow-/, ""], // Deno names the flag.
];

/** Returns the remedy for a missing right. Its statements succeed whether or not the schema and the tables exist. */
function grantRights({ schema, user }: DatabaseNames): string {
  if (user === undefined) return "Grant the user the right CONNECT on the database.";
  const role = `"${user.replaceAll('"', '""')}"`;
  return (
    `Run this as an administrator: CREATE SCHEMA IF NOT EXISTS ${schema}; GRANT USAGE, CREATE ON SCHEMA ${schema} TO ` +
    `${role}; GRANT ALL ON ALL TABLES IN SCHEMA ${schema} TO ${role}; ` +
    `GRANT ALL ON ALL SEQUENCES IN SCHEMA ${schema} TO ${role};`
  );
}

/**
 * The SQLSTATE codes for temporary problems: with the connection, a transaction or its timeout, resources, or a restart.
 * The proxies of Neon and Supabase report a database that is waking up or busy as an internal error.
 */
const IS_TRANSIENT = /^(08|40|25P04|53|55|57|XX000 .*(compute node|control plane|acquire permit|max ?client))/i;

const codeOf = (error: unknown): string => (isError(error) && "code" in error ? String(error.code) : "");

/** Whether the server has sent this error, and not the network or the driver. */
const isFromServer = (error: unknown): boolean => isError(error) && "severity" in error;

/**
 * Returns `DATABASE_UNREACHABLE`, `DATABASE_REJECTED` or `INVALID_ARGUMENT`. `details.sqlState` is the code of
 * PostgreSQL, if any.
 */
export function toDatabaseError(cause: unknown, session: DatabaseNames): ConclaveError {
  const code = codeOf(cause);
  // The error of the URL parser might quote the whole URL. On Deno it has no code.
  if (code === "ERR_INVALID_URL" || cause instanceof URIError || messageOf(cause).startsWith("Invalid URL"))
    return invalidUrl();
  // An `AggregateError`, of several addresses, has a code and no message.
  const text = (messageOf(cause) || code).replace(/\.$/, "");
  const reason = session.isUrlAmbiguous ? `${code || "the connection has failed"}. ${HIDDEN_REASON}` : text;
  const details = isFromServer(cause) ? { sqlState: code } : {};
  const options = session.isUrlAmbiguous ? { details } : { cause, details };
  const [, found] = REMEDIES.find(([pattern]) => pattern.test(`${code} ${text}`)) ?? [];
  if (found !== undefined || (isFromServer(cause) && !IS_TRANSIENT.test(`${code} ${text}`))) {
    const remedy = typeof found === "function" ? found(session) : (found ?? "");
    return new ConclaveError(
      "DATABASE_REJECTED",
      `${session.name} can't be used: ${reason}. ${remedy}`.trim(),
      options,
    );
  }
  const check = findCheck(cause, text, session);
  return new ConclaveError("DATABASE_UNREACHABLE", `${session.name} can't be reached: ${reason}. ${check}`, options);
}

/** Returns the remedy for a failure that might end by itself. */
function findCheck(cause: unknown, text: string, { user, hasOwnSession }: DatabaseNames): string {
  // A pooler accepts the login itself, and then lets statements wait for a free session. PgBouncer ends that wait with
  // an error after its `query_wait_timeout`.
  const isPooled = user !== undefined && !hasOwnSession;
  if (isPooled && (cause instanceof Timeout || text === "query_wait_timeout")) return OWN_POOL;
  // A standby without `hot_standby` sends the same code as a server that is starting.
  if (codeOf(cause) === CANNOT_CONNECT_NOW) return `It is starting or stopping, or it is a standby. ${USE_PRIMARY}`;
  return "Check its address, that it runs, and that it has free connections.";
}

/** Whether a `DATABASE_UNREACHABLE` more likely comes from a wrong address or pool than from a database that wakes up. */
export const isLikelyMistake = ({ message }: ConclaveError): boolean =>
  /ECONNREFUSED|ENOTFOUND|ENOENT/.test(message) || message.endsWith(OWN_POOL);

/**
 * Whether a stricter isolation level than the default has rolled the statement back. An immediate retry might succeed.
 */
export const isConflict = (error: unknown): boolean => codeOf(error) === SERIALIZATION_FAILURE;

/**
 * Returns the error that PostgreSQL gives for a write to a standby. Conclave also raises it for a read, whose result
 * could be outdated.
 */
export const standbyError = (): Error => Object.assign(new Error("it is a standby"), { code: READ_ONLY });

export const isMissingTable = (error: unknown): boolean =>
  hasCode(error, "DATABASE_REJECTED") && MISSING_TABLE.includes(String(error.details["sqlState"]));
