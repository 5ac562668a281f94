/** In cluster version 1, a process of release 0.1.0 might read the rows of the outbox. */

import { waitAtMost } from "../../../base/async/wait.ts";
import { containsTemporal } from "../../../base/codec/temporal.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { SHORT_TIMEOUT_MS } from "../../../client/call.ts";
import { temporalTooEarly } from "../../../client/known-version.ts";
import type { JobRow, QueueClientOptions } from "../context.ts";
import { toPlainDelays } from "../earlier-args.ts";
import type { JobData } from "../records.ts";

const NO_ANSWER =
  "No node has said whether the cluster can store a value of Temporal. Start a process that calls `join`, or pass a Date.";

const hasTemporalData = ({ data }: { readonly data: JobData }): boolean =>
  typeof data !== "string" && containsTemporal(data);

/**
 * Returns batches of rows that the cluster can read. It waits only briefly for the version, because the program has an
 * open transaction, and the outbox also works while no node runs.
 *
 * @throws ConclaveError `NOT_SUPPORTED`, `NO_LEADER`
 */
export async function toReadableRows(
  { version, environment }: QueueClientOptions,
  rows: JobRow[][],
): Promise<JobRow[][]> {
  const hasTemporal = rows.flat().some((row) => hasTemporalData(row) || row.descendants?.some(hasTemporalData));
  const earlier = toPlainDelays(rows);
  if (!hasTemporal && earlier === undefined) return rows;
  const answer = version.hasVersion2().catch(() => null);
  await waitAtMost(environment.clock, SHORT_TIMEOUT_MS, answer);
  const hasVersion2 = await Promise.race([answer, null]);
  if (hasVersion2) return rows;
  if (hasTemporal) throw hasVersion2 === null ? new ConclaveError("NO_LEADER", NO_ANSWER) : temporalTooEarly();
  return earlier ?? rows;
}
