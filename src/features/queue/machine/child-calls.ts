/**
 * The children of `job.child`. Each is added in the command that stores its step, so a crash never adds it twice. Its end
 * is a message in the parent's journal, see `messages.ts`. The parent is suspended instead of `waiting-children`, because
 * it can wait for other things at the same time.
 */

import type { StoredStep } from "../journal.ts";
import { type Children, isFinished, type Journal, type OpenJob } from "../records.ts";
import { addDescendants } from "./attempts.ts";
import { findChild } from "./flows.ts";
import { addReport } from "./messages.ts";
import type { Descendant } from "./new-jobs.ts";
import { operationCommands } from "./operations.ts";
import { addAgain } from "./retry.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState } from "./state.ts";

/** Returns a job with a further child. @param step the index of the child's step */
export function addChild(queue: QueueState, job: OpenJob, child: Descendant, step: number, context: Context): OpenJob {
  const children = addDescendants(queue, job, [{ ...child, parent: -1, step }], context);
  return { ...job, children: { ...children, runsAhead: true } };
}

/** Returns true if the child of a step has returned a result that could not be stored, and is no longer kept. */
export function hasLostResult({ state, name }: QueueState, { children }: OpenJob, index: number): boolean {
  const { key } = children as Children;
  const { outcome, ...link } = state.children.get(name, key, index);
  return outcome?.resultError !== undefined && findChild(state, link, key, index) === undefined;
}

/**
 * Lets the child of a step run again, after its parent was retried. The child keeps its journal, and so repeats none of
 * its steps. If the child can't be retried, its earlier report stays. Returns the next version of the parent.
 */
export function retryChild({ state, name }: QueueState, job: OpenJob, step: StoredStep, context: Context): OpenJob {
  const before = job.children as Children;
  const index = step.childIndex as number;
  const link = state.children.get(name, before.key, index);
  const child = findChild(state, link, before.key, index);
  if (child === undefined) return job;
  if (isFinished(child) && child.state === "failed")
    operationCommands.retry(state, { queue: link.queue, id: link.id, state: "failed" }, context);
  else if (isFinished(child) && child.resultError !== undefined)
    addAgain(openQueue(state, link.queue), child, undefined, context);
  if (state.jobs.get(link.queue, link.id) === undefined) return job;
  const children = { ...state.children.setOutcome(name, before, index, undefined), runsAhead: true } as const;
  const journal = addReport(state, name, job.journal as Journal, step, { childEvent: "retried" }, context);
  return { ...job, children, journal };
}
