/**
 * The commands that add the rows of an outbox exactly once, with any number of movers that may fail at any time.
 *
 * A row leaves a receipt when its job is added, and a row with a receipt is skipped. A mover deletes the row, and only
 * then the receipt. That begins a new round. A mover sends rows with the round that it knew before it read them, so a
 * row that was read before its deletion meets either its receipt or a later round.
 */

import { full } from "../shared/checks.ts";
import { MAX_RECEIPTS } from "./arguments.ts";
import { type Bounds, type NewJob, pushAll } from "./producers.ts";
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

export const outboxCommands = {
  /** Adds all jobs without a receipt, or none. False if the round is over. */
  pushFromOutbox(state: State, { queue, round, rows }: OutboxPush, context: Context): boolean {
    if (round !== roundOf(state)) return false;
    const { receipts } = state;
    for (const job of rows) {
      if (receipts.get("", job.receipt) !== undefined) continue;
      if (receipts.countOf("") >= MAX_RECEIPTS) throw full("receipts", { receipts: MAX_RECEIPTS });
      receipts.put("", { id: job.receipt });
      pushAll(state, queue, job, [job], context);
    }
    return true;
  },

  /** Deletes the receipts of rows that are deleted. Returns the round, and the other receipts. */
  deleteReceipts(state: State, { receipts }: { readonly receipts: readonly string[] }, context: Context) {
    context.useReserve();
    const deleted = receipts.filter((receipt) => state.receipts.delete("", receipt));
    if (deleted.length > 0) state.outbox.put("", { id: "", round: context.fencingToken() });
    return { round: roundOf(state), receipts: Array.from(state.receipts.rowsOf(""), ({ id }) => id) };
  },
};
