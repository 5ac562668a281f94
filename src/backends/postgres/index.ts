/**
 * Keeps the data of a cluster in PostgreSQL: `conclave/postgres`. Runs on Node, Deno and Bun.
 *
 * All processes with the same database share one node. The process that holds the lock in the database runs that node,
 * and is called the holder. If it stops, another process takes over (`join/takeover`). The files, from the top down:
 *
 * | file | does |
 * | --- | --- |
 * | `join.ts`, `choose-schema.ts` | assemble the parts on the program's thread |
 * | `holder.ts` | assembles the parts on the node's thread |
 * | `direct.ts` | replaces a link through the database by a WebSocket, if the holder has a port |
 * | `table-network.ts`, `messages.ts` | carry the links between the processes through a table |
 * | `lock.ts`, `frozen-time.ts` | follow the holder, decide when to take over, and notice if the database goes back in time |
 * | `disk.ts`, `reader.ts` | store the files of the node as rows, and read many parts of them in one statement |
 * | `epoch.ts` | makes the holder's writes, one at a time, each once, and none after a takeover |
 * | `tables.ts` | has the SQL of the files above |
 * | `barrier.ts` | delays the calls of queues until the jobs of committed transactions are in their queues |
 * | `mover.ts`, `outbox.ts`, `transaction.ts` | move the jobs that transactions of the program have inserted into their queues |
 * | `connection.ts`, `errors.ts`, `driver.ts` | run a statement until the database responds, and say why it does not |
 *
 * @example
 * ```ts
 * import { postgres } from "conclave/postgres";
 *
 * const options = { storage: postgres("postgres://shop:secret@db.internal/shop") }; // For `join`.
 * ```
 */

import { checkOptions } from "../../base/api/options.ts";
import { readText } from "../../base/api/settings.ts";
import type { NodeStorage } from "../../join/storage.ts";
import type { PostgresPool } from "./driver.ts";
import { connectToPostgres, joinPostgres } from "./join.ts";

export type { PostgresPool } from "./driver.ts";

/** The options of `postgres`. */
export interface PostgresOptions {
  /** The schema that has the tables. Each schema is a cluster of its own. Default: "conclave". */
  readonly schema?: string | undefined;
}

/**
 * Returns a value for the option `storage` of `join` and `connect`. This function does not connect yet. `join` and
 * `connect` do that, and `join` also creates the tables if they are missing.
 *
 * @example
 * ```ts
 * import { postgres } from "conclave/postgres";
 *
 * const storage = postgres("postgres://shop:secret@db.internal/shop", { schema: "jobs" });
 * console.log(storage.type); // postgres
 * ```
 *
 * @param database a URL, which needs the package `pg`, or a `Pool` of `pg`. Only the address and the credentials of a
 * pool are used. `undefined`, as from an environment variable that is not set, makes `join` fail
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function postgres(database: string | PostgresPool | undefined, options: PostgresOptions = {}): NodeStorage {
  checkOptions("postgres", options, { schema: "string?" });
  const schema = options.schema && readText(options.schema);
  const target = typeof database === "string" ? readText(database) : database;
  return {
    type: "postgres",
    join: (given) => joinPostgres(target, schema, given),
    connect: (given) => connectToPostgres(target, schema, given),
  };
}
