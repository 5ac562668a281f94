/**
 * The commands that add the rows of an outbox exactly once, with any number of movers that may fail at any time.
 *
 * A row leaves a receipt when its job is added, and a row with a receipt is skipped. A mover deletes the row, and only
 * then the receipt. That begins a new round. A mover sends rows with the round that it knew before it read them, so a
 * row that was read before its deletion meets either its receipt or a later round.
 */

import { full } from "../shared/checks.ts";
import { MAX_RECEIPTS } from "./arguments.ts";
import { type NewJob, producerCommands, type QueueLimits } from "./producers.ts";
import type { Context, State } from "./state.ts";

export interface OutboxJob extends NewJob, Omit<QueueLimits, "queue"> {
  /** Unique for each row. */
  readonly receipt: string;
}

export interface OutboxPush {
  readonly queue: string;
  readonly round: number;
  readonly rows: readonly OutboxJob[];
}

export const outboxCommands = {
  /** Adds all jobs without a receipt, or none. False if the round is over. */
  pushFromOutbox(state: State, { queue, round, rows }: OutboxPush, context: Context): boolean {
    if (round !== state.outbox.round) return false;
    const { receipts } = state.outbox;
    for (const job of rows) {
      if (receipts.has(job.receipt)) continue;
      if (receipts.size >= MAX_RECEIPTS) throw full("receipts", { receipts: receipts.size });
      receipts.add(job.receipt);
      producerCommands.push(state, { queue, ...job }, context);
    }
    return true;
  },

  /** Deletes the receipts of rows that are deleted. Returns the round, and the other receipts. */
  deleteReceipts({ outbox }: State, { receipts }: { readonly receipts: readonly string[] }, context: Context) {
    context.useReserve();
    for (const receipt of receipts) if (outbox.receipts.delete(receipt)) outbox.round = context.fencingToken();
    return { round: outbox.round, receipts: [...outbox.receipts] };
  },
};
