/** Undoes the steps of a failing job. `machine/undo.ts` decides when a job gets such a run. */

import { isObject, isPlainObject } from "../../../../base/codec/plain-value.ts";
import { describeThrown } from "../../../../base/stack.ts";
import type { Step } from "../../journal.ts";
import type { StepContext, StepOutcome, UndoContext } from "../job.ts";
import { markUnrecoverable, UnrecoverableError } from "../unrecoverable.ts";
import { toIdempotencyKey } from "./attempt.ts";
import { describeStepCall, hasLostUndo, readsResultFromContext } from "./errors.ts";
import type { StepsHost } from "./host.ts";
import type { OpenStepCalls } from "./open-calls.ts";
import { decodeOutcome, type FailedEnding } from "./outcomes.ts";

/**
 * Runs the undo of each step, the newest first. An undo that fails does not stop the others. Returns null if all have
 * succeeded. The function's own calls are dropped.
 */
export async function undoSteps(host: StepsHost, calls: OpenStepCalls): Promise<FailedEnding | null> {
  let failure: FailedEnding | null = null;
  for (const [step, { undo, inContext, maxRunMs }] of calls.takeUndoable().reverse()) {
    if (undo === undefined) return { error: hasLostUndo(step), isBlocking: true };
    const run = async (context: StepContext): Promise<void> => {
      await undo(guardResult({ ...toStepOutcome(step), ...context, stepIdempotencyKey: toIdempotencyKey(host, step) }));
    };
    await calls
      .add({ type: "undo", name: step.name, occurrence: step.occurrence }, { run, inContext, maxRunMs })
      .catch((cause) => {
        const text = `The undo of ${describeStepCall(step)} has failed: ${describeThrown(cause)}`;
        failure ??= { error: new UnrecoverableError(text, { cause }) };
      });
  }
  return failure;
}

/** Makes an undo fail if it takes its argument for the result of its step. It would otherwise find nothing to undo. */
function guardResult(context: UndoContext<unknown>): UndoContext<unknown> {
  if (context.state !== "completed" || !isObject(context.result) || !isPlainObject(context.result)) return context;
  for (const key of Object.keys(context.result)) {
    if (key in context || key === "error") continue;
    Object.defineProperty(context, key, {
      get() {
        throw markUnrecoverable(readsResultFromContext(key));
      },
    });
  }
  return context;
}

/** A stored outcome that can't be read is unknown too. */
function toStepOutcome(step: Step): StepOutcome<unknown> {
  try {
    const ending = step.order === undefined ? { error: new Error(step.reason) } : decodeOutcome(step, []);
    if ("value" in ending) return { state: "completed", result: ending.value };
    return step.isInDoubt ? { state: "unknown" } : { state: "failed", error: ending.error as Error };
  } catch {
    return { state: "unknown" };
  }
}
