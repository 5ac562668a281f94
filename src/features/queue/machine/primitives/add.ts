/**
 * Adds jobs one after the other, in one command. Unlike `push`, it numbers jobs that have no id, never reuses the id of
 * a job that is still kept, and links jobs to parents that already exist.
 */

import { full, invalid, joinNames } from "../../../shared/checks.ts";
import { MAX_ITEMS } from "../../bounds.ts";
import {
  type Children,
  type Dated,
  dueAtOf,
  type JobData,
  type OpenJob,
  type SentOptions,
  type StoredJob,
  stateOf,
} from "../../records.ts";
import { newChildren } from "../children.ts";
import { type DeduplicationOptions, holderOf, jobWithKey, releaseKey, restartTtl } from "../deduplication.ts";
import { adopt, linkDependency, type NewParent } from "../dependencies.ts";
import { findParent } from "../flows.ts";
import { deleteJob } from "../removal.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { type AddedJob, addJob, checkBytes, enqueued, released } from "../steps.ts";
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
  readonly parent?: NewParent | undefined;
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
  const adder = new Adder(state, context);
  const answers = request.jobs.map((entry) => adder.add(openQueue(state, entry.queue ?? request.queue), entry));
  adder.close();
  return answers;
}

class Adder {
  readonly #state: State;
  readonly #context: Context;
  /** The added jobs that await children, by `joinNames` of their queue and id. */
  readonly #parents = new Map<string, readonly [QueueState, id: string]>();

  constructor(state: State, context: Context) {
    this.#state = state;
    this.#context = context;
  }

  add(queue: QueueState, entry: LinkedEntry): Added {
    const [state, context] = [this.#state, this.#context];
    const { parent, deduplication, awaitsChildren } = entry;
    if (parent !== undefined && state.findJob(parent)?.data === undefined) return { problem: "no-parent" };
    const id = toId(queue, entry.id);
    const existing = state.findJob({ queue: queue.name, id });
    if (existing?.data !== undefined) return this.#addExisting(queue, existing, entry);
    if (deduplication !== undefined && (parent || awaitsChildren)) {
      throw invalid("A job with a parent or with children can't be deduplicated. Give it an id instead.");
    }
    const { holder = id, isAdded } = deduplication ? deduplicate(queue, id, entry, deduplication, context) : ADDED;
    if (!isAdded) return holder;
    const child = { queue: queue.name, id, name: entry.name, levels: 0 };
    const links = {
      deduplicationId: deduplication?.id,
      parent: parent && linkDependency(state, parent, child, context),
      children: awaitsChildren ? openChildren(entry.delayMs, context) : undefined,
    };
    addJob(queue, { ...toAddedJob(queue, id, entry, context), ...links }, context);
    if (awaitsChildren) this.#parents.set(joinNames(queue.name, id), [queue, id]);
    return holder;
  }

  close(): void {
    for (const [queue, id] of this.#parents.values()) closeChildren(queue, id, this.#context);
  }

  /** Handles an entry whose id a job has. That job becomes a child of the entry's parent, unless it has another. */
  #addExisting(queue: QueueState, job: StoredJob, { parent }: LinkedEntry): Added {
    const old = job.parent && findParent(this.#state, job.parent) && job.parent;
    if (parent !== undefined && old === undefined) adopt(queue, job, parent, this.#context);
    else if (parent !== undefined && (old?.queue !== parent.queue || old.id !== parent.id)) {
      // A new parent would run without this child, and its sender would not notice.
      if (!this.#parents.has(joinNames(parent.queue, parent.id))) return { problem: "other-parent" };
      throw invalid(`Job "${job.id}" belongs to another parent. Give each job of the flow an unused id.`);
    }
    notify(queue, { type: "duplicate", id: job.id }, this.#context);
    return job.id;
  }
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
  const { data, createdAt, isFirst } = entry;
  const delayMs = toSharedDelay(queue, entry, context);
  const at = (entry.at ?? createdAt) + entry.delayMs - delayMs;
  checkBytes("data", data);
  if (queue.size >= MAX_ITEMS) throw full(`jobs in the queue "${queue.name}"`, { items: queue.size }, "Add workers.");
  const options = queue.optionsOf(entry, createdAt);
  return { id, data, delayMs, options, createdAt, at, isFirst, traceparent: context.traceparent };
}

/**
 * Returns the delay of an entry. Jobs that their senders want to be due at the same time must start in the order in
 * which they were added, although their commands have travelled for different times. So they share the earlier end.
 */
function toSharedDelay({ lists }: QueueState, { delayMs, at }: Entry, { elapsedMs }: Context): number {
  if (at === undefined || delayMs === 0) return delayMs;
  const key = { options: {}, dueMs: elapsedMs + delayMs, serial: Number.POSITIVE_INFINITY };
  const same = [lists.delayed.before(key), lists.delayed.after(key)].find(
    (job) => job && dueAtOf(job) === at + delayMs,
  );
  return same?.dueMs === undefined ? delayMs : Math.max(1, same.dueMs - elapsedMs);
}

/** Counts one child too many, so that the parent keeps waiting until `closeChildren`, even if a child has completed. */
const openChildren = (delayMs: number, context: Context): Children => ({
  ...newChildren(context.fencingToken(), delayMs),
  pending: 1,
});

function closeChildren(queue: QueueState, id: string, context: Context): void {
  const parent = queue.job(id) as OpenJob & { readonly children: Children };
  const children = { ...parent.children, pending: parent.children.pending - 1 };
  if (children.pending > 0) amend(queue, { ...parent, children }, context);
  else transition(queue, "child-finished", released({ ...parent, children }, children.delayMs, context), context);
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
    if (ttlMs === 0 || (!restarts && state.deduplications.get(name, key) === undefined)) return;
    if (restarts) restartTtl(queue, key, ttlMs, context);
    state.deduplications.put(name, { id: key, job, releasesJob: true });
  };
  if (holder === null) {
    hold(id, true);
    return ADDED;
  }
  const found = queue.job(holder);
  const job = found?.deduplicationId === key ? found : undefined;
  const isDelayed = job !== undefined && stateOf(job) === "delayed";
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
