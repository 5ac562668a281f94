/** Calls the function of a step or of an undo once. */

import { linkAbort, onAbort } from "../../../../base/async/abort.ts";
import { encodeText } from "../../../../base/codec/bytes.ts";
import { sha256 } from "../../../../base/codec/sha256.ts";
import { ConclaveError } from "../../../../base/errors.ts";
import { keyOfStep, type Step, type StepName } from "../../journal.ts";
import { isUnrecoverable } from "../unrecoverable.ts";
import type { RunRequest, StepRequest } from "./calls.ts";
import { describeStepCall } from "./errors.ts";
import type { StepsHost } from "./host.ts";
import { encodeStepError, toStepReason } from "./outcomes.ts";

type Failed = { readonly error: unknown; readonly hasTimedOut?: true };
type Attempted = { readonly value: unknown } | Failed;

export const toIdempotencyKey = ({ queue, job }: StepsHost, step: StepName): string =>
  sha256(encodeText(JSON.stringify([queue, job.id, job.createdAt, keyOfStep(step)]))).slice(0, 32);

/** Identifies the source text of a step's function. */
export const hashOf = (request: StepRequest): string =>
  sha256(encodeText(String((request as RunRequest).run))).slice(0, 32);

/** Resolves when the function has ended, or at its timeout. Never rejects. @param around calls the function */
export function runAttempt(
  host: StepsHost,
  step: Step,
  { run, inContext, maxRunMs = Number.POSITIVE_INFINITY }: RunRequest,
  around: (run: () => unknown, signal: AbortSignal) => unknown,
): Promise<Attempted> {
  const { job, clock } = host;
  const call = async (signal: AbortSignal): Promise<Attempted> => {
    const context = { idempotencyKey: toIdempotencyKey(host, step), attempt: step.attempts ?? 1, signal };
    try {
      return { value: await inContext(() => around(() => run(context), signal)) };
    } catch (error) {
      return { error };
    }
  };
  if (maxRunMs === Number.POSITIVE_INFINITY) return call(job.signal);
  return new Promise((resolve) => {
    const controller = new AbortController();
    const timer = clock.setTimer(maxRunMs, () => {
      const remedy = "If it needs more time, raise its `maxRunMs`.";
      const error = new ConclaveError(
        "TIMEOUT",
        `${describeStepCall(step)} was aborted after ${maxRunMs} ms. ${remedy}`,
      );
      resolve({ error, hasTimedOut: true });
      controller.abort(error);
    });
    onAbort(controller.signal, () => timer.cancel());
    void call(linkAbort(controller, job.signal)).then((attempted) => {
      timer.cancel();
      resolve(attempted);
    });
  });
}

/** Returns a step after an attempt has failed. It has `hasFailed` if that was its final attempt. */
export function toFailedStep(
  { job }: StepsHost,
  step: Step,
  { attempts }: RunRequest,
  { error, hasTimedOut }: Failed,
): Step {
  const failures = (step.failures ?? 0) + 1;
  const isInDoubt = step.hasUndo && (step.isInDoubt ?? hasTimedOut);
  const failed = { ...step, reason: toStepReason(error), failures, isInDoubt };
  // `job.attempt` is not enough, because other steps can finish, and so reset it.
  const isLast = attempts === undefined ? Math.max(failures, job.attempt) >= job.maxAttempts : failures >= attempts;
  return isLast || isUnrecoverable(error) ? { ...failed, value: encodeStepError(error), hasFailed: true } : failed;
}
