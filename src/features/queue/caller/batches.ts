/** Divides jobs among commands. */

import { ConclaveError } from "../../../platform/errors.ts";
import { translateRejection } from "../../shared/rejections.ts";
import { MAX_BULK_SIZE } from "../machine/arguments.ts";
import type { Entry } from "../machine/producers.ts";
import { sumOfBytes } from "../records.ts";

/** The size of the jobs in one command. It fits the smallest allowed message limit. A larger job is sent alone. */
const MAX_BULK_BYTES = 500_000;
/** An estimate for the numbers and field names of a job. */
const ENTRY_BYTES = 250;

/** The jobs of one command. */
export class JobBatch<Job extends Entry> {
  readonly jobs: Job[] = [];
  #count = 0;
  #bytes = 0;

  /** Returns false if the job and its descendants don't fit into the batch. An empty batch accepts any job. */
  add(job: Job): boolean {
    const { descendants = [], parent, deduplication } = job;
    const count = this.#count + 1 + descendants.length;
    let bytes = this.#bytes + sizeOf(job) + sumOfBytes(parent?.queue, parent?.id, deduplication?.id);
    for (const descendant of descendants) bytes += sizeOf(descendant);
    if (this.#count > 0 && (count > MAX_BULK_SIZE || bytes > MAX_BULK_BYTES)) return false;
    [this.#count, this.#bytes] = [count, bytes];
    this.jobs.push(job);
    return true;
  }
}

/** Yields the jobs of each command. It reads the jobs lazily. */
export function* toBatches<Job extends Entry>(jobs: Iterable<Job>): Generator<Job[]> {
  let batch = new JobBatch<Job>();
  for (const job of jobs) {
    while (!batch.add(job)) {
      yield batch.jobs;
      batch = new JobBatch();
    }
  }
  if (batch.jobs.length > 0) yield batch.jobs;
}

const sizeOf = ({ queue, id, name, group, metadata, data }: Omit<Entry, "parent">): number =>
  ENTRY_BYTES + sumOfBytes(queue, id, name, group, metadata, data);

/** Returns the error of a call whose earlier commands have taken effect. @param effect a sentence that says which */
export function toPartialError(thrown: unknown, effect: string, details: object = {}): unknown {
  const cause = translateRejection(thrown);
  if (!(cause instanceof ConclaveError)) return cause;
  const message = `${cause.message.replace(" Nothing was changed.", "")} ${effect}`;
  // The first cause decides whether the error is an `AbortError`.
  return new ConclaveError(cause.code, message, {
    cause: cause.cause ?? cause,
    details: { ...cause.details, ...details },
  });
}

/** Returns the error of a call that has added the jobs with these ids before. */
export const toBulkError = (error: unknown, ids: readonly string[]): unknown =>
  ids.length === 0
    ? translateRejection(error)
    : toPartialError(error, `The first ${ids.length} jobs were added before: see \`details.ids\`.`, { ids });
