/** The pool of connections: that of the program, or a new one for a URL. */

import { ConclaveError, invalidArgument, messageOf } from "../../platform/errors.ts";
import { mayMisreadPassword } from "../../platform/security/redact.ts";
import { invalidUrl } from "./errors.ts";

export type Row = Readonly<Record<string, unknown>>;

/** A connection that a pool has lent. */
export interface PoolClient {
  query(text: string, values?: unknown[]): Promise<{ readonly rows: readonly Row[] }>;
  on(event: "error", listener: (error: Error) => void): unknown;
  on(
    event: "notice",
    listener: (notice: { routine: string | undefined; message: string | undefined }) => void,
  ): unknown;
  release(destroy: boolean): void;
  readonly user?: string | undefined;
}

/** The part of a `Pool` of the package `pg` that Conclave uses. */
export interface PostgresPool {
  connect(callback: (error: Error | undefined, client: PoolClient | undefined) => void): void;
  readonly totalCount: number;
  readonly options?: { readonly max?: number | undefined; readonly connectionString?: string | undefined };
}

export interface OpenPool {
  readonly pool: PostgresPool;
  /** For messages, such as "PostgreSQL at db:5432/shop". It has no password. */
  readonly name: string;
  /** True if the errors of the driver may quote a part of the password. */
  readonly isUrlAmbiguous: boolean;
  close(): void;
}

/** Ends attempts to connect for which nothing waits any more. */
const MAX_CONNECT_MS = 15_000;

/** @throws ConclaveError `INVALID_ARGUMENT`, `NOT_SUPPORTED` */
export async function openPool(database: unknown): Promise<OpenPool> {
  if (typeof database !== "string" || database === "") {
    const pool = checkPool(database);
    const isUrlAmbiguous = mayMisreadPassword(pool.options?.connectionString ?? "");
    return { pool, name: "PostgreSQL", isUrlAmbiguous, close: () => {} };
  }
  const place = placeOf(database);
  const isUrlAmbiguous = mayMisreadPassword(database);
  const name = place === "" || isUrlAmbiguous ? "PostgreSQL" : `PostgreSQL at ${place}`;
  const { Pool } = await loadPg();
  const settings = { connectionString: database, fallback_application_name: "conclave" };
  const pool = new Pool({ ...settings, connectionTimeoutMillis: MAX_CONNECT_MS });
  pool.on("error", () => {}); // Of a connection that is no longer in use.
  return { pool, name, isUrlAmbiguous, close: () => void pool.end() };
}

function checkPool(database: unknown): PostgresPool {
  if (database === undefined || database === "") {
    throw invalidArgument("`postgres` has got no URL. Is its environment variable, such as DATABASE_URL, set?");
  }
  const pool = database as PostgresPool | null;
  if (typeof pool?.connect !== "function" || typeof pool.totalCount !== "number") {
    throw invalidArgument(
      '`postgres` takes a URL, or `new Pool(options)` of the package "pg". A Client of it can\'t reconnect.',
    );
  }
  if (pool.options?.max === 1) {
    throw invalidArgument("Conclave would keep the only connection of this pool. Raise its `max`, or pass a URL.");
  }
  return pool;
}

/** Not `URL`, which rejects a user without a host, as for a Unix socket. The group has the host, port and database. */
const DATABASE_URL =
  /^postgres(?:ql)?:\/\/(?:[^/?#]*@)?((?:\[[^\]@]*\]|[^:/?#@]*)(?::\d*)?(?:\/[^?#@]*)?)(?:\?[^#@=]*(?:=[^#]*)?)?$/;

function placeOf(url: string): string {
  const [, place] = DATABASE_URL.exec(url) ?? [];
  if (place === undefined) throw invalidUrl();
  return place;
}

async function loadPg(): Promise<Pick<typeof import("pg"), "Pool">> {
  try {
    const pg = await import("pg");
    return pg.default ?? pg;
  } catch (cause) {
    const remedy = 'Run "npm install pg". If it is in a bundle, keep it out, as with --external:pg of esbuild.';
    const message = `A URL for \`postgres\` needs the package "pg". ${remedy} ${messageOf(cause)}`;
    throw new ConclaveError("NOT_SUPPORTED", message, { cause });
  }
}
