/** Adds children to a job that already exists, and lets a running job wait for its children. */

import { Rejection } from "../../../machine/typed/definition.ts";
import { invalid } from "../../shared/checks.ts";
import { MAX_FLOW_DEPTH, MAX_GROWN_FLOW_SIZE, TOO_DEEP } from "../bounds.ts";
import { type Children, depthOf, type OfJob, type OpenJob, type Report, type StoredJob } from "../records.ts";
import { findReported, giveBack, withUncountedStart } from "./attempts.ts";
import { newChildren, outcomeOf, withMoreChildren } from "./children.ts";
import type { Parent } from "./flows.ts";
import { type Descendant, FlowAdder } from "./producers.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { amend } from "./transition.ts";

export interface WaitRequest extends Report {
  /** New children, with their own descendants. */
  readonly descendants?: readonly Descendant[] | undefined;
  /** If given, the job waits only if this child is unfinished. */
  readonly child?: OfJob | undefined;
}

/**
 * Adds children to a job, and gives the job back until its children have finished. The attempt does not count. Both
 * happen in one command, so that a job which runs again after a crash has either all these children or none.
 *
 * The taker keeps the job if the answer is `no-children` (none is unfinished) or `aborted` (see `OnFailure`).
 */
export function waitForChildren(
  state: State,
  request: WaitRequest,
  context: Context,
): "waiting" | "no-children" | "aborted" | "cancelled" | "lost" {
  const { descendants = [], child } = request;
  // Unlike the end of an attempt, new jobs must not use the reserve of the quota.
  const [queue, job] = findReported(state, request.queue, request, context, descendants.length === 0);
  if (job === undefined) return "lost";
  if (job.taken.isCancelled) {
    giveBack(queue, job, job, context);
    return "cancelled";
  }
  if (job.children?.aborts) return "aborted";
  const children = descendants.length > 0 ? addDescendants(queue, job, descendants, context) : job.children;
  if (!children?.pending || (child !== undefined && !isPending(queue, children, child))) {
    if (descendants.length > 0) throw invalid("`child` can't be combined with new children.");
    return "no-children";
  }
  const waiting = { ...children, runsAhead: undefined, delayMs: 0 };
  giveBack(queue, job, { ...withUncountedStart(job), taken: undefined, children: waiting }, context);
  return "waiting";
}

const isPending = ({ state, name }: QueueState, children: Children, { queue, id }: OfJob): boolean =>
  children.jobs.some(
    (link, i) =>
      link.id === id && link.queue === queue && outcomeOf(state.childOutcomes, name, children, i) === undefined,
  );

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
  const children = growFlow(queue, job, { size: descendants.length, depth: depthOf(descendants) - 1 }, context);
  const adder = new FlowAdder(descendants, context.traceparent ?? job.traceparent, context);
  const links = adder.addChildren(queue, { id: job.id, key: children.key, index: children.jobs.length }, -1);
  return withMoreChildren(children, links);
}

/** The number of jobs and of levels that are added below a job. */
export interface Growth {
  readonly size: number;
  readonly depth: number;
}

/**
 * Counts new descendants in the ancestors of a job. Returns the job's own `children` with the new count, which the
 * caller has to store. Some commands visit a whole flow, so its size must be bounded.
 *
 * @throws Rejection `TOO_LARGE`
 */
export function growFlow(queue: QueueState, job: StoredJob, { size, depth }: Growth, context: Context): Children {
  let levels = depth + 1;
  const grown = (children: Children): Children => {
    const descendants = (children.descendants ?? children.jobs.length) + size;
    checkFlow(levels, descendants + 1);
    return { ...children, descendants };
  };
  for (const [name, ancestor] of ancestorsOf(queue.state, job)) {
    levels++;
    amend(openQueue(queue.state, name), { ...ancestor, children: grown(ancestor.children) }, context);
  }
  return grown(job.children ?? newChildren(context.fencingToken(), [], 0));
}

/** @throws Rejection `TOO_LARGE` if a flow with this many levels and jobs is too large */
export function checkFlow(levels: number, size: number): void {
  if (levels > MAX_FLOW_DEPTH) throw new Rejection("TOO_LARGE", undefined, TOO_DEEP);
  if (size <= MAX_GROWN_FLOW_SIZE) return;
  const remedy = "Let each child do more work, or add several flows.";
  throw new Rejection("TOO_LARGE", undefined, `A flow can grow to at most ${MAX_GROWN_FLOW_SIZE} jobs. ${remedy}`);
}

/** Yields the parent of a job, the parent of that, and so on. Completed parents count too, unlike in `findParent`. */
export function* ancestorsOf(state: State, job: StoredJob) {
  for (let link = job.parent; link !== undefined; ) {
    const parent = state.findJob(link);
    if (parent?.children?.key !== link.key) return;
    yield [link.queue, parent as Parent] as const;
    link = parent.parent;
  }
}
