/**
 * The ways in which a run ends, and what each of them means for the job:
 *
 * - The function returns: the job completes.
 * - The function throws an *intended* error: the job fails, and undoes its steps.
 * - The function throws another error, misuses its job, or leaves the path of the journal: the job is blocked.
 * - A step needs another attempt: the job's attempt fails.
 * - The function waits, the worker closes, or the steps are undone: the job is given back.
 *
 * A wrapper might await other work, such as a flush of traces, after the function has ended. A run with an open call
 * does not wait for that, so the function can end *late*. The worker then takes the job again.
 */

import type { StepName } from "../../journal.ts";
import { isUnrecoverable, markUnrecoverable } from "../unrecoverable.ts";
import type { RunRequest } from "./calls.ts";
import * as errors from "./errors.ts";
import type { StepsHost } from "./host.ts";
import type { OpenStepCalls, StepCall } from "./open-calls.ts";
import { type Ending, type FailedEnding, type FailedStep, toBug, toStepReason } from "./outcomes.ts";

const MAX_CAUSES = 5;

export interface StepSuspension {
  /** Resolves when the request that gives the job back has succeeded or failed. */
  readonly settled: Promise<void>;
  /** One of the job's waits. Without it, the job waits for the next attempt of a step. */
  readonly wait?: StepName;
}

/** Returns true for an `UnrecoverableError` and the error of a step or a child, also if other errors wrap them. */
function isIntended(error: unknown, causesLeft = MAX_CAUSES): boolean {
  try {
    if (isUnrecoverable(error)) return true;
    const { name, cause, errors: all } = error as AggregateError;
    const causes: unknown[] = name === "AggregateError" ? all : [cause];
    return causesLeft > 0 && causes.length > 0 && causes.every((inner) => isIntended(inner, causesLeft - 1));
  } catch {
    return false; // There is no further cause, or a getter has thrown.
  }
}

/** Decides whether an error of the function fails the job, or blocks it. */
export function judge({ error, isBlocking }: FailedEnding): FailedEnding {
  if (isBlocking) return toBug(error);
  if (isIntended(error)) return { error, isUnrecoverable: true };
  return { error, isBlocking: true, reason: `${toStepReason(error)} ${errors.IF_UNINTENDED}` };
}

/** Returns the end of a replay that has not repeated a stored call. @param ending is set if the function has ended */
export function toDivergence(calls: OpenStepCalls, missing: StepName, ending: Ending | null): FailedEnding {
  const thrown = ending !== null && "error" in ending ? judge(ending) : null;
  return thrown?.isBlocking ? thrown : toBug(errors.replayDiffers(missing, calls.select("new").at(-1)?.step, ending));
}

/** Returns the misuse of a function that has returned, if a child is open that can't have lost a race. */
export function findForgottenChild({ pending, mayHaveRaced }: OpenStepCalls): FailedEnding | undefined {
  const child = mayHaveRaced ? undefined : [...pending].find(({ step }) => step.type === "child");
  return child && toBug(markUnrecoverable(errors.notAwaited(child.step)));
}

/** True if the function has neither awaited a call, nor passed it to a function such as `Promise.race`. */
const isIgnored = ({ outcome }: StepCall): boolean => outcome.promise.handlerCount === 0;

/** Warns of the calls that a job leaves behind when it completes. */
export function warnOfLeftovers({ job, warn }: StepsHost, calls: OpenStepCalls): void {
  for (const call of [...calls.failures.filter(isIgnored), ...calls.lateFailures, ...calls.pending]) {
    const { step } = call;
    const text = `Job "${job.id}" completes, although ${errors.describeStepCall(step)}`;
    if (step.hasFailed || step.failures)
      warn(
        "job-step-failed",
        `${text} has failed. Put \`await\` before it. ${errors.IF_RACED} Its error: ${step.reason}`,
      );
    else if (step.type === "child" && isIgnored(call))
      warn("job-call-unused", `${text} has not ended, and so is cancelled. Put \`await\` before it.`);
    else if (step.type === "step" || (step.type === "sleep" && !calls.mayHaveRaced))
      warn("job-call-unused", `${text} has not ended. Put \`await\` before it. ${errors.IF_RACED}`);
  }
}

/** Ends a run whose open calls can't continue in it. Returns null if no late end may follow. */
export function suspend(host: StepsHost, calls: OpenStepCalls, messageCount: number): StepSuspension | null {
  const failed = calls.select("failed");
  // The attempt counts for the job, unless all failed steps count their own.
  const call = failed.find(({ request }) => !(request as RunRequest).attempts) ?? failed[0];
  if (call !== undefined) {
    const stepAttempt = (call.request as RunRequest).attempts && call.step.failures;
    const hasBackoff = failed.some(({ request }) => (request as RunRequest).backoff);
    host.onEnd({ error: call.error, stepAttempt, failedSteps: hasBackoff ? failed.map(describeRetry) : undefined });
    return host.isUndoing ? null : { settled: Promise.resolve() };
  }
  // A job with steps that have not started does not wait.
  const waits = calls.select("new").length > 0 ? [] : calls.select("waiting").map(({ step }) => step);
  const settled = giveBack(host, host.journal.suspend(waits, messageCount));
  return waits[0] === undefined ? null : { settled, wait: waits[0] };
}

function describeRetry({ request, step }: StepCall): FailedStep {
  const { attempts, backoff } = request as RunRequest;
  return { attempt: (attempts ?? backoff) && step.failures, backoff };
}

/** Ends the run when a request has given the job back, or has failed. */
export const giveBack = ({ onEnd }: StepsHost, request: Promise<void>): Promise<void> =>
  request.then(
    () => onEnd({ value: undefined }),
    (error) => onEnd({ error }),
  );

/** Returns true if a job that waits for the next attempt of a step ignores a late end. */
export const keepsBackoff = (calls: OpenStepCalls, { wait }: StepSuspension, ending: Ending): boolean =>
  wait === undefined && (!calls.mayHaveRaced || ("error" in ending && "isBlocking" in judge(ending)));

/** A timer must not end a job that was still waiting, so a late end counts only if the open calls might have lost a race. */
export function endLate(host: StepsHost, calls: OpenStepCalls, suspension: StepSuspension, ending: Ending): void {
  if (keepsBackoff(calls, suspension, ending)) return;
  const [judged, { wait }] = ["error" in ending ? judge(ending) : ending, suspension];
  if (calls.mayHaveRaced && "value" in judged) warnOfLeftovers(host, calls);
  void reportLate(host, suspension.settled, wait && !calls.mayHaveRaced ? toBug(errors.endsDuringWait(wait)) : judged);
}

/** Reports the end even if the suspension has failed, because a request that timed out can still take effect. */
export async function reportLate({ onLateEnd }: StepsHost, settled: Promise<void>, ending: Ending): Promise<void> {
  await settled;
  onLateEnd(ending);
}
