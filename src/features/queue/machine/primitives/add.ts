/**
 * Adds jobs one after the other, in one command. Unlike `push`, it numbers jobs that have no id, never reuses the id of
 * a job that is still kept, and links jobs to parents that already exist.
 */

import { full, invalid } from "../../../shared/checks.ts";
import {
  type Children,
  type Dated,
  type JobData,
  MAX_ITEMS,
  type OfJob,
  type OnFailure,
  type OpenJob,
  type ParentLink,
  type SentOptions,
  stateOf,
} from "../../records.ts";
import { newChildren } from "../children.ts";
import { type DeduplicationOptions, holderOf, jobWithKey, releaseKey, restartTtl } from "../deduplication.ts";
import { addDependency, adopt, type Placed } from "../dependencies.ts";
import { findParent } from "../flows.ts";
import { deleteJob } from "../manage.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { type AddedJob, addJob, checkBytes, enqueued } from "../steps.ts";
import { amend, transition } from "../transition.ts";

export interface Entry extends SentOptions, Dated {
  /** Default: the next number of the queue. */
  readonly id?: string | undefined;
  readonly data: JobData;
  readonly delayMs: number;
  /** By the clock of the sender. It is also the default of `at`, from which the delay is shown to count. */
  readonly createdAt: number;
  readonly isFirst?: boolean | undefined;
}

/** Here, `ttlMs` alone decides how long an id is held, and `replace` removes the holder only while it is delayed. */
interface Deduplication extends DeduplicationOptions {
  /** While the holder is active, the newest duplicate is kept, and runs after it. `ttlMs` does not apply then. */
  readonly followsActive?: boolean | undefined;
  /** If the holder is delayed, a duplicate gives it its own delay. */
  readonly reschedules?: boolean | undefined;
}

export interface LinkedEntry extends Entry {
  /** Default: the queue of the command. */
  readonly queue?: string | undefined;
  readonly parent?: (OfJob & { readonly onFailure: OnFailure }) | undefined;
  /** If true, the job waits for the later entries of the command that name it as their parent. */
  readonly awaitsChildren?: boolean | undefined;
  readonly deduplication?: Deduplication | undefined;
}

/** The id of the job that was added, or that exists in its place; or the reason why the entry has changed nothing. */
export type Added = string | { readonly problem: "no-parent" | "other-parent" };

export function add(
  state: State,
  request: { readonly queue: string; readonly jobs: readonly LinkedEntry[] },
  context: Context,
): Added[] {
  const parents: Placed[] = [];
  const answers = request.jobs.map((entry) => {
    const answer = addEntry(openQueue(state, entry.queue ?? request.queue, context), entry, parents, context);
    const { parent } = entry;
    if (
      typeof answer !== "string" &&
      parents.some(([{ name }, { id }]) => name === parent?.queue && id === parent.id)
    ) {
      throw invalid(`Job "${entry.id}" belongs to another parent. Give each job of the flow an unused id.`);
    }
    return answer;
  });
  for (const [queue, { id }] of parents) closeChildren(queue, id, context);
  return answers;
}

/** @param parents collects the added jobs that await children */
function addEntry(queue: QueueState, entry: LinkedEntry, parents: Placed[], context: Context): Added {
  const { state, name } = queue;
  if (entry.parent !== undefined && state.findJob(entry.parent)?.data === undefined) return { problem: "no-parent" };
  const id = toId(queue, entry.id);
  const existing = state.findJob({ queue: name, id });
  if (existing?.data !== undefined) return addExisting([queue, existing], entry, context);
  const { deduplication } = entry;
  if (deduplication !== undefined && (entry.parent ?? entry.awaitsChildren)) {
    throw invalid("A job with a parent or with children can't be deduplicated. Give it an id instead.");
  }
  const { holder, isAdded } = deduplication ? deduplicate(queue, id, entry, deduplication, context) : ADDED;
  if (!isAdded) return holder ?? id;
  const parent = link(queue, id, entry, context);
  const children = entry.awaitsChildren ? openChildren(entry.delayMs, context) : undefined;
  addJob(
    queue,
    { ...toAddedJob(queue, id, entry, context), deduplicationId: deduplication?.id, parent, children },
    context,
  );
  if (children !== undefined) parents.push([queue, queue.job(id) as OpenJob]);
  return holder ?? id;
}

/** Uses up a number even for a job that has an id, so that the numbers count the jobs. */
export function toId({ state, name }: QueueState, given: string | undefined): string {
  let last = (state.numbers.get(name, "")?.last ?? 0) + 1;
  // A program can have chosen a number as an id.
  while (given === undefined && state.findJob({ queue: name, id: `${last}` })?.data !== undefined) last++;
  state.numbers.put(name, { id: "", last });
  return given ?? `${last}`;
}

export function toAddedJob(queue: QueueState, id: string, entry: Entry, context: Context): AddedJob {
  const { data, delayMs, createdAt, at = createdAt, isFirst } = entry;
  checkBytes("data", data);
  if (queue.size >= MAX_ITEMS) throw full(`jobs in the queue "${queue.name}"`, { items: queue.size }, "Add workers.");
  const options = queue.optionsOf(entry, createdAt);
  return { id, data, delayMs, options, createdAt, at, isFirst, traceparent: context.traceparent };
}

function findEntryParent(state: State, parent: OfJob, context: Context): Placed {
  return [openQueue(state, parent.queue, context), state.findJob(parent) as OpenJob];
}

function link({ state, name }: QueueState, id: string, entry: LinkedEntry, context: Context): ParentLink | undefined {
  const { parent } = entry;
  if (parent === undefined) return undefined;
  const child = { queue: name, id, name: entry.name, onFailure: parent.onFailure };
  return addDependency(findEntryParent(state, parent, context), child, context);
}

/** Handles an entry whose id a job has. That job becomes a child of the entry's parent, unless it has another parent. */
function addExisting([queue, job]: Placed, { parent }: LinkedEntry, context: Context): Added {
  const { state } = queue;
  const old = job.parent && findParent(state, job.parent) && job.parent;
  if (parent !== undefined && old === undefined) {
    adopt(findEntryParent(state, parent, context), [queue, job], parent.onFailure, context);
  } else if (parent !== undefined && (old?.queue !== parent.queue || old.id !== parent.id)) {
    return { problem: "other-parent" };
  }
  notify(queue, { type: "duplicate", id: job.id }, context);
  return job.id;
}

/** Counts one child too many, so that the parent keeps waiting until `closeChildren`, even if a child has completed. */
const openChildren = (delayMs: number, context: Context): Children => ({
  ...newChildren(context.fencingToken(), [], delayMs),
  pending: 1,
});

function closeChildren(queue: QueueState, id: string, context: Context): void {
  const parent = queue.job(id) as OpenJob & { readonly children: Children };
  const children = { ...parent.children, pending: parent.children.pending - 1 };
  if (children.pending > 0) amend(queue, { ...parent, children }, context);
  else transition(queue, "child-finished", enqueued({ ...parent, children }, children.delayMs, context), context);
}

/** `holder` is the job whose id the client gets in place of the new job's id. */
interface Verdict {
  readonly holder?: string;
  readonly isAdded: boolean;
}

const ADDED: Verdict = { isAdded: true };

function deduplicate(queue: QueueState, id: string, entry: Entry, options: Deduplication, context: Context): Verdict {
  const { state, name } = queue;
  const { id: key, extend, replace, followsActive, reschedules } = options;
  const ttlMs = followsActive ? 0 : (options.ttlMs ?? 0);
  const holder = holderOf(state, { queue: name, id: key });
  const hold = (job: string, restarts: boolean): void => {
    if (ttlMs === 0) return;
    if (restarts || state.deduplications.get(name, key) === undefined) restartTtl(queue, key, ttlMs, context);
    state.deduplications.put(name, { id: key, job, releasesJob: true });
  };
  if (holder === null) {
    hold(id, true);
    return ADDED;
  }
  const found = queue.job(holder);
  const job = found?.deduplicationId === key ? found : undefined;
  const isDelayed = job !== undefined && stateOf(job) === "delayed" && job.children === undefined;
  if (replace && isDelayed) {
    dropFollower(queue, key, holder, context);
    hold(id, extend === true); // First, because deleting the holder would end the `ttlMs`.
    deleteJob(queue, job, context);
    notify(queue, { type: "deduplicated", key, id, otherId: holder }, context);
    return ADDED;
  }
  const follows = followsActive === true && job?.taken !== undefined;
  if (follows || !replace) notify(queue, { type: "deduplicated", key, id: holder, otherId: id }, context);
  if (follows) {
    dropFollower(queue, key, holder, context);
    // From now on, the unfinished jobs hold the id.
    if (state.deduplications.get(name, key) !== undefined) {
      releaseKey(queue, key, context);
      amend(queue, job, context);
    }
    return { holder, isAdded: true };
  }
  if (extend && !replace) hold(holder, true);
  if (reschedules && !replace && isDelayed) {
    const rescheduled = enqueued(job, Math.max(1, entry.delayMs), context, entry.at ?? entry.createdAt);
    transition(queue, "rescheduled", rescheduled, context);
  }
  return { holder, isAdded: false };
}

/** Removes the job that waits behind the holder of a deduplication id, if there is one. */
function dropFollower(queue: QueueState, key: string, holder: string, context: Context): void {
  const newest = jobWithKey(queue, key, "newest");
  if (newest?.isBehind && newest.id !== holder) deleteJob(queue, newest, context, true);
}
