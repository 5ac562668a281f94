/**
 * Bounds the work of one command, so that it neither blocks the node nor exceeds `MAX_RESPONSE_BYTES`. Long work checks
 * its batch after each job, and leaves the rest to a later command. Work that has to be atomic is rejected instead.
 */

import { Rejection } from "../../../machine/typed/definition.ts";
import type { Tables } from "../../../machine/typed/tables.ts";
import { sumOfBytes } from "../records.ts";

/** Tests use smaller sizes, so that a few jobs take several commands. */
export interface BatchSizes {
  /** The number of rows that a command writes, or of jobs that it visits. */
  readonly batchSize: number;
  /** The number of jobs that it visits before it stops even within a flow, or of rows of children that it deletes. */
  readonly flowBatchSize: number;
}

export const BATCH_SIZES: BatchSizes = { batchSize: 2_000, flowBatchSize: 2_000 };

/** The last job of a batch can add about 1.5 MB, if it fails 99 ancestors that have the longest names. */
const BATCH_BYTES = 1_000_000;
const MAX_ATOMIC_BYTES = 7_000_000;
/** An upper bound for the numbers, states and field names of an event, a timer, or an element of a response. */
export const ITEM_BYTES = 150;
/** An upper bound for an event without an error or a value, with the change and the timer of its queue. */
export const MAX_PLAIN_EVENT_BYTES = 8_000;

export class Batch {
  readonly sizes: BatchSizes = { ...BATCH_SIZES };
  /** The number of jobs that the running command has looked at. */
  visits = 0;
  /** An upper bound for the encoded size of its events, its timers and its response. */
  bytes = 0;
  readonly #tables: Tables;

  constructor(tables: Tables) {
    this.#tables = tables;
  }

  get isFull(): boolean {
    return Math.max(this.#tables.writes, this.visits) >= this.sizes.batchSize || this.isOutputFull;
  }

  /** Ignores the written rows, so that a flow of ordinary size changes in one command. */
  get isFullInFlow(): boolean {
    return this.visits >= this.sizes.flowBatchSize || this.isOutputFull;
  }

  get isOutputFull(): boolean {
    return this.bytes >= BATCH_BYTES;
  }

  /** Counts an event, a timer, or an element of the response, by the size of its strings. */
  countOutput(...strings: readonly (string | undefined)[]): void {
    this.bytes += ITEM_BYTES + sumOfBytes(...strings);
  }

  /** Call this after each job of a command that can't stop halfway. @throws Rejection `TOO_LARGE` */
  checkOutput(): void {
    if (this.bytes <= MAX_ATOMIC_BYTES) return;
    const problem = `The events of this call would have more than ${MAX_ATOMIC_BYTES} bytes.`;
    throw new Rejection("TOO_LARGE", undefined, `${problem} Send fewer jobs at once, or use shorter ids and names.`);
  }

  reset(): void {
    this.visits = this.bytes = 0;
  }
}
