/** Gives a job that runs the results of its children. */

import type { ClientOf } from "../../client/machine-client.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { retryUntilAvailable } from "../../platform/retry.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { decodeData, readData } from "./data.ts";
import type { queues } from "./machine.ts";
import type { ChildLink, ChildOutcome, OfJob } from "./records.ts";

/** A child of a job that runs. */
export interface ChildResult<R> {
  readonly queue: string;
  readonly id: string;
  /** "" if it has none. */
  readonly name: string;
  /** Only an optional child can have failed. That includes one that was removed. */
  readonly state: "completed" | "failed";
  /** The value that its function has returned. */
  readonly result: R | undefined;
  /** Why a completed child has no result although its function has returned one; otherwise null. */
  readonly resultError: string | null;
  readonly failedReason: string | null;
}

/** A child as the cluster sends it. */
export type SentChild = ChildLink & ChildOutcome;

/** Reads all pages of the children of a job. Returns null if the job has finished. @throws the reason of the signal */
export async function fetchChildren(
  environment: ClientEnvironment,
  machine: ClientOf<typeof queues>,
  parent: OfJob & { readonly serial: number },
  signal: AbortSignal,
): Promise<SentChild[] | null> {
  const children: SentChild[] = [];
  const read = () => machine.children({ ...parent, first: children.length }, { signal });
  try {
    for (;;) {
      const answer = await retryUntilAvailable(environment, read, signal);
      if (answer === null) return null;
      children.push(...answer.page);
      if (children.length === answer.count) return children;
    }
  } catch (error) {
    throw hasCode(error, "ABORTED") ? signal.reason : error;
  }
}

export const resultNotStored = (id: string, why: string): ConclaveError =>
  new ConclaveError("RESULT_NOT_STORED", `Job "${id}" is completed, but its result is missing: ${why}`);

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
