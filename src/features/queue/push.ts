/** Adds jobs to a queue: one, or many in several commands. */

import { callListener } from "../../client/call-listener.ts";
import type { CallOptions } from "../../client/options.ts";
import { validateArgs } from "../../machine/typed/validate-args.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";
import { ConclaveError, checkSize, invalidArgument, messageOf } from "../../platform/errors.ts";
import { checkOptions } from "../../platform/options.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { translateRejections } from "../shared/rejections.ts";
import { MAX_BULK_SIZE, QUEUE_ARGS } from "./arguments.ts";
import { encodeJobData } from "./data.ts";
import type { QueueClientOptions } from "./job.ts";
import {
  BULK_JOB,
  type BulkJob,
  type JobOptions,
  type NewJobOptions,
  PUSH_BULK_OPTIONS,
  PUSH_OPTIONS,
  type PushBulkOptions,
  type PushOptions,
  toDuration,
  toId,
  toSentOptions,
  withoutUndefined,
} from "./options.ts";
import type { NewJob, Pushed, QueueLimits } from "./producers.ts";
import { byteLengthOf, type JobData } from "./records.ts";

/** The most bytes of jobs in one command, unless it has only one. Fits the lowest limit that nodes can have. */
const MAX_BULK_BYTES = 500_000;

export class Pusher {
  readonly #client: QueueClientOptions;
  readonly #limits: QueueLimits;
  readonly #defaults: JobOptions;

  constructor(client: QueueClientOptions, limits: QueueLimits, defaults: JobOptions) {
    this.#client = client;
    this.#limits = limits;
    this.#defaults = defaults;
  }

  async push(data: unknown, options: PushOptions): Promise<string> {
    checkOptions("queue.push", options, PUSH_OPTIONS);
    const job = this.#toNewJob("queue.push", data, options);
    if (options.transaction !== undefined) {
      await this.#addToOutbox(options.transaction, options, [options], [[job]]);
      return job.id;
    }
    const request = { ...this.#limits, ...job };
    return idOf(await translateRejections(this.#client.machine().push(request, callOptionsOf(options))), options);
  }

  async pushBulk(jobs: readonly BulkJob<unknown>[], options: PushBulkOptions): Promise<string[]> {
    checkOptions("queue.pushBulk", options, PUSH_BULK_OPTIONS);
    if (!Array.isArray(jobs))
      throw invalidArgument("The jobs of queue.pushBulk must be an array of { data, ...options }.");
    const all = [...jobs]; // The caller may empty its array.
    const batches = await this.#toBatches(all);
    if (options.transaction !== undefined) {
      await this.#addToOutbox(options.transaction, options, all, batches);
      return batches.flat().map(({ id }) => id);
    }
    const ids: string[] = [];
    // One command at a time: other calls of this client get in between, and a failure leaves no gap.
    for (const batch of batches) {
      const pushing = this.#client.machine().pushBulk({ ...this.#limits, jobs: batch }, callOptionsOf(options));
      const pushed = await translateRejections(pushing).catch((error: unknown) => {
        if (ids.length === 0 || !(error instanceof ConclaveError)) throw error;
        const message = `${error.message} The first ${ids.length} jobs were added before: see \`details.ids\`.`;
        throw new ConclaveError(error.code, message, { cause: error, details: { ...error.details, ids } });
      });
      for (const one of pushed) ids.push(idOf(one, all[ids.length] ?? {}));
    }
    return ids;
  }

  /** Rejects whatever the cluster would reject after the commit, before it inserts the first job. */
  async #addToOutbox(
    transaction: object,
    { timeoutMs, signal }: CallOptions,
    given: readonly NewJobOptions[],
    batches: readonly NewJob[][],
  ): Promise<void> {
    const { outbox } = this.#client;
    if (outbox === undefined) {
      const remedy = "Pass `storage: postgres(url)` to join or connect, or add the job after your commit.";
      throw new ConclaveError("NOT_SUPPORTED", `The option \`transaction\` needs the storage in PostgreSQL. ${remedy}`);
    }
    if ((timeoutMs ?? signal) !== undefined) {
      throw invalidArgument("`timeoutMs` and `signal` can't end a statement of your `transaction`. Leave them out.");
    }
    if (given.some(({ onDuplicate }) => onDuplicate !== undefined)) {
      throw invalidArgument("With `transaction`, duplicates are found only after the commit. Leave `onDuplicate` out.");
    }
    for (const job of batches.flat()) checkForOutbox(this.#limits, job);
    for (const batch of batches) await outbox.add(transaction, this.#limits, batch);
  }

  /** Checks and encodes all jobs before the first is sent. Lets the event loop run in between. */
  async #toBatches(jobs: readonly BulkJob<unknown>[]): Promise<NewJob[][]> {
    const batches: NewJob[][] = [];
    let bytes = Number.POSITIVE_INFINITY;
    for (const [i, given] of jobs.entries()) {
      const [job, jobBytes] = this.#toBulkJob(given, i);
      bytes += jobBytes;
      if (bytes > MAX_BULK_BYTES || batches.at(-1)?.length === MAX_BULK_SIZE) {
        if (batches.push([]) > 1) await sleep(this.#client.environment.clock, 0);
        bytes = jobBytes;
      }
      batches.at(-1)?.push(job);
    }
    return batches;
  }

  #toBulkJob(given: BulkJob<unknown>, index: number): readonly [NewJob, bytes: number] {
    try {
      checkOptions("a job", given, BULK_JOB);
      const job = this.#toNewJob("a job", given.data, given);
      validateJob(this.#limits, job);
      return [job, encodeValue(job).byteLength];
    } catch (cause) {
      const code = cause instanceof ConclaveError ? cause.code : "INVALID_ARGUMENT";
      throw new ConclaveError(code, `jobs[${index}] of queue.pushBulk is invalid. ${messageOf(cause)}`, { cause });
    }
  }

  #toNewJob(owner: string, data: unknown, options: NewJobOptions): NewJob {
    const { id = this.#client.environment.random.id(), deduplication } = options;
    if (options.id !== undefined && deduplication?.replace === true) {
      throw invalidArgument("`id` would prevent that `deduplication` replaces the job. Leave it out.");
    }
    return toNewJob(owner, toId(id), encodeJobData(data), options, this.#defaults);
  }
}

/** @param owner the name of the function, for errors @throws ConclaveError `INVALID_ARGUMENT` */
export function toNewJob(
  owner: string,
  id: string,
  data: JobData,
  options: NewJobOptions,
  defaults: JobOptions,
): NewJob {
  const { delayMs = 0, deduplication } = options;
  return {
    id,
    data,
    delayMs: toDuration(delayMs),
    ...toSentOptions(owner, options, defaults),
    ...(deduplication && {
      deduplication: withoutUndefined({
        ...deduplication,
        id: toId(deduplication.id),
        ttlMs: toDuration(deduplication.ttlMs ?? 0),
      }),
    }),
  };
}

const validateJob = (limits: QueueLimits, job: NewJob): unknown =>
  validateArgs({ name: "queues", key: "queue", args: QUEUE_ARGS }, "push", { ...limits, ...job });

/** @throws ConclaveError `INVALID_ARGUMENT`; `TOO_LARGE` if the job would wait for room even in an empty queue */
export function checkForOutbox(limits: QueueLimits, job: NewJob): void {
  validateJob(limits, job);
  checkSize("job", job.id.length + byteLengthOf(job.data), limits.maxBytes);
}

export const callOptionsOf = ({ timeoutMs, signal }: CallOptions): CallOptions => ({
  ...(timeoutMs !== undefined && { timeoutMs }),
  ...(signal !== undefined && { signal }),
});

function idOf({ id, isDuplicate }: Pushed, { onDuplicate }: NewJobOptions): string {
  if (isDuplicate && onDuplicate !== undefined) callListener(onDuplicate, id);
  return id;
}
