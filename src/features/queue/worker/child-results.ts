/** Reads the results of a job's children, for `job.getChildren` and `job.getChildrenValues`. */

import { hasCode } from "../../../base/errors.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import { decodeData, readData, resultNotStored } from "../data.ts";
import type { QueueAccess } from "../feed.ts";
import type { ChildLink, ChildOutcome, OfJob } from "../records.ts";
import { readWhenAvailable } from "../unavailable.ts";

/** A finished child of a running job, as `job.getChildren` returns it. */
export interface ChildResult<R> {
  readonly queue: string;
  readonly id: string;
  /** The option `name` of the child, or "". */
  readonly name: string;
  /** "failed" occurs only for an optional child, and also stands for a child that was removed. */
  readonly state: "completed" | "failed";
  /** The value that the child's function has returned. */
  readonly result: R | undefined;
  /** The reason why the result of a completed child could not be stored or read. Otherwise null. */
  readonly resultError: string | null;
  readonly failedReason: string | null;
}

/** A child as the cluster sends it. */
export type SentChild = ChildLink & ChildOutcome;

/**
 * Reads the children of a job, page by page, except for those of `job.child`. Returns null if the job has finished.
 *
 * @throws the reason of the signal
 */
export async function fetchChildren(
  { environment, machine }: QueueAccess,
  parent: OfJob & { readonly serial: number },
  signal: AbortSignal,
): Promise<SentChild[] | null> {
  const children: SentChild[] = [];
  let first = 0;
  const query = () => machine().children({ ...parent, first, withResults: true }, { ...OWN_REQUEST, signal });
  try {
    for (;;) {
      const response = await readWhenAvailable(environment, query, signal);
      if (response === null || response.isFinished) return null;
      for (const { outcome, ...link } of response.page) {
        if (link.onFailure === "call") continue;
        if (outcome === undefined) return null;
        children.push({ ...outcome, ...link });
      }
      first += response.page.length;
      if (first === response.count) return children;
    }
  } catch (error) {
    throw hasCode(error, "ABORTED") ? signal.reason : error;
  }
}

/** @throws ConclaveError `RESULT_NOT_STORED`, `BAD_MESSAGE` */
export function toChildValue<R>({ id, result, resultError }: SentChild): R {
  if (resultError !== undefined) throw resultNotStored(id, resultError);
  return decodeData(`result of job "${id}"`, result);
}

export function toChildResult<R>(child: SentChild): ChildResult<R> {
  const { queue, id, name = "", state, reason = null } = child;
  const [result, problem] = readData<R>(`result of job "${id}"`, child.result);
  return { queue, id, name, state, result, resultError: child.resultError ?? problem, failedReason: reason };
}
