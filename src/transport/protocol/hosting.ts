/** The part of the status that a node has only on one host, and with PostgreSQL. */

import * as v from "valibot";

/** The most processes that are listed. */
export const MAX_PROCESSES = 100;

/** Where the node of one host, or of PostgreSQL, keeps its data and runs. */
export interface Hosting {
  /** The path of the folder, or the database and the schema. It has no password. */
  readonly storage: string;
  /** The process that runs the node: its host, its process id and its program, such as `web-1, pid 4711, server.js`. */
  readonly holder: string;
  /**
   * The first 100 of the connected processes, by the time since which they are connected: in Unix time, by the clock of
   * the node. Each states its own name, so escape that before you show it. Browsers have none, and are left out.
   */
  readonly processes: readonly { readonly name: string; readonly connectedAt: number }[];
  /** The number of all connected processes. */
  readonly processCount: number;
}

const MAX_DATE_MS = 8.64e15;

export const hostingSchema: v.GenericSchema<unknown, Hosting> = v.object({
  storage: v.string(),
  holder: v.string(),
  processes: v.array(
    v.object({ name: v.string(), connectedAt: v.pipe(v.number(), v.minValue(0), v.maxValue(MAX_DATE_MS)) }),
  ),
  processCount: v.number(),
});
