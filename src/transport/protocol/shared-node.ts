/**
 * The part of the status that a node has only if the processes of one host, or of one PostgreSQL database, take turns
 * to run it.
 */

import * as v from "valibot";

/** The maximum number of processes in `SharedNodeStatus.processes`. */
export const MAX_PROCESSES = 100;

/**
 * Where the data is, and which process runs the node, if the processes of one host or of one PostgreSQL database share
 * a node.
 */
export interface SharedNodeStatus {
  /** The path of the folder, or the database and the schema. It has no password. */
  readonly storage: string;
  /** The process that runs the node: its host, its process id and its program, such as `web-1, pid 4711, server.js`. */
  readonly holder: string;
  /**
   * The 100 processes that have been connected for longest. `connectedAt` is in milliseconds since 1970, by the node's
   * clock. Each process chooses its own name, so escape the name before you show it. `highestVersion` is the highest
   * cluster version that the process supports. A node of release 0.1.0 does not report it.
   */
  readonly processes: readonly {
    readonly name: string;
    readonly connectedAt: number;
    readonly highestVersion?: number;
  }[];
  /** The number of all connected processes. */
  readonly processCount: number;
}

const MAX_DATE_MS = 8.64e15;

export const sharedNodeSchema: v.GenericSchema<unknown, SharedNodeStatus> = v.object({
  storage: v.string(),
  holder: v.string(),
  processes: v.array(
    v.object({
      name: v.string(),
      connectedAt: v.pipe(v.number(), v.minValue(0), v.maxValue(MAX_DATE_MS)),
      highestVersion: v.exactOptional(v.number()),
    }),
  ),
  processCount: v.number(),
});
