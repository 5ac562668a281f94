/**
 * Keeps the data of a cluster in PostgreSQL: `conclave/postgres`. Runs on Node, Deno and Bun.
 *
 * All processes with the same database share one node, with the takeover of `join/takeover`. From the top:
 *
 * | file | does |
 * | --- | --- |
 * | `join.ts` | assembles the parts on the program's thread |
 * | `holder.ts` | assembles those on the thread of the node |
 * | `direct.ts` | replaces a link by a direct one, if the holder has a port |
 * | `relay.ts`, `messages.ts` | carry the links between the processes through a table |
 * | `lock.ts` | follows the holder, decides when to take over, and notices if the database goes back in time |
 * | `disk.ts` | gives the log and the snapshots of the node their files, as rows |
 * | `epoch.ts` | writes for the holder: one write at a time, each fenced, and each once |
 * | `tables.ts` | has the SQL of the files above |
 * | `mover.ts`, `outbox.ts`, `transaction.ts` | move the jobs that transactions of the program have inserted into their queues |
 * | `connection.ts`, `errors.ts`, `driver.ts` | run a statement until the database answers, and say why it does not |
 *
 * @example
 * ```ts
 * import { postgres } from "conclave/postgres";
 *
 * const options = { storage: postgres("postgres://shop:secret@db.internal/shop") }; // For `join`.
 * ```
 */

import type { NodeStorage } from "../../join/storage.ts";
import { checkOptions } from "../../platform/options.ts";
import type { PostgresPool } from "./driver.ts";
import { connectToPostgres, joinPostgres } from "./join.ts";

export type { PostgresPool } from "./driver.ts";

/** The options of `postgres`. */
export interface PostgresOptions {
  /** The schema that has the tables. Each schema is a cluster of its own. Default: "conclave". */
  readonly schema?: string | undefined;
}

/**
 * Returns the option `storage` of `join` and `connect`. Connects to nothing yet: they do, and `join` creates the tables
 * if they are missing.
 *
 * @example
 * ```ts
 * import { postgres } from "conclave/postgres";
 *
 * const storage = postgres("postgres://shop:secret@db.internal/shop", { schema: "jobs" });
 * console.log(storage.type); // postgres
 * ```
 *
 * @param database a URL, for which the package `pg` has to be installed, or a `Pool` of `pg`, of which only the
 *   address and the credentials are used. `join` rejects `undefined`, as from a variable that is not set
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function postgres(database: string | PostgresPool | undefined, options: PostgresOptions = {}): NodeStorage {
  checkOptions("postgres", options, { schema: "string?" });
  const { schema } = options;
  return {
    type: "postgres",
    join: (given) => joinPostgres(database, schema, given),
    connect: (given) => connectToPostgres(database, schema, given),
  };
}
