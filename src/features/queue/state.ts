/** The state of the queue machine: its tables, and the indexes of each queue that follow from them. */

import { sizeOf, sizeOfText } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";
import { type Row, type Table, Tables } from "../../machine/typed/tables.ts";
import { emptyTree } from "../../platform/runtime/tree.ts";
import { LastRuns, type MissedRuns } from "../schedule/last-runs.ts";
import { JobHistory } from "./history.ts";
import { type IdleClient, type IdleTaker, IdleTakers } from "./idle.ts";
import { JobList, ORDERS } from "./job-list.ts";
import { type JobSettings, newJobFormat, parseOptions, sizeOfJob, sizeOfOptions, toOptionsText } from "./job-rows.ts";
import type { Starts } from "./limits.ts";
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
} from "./records.ts";

/**
 * Notifies a waiting taker, on its own topic, that a job is available; or the clients that watch a job, on its
 * topic, that it has changed.
 */
export interface QueueChange {
  readonly type: "available" | "changed";
}

export type Context = CommandContext<QueueChange>;

/** Exists while a queue has any other row outside of the history, is paused, or has limits. */
export interface QueueRow {
  readonly id: "";
  readonly isPaused: boolean;
  readonly limits: QueueLimits;
  readonly starts: Starts;
  /** The elapsed time for which the timer of the queue is set; infinite if it is not set. */
  readonly timerMs: number;
  /** The limits have changed, and the groups after this one were not updated yet. Null if all were. */
  readonly staleAfter: string | null;
}

/** Exists while a group has jobs, limits of its own, or starts that count for its rate limit. See `groups.ts`. */
export interface GroupRow extends Row {
  readonly limits: JobLimits | null;
  readonly starts: Starts;
  /** The number of its jobs that may start now. */
  readonly ready: number;
  /** Of the groups with such jobs, the one with the lowest turn is served next. Null if it has none. */
  readonly turn: number | null;
  /** The elapsed time at which the row has to be updated because `starts` expire; infinite if there is none. */
  readonly wakeMs: number;
}

/** Adds a job at each of its times. */
export interface ScheduleRow extends Row {
  readonly repetition: Repetition;
  readonly missed: MissedRuns;
  readonly data: JobData;
  readonly options: SentOptions;
  /** The limited secret that has set it last; null for other secrets. */
  readonly creator: { readonly account: string; readonly secretIds: readonly string[] } | null;
  /** The time of the next job, in milliseconds since 1970. */
  readonly timeMs: number;
  /** That job was added, and no client has computed the following time yet. */
  readonly isAdded: boolean;
}

/** The last job that was added with an id of deduplication. */
interface DeduplicationRow extends Row {
  readonly job: string;
  /** If true, a timer ends it, and otherwise the end of the job. */
  readonly hasTtl: boolean;
}

/** The numbers of the jobs of a group. Of the waiting ones, `behind` can't start because they are ordered. */
export type GroupCounts = Record<OpenState | "behind" | "all", number>;

const newCounts = (): GroupCounts => ({ all: 0, waiting: 0, behind: 0, delayed: 0, "waiting-children": 0, active: 0 });
const NO_JOBS: Readonly<GroupCounts> = newCounts();

/** The memory of rows with their indexes, without their texts. These rows change too often to be measured. */
const QUEUE_BYTES = 3_000;
const GROUP_BYTES = 400;
const LIMITS_BYTES = 180;
const START_BYTES = 96;
const IDLE_BYTES = 200;
/** The entry of any other row in its table. */
const ENTRY_BYTES = 56;

const sizeOfRow = (row: Row): number => ENTRY_BYTES + sizeOf(row);
const sizeOfGroup = ({ id, limits, starts }: GroupRow): number =>
  GROUP_BYTES + sizeOfText(id) + (limits === null ? 0 : LIMITS_BYTES) + START_BYTES * starts.length;

/** The name of each row is that of its queue. */
export class State extends Tables {
  /** The queues that have a `QueueRow`. */
  readonly queues = new Map<string, QueueState>();
  /** The queues that the running command has opened, with the number of jobs that could start before. See `settle.ts`. */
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
  readonly deduplications: Table<DeduplicationRow> = this.addTable({ sizeOf: sizeOfRow });
  readonly schedules: Table<ScheduleRow> = this.addTable({ sizeOf: sizeOfRow });
  /** In the queue of the parent, see `children.ts`. Their memory counts as that of the parent. */
  readonly childOutcomes: Table<ChildOutcome & Row> = this.addTable({ sizeOf: () => 0, isUncharged: true });
  readonly history = new JobHistory(this);
  /** The last jobs of schedules, also of deleted ones, by queue and id. */
  readonly lastRuns = new LastRuns(this);
  /** These two have the name "". See `receipts.ts`. */
  readonly receipts: Table<Row> = this.addTable({ sizeOf: sizeOfRow, isUncharged: true });
  readonly outbox: Table<Row & { readonly round: number }> = this.addTable({ sizeOf, isUncharged: true });

  #queue(name: string): QueueState {
    return this.queues.get(name) as QueueState;
  }
}

/** The indexes of a queue. Only the tables change them. No result may depend on the order of a Map in them. */
export class QueueState {
  readonly state: State;
  readonly name: string;
  row: QueueRow;
  readonly lists: Readonly<Record<OpenState, JobList<OpenJob>>> = {
    waiting: new JobList(ORDERS.waiting),
    delayed: new JobList(ORDERS.delayed),
    "waiting-children": new JobList(ORDERS.newestFirst), // So a parent comes before its children.
    active: new JobList(ORDERS.oldestFirst),
  };
  /** The ordered jobs, in any state. */
  readonly ordered = new JobList<OpenJob>(ORDERS.added);
  /** The ids of jobs by the taker that has them, and by their `stalledTaker`. */
  readonly takers = new Map<string, string>();
  readonly stalled = new Map<string, string>();
  /** The size of the ids and data of all jobs. */
  dataBytes = 0;
  /** The groups by their ids, by their turns, and by the times at which they wake. */
  readonly groupIds = emptyTree<string, undefined>();
  readonly turns = emptyTree<number, string>();
  readonly sleeping = emptyTree<GroupRow, undefined>((a, b) => a.wakeMs - b.wakeMs || compareIds(a, b));
  /** The sum of `GroupRow.ready`. */
  ready = 0;
  readonly idle: IdleTakers;
  /** By group, for those that have jobs. */
  readonly counts = new Map<string, GroupCounts>();
  /** The options of the jobs, by their text. */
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

  /** Returns the equal options that other jobs have, or else new ones. @param createdAt that of the job */
  optionsOf(settings: JobSettings, createdAt: number): StoredOptions {
    const text = toOptionsText(settings, createdAt);
    return this.#options.get(text)?.options ?? parseOptions(text);
  }

  update(changes: Partial<QueueRow>): void {
    this.state.queueRows.put(this.name, { ...this.row, ...changes });
  }

  /** Returns the growth of the memory of options. */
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
