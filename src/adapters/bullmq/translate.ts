/**
 * Converts between BullMQ's jobs and Conclave's. The data, the result and the progress of a job are the same values on
 * both sides, so that either API can add, run and read it. BullMQ's options travel as the job's `metadata`.
 */

import type { KeepJobs as BullKeepJobs, JobJson, JobsOptions, ParentKeys } from "bullmq";
import { programTimeMs } from "../../base/async/clock.ts";
import { shorten } from "../../base/errors.ts";
import { MAX_STACKS_LENGTH, STACK_SEPARATOR } from "../../features/queue/bounds.ts";
import { toStack } from "../../features/queue/caller/reader.ts";
import { decodeJson, encodeJsonData, limitData, readData, type SizeLimit } from "../../features/queue/data.ts";
import { MAX_REASON_LENGTH } from "../../features/queue/machine/arguments.ts";
import type { JobRecordView } from "../../features/queue/machine/bullmq/commands.ts";
import type { PushEntry } from "../../features/queue/machine/producers.ts";
import {
  type Backoff,
  DEFAULT_ATTEMPTS,
  type DependencyRule,
  type KeepJobs,
  type OfJob,
  type ParentLink,
  withoutUndefined,
} from "../../features/queue/records.ts";

export const DEFAULT_PREFIX = "bull";

/** Returns Conclave's name for BullMQ's qualified name `prefix:name`, in which the name has no colon. */
export const toQueueName = (qualified: string): string =>
  qualified.lastIndexOf(":") === DEFAULT_PREFIX.length && qualified.startsWith(DEFAULT_PREFIX)
    ? qualified.slice(DEFAULT_PREFIX.length + 1)
    : qualified;

const toQualifiedName = (queue: string): string => (queue.includes(":") ? queue : `${DEFAULT_PREFIX}:${queue}`);

export const toJobKey = ({ queue, id }: OfJob): string => `${toQualifiedName(queue)}:${id}`;

/** An id as a program passes it. Redis turns a number into a string, and programs without types rely on that. */
export type GivenId = string | number;

export type Retention = boolean | number | BullKeepJobs | undefined;

/** Returns undefined if the option is not set, and no limits for `false`. */
export function toKeepJobs(retention: Retention): KeepJobs | undefined {
  if (retention === undefined || retention === null) return undefined;
  const { count, age }: { count?: number | null | undefined; age?: number | null } =
    typeof retention === "object"
      ? retention
      : { count: typeof retention === "number" ? retention : retention ? 0 : -1 };
  return {
    ...((count ?? -1) >= 0 && { count: Math.floor(toBounded(Number(count))) }),
    ...(age !== undefined && age !== null && { ageMs: toBounded(age * 1_000) }),
  };
}

const toBounded = (value: number): number => Math.min(Math.max(0, Number(value)), Number.MAX_SAFE_INTEGER);

/** BullMQ delays a job even for 0 ms. */
export const toDelayMs = (delay: number): number => Math.max(1, toBounded(delay));

const FLAGS = { abort: "fpof", continue: "cpof", ignore: "idof", detach: "rdof" } as const;

const toOnFailure = (parent: ParentKeys): DependencyRule =>
  (Object.keys(FLAGS) as (keyof typeof FLAGS)[]).find((rule) => parent[FLAGS[rule]]) ?? "wait";

function toParentKeys({ queue, id, onFailure }: ParentLink): ParentKeys {
  const rule = onFailure === "fail" ? "abort" : onFailure === "optional" || onFailure === "call" ? "ignore" : onFailure;
  return { id, queueKey: toQualifiedName(queue), ...(rule !== "wait" && { [FLAGS[rule]]: true }) };
}

/**
 * The options of a job as they are stored. `jobId: true` stands for its own id, so that jobs can share their options.
 */
type Metadata = Omit<JobsOptions, "jobId" | "repeatJobKey"> & {
  jobId?: string | true | undefined;
  repeatJobKey?: string | undefined;
};

type NewJob = Pick<JobJson, "name" | "data" | "opts" | "timestamp" | "repeatJobKey">;

export function toPushEntry(limit: SizeLimit, job: NewJob, id: string | undefined): PushEntry {
  const { name, data, opts, timestamp, repeatJobKey } = job;
  const options = opts as JobsOptions;
  const { priority, delay = 0, lifo, telemetry } = options;
  const attempts = Math.ceil(toBounded(options.attempts ?? 0));
  const metadata: Metadata = { ...options, attempts, repeatJobKey };
  if (id && options.jobId === id) metadata.jobId = true;
  if (telemetry?.metadata === undefined && telemetry?.omitContext === undefined) delete metadata.telemetry;
  // The delay counts from the option `timestamp`, if the program has given one.
  const dueAt = options.timestamp && delay > 0 ? Math.ceil(timestamp + Number(delay)) : undefined;
  const delayMs = delay > 0 ? toDelayMs(dueAt === undefined ? delay : dueAt - programTimeMs()) : 0;
  return withoutUndefined({
    id: id || undefined,
    name: String(name ?? "").toWellFormed(),
    data: limitData(limit, encodeJsonData(data)),
    createdAt: Math.floor(timestamp),
    at: dueAt && Math.max(0, dueAt - delayMs),
    delayMs,
    priority: priority || undefined,
    isFirst: (lifo && !priority && !(delay > 0)) || undefined,
    attempts: Math.max(1, attempts),
    backoff: toBackoff(options.backoff),
    removeOnComplete: toKeepJobs(options.removeOnComplete),
    removeOnFail: toKeepJobs(options.removeOnFail),
    metadata: JSON.stringify(metadata),
  });
}

/** A worker of BullMQ computes the back-off itself. This is for Conclave's workers, which know no custom strategy. */
function toBackoff(backoff: JobsOptions["backoff"]): Backoff | undefined {
  const { type, delay, jitter } =
    typeof backoff === "number" ? { type: "fixed", delay: backoff, jitter: 0 } : (backoff ?? {});
  if ((type !== "fixed" && type !== "exponential") || typeof delay !== "number") return undefined;
  return { type: type as Backoff["type"], delayMs: toBounded(delay), ...(jitter && { jitter }) };
}

export function toLinkedEntry(
  limit: SizeLimit,
  job: JobJson,
  id: string | undefined,
  awaitsChildren?: boolean,
): PushEntry {
  const { parent } = job;
  const { deduplication } = job.opts as JobsOptions;
  const entry = toPushEntry(limit, job, id);
  if ((parent ?? deduplication ?? awaitsChildren) === undefined) return entry;
  return {
    ...entry,
    awaitsChildren,
    parent: parent && { queue: toQueueName(parent.queueKey), id: String(parent.id), onFailure: toOnFailure(parent) },
    deduplication: deduplication && {
      id: String(deduplication.id),
      ttlMs: toBounded(deduplication.ttl ?? 0),
      extend: Boolean(deduplication.extend),
      replace: Boolean(deduplication.replace),
      followsActive: deduplication.keepLastIfActive ?? undefined,
      reschedules: deduplication.reschedule ?? undefined,
    },
  };
}

function toOptions({ id, metadata, options, priority }: JobRecordView): JobsOptions & Pick<Metadata, "repeatJobKey"> {
  if (metadata !== undefined) {
    const parsed = JSON.parse(metadata);
    if (parsed.jobId === true) parsed.jobId = id;
    return parsed;
  }
  const { attempts = DEFAULT_ATTEMPTS, backoff } = options ?? {};
  return {
    attempts,
    ...(priority && { priority }),
    ...(backoff && { backoff: { type: backoff.type, delay: backoff.delayMs, jitter: backoff.jitter ?? 0 } }),
  };
}

/** @throws ConclaveError `BAD_MESSAGE`, `DATA_CORRUPT` */
export function toJobJson(record: JobRecordView): JobJson {
  const { id, state, parent, stack, stalls } = record;
  const opts = toOptions(record);
  const abortedBy = state === "failed" ? undefined : record.children?.abortedBy;
  const job = {
    id,
    name: record.name ?? "",
    data: decodeJson(`data of job "${id}"`, record.data) ?? "{}",
    opts,
    timestamp: record.createdAt,
    delay: record.delayMs ?? (state === "delayed" || state === "waiting-children" ? (opts.delay ?? 0) : 0),
    priority: record.priority ?? 0,
    progress: readData("progress", record.progress)[0] ?? 0,
    attemptsStarted: record.starts,
    attemptsMade: record.attempts - stalls - Number(state === "active"),
    stalledCounter: stalls,
    processedOn: record.processedAt,
    processedBy: record.processedBy,
    finishedOn: record.finishedAt,
    failedReason: record.cause === "stalled" && state !== "failed" ? undefined : record.reason,
    deferredFailure: abortedBy && `child ${toJobKey(abortedBy)} failed`,
    stacktrace: stack === undefined ? undefined : JSON.stringify(toStack(id, stack).split(STACK_SEPARATOR)),
    returnvalue: state === "completed" ? toReturnValue(id, record.result) : undefined,
    parent: parent && toParentKeys(parent),
    parentKey: parent && toJobKey(parent),
    repeatJobKey: opts.repeatJobKey,
    deduplicationId: opts.deduplication?.id,
  };
  return job as JobJson; // BullMQ's own backends leave out the same fields, although its type requires some.
}

export const toReturnValue = (id: string, result: JobRecordView["result"]): string =>
  decodeJson(`result of job "${id}"`, result) ?? "null";

/**
 * Returns the error of an attempt within the cluster's limits. The oldest stacks go first, and a truncated string ends
 * in "…".
 */
export function toFailure(fields: { readonly failedReason?: unknown; readonly stacktrace?: string } = {}) {
  const { failedReason, stacktrace = "[]" } = fields;
  const stacks = (JSON.parse(stacktrace) as unknown[]).map(String);
  while (stacks.length > 1 && stacks.join(STACK_SEPARATOR).length > MAX_STACKS_LENGTH) stacks.shift();
  return {
    reason: failedReason === undefined ? undefined : cut(String(failedReason), MAX_REASON_LENGTH),
    stack: stacks.length === 0 ? undefined : cut(stacks.join(STACK_SEPARATOR), MAX_STACKS_LENGTH),
  };
}

/** Like `shorten`, but the "…" counts toward the length, which the cluster checks. */
export const cut = (text: string, maxLength: number): string =>
  shorten(text, text.length > maxLength ? maxLength - 1 : maxLength);

/** Converts a range as Redis takes it: `end` is included, and a negative index counts from the end. */
export function toRange(start: number, end: number, count: number): { readonly skip: number; readonly limit: number } {
  const skip = Math.max(0, start < 0 ? count + start : start);
  return { skip, limit: Math.max(0, Math.min(count - 1, end < 0 ? count + end : end) - skip + 1) };
}
