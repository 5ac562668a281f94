/**
 * The commands that add each row of the PostgreSQL outbox exactly once. The outbox is the table into which `push` with
 * `transaction` inserts jobs. A *mover* is a process that reads rows from the outbox, and sends them here. There can be
 * several movers, and each can fail at any time.
 *
 * When the job of a row is added, the cluster stores a *receipt* for the row, and skips the row from then on. The mover
 * deletes the row first, and then the receipt.
 *
 * A slow mover could still send a row that it read before both were deleted. To prevent that, deleting receipts starts
 * a new *round*. A mover sends the round that it knew before it read its rows, and the cluster ignores rows of an
 * earlier round.
 */

import { Rejection } from "../../../machine/typed/definition.ts";
import { full } from "../../shared/checks.ts";
import { MAX_RECEIPTS } from "./arguments.ts";
import type { Bounds } from "./new-jobs.ts";
import { type NewJob, producerCommands } from "./producers.ts";
import type { Context, State } from "./state.ts";

export interface OutboxJob extends NewJob, Bounds {
  /** Unique for each row. */
  readonly receipt: string;
}

export interface OutboxPush {
  readonly queue: string;
  readonly round: number;
  readonly rows: readonly OutboxJob[];
}

const roundOf = ({ outbox }: State): number => outbox.get("", "")?.round ?? 0;

/**
 * Fails in place of a call that would overtake or miss a job that waits in the outbox. The process that runs the node
 * replaces such calls, see `backends/postgres/barrier.ts`.
 */
export function refuse(_: State, { reason }: { readonly queue: string; readonly reason?: string | undefined }): never {
  throw new Rejection("BUSY", { isOutboxBlocked: true }, reason);
}

export const outboxCommands = {
  refuseCommand: refuse,

  /** Adds the jobs of the rows that have no receipt yet, all or none. Returns false if `round` is outdated. */
  pushFromOutbox(state: State, { queue, round, rows }: OutboxPush, context: Context): boolean {
    if (round !== roundOf(state)) return false;
    const { receipts } = state;
    for (const job of rows) {
      if (receipts.get("", job.receipt) !== undefined) continue;
      if (receipts.countOf("") >= MAX_RECEIPTS) throw full("receipts", { receipts: MAX_RECEIPTS });
      receipts.put("", { id: job.receipt });
      producerCommands.push(state, { queue, maxJobs: job.maxJobs, maxBytes: job.maxBytes, jobs: [job] }, context);
    }
    return true;
  },

  /** Deletes the receipts of rows that the mover has deleted. Returns the current round, and the remaining receipts. */
  deleteReceipts(state: State, { receipts }: { readonly receipts: readonly string[] }, context: Context) {
    const deleted = receipts.filter((receipt) => state.receipts.delete("", receipt));
    if (deleted.length > 0) state.outbox.put("", { id: "", round: context.fencingToken() });
    return { round: roundOf(state), receipts: Array.from(state.receipts.valuesOf(""), ({ id }) => id) };
  },
};
