import { toTimeMs } from "../../../base/api/when.ts";
import { waitAtMost } from "../../../base/async/wait.ts";
import { containsTemporal } from "../../../base/codec/temporal.ts";
import { encodeValue } from "../../../base/codec/value-codec.ts";
import { ConclaveError, checkSize, invalidArgument } from "../../../base/errors.ts";
import { type TraceContexts, tracing } from "../../../base/tracing.ts";
import { SHORT_TIMEOUT_MS } from "../../../client/call.ts";
import { temporalTooEarly } from "../../../client/known-version.ts";
import type { CallOptions } from "../../../client/options.ts";
import { MAX_OUTBOX_DATA_BYTES } from "../bounds.ts";
import { checkBounds } from "../capacity.ts";
import type { JobRow, QueueClientOptions } from "../context.ts";
import { hasOrderKey, rejectOrderKey, toPlainDelays } from "../earlier-args.ts";
import type { NewJob, PushTarget } from "../machine/producers.ts";
import type { NewJobOptions } from "../options.ts";
import { type JobData, sumOfBytes } from "../records.ts";
import { MAX_FLOW_BYTES, toFlow, validateJob } from "./job-builder.ts";

const NO_ANSWER =
  "No node has said whether the cluster can store a value of Temporal. Start a process that calls `join`, or pass a Date.";
const NO_ANSWER_FOR_KEY =
  "No node has said whether the cluster can store an `orderKey`. Start a process that calls `join`.";

/**
 * Inserts jobs into the PostgreSQL table `Outbox`, within the program's transaction. Checks all jobs first, because
 * after the commit no caller would learn that the cluster has rejected a job.
 */
export async function addToOutbox(
  client: QueueClientOptions,
  target: PushTarget,
  transaction: object,
  { timeoutMs, signal }: CallOptions,
  given: readonly NewJobOptions[],
  batches: readonly NewJob[][],
): Promise<void> {
  const { outbox } = client;
  if (outbox === undefined) {
    const remedy = "Pass `storage: postgres(url)` to join or connect. With other clients, leave the option out.";
    throw new ConclaveError("NOT_SUPPORTED", `The option \`transaction\` needs the storage in PostgreSQL. ${remedy}`);
  }
  if ((timeoutMs ?? signal) !== undefined) {
    throw invalidArgument("`timeoutMs` and `signal` can't end a statement of your `transaction`. Leave them out.");
  }
  if (given.some(({ onDuplicate }) => onDuplicate !== undefined)) {
    throw invalidArgument("With `transaction`, duplicates are found only after the commit. Leave `onDuplicate` out.");
  }
  for (const job of batches.flat()) checkForOutbox(target, job);
  let index = 0;
  const rows = await toReadableRows(
    client,
    batches.map((batch) => batch.map((job) => toRow(job, given[index++]))),
  );
  const trace: TraceContexts["conclave.command"] = {
    machine: "queues",
    name: "push",
    keys: [target.queue],
    attempts: 1,
  };
  await tracing.command.trace(trace, async () => {
    for (const batch of rows) await outbox.add(transaction, { ...target, traceparent: trace.traceparent }, batch);
  });
}

/**
 * Checks that the cluster can accept a job from the outbox.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`; `TOO_LARGE` if the job would not fit even into an empty queue, and so would
 * stay in the outbox forever
 */
export function checkForOutbox(target: PushTarget, job: NewJob): void {
  validateJob(target, job);
  checkSize("data of a job in a transaction", sumOfBytes(job.data), MAX_OUTBOX_DATA_BYTES);
  if (job.descendants) checkSize("flow in a transaction", encodeValue(job.descendants).byteLength, MAX_FLOW_BYTES);
  checkBounds(toFlow(target, job));
}

/** Keeps `at`, because the outbox would take the delay until a time that is decades away for a mistake. */
function toRow(job: NewJob, { at }: NewJobOptions = {}): JobRow {
  if (at === undefined) return job;
  const { delayMs: _delayMs, isTimeOfDay: _isTimeOfDay, ...others } = job;
  return { ...others, at: toTimeMs("`at`", at) };
}

const hasTemporalData = ({ data }: { readonly data: JobData }): boolean =>
  typeof data !== "string" && containsTemporal(data);

/**
 * Returns batches of rows that the cluster can read, because in cluster version 1 a process of release 0.1.0 might read
 * them. It waits only briefly for the version, because the program has an open transaction, and the outbox also works
 * while no node runs.
 *
 * @throws ConclaveError `NOT_SUPPORTED`, `NO_LEADER`
 */
async function toReadableRows({ version, environment }: QueueClientOptions, rows: JobRow[][]): Promise<JobRow[][]> {
  const hasTemporal = rows.flat().some((row) => hasTemporalData(row) || row.descendants?.some(hasTemporalData));
  const hasKey = rows.some((batch) => batch.some(hasOrderKey));
  const earlier = toPlainDelays(rows);
  if (!hasTemporal && !hasKey && earlier === undefined) return rows;
  const answer = version.hasVersion2().catch(() => null);
  await waitAtMost(environment.clock, SHORT_TIMEOUT_MS, answer);
  const hasVersion2 = await Promise.race([answer, null]);
  if (hasVersion2) return rows;
  if (hasTemporal) throw hasVersion2 === null ? new ConclaveError("NO_LEADER", NO_ANSWER) : temporalTooEarly();
  if (hasKey && hasVersion2 === null) throw new ConclaveError("NO_LEADER", NO_ANSWER_FOR_KEY);
  return hasKey ? rejectOrderKey() : (earlier ?? rows);
}
