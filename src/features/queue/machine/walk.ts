/**
 * Visits a job and its descendants, each parent before its children. A flow can have any size, so a walk can stop after
 * any job, and continue in a later command. Cancelling, removing and retrying differ only in their `Visitor`.
 */

import type { Child, Children, OfSerial, StoredJob } from "../records.ts";
import { findChild } from "./flows.ts";
import type { Level, Refusal, Walk } from "./operation-records.ts";
import type { State } from "./state.ts";

export interface Visit {
  readonly queue: string;
  readonly job: StoredJob;
  /** The job as its parent sees it. Undefined for the root. */
  readonly link?: Child;
}

export interface Visitor {
  /**
   * By default, the newest child comes first. Ending an ordered job then lets no later job of its flow start, even if
   * the walk stops in between.
   */
  readonly isOldestFirst?: boolean;
  /** Returns false to skip a job and its descendants. */
  includes?(visit: Visit): boolean;
  /** Returns false to skip all children of a job. */
  enters?(children: Children): boolean;
  check?(visit: Visit): Refusal | undefined;
  /** Like `check`, for a child that is no longer kept. */
  checkMissing?(link: Child): Refusal | undefined;
  /** Returns the number of changed jobs. Other commands can have changed the job since `check`. */
  change(visit: Visit): number;
}

export interface Walked {
  /** Null if the walk has ended. */
  readonly walk: Walk | null;
  /** The number of jobs that this command has changed. */
  readonly count: number;
  readonly refusal?: Refusal;
}

export const newWalk = (queue: string, { id, serial }: StoredJob): Walk => ({
  root: { queue, id, serial },
  isChecked: false,
  path: [],
});

/** Continues a walk until it ends, or the batch is full. */
export function continueWalk(state: State, walk: Walk, visitor: Visitor): Walked {
  const { root } = walk;
  const path = [...walk.path];
  let isChecked = walk.isChecked || visitor.check === undefined;
  let count = 0;
  do {
    state.batch.visits++;
    const { job, ...place } = path.length === 0 ? findRoot(state, root) : takeChild(state, path, visitor);
    const visit = job && { ...place, job };
    let refusal: Refusal | undefined;
    if (visit === undefined) refusal = isChecked ? undefined : place.link && visitor.checkMissing?.(place.link);
    else if (visitor.includes?.(visit) ?? true) {
      enter(path, visit, visitor);
      // The root is checked in both passes, because it can start in between, and has to keep its children then.
      if (!isChecked || visit.link === undefined) refusal = visitor.check?.(visit);
      if (isChecked && refusal === undefined) count += visitor.change(visit);
    }
    if (refusal !== undefined) return { walk: null, count, refusal };
    path.length = path.findLastIndex((level) => level.visited < level.count) + 1;
    if (path.length === 0 && isChecked) return { walk: null, count };
    isChecked ||= path.length === 0;
  } while (!state.batch.isFullInFlow);
  return { walk: { root, isChecked, path }, count };
}

type Found = Omit<Visit, "job"> & { readonly job: StoredJob | undefined };

function findRoot(state: State, root: OfSerial): Found {
  const job = state.findJob(root);
  return { queue: root.queue, job: job?.data !== undefined && job.serial === root.serial ? job : undefined };
}

/** Returns the next child of the lowest level, and counts it as visited. */
function takeChild(state: State, path: Level[], { isOldestFirst }: Visitor): Found {
  const { queue, key, count, visited } = path.pop() as Level;
  path.push({ queue, key, count, visited: visited + 1 });
  const index = isOldestFirst ? visited : count - 1 - visited;
  const link = state.children.get(queue, key, index);
  return { queue: link.queue, job: findChild(state, link, key, index), link };
}

function enter(path: Level[], { queue, job: { children } }: Visit, visitor: Visitor): void {
  if (children === undefined || visitor.enters?.(children) === false) return;
  path.push({ queue, key: children.key, count: children.count, visited: 0 });
}
