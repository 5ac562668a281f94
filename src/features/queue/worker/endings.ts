/** Ends an attempt with less detail if the cluster has no room for all of it, because only ending jobs frees memory. */

import type { CallOptions } from "../../../client/options.ts";
import { hasCode, messageOf } from "../../../platform/errors.ts";
import { translateRejections } from "../../shared/rejections.ts";
import type { QueueClientOptions } from "../context.ts";
import type { EncodedResult } from "../data.ts";
import type { Failure, JobState, Report } from "../records.ts";
import { toBriefReason, toReason } from "./failures.ts";

const NO_ROOM = toBriefReason("A quota of the cluster is used up. Remove finished jobs, or raise the quota.");

/**
 * Reports a failed attempt. If the quota has no room for the report, stores only the beginning of the message. Returns
 * the new state of the job, or null if this client had already lost the job.
 */
export async function sendFailure(
  { machine }: QueueClientOptions,
  failure: Report & Failure & { readonly cause?: "timeout" | undefined },
  options: CallOptions = {},
): Promise<JobState | null> {
  try {
    return await translateRejections(machine().nack(failure, options));
  } catch (error) {
    if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
    const { stack: _stack, progress: _progress, reason = "", ...brief } = failure;
    return translateRejections(machine().nack({ ...brief, reason: toBriefReason(reason) }, options));
  }
}

/** Returns the outcome with which a job can complete after this error. Returns null if a smaller one would not help. */
export function toSmallerOutcome(outcome: EncodedResult, error: unknown): { readonly resultError: string } | null {
  if (hasCode(error, "TOO_LARGE") && outcome.resultError === undefined)
    return { resultError: toReason(messageOf(error)) };
  const resultError = toBriefReason(outcome.resultError ?? NO_ROOM);
  return hasCode(error, "QUOTA_EXCEEDED") && resultError !== outcome.resultError ? { resultError } : null;
}
