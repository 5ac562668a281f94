/** The state of the queue machine: its tables, and the indexes of each queue that follow from them. */

import { sizeOf, sizeOfText } from "../../../machine/size.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import { type Row, type Table, Tables } from "../../../machine/typed/tables.ts";
import { emptyTree } from "../../../platform/runtime/tree.ts";
import { LastRuns, type MissedRuns } from "../../schedule/last-runs.ts";
import {
  byteLengthOf,
  type ChildOutcome,
  groupOf,
  type JobData,
  type JobLimits,
  type OpenJob,
  type OpenState,
  type QueueLimits,
  type Repetition,
  type SentOptions,
  type StoredOptions,
  stateOf,
} from "../records.ts";
import { JobHistory } from "./history.ts";
import { type IdleClient, type IdleTaker, IdleTakers } from "./idle.ts";
import { JobList, ORDERS } from "./job-list.ts";
import { type JobSettings, newJobFormat, parseOptions, sizeOfJob, sizeOfOptions, toOptionsText } from "./job-rows.ts";
import type { Starts } from "./limits.ts";

/**
 * A notification for clients. `available` tells one waiting taker (see `OfTaker`) that a job can be taken. `changed`
 * tells the clients that watch a job that the job has changed. Each taker and each job has its own change topic.
 */
export interface QueueChange {
  readonly type: "available" | "changed";
}

export type Context = CommandContext<QueueChange>;

/** The settings of a queue. The row is deleted when the queue is empty, see `isEmpty` in `settle.ts`. */
export interface QueueRow {
  readonly id: "";
  readonly isPaused: boolean;
  readonly limits: QueueLimits;
  readonly starts: Starts;
  /** The cluster's `elapsedMs` for which the timer of the queue is set; infinite if it is not set. */
  readonly timerMs: number;
  /**
   * After the default group limits have changed, groups are updated in the order of their ids, over several commands.
   * This is the id of the most recently updated group, or null if all groups are up to date.
   */
  readonly staleAfter: string | null;
}

/** Exists while a group has jobs, limits of its own, or starts that count for its rate limit. See `groups.ts`. */
export interface GroupRow extends Row {
  readonly limits: JobLimits | null;
  readonly starts: Starts;
  /** The number of the group's waiting jobs that its limits allow to start now. */
  readonly ready: number;
  /** The group with the lowest turn starts the next job. Null while `ready` is 0. */
  readonly turn: number | null;
  /**
   * The cluster's `elapsedMs` at which entries of `starts` expire, so that the row must be updated. Infinity if
   * no update is needed.
   */
  readonly wakeMs: number;
}

/** A schedule, which adds a job at each of its times. */
export interface ScheduleRow extends Row {
  readonly repetition: Repetition;
  readonly missed: MissedRuns;
  readonly data: JobData;
  readonly options: SentOptions;
  /** The time of the next job, in milliseconds since 1970. */
  readonly timeMs: number;
  /** True if the job for `timeMs` was added, and no client has sent the following time yet. */
  readonly isAdded: boolean;
}

/** Maps a deduplication id to the most recent job that was added with it. */
interface DeduplicationRow extends Row {
  readonly job: string;
  /** If true, a timer deletes the row. Otherwise the row is deleted when the job ends. */
  readonly hasTtl: boolean;
}

/** The numbers of a group's jobs in each state. `behind` counts the waiting jobs with `isBehind`. */
export type GroupCounts = Record<OpenState | "behind" | "all", number>;

const newCounts = (): GroupCounts => ({ all: 0, waiting: 0, behind: 0, delayed: 0, "waiting-children": 0, active: 0 });
const NO_JOBS: Readonly<GroupCounts> = newCounts();

/**
 * Fixed memory estimates of rows and their indexes, without strings. These rows change too often to measure each time.
 */
const QUEUE_BYTES = 3_000;
const GROUP_BYTES = 400;
const LIMITS_BYTES = 180;
const START_BYTES = 96;
const IDLE_BYTES = 200;

const sizeOfGroup = ({ id, limits, starts }: GroupRow): number =>
  GROUP_BYTES + sizeOfText(id) + (limits === null ? 0 : LIMITS_BYTES) + START_BYTES * starts.length;

/** The tables of all queues. A table addresses a row by a name and an id, and here the name is the row's queue. */
export class State extends Tables {
  /** The queues that have a `QueueRow`. */
  readonly queues = new Map<string, QueueState>();
  /**
   * The queues that the running command has opened, each with the number of jobs that could start before the command.
   * See `settle.ts`.
   */
  readonly opened = new Map<QueueState, number>();

  readonly queueRows: Table<QueueRow> = this.addTable({
    sizeOf: ({ starts }) => QUEUE_BYTES + START_BYTES * starts.length,
    onChange: (name, before, after) => {
      if (after === undefined) this.queues.delete(name);
      else if (before === undefined) this.queues.set(name, new QueueState(this, name, after));
      else this.#queue(name).row = after;
    },
  });
  /** The jobs that have not finished. */
  readonly jobs: Table<OpenJob> = this.addTable({
    sizeOf: sizeOfJob,
    newFormat: newJobFormat,
    onChange: (name, before, after) => this.#queue(name).indexJob(before, after),
  });
  readonly groups: Table<GroupRow> = this.addTable({
    sizeOf: sizeOfGroup,
    onChange: (name, before, after) => this.#queue(name).indexGroup(before, after),
  });
  readonly idleTakers: Table<IdleTaker> = this.addTable({
    sizeOf: ({ id, client }) => IDLE_BYTES + sizeOfText(id) + sizeOfText(client),
    onChange: (name, before, after) => this.#queue(name).idle.indexTaker(before, after),
  });
  readonly idleClients: Table<IdleClient> = this.addTable({
    sizeOf: ({ id }) => IDLE_BYTES + sizeOfText(id),
    onChange: (name, before, after) => this.#queue(name).idle.indexClient(before, after),
  });
  readonly deduplications: Table<DeduplicationRow> = this.addTable();
  readonly schedules: Table<ScheduleRow> = this.addTable();
  /**
   * Stored under the parent's queue, see `children.ts`. Their size here is 0, because it counts as the parent's size.
   */
  readonly childOutcomes: Table<ChildOutcome & Row> = this.addTable({ sizeOf: () => 0, isExempt: true });
  readonly history = new JobHistory(this);
  /**
   * The time of each schedule's most recent job. It outlasts the schedule, so that recreating a schedule repeats no
   * job.
   */
  readonly lastRuns = new LastRuns(this);
  /**
   * The state for moving jobs from the PostgreSQL outbox, see `receipts.ts`. These rows belong to no queue, and are
   * stored under the name "".
   */
  readonly receipts: Table<Row> = this.addTable({ isExempt: true });
  readonly outbox: Table<Row & { readonly round: number }> = this.addTable({ sizeOf, isExempt: true });

  #queue(name: string): QueueState {
    return this.queues.get(name) as QueueState;
  }
}

/**
 * The indexes of one queue. They change only through the `onChange` callbacks of the tables. No command may depend on
 * the order of a Map here, because that order differs on a node that has loaded a snapshot.
 */
export class QueueState {
  readonly state: State;
  readonly name: string;
  row: QueueRow;
  readonly lists: Readonly<Record<OpenState, JobList<OpenJob>>> = {
    waiting: new JobList(ORDERS.waiting),
    delayed: new JobList(ORDERS.delayed),
    // Newest first puts a parent before its children, which were added earlier.
    "waiting-children": new JobList(ORDERS.newestFirst),
    active: new JobList(ORDERS.oldestFirst),
  };
  /** The ordered jobs, in any state. */
  readonly ordered = new JobList<OpenJob>(ORDERS.added);
  /** Job ids by taker. `takers` has the active jobs, and `stalled` has the jobs with a `stalledTaker`. */
  readonly takers = new Map<string, string>();
  readonly stalled = new Map<string, string>();
  /** The size of the ids and data of all jobs. */
  dataBytes = 0;
  /** Three indexes of the groups: by id, by `turn`, and by `wakeMs`. */
  readonly groupIds = emptyTree<string, undefined>();
  readonly turns = emptyTree<number, string>();
  readonly sleeping = emptyTree<GroupRow, undefined>((a, b) => a.wakeMs - b.wakeMs || compareIds(a, b));
  /** The sum of `GroupRow.ready`. */
  ready = 0;
  readonly idle: IdleTakers;
  /** The counts of each group that has jobs. */
  readonly counts = new Map<string, GroupCounts>();
  /** The shared option objects by their text, each with the number of jobs that use it. */
  readonly #options = new Map<string, { readonly options: StoredOptions; jobs: number }>();

  constructor(state: State, name: string, row: QueueRow) {
    this.state = state;
    this.name = name;
    this.row = row;
    this.idle = new IdleTakers(name, state.idleTakers, state.idleClients);
  }

  /** The number of jobs that have not finished. */
  get size(): number {
    return this.state.jobs.countOf(this.name);
  }

  job(id: string): OpenJob | undefined {
    return this.state.jobs.get(this.name, id);
  }

  countsOf(group: string): Readonly<GroupCounts> {
    return this.counts.get(group) ?? NO_JOBS;
  }

  /**
   * Returns the options object for a job. Reuses the object of other jobs if it is equal, to save memory.
   *
   * @param createdAt the time at which the job was added
   */
  optionsOf(settings: JobSettings, createdAt: number): StoredOptions {
    const text = toOptionsText(settings, createdAt);
    return this.#options.get(text)?.options ?? parseOptions(text);
  }

  update(changes: Partial<QueueRow>): void {
    this.state.queueRows.put(this.name, { ...this.row, ...changes });
  }

  /**
   * Updates the indexes after a job has changed. Returns the bytes by which the shared options have grown or shrunk.
   */
  indexJob(before: OpenJob | undefined, after: OpenJob | undefined): number {
    if (before !== undefined) this.#listJob(before, -1);
    if (after !== undefined) this.#listJob(after, 1);
    if (before?.options === after?.options && before?.data === after?.data) return 0;
    return (
      (after === undefined ? 0 : this.#countJob(after, 1)) + (before === undefined ? 0 : this.#countJob(before, -1))
    );
  }

  indexGroup(before: GroupRow | undefined, after: GroupRow | undefined): void {
    this.ready += (after?.ready ?? 0) - (before?.ready ?? 0);
    if (before === undefined && after !== undefined) this.groupIds.set(after.id, undefined);
    if (before !== undefined && after === undefined) this.groupIds.delete(before.id);
    if (before?.turn !== after?.turn) {
      if (typeof before?.turn === "number") this.turns.delete(before.turn);
      if (typeof after?.turn === "number") this.turns.set(after.turn, after.id);
    }
    if (before !== undefined && Number.isFinite(before.wakeMs)) this.sleeping.delete(before);
    if (after !== undefined && Number.isFinite(after.wakeMs)) this.sleeping.set(after, undefined);
  }

  #listJob(job: OpenJob, sign: 1 | -1): void {
    const [state, group] = [stateOf(job), groupOf(job)];
    this.lists[state].update(job, sign);
    if (job.options.ordered === true) this.ordered.update(job, sign);
    if (job.taken !== undefined) updateMap(this.takers, job.taken.taker, job.id, sign);
    if (job.stalledTaker !== undefined) updateMap(this.stalled, job.stalledTaker, job.id, sign);
    const counts = this.counts.get(group) ?? newCounts();
    counts.all += sign;
    counts[state] += sign;
    if (state === "waiting" && job.isBehind) counts.behind += sign;
    if (counts.all === Number(sign === 1)) updateMap(this.counts, group, counts, sign);
  }

  #countJob({ id, data, options }: OpenJob, sign: 1 | -1): number {
    this.dataBytes += sign * (id.length + byteLengthOf(data));
    const shared = this.#options.get(options.text) ?? { options, jobs: 0 };
    shared.jobs += sign;
    if (shared.jobs !== Number(sign === 1)) return 0;
    updateMap(this.#options, options.text, shared, sign);
    return sign * sizeOfOptions(options);
  }
}

const compareIds = ({ id: a }: Row, { id: b }: Row): number => (a < b ? -1 : Number(a > b));

function updateMap<Value>(map: Map<string, Value>, key: string, value: Value, sign: 1 | -1): void {
  if (sign === 1) map.set(key, value);
  else map.delete(key);
}
