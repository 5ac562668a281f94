/**
 * Creates the rows of jobs, estimates their memory, and writes them to snapshots. The code saves bytes wherever it can,
 * because a queue can have millions of jobs.
 */

import { type PayloadHandle, payloadBytesOf } from "../../../base/codec/payload.ts";
import { readState, writeValue } from "../../../base/codec/value-codec.ts";
import { shallowSizeOf, sizeOf, sizeOfText } from "../../../machine/size.ts";
import { type RowFormat, writingRows } from "../../../machine/typed/tables-snapshot.ts";
import { BRIEF_REASON_LENGTH } from "../bounds.ts";
import {
  type FinishedJob,
  isDated,
  isFinished,
  isKeptAsData,
  type JobData,
  type OpenJob,
  type Stored,
  type StoredOptions,
} from "../records.ts";
import { CHILDREN_BYTES } from "./children.ts";
import { hasIdentity } from "./job-list.ts";
import { payloadBytesOfJournal, sizeOfJournal } from "./journal-tables.ts";
import { sizeOfStreams } from "./stream-records.ts";

/** The options of a job before they are stored. */
export type JobSettings = Omit<StoredOptions, "epochMs" | "text">;

/**
 * A job stores its creation time relative to a multiple of this period, which is 12 days. The offset then stays a small
 * integer, which V8 stores without allocating a heap number.
 */
const EPOCH_MS = 2 ** 30;

/** Returns the options as JSON with a fixed order of fields, so that jobs with equal options have equal strings. */
export function toOptionsText(settings: JobSettings, createdAt: number): string {
  const { name, group, orderKey, attempts, backoff, maxRunMs, removeOnComplete, removeOnFail } = settings;
  const { schedule, mayOverlap, metadata, retention, isBegunWork } = settings;
  const ordered = orderKey !== undefined || settings.ordered;
  const priority = ordered === true ? undefined : settings.priority;
  const epochMs = createdAt - (createdAt % EPOCH_MS);
  return JSON.stringify({
    name,
    group,
    ordered,
    orderKey,
    priority,
    attempts,
    backoff,
    maxRunMs,
    removeOnComplete,
    removeOnFail,
    retention,
    schedule,
    mayOverlap,
    metadata,
    isBegunWork,
    epochMs,
  });
}

export const parseOptions = (text: string): StoredOptions => ({ ...JSON.parse(text), text });

/**
 * Creates a job with only the fields that it needs. The fields are all in one object literal, because V8 stores such
 * fields inside the object. Adding a field later costs 40 more bytes.
 */
export function newJob(
  id: string,
  data: Stored<JobData>,
  options: StoredOptions,
  serial: number,
  createdMs: number,
  dueMs?: number,
  dueAfterMs?: number,
): { -readonly [Field in keyof OpenJob]: OpenJob[Field] } {
  if (dueAfterMs === undefined) return { id, data, options, serial, createdMs };
  return { id, data, options, serial, createdMs, dueMs, dueAfterMs };
}

/** The memory of a job with the five basic fields and a delay, including its entries in its table and in one list. */
const JOB_BYTES = 124;
/**
 * The extra memory of a job with any optional field, and of an active job. The counters and times that an attempt
 * leaves in an unfinished job are not charged, so that giving a job back never needs capacity. `MEMORY_PER_QUOTA`
 * allows for them.
 */
const DETAILS_BYTES = 120;
const ATTEMPT_BYTES = 200;
/** The memory of a job's entry in one more list or Map. */
const ENTRY_BYTES = 56;
const OPTIONS_BYTES = 250;

/**
 * The memory that a job needs in addition when it has finished, with a brief error. A job that is then kept as data is
 * charged this from the start. Otherwise, draining a queue of small jobs would take the cluster beyond its quota.
 */
const END_BYTES = 2 * DETAILS_BYTES + sizeOfText("x".repeat(BRIEF_REASON_LENGTH));

/** Returns the memory that an error message or a progress adds to a job. */
export const sizeOfDetail = (value: unknown): number => DETAILS_BYTES + shallowSizeOf(value);

export const sizeOfOptions = ({ text }: StoredOptions): number => OPTIONS_BYTES + 2 * sizeOfText(text);

/** The option objects of some jobs. Jobs with equal options share one object, to save memory. */
export class SharedOptions {
  readonly #byText = new Map<string, { readonly options: StoredOptions; jobs: number }>();

  get(text: string): StoredOptions | undefined {
    return this.#byText.get(text)?.options;
  }

  /** Increments or decrements the count of jobs. Returns the bytes by which the shared options have grown or shrunk. */
  count(options: StoredOptions, sign: 1 | -1): number {
    const shared = this.#byText.get(options.text) ?? { options, jobs: 0 };
    shared.jobs += sign;
    if (shared.jobs !== Number(sign === 1)) return 0;
    if (sign === 1) this.#byText.set(options.text, shared);
    else this.#byText.delete(options.text);
    return sign * sizeOfOptions(options);
  }
}

/** Returns the size of a job without its options. */
export function sizeOfJob(job: OpenJob): number {
  const { stalledConsumer } = job;
  let bytes = JOB_BYTES + sizeOfText(job.id) + shallowSizeOf(job.data) + sizeOfDetails(job);
  if (job.options.ordered === true) bytes += ENTRY_BYTES;
  if (hasIdentity(job)) bytes += ENTRY_BYTES;
  if (isDated(job)) bytes += 2 * ENTRY_BYTES; // Its entry in the list, and the field.
  if (isKeptAsData(job, "completed") || isKeptAsData(job, "failed")) bytes += END_BYTES;
  bytes += sizeOfAttempt(job);
  return stalledConsumer === undefined ? bytes : bytes + ENTRY_BYTES + sizeOfText(stalledConsumer);
}

/** Returns the memory that a job has only while it is active. */
export const sizeOfAttempt = ({ taken }: OpenJob): number =>
  taken === undefined
    ? 0
    : ATTEMPT_BYTES + sizeOfText(taken.consumer) + shallowSizeOf(taken.label) + shallowSizeOf(taken.process);

/** The most memory of a job's timer, and of each character of its queue and id, which it has as text and as UTF-8. */
const TIMER_BYTES = 500;
const CHARACTER_BYTES = 5;

/** A job that shares a timer is charged for one of its own, because `extend` has to work in a full queue. */
export const reservedTimerBytes = (queue: string, job: OpenJob | undefined): number =>
  job?.taken?.sharedTimer === undefined ? 0 : TIMER_BYTES + CHARACTER_BYTES * (queue.length + job.id.length);

/** Returns the size of a finished job without its options. */
export const sizeOfFinished = (job: FinishedJob): number =>
  JOB_BYTES +
  DETAILS_BYTES +
  sizeOfText(job.id) +
  shallowSizeOf(job.data) +
  shallowSizeOf(job.result) +
  shallowSizeOf(job.resultError) +
  sizeOfDetails(job);

/** Returns the size of a job's payloads. Those of its children's results, its journal and its streams count too. */
export const payloadBytesOfJob = (job: OpenJob | FinishedJob): number =>
  payloadBytesOf(job.data) +
  payloadBytesOf(job.stack) +
  payloadBytesOf((job as FinishedJob).result) +
  (job.children?.payloadBytes ?? 0) +
  (job.streams?.payloadBytes ?? 0) +
  (job.journal === undefined ? 0 : payloadBytesOfJournal(job.journal));

function sizeOfDetails(job: OpenJob | FinishedJob): number {
  const { progress, reason, stack, deduplicationId, traceparent, parent, children, log, journal } = job;
  const attempts = isFinished(job) ? job.attempts : undefined;
  const detail =
    attempts ?? reason ?? progress ?? deduplicationId ?? traceparent ?? parent ?? children ?? log ?? journal;
  if (detail === undefined && job.streams === undefined) return 0;
  const flowBytes =
    (parent === undefined ? 0 : sizeOf(parent)) +
    (children === undefined ? 0 : CHILDREN_BYTES + children.linkBytes + children.outcomeBytes);
  const utf8Length = shallowSizeOf(reason) + shallowSizeOf(stack) + shallowSizeOf(deduplicationId);
  const reportBytes = shallowSizeOf(progress) + shallowSizeOf(job.processedBy) + (log?.bytes ?? 0);
  const runBytes = (journal ? sizeOfJournal(journal) : 0) + (job.streams ? sizeOfStreams(job.streams) : 0);
  return DETAILS_BYTES + runBytes + flowBytes + utf8Length + reportBytes + shallowSizeOf(traceparent);
}

type AnyJob = OpenJob & FinishedJob;
type OptionalField = Exclude<keyof AnyJob, "id" | "data" | "options" | "serial" | "createdMs" | "dueMs" | "dueAfterMs">;

/** The fields that `newJob` does not set. The compiler checks that none is missing. */
const OPTIONAL_FIELDS = Object.keys({
  position: 0,
  attempts: 0,
  processedAt: 0,
  progress: 0,
  reason: 0,
  stack: 0,
  cause: 0,
  deduplicationId: 0,
  traceparent: 0,
  parent: 0,
  children: 0,
  taken: 0,
  isBehind: 0,
  hasStalled: 0,
  stalledConsumer: 0,
  hasSuccessor: 0,
  state: 0,
  token: 0,
  result: 0,
  resultError: 0,
  finishedAt: 0,
  sinceMs: 0,
  starts: 0,
  stalls: 0,
  processedBy: 0,
  log: 0,
  delayMs: 0,
  journal: 0,
  timeOfDay: 0,
  streams: 0,
} satisfies Record<OptionalField, 0>) as OptionalField[];
const FIELD_NUMBERS = new Map<string, number>(OPTIONAL_FIELDS.map((field, i) => [field, i]));

/**
 * Returns the snapshot format of jobs. Each distinct set of options is written once, and later jobs refer to it by
 * number. A bit mask says which optional fields a job has.
 */
export function newJobFormat<Job extends OpenJob | FinishedJob>(payloads: PayloadHandle[]): RowFormat<Job> {
  const writing = writingRows(payloads);
  const numbers = new Map<string, number>();
  const known: StoredOptions[] = [];
  const values: unknown[] = OPTIONAL_FIELDS.map(() => undefined);
  return {
    write(writer, row) {
      const job = row as AnyJob;
      const { text } = job.options;
      const number = numbers.get(text);
      writer.count(number ?? numbers.size);
      if (number === undefined) {
        numbers.set(text, numbers.size);
        writer.shortText(text);
      }
      writer.shortText(job.id);
      for (const value of [job.data, job.serial, job.createdMs, job.dueMs, job.dueAfterMs]) {
        writeValue(writer, value, writing);
      }
      // Visits only the fields that the job has, because a lookup of a missing field is slow.
      let mask = 0;
      for (const field in job) {
        const i = FIELD_NUMBERS.get(field);
        const value = job[field as OptionalField];
        if (i === undefined || value === undefined) continue;
        values[i] = value;
        mask |= 1 << i;
      }
      writer.count(mask);
      for (let i = 0; mask !== 0; mask >>>= 1, i++) if ((mask & 1) === 1) writeValue(writer, values[i], writing);
    },

    read(reader) {
      const number = reader.count();
      if (number === known.length) known.push(parseOptions(reader.shortText()));
      const options = known[number];
      if (options === undefined) throw new RangeError(`no options of jobs have the number ${number}`);
      const next = <T>(): T => readState(reader, null, payloads) as T;
      const job: Record<string, unknown> = newJob(reader.shortText(), next(), options, next(), next(), next(), next());
      for (let mask = reader.count(), i = 0; mask !== 0; mask >>>= 1, i++) {
        if ((mask & 1) === 1) job[OPTIONAL_FIELDS[i] as OptionalField] = next();
      }
      return job as unknown as Job;
    },
  };
}
