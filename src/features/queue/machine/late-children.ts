/** Lets a running job add children, and wait for its children. */

import { invalid } from "../../shared/checks.ts";
import type { Children, OfJob, OpenJob, Report } from "../records.ts";
import { findReported, returnJob, withUncountedStart } from "./attempts.ts";
import { checkChildren } from "./capacity.ts";
import { newChildren } from "./children.ts";
import { keepsPosition, startsChildrenFirst } from "./flows.ts";
import { deepenFlow, newPosition } from "./lifecycle.ts";
import { type Descendant, FlowAdder } from "./new-jobs.ts";
import type { Context, QueueState, State } from "./state.ts";

export interface WaitRequest extends Report {
  /** New children, with their own descendants. */
  readonly descendants?: readonly Descendant[] | undefined;
  /** If given, the job waits only if this child is unfinished. */
  readonly child?: OfJob | undefined;
  /** True if the consumer repeats the command until the children fit. */
  readonly mayWait?: boolean | undefined;
}

/**
 * Adds children to a job, and gives the job back until its children have finished. The attempt does not count. Both
 * happen in one command, so that a job which runs again after a crash has either all these children or none.
 *
 * The consumer keeps the job if the result is `no-children` (none is unfinished) or `aborted` (see `OnFailure`).
 */
export function waitForChildren(
  state: State,
  request: WaitRequest,
  context: Context,
): "waiting" | "no-children" | "aborted" | "cancelled" | "lost" {
  const { descendants = [], child } = request;
  const [queue, job] = findReported(state, request.queue, request, context);
  if (job === undefined) return "lost";
  if (job.taken.isCancelled) {
    returnJob(queue, job, job, context);
    return "cancelled";
  }
  if (job.children?.aborts) return "aborted";
  const isFirst = descendants.length > 0 && startsChildrenFirst(queue, context);
  const placed = descendants.map((one) => ({ ...one, isFirst: isFirst && one.queue === queue.name }));
  const children = placed.length > 0 ? addDescendants(queue, job, placed, context) : job.children;
  if (request.mayWait) checkChildren(queue, job, placed, context);
  if (!children?.pending || (child !== undefined && !isPending(queue, children, child))) {
    if (descendants.length > 0) throw invalid("`child` can't be combined with new children.");
    return "no-children";
  }
  const waiting = { ...children, runsAhead: undefined, delayMs: 0 };
  const next = { ...withUncountedStart(job), taken: undefined, children: waiting };
  const placement = keepsPosition(next) && !isFirst ? {} : { position: newPosition(isFirst, context) };
  returnJob(queue, job, { ...next, ...placement }, context);
  return "waiting";
}

function isPending({ state, name }: QueueState, { key }: Children, child: OfJob): boolean {
  const link = state.findJob(child)?.parent;
  return link?.key === key && state.children.outcomeOf(name, key, link.index) === undefined;
}

/** Returns the new `children` of the job. */
function addDescendants(
  queue: QueueState,
  job: OpenJob,
  descendants: readonly Descendant[],
  context: Context,
): Children {
  if (descendants.some(({ ordered }) => ordered)) {
    throw invalid(
      "A running job can't add `ordered` children, which could wait for it forever. Pass `ordered: false`.",
    );
  }
  const adder = new FlowAdder(descendants, context.traceparent ?? job.traceparent, context);
  const children = adder.addChildren(queue, job.id, job.children ?? newChildren(context.fencingToken(), 0), -1);
  deepenFlow(queue.state, job, children.levels, context);
  return children;
}
