/**
 * Runs a statement in a transaction of the program. Recognizes each database library by its methods, and imports none.
 */

import { invalidArgument } from "../../base/errors.ts";

/** Runs a statement whose only parameter is `$1`. */
export type Execute = (text: string, value: string) => PromiseLike<unknown>;

/** The methods of all libraries that are used here. */
interface Libraries {
  query(text: string, values: string[]): Promise<unknown>;
  execute(query: unknown): PromiseLike<unknown> & { getSQL(): { readonly queryChunks: unknown[] } };
  executeQuery(query: object): Promise<unknown>;
  readonly raw: ((text: string, values: string[]) => PromiseLike<unknown>) & {
    sql(parts: readonly string[], value: string): { affectedCount(): { build(): unknown } };
  };
  unsafe(text: string, values: string[]): PromiseLike<unknown>;
  $executeRawUnsafe(text: string, value: string): PromiseLike<unknown>;
  /** Older versions of pg lack this method. "I" means idle. */
  getTransactionStatus?(): string | null;
  readonly isTransaction?: boolean;
  readonly isTransactionActive?: boolean;
  readonly queryRunner?: Pick<Libraries, "isTransactionActive">;
  readonly sequelize?: { query(text: string, options: object): Promise<unknown> };
}

/** @throws ConclaveError `INVALID_ARGUMENT`, also for the pool of a library, which would commit the job at once */
export function executeIn(transaction: unknown): Execute {
  const given = Object(transaction) as Libraries;
  const has = (...names: string[]): boolean => names.every((name) => typeof Reflect.get(given, name) === "function");
  if (given.getTransactionStatus?.() === "I") {
    throw invalidArgument(
      "The client of pg in the option `transaction` is in no transaction, so the job would be committed at once. " +
        "Await `BEGIN` before you add the job, and add the job before `COMMIT`.",
    );
  }
  if (has("query", "escapeLiteral")) return (text, value) => given.query(text, [value]); // pg
  if (has("query", "getTransactionStatus")) return (text, value) => given.query(text, [value]); // pg.native
  if (has("unsafe", "savepoint")) return (text, value) => given.unsafe(text, [value]); // postgres.js
  if (has("execute", "rollback", "selectDistinctOn")) return (text, value) => executeInDrizzle(given, text, value);
  if (given.isTransaction === true && has("executeQuery")) return (text, value) => executeInKysely(given, text, value);
  if (given.isTransaction === true && has("raw")) return (text, value) => given.raw(text.replace("$1", "?"), [value]); // Knex
  if (has("$executeRawUnsafe") && !has("$connect")) return (text, value) => given.$executeRawUnsafe(text, value); // Prisma 7
  if ("invalidated" in given && "raw" in given && has("execute"))
    return (text, value) => executeInPrisma(given, text, value);
  const isActive = (given.queryRunner ?? given).isTransactionActive === true;
  if (isActive && has("query")) return (text, value) => given.query(text, [value]); // TypeORM
  const { sequelize } = given;
  if (sequelize !== undefined && has("afterCommit", "rollback")) {
    return (text, value) => sequelize.query(text, { bind: [value], transaction, raw: true, type: "RAW" });
  }
  throw invalidArgument(
    "The option `transaction` must be a client of pg, as from `await pool.connect()`, or a transaction of Drizzle, " +
      "Kysely, Prisma, Knex, TypeORM, Sequelize or postgres.js, as their callbacks get it. A pool or a database would add " +
      "the job outside of your transaction. With other libraries, insert into the table `outbox` with SQL.",
  );
}

/**
 * Builds a statement without importing Drizzle's `sql`. `execute` runs nothing until it is awaited, so it can turn text
 * into a part of a statement. A string among the `queryChunks` becomes a parameter.
 */
function executeInDrizzle(transaction: Libraries, text: string, value: string): PromiseLike<unknown> {
  const [before, after] = text.split("$1").map((part) => transaction.execute(part).getSQL());
  before?.queryChunks.push(value, after);
  return transaction.execute(before);
}

/** Calls the template tag of Prisma 8. Only a transaction has the field `invalidated`, and the client does not. */
function executeInPrisma(transaction: Libraries, text: string, value: string): PromiseLike<unknown> {
  const parts = text.split("$1");
  const statement = transaction.raw.sql(Object.assign(parts, { raw: parts }), value);
  return transaction.execute(statement.affectedCount().build());
}

/** Builds the object that Kysely's `CompiledQuery.raw` would return, without importing Kysely. */
function executeInKysely(transaction: Libraries, sql: string, value: string): Promise<unknown> {
  const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
  return transaction.executeQuery({ sql, parameters: [value], query, queryId: { queryId: "conclave" } });
}
