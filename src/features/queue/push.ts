/** Adds jobs to a queue: one, or many in several commands. */

import { callListener } from "../../client/call-listener.ts";
import { CALL_OPTIONS, type CallOptions } from "../../client/options.ts";
import { validateArgs } from "../../machine/typed/validate-args.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../platform/errors.ts";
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
  PUSH_OPTIONS,
  type PushOptions,
  toDuration,
  toId,
  toSentOptions,
  withoutUndefined,
} from "./options.ts";
import type { NewJob, Pushed, QueueLimits } from "./producers.ts";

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
    const request = { ...this.#limits, ...this.#toNewJob("queue.push", data, options) };
    return idOf(await translateRejections(this.#client.machine().push(request, callOptionsOf(options))), options);
  }

  async pushBulk(jobs: readonly BulkJob<unknown>[], options: CallOptions): Promise<string[]> {
    checkOptions("queue.pushBulk", options, CALL_OPTIONS);
    if (!Array.isArray(jobs))
      throw invalidArgument("The jobs of queue.pushBulk must be an array of { data, ...options }.");
    const all = [...jobs]; // The caller may empty its array.
    const ids: string[] = [];
    // One command at a time: other calls of this client get in between, and a failure leaves no gap.
    for (const batch of await this.#toBatches(all)) {
      const pushing = this.#client.machine().pushBulk({ ...this.#limits, jobs: batch }, options);
      const pushed = await translateRejections(pushing).catch((error: unknown) => {
        if (ids.length === 0 || !(error instanceof ConclaveError)) throw error;
        const message = `${error.message} The first ${ids.length} jobs were added before: see \`details.ids\`.`;
        throw new ConclaveError(error.code, message, { cause: error, details: { ...error.details, ids } });
      });
      for (const one of pushed) ids.push(idOf(one, all[ids.length] ?? {}));
    }
    return ids;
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
      validateArgs({ name: "queues", key: "queue", args: QUEUE_ARGS }, "push", { ...this.#limits, ...job });
      return [job, encodeValue(job).byteLength];
    } catch (cause) {
      const code = cause instanceof ConclaveError ? cause.code : "INVALID_ARGUMENT";
      throw new ConclaveError(code, `jobs[${index}] of queue.pushBulk is invalid. ${messageOf(cause)}`, { cause });
    }
  }

  #toNewJob(owner: string, data: unknown, options: NewJobOptions): NewJob {
    const { id = this.#client.environment.random.id(), delayMs = 0, deduplication } = options;
    if (options.id !== undefined && deduplication?.replace === true) {
      throw invalidArgument("`id` would prevent that `deduplication` replaces the job. Leave it out.");
    }
    return {
      id: toId(id),
      data: encodeJobData(data),
      delayMs: toDuration(delayMs),
      ...toSentOptions(owner, options, this.#defaults),
      ...(deduplication && {
        deduplication: withoutUndefined({
          ...deduplication,
          id: toId(deduplication.id),
          ttlMs: toDuration(deduplication.ttlMs ?? 0),
        }),
      }),
    };
  }
}

export const callOptionsOf = ({ timeoutMs, signal }: CallOptions): CallOptions => ({
  ...(timeoutMs !== undefined && { timeoutMs }),
  ...(signal !== undefined && { signal }),
});

function idOf({ id, isDuplicate }: Pushed, { onDuplicate }: NewJobOptions): string {
  if (isDuplicate && onDuplicate !== undefined) callListener(onDuplicate, id);
  return id;
}
