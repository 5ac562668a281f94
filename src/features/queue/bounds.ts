/** The largest sizes of queues, jobs and flows. Clients and the machine both check them. */

import { MIN_PAYLOAD_BYTES } from "../../base/codec/payload.ts";

/**
 * The highest bounds of a queue, which are also its defaults, so that only the quotas limit it. A Map of V8 has at most
 * 16 million entries.
 */
export const MAX_JOBS = 10_000_000;
export const MAX_BYTES = Number.MAX_SAFE_INTEGER;
export const LARGEST_QUEUE = { maxJobs: MAX_JOBS, maxBytes: MAX_BYTES };
/** The largest data of a job that is added in a transaction of PostgreSQL. `maxValueBytes` limits all other data. */
export const MAX_OUTBOX_DATA_BYTES = 1024 * 1024;
/** The largest stored error of a step. */
export const MAX_STEP_ERROR_BYTES = 64 * 1024;
export const MAX_PROGRESS_BYTES = 64 * 1024;
/** The longest line in the log of a job, and the longest `metadata`, in UTF-16 code units. */
export const MAX_LINE_LENGTH = 16 * 1024;
export const MAX_METADATA_LENGTH = 16 * 1024;
/** A worker can report the stacks of several attempts. They are joined by `STACK_SEPARATOR`, up to this length. */
export const MAX_STACKS_LENGTH = 32 * 1024;
export const STACK_SEPARATOR = "\n\f\n";
/** A job that fails permanently keeps this much of its error message even if a quota is used up. */
export const BRIEF_REASON_LENGTH = 80;
/** JSON up to this length is stored as a string, and longer JSON as bytes, which become a payload. See `JobData`. */
export const MAX_TEXT_LENGTH = MIN_PAYLOAD_BYTES - 1;
/** The maximum number of jobs in a flow that one call of `client.queue` adds. */
export const MAX_FLOW_SIZE = 1_000;
/** The maximum number of jobs that one command adds. BullMQ needs that many, because it adds a flow at once. */
export const MAX_ADDED_JOBS = 10_000;
/** The maximum depth of a flow. It bounds the work of one failure, which can make all ancestors fail. */
export const MAX_FLOW_DEPTH = 100;
export const TOO_DEEP = `A flow can have at most ${MAX_FLOW_DEPTH} levels. Let a job add the next flow when it runs.`;
/** The highest priority number, which is the same as in BullMQ. */
export const MAX_PRIORITY = 2 ** 21;
/** The maximum number of steps in a job's journal, and of messages. */
export const MAX_STEPS = 10_000;
export const MAX_MESSAGES = 10_000;
/** Each step can have a further row for its undo, so that a job at the limit can still be undone. */
export const MAX_STEP_ROWS = 2 * MAX_STEPS;
/** The maximum size of the results in a journal, and of its messages. A worker has both in memory while the job runs. */
export const MAX_JOURNAL_BYTES = 64 * 1024 * 1024;
export const MAX_STEPS_PER_COMMAND = 100;
/** The maximum size of the streams of a job. A worker has the items of a stream in memory until the stream ends. */
export const MAX_STREAM_BYTES = 64 * 1024 * 1024;
/** The maximum number of items in a chunk of a stream, and their maximum size unless the chunk has only one. */
export const MAX_CHUNK_ITEMS = 4_096;
export const MAX_STREAM_CHUNK_BYTES = 64 * 1024;
/** The longest error message that a step keeps in memory, for its timeline. */
export const MAX_STEP_REASON_LENGTH = 200;
