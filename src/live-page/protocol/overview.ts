/** The response of `GET /ui/overview`: the state of the application's queues. Its strings can contain any character. */

import type { Button, Cell, CommandWords } from "./listing.ts";

export interface Overview {
  /** The problem for the headline; null if the jobs run well. */
  readonly trouble: Trouble | null;
  /** The queues that need attention come first. */
  readonly queues: readonly QueueRow[];
  /** The number of all queues, and of the failed jobs that they keep. */
  readonly queueCount: number;
  readonly failedCount: number;
  /** The chart of all queues that have no chart of their own, if there are such queues. */
  readonly others: Chart | null;
  /** The period of all charts, such as "5 minutes". */
  readonly period: string;
}

export interface Trouble {
  readonly title: string;
  readonly details: string;
  /** The listing that shows more. */
  readonly link: { readonly text: string; readonly command: CommandWords };
}

/** The ends of jobs in each step of the period, the oldest step first. `retried` counts failed attempts. */
export type Chart = readonly (readonly [completed: number, failed: number, retried: number])[];

export interface QueueRow {
  readonly name: Cell;
  /** Says what the queue does now, such as "paused". */
  readonly status: Cell;
  /** The numbers of jobs by state, and the longest wait. */
  readonly figures: readonly { readonly label: string; readonly cell: Cell }[];
  /** Null if the queue has no statistics of its own. */
  readonly chart: Chart | null;
  /** The reason of the most recent failed job, and how long ago the job has failed. */
  readonly lastFailure: { readonly reason: Cell; readonly ago: string } | null;
  readonly buttons: readonly Button[];
}
