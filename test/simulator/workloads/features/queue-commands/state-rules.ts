/** The rules that the tables and the indexes of a queue keep after every command. */

import { payloadBytesOf } from "../../../../../src/base/codec/payload.ts";
import { waitingFor } from "../../../../../src/features/queue/machine/admission.ts";
import { rowIdOf } from "../../../../../src/features/queue/machine/garbage.ts";
import type { JobList } from "../../../../../src/features/queue/machine/job-list.ts";
import { oldestWaitingAt } from "../../../../../src/features/queue/machine/longest-wait.ts";
import { queueQueries } from "../../../../../src/features/queue/machine/queries.ts";
import type { QueueState, State } from "../../../../../src/features/queue/machine/state.ts";
import {
  type ChildLink,
  EARLIER,
  flowOf,
  groupOf,
  hasSteps,
  isDependency,
  isFinished,
  type JournalPart,
  type OpenJob,
  type StoredJob,
  stateOfAny,
  sumOfBytes,
} from "../../../../../src/features/queue/records.ts";
import type { QueryContext, QuotaReader } from "../../../../../src/machine/typed/definition.ts";
import { type Row, sizeOfRow, type Table } from "../../../../../src/machine/typed/tables.ts";
import type { Invariant } from "../../../invariants.ts";
import { OPEN_STATES } from "../queue-model/model-job.ts";

export type BrokenRule = readonly [Invariant, detail: string];

/** A query that only the machines of tests have. It reads all jobs of the queue, so the queue has to be small. */
export function brokenRules(
  state: State,
  { queue: name }: { readonly queue: string },
  { quota }: QueryContext,
): BrokenRule[] {
  const open = [...state.jobs.valuesOf(name)];
  const finished = (["completed", "failed"] as const).flatMap((end) => jobsOf(state.history.listOf(name, end)));
  const queue = state.queues.get(name);
  const toRules = (invariant: Invariant, details: Iterable<string>): BrokenRule[] =>
    Array.from(details, (detail) => [invariant, `in ${name}, ${detail}`]);
  const twice = open.filter(({ id }) => state.history.find({ queue: name, id }) !== undefined);
  return [
    ...toRules(
      "queue-exact",
      twice.map(({ id }) => `job ${id} is both finished and unfinished`),
    ),
    ...toRules("queue-exact", queue === undefined ? [] : findWrongIndexes(queue, open)),
    ...toRules("queue-exact", findWrongGroups(state, name, [...open, ...finished])),
    ...toRules("queue-exact", queue === undefined ? [] : findWrongWait(queue, open, quota)),
    ...toRules("flows-exact", findWrongLinks(state, name, [...open, ...finished])),
    ...toRules("queue-exact", findWrongJournals(state, name, [...open, ...finished])),
    ...toRules("streams-exact", findWrongStreams(state, name, [...open, ...finished])),
  ];
}

function jobsOf<Job extends StoredJob>(list: JobList<Job> | undefined): Job[] {
  const jobs: Job[] = [];
  for (let job = list?.first; job !== undefined; job = list?.after(job)) jobs.push(job);
  return jobs;
}

function* compare(what: string, actual: readonly unknown[], expected: readonly unknown[]): Generator<string> {
  const [is, should] = [actual, expected].map((values) => values.map(String).sort().join(", "));
  if (is !== should) yield `${what} is [${is}] instead of [${should}]`;
}

/** Checks that `getGroups` lists the group of each job, and each group that has a row. */
function findWrongGroups(state: State, queue: string, jobs: readonly StoredJob[]): Generator<string> {
  const ids = new Set([...jobs.map(groupOf), ...Array.from(state.groups.valuesOf(queue), ({ id }) => id)]);
  ids.delete("");
  const listed = queueQueries.groups(state, { queue, after: "", limit: ids.size + 1 }).map(({ id }) => id);
  return compare("the list of groups", listed, [...ids]);
}

/** Checks that a queue has a longest wait exactly if a job waits for a worker, or for a limit of the whole queue. */
function* findWrongWait(queue: QueueState, jobs: readonly OpenJob[], quota: QuotaReader): Generator<string> {
  if (queue.row.staleAfter !== null) return;
  const reasons = queue.row.limits.concurrency === 0 ? [] : jobs.map((job) => waitingFor(queue, job, quota));
  if (reasons.includes("capacity")) return; // That reason hides the limits of a group.
  const couldStart = reasons.some((reason) => reason === "worker" || reason?.startsWith("queue-"));
  if (couldStart !== (oldestWaitingAt(queue) !== null))
    yield `the longest wait does not fit jobs that wait for ${reasons}`;
}

/** Computes each index from the rows. */
function* findWrongIndexes(queue: QueueState, jobs: readonly OpenJob[]): Generator<string> {
  const { state, name } = queue;
  // A list that still has an earlier version of a job is wrong too.
  const listed = (list: JobList<OpenJob>) => jobsOf(list).map((job) => (queue.job(job.id) === job ? job.id : "old"));
  const ids = (test: (job: OpenJob) => unknown) => jobs.filter(test).map(({ id }) => id);
  for (const one of OPEN_STATES as (keyof typeof queue.lists)[]) {
    yield* compare(
      `the list ${one}`,
      listed(queue.lists[one]),
      ids((job) => stateOfAny(job) === one),
    );
  }
  yield* compare(
    "the list ordered",
    listed(queue.ordered),
    ids((job) => job.options.ordered),
  );
  yield* compare(
    "the list identified",
    listed(queue.identified),
    ids((job) => identityOf(job)),
  );
  yield* findWrongBegunJobs(queue, jobs);
  yield* compare("blocked", [queue.blocked], [ids((job) => job.journal?.isBlocked).length]);
  yield* compare(
    "consumers",
    [...queue.consumers.values()],
    ids((job) => job.taken),
  );
  yield* compare(
    "the jobs behind",
    ids((job) => job.isBehind),
    ids((job) => jobs.some((one) => waitsFor(job, one))),
  );

  const waiting = jobs.filter((job) => stateOfAny(job) === "waiting");
  const priorities = waiting.flatMap(({ options }) => options.priority || []);
  yield* compare(
    "priorities",
    [...queue.priorities].flatMap(([one, count]) => Array(count).fill(one)),
    priorities,
  );
  yield* compare("prioritized", [queue.prioritized], [priorities.length]);

  const schedulers = [...state.jobSchedulers.valuesOf(name)];
  yield* compare(
    "schedulerJobs",
    [...queue.schedulerJobs],
    schedulers.map(({ job }) => job),
  );
  yield* compare(
    "schedulersByTime",
    queue.schedulersByTime.keysArray().map(({ id }) => id),
    schedulers.map(({ id }) => id),
  );

  const groups = [...state.groups.valuesOf(name)];
  yield* compare(
    "the groups with jobs",
    groups.flatMap(({ id }) => (queue.counts.has(id) ? id : [])),
    [...new Set(jobs.map(groupOf))],
  );
  yield* compare(
    "turns",
    queue.turns.valuesArray(),
    groups.flatMap(({ id, ready }) => (ready > 0 ? id : [])),
  );
  for (const { id, ready, limits, pause } of groups) {
    const count = waiting.filter((job) => groupOf(job) === id && !job.isBehind).length;
    const hasLimits = (limits ?? pause ?? queue.row.limits.group ?? queue.row.staleAfter) !== null;
    if (hasLimits ? ready > count : ready !== count) yield `the group "${id}" has ${ready} of ${count} jobs ready`;
  }
}

function* findWrongBegunJobs(queue: QueueState, jobs: readonly OpenJob[]): Generator<string> {
  const { state, name, ownWork, foreignWork } = queue;
  const all = [...state.queues.keys()].flatMap((one) => [...state.jobs.valuesOf(one)]);
  const flows = new Set(all.filter(({ children }) => children?.outcomeBytes).map(flowOf));
  for (const one of state.queues.values()) {
    for (const job of jobsOf(one.ordered))
      if (job.isBehind && (hasSteps(job) || job.streams || job.children?.outcomeBytes || job.options.isBegunWork))
        flows.add(flowOf(one.ordered.firstInSequence(job) as OpenJob));
  }
  const hasBegun = (job: OpenJob) =>
    hasSteps(job) ||
    job.streams ||
    job.children ||
    job.options.isBegunWork ||
    ((job.parent || job.options.ordered) && flows.has(flowOf(job)));
  const toIds = (some: OpenJob[]) => some.map((job) => (queue.job(job.id) === job ? job.id : "old"));
  const begun = jobs.filter((job) => hasBegun(job) && !job.isBehind && stateOfAny(job) === "waiting");
  yield* compare("the begun jobs", toIds([...jobsOf(ownWork.all), ...jobsOf(foreignWork.all)]), toIds(begun));
  for (const work of [ownWork, foreignWork]) {
    const first = [...state.groups.valuesOf(name)].flatMap(({ id, ready }) => (ready && work.all.firstOf(id)) || []);
    yield* compare("the begun jobs that may start", toIds(jobsOf(work.ready)), toIds(first));
  }
  if (state.begun.sizeOf(name).bytes !== 0 && jobs.length === 0 && !all.some(({ parent }) => parent?.queue === name))
    yield "begun work is left without a job";
}

const identityOf = ({ deduplicationId, options }: OpenJob): string | undefined => deduplicationId ?? options.schedule;

function waitsFor(job: OpenJob, earlier: OpenJob): boolean {
  if (earlier.serial >= job.serial) return false;
  const hasSameKey = groupOf(job) === groupOf(earlier) && job.options.orderKey === earlier.options.orderKey;
  if (job.options.ordered && earlier.options.ordered && hasSameKey) return true;
  return !job.options.mayOverlap && identityOf(job) !== undefined && identityOf(job) === identityOf(earlier);
}

/** Compares the counters of each parent with its outcomes, and those with the children. */
function* findWrongLinks(state: State, name: string, jobs: readonly StoredJob[]): Generator<string> {
  const { links, outcomes } = state.children;
  const unused = {
    links: new Set(Array.from(links.valuesOf(name), ({ id }) => id)),
    outcomes: new Set(Array.from(outcomes.valuesOf(name), ({ id }) => id)),
  };
  for (const { table, key, count } of state.garbage.rows.valuesOf("")) {
    if (table !== "links" && table !== "outcomes") continue;
    for (let index = 0; index < count; index++) unused[table].delete(`${key} ${index}`);
  }
  for (const job of jobs) {
    if (job.children === undefined) continue;
    const { key, count, dependencies, levels, pending, failed, aborts } = job.children;
    const isCompleted = stateOfAny(job) === "completed";
    // A parent whose id a new job has taken never runs again, and its children can't find it.
    const isRenamed = job.id.startsWith(EARLIER);
    const counts = { pending: 0, failed: 0, aborts: 0 };
    for (let index = 0; index < count; index++) {
      const { outcome, ...link } = state.children.get(name, key, index);
      const found = state.findJob(link);
      const child =
        found?.data !== undefined && found.parent?.key === key && found.parent.index === index ? found : null;
      unused.links.delete(`${key} ${index}`);
      if (!isCompleted || dependencies > 0) unused.outcomes.delete(`${key} ${index}`);
      if (isCompleted && !isDependency(link)) continue; // A completed flow need not keep its outcomes.
      if (outcome === undefined) counts.pending++;
      if (outcome?.state === "failed" && link.onFailure === "fail") counts.failed++;
      if (outcome?.state === "failed" && link.onFailure === "abort" && !outcome.isDetached) counts.aborts++;
      if (isRenamed) continue;
      const what = `the ${stateOfAny(job)} job ${job.id}`;
      if ((child?.children?.levels ?? 0) >= levels) yield `${what} does not count the levels of its child ${link.id}`;
      if (outcome === undefined && !canReport(link, child)) {
        yield `${what} waits for its child ${link.id}, which is ${child ? stateOfAny(child) : "gone"}`;
      }
      const isRequired = isDependency(link) ? !outcome?.isDetached : link.onFailure === "fail";
      if (outcome !== undefined && isRequired && child !== null && !isFinished(child)) {
        yield `${what} does not wait for its ${stateOfAny(child)} child ${link.id}`;
      }
    }
    yield* compare(
      `the counters of job ${job.id}`,
      [JSON.stringify({ pending, failed, aborts })],
      [JSON.stringify(counts)],
    );
    if (!isFinished(job) && failed > 0) yield `job ${job.id} is ${stateOfAny(job)}, although a child has failed`;
  }
  yield* compare("the list of rows without a parent", [...unused.links, ...unused.outcomes], []);
}

/** Checks the sizes of the streams, and the index of the unfinished jobs that have streams. */
function* findWrongStreams(state: State, name: string, jobs: readonly StoredJob[]): Generator<string> {
  for (const job of jobs) {
    const { packs = [], payloadBytes = 0, unpacked = [] } = job.streams ?? {};
    yield* compare(`the size of the streams of job ${job.id}`, [payloadBytes], [sumOfBytes(...packs)]);
    if (unpacked.length > 0 && stateOfAny(job) !== "active") yield `job ${job.id} keeps chunks in memory`;
  }
  const indexed = state.streaming.toArray().flatMap(([last, { queue, id }]) => (queue === name ? `${id} ${last}` : []));
  const open = jobs.flatMap((job) => (job.streams && !isFinished(job) ? `${job.id} ${job.streams.last}` : []));
  yield* compare("the jobs with streams", indexed.sort(), open.sort());
}

/** Compares the counters of each journal with its rows, each of which has to belong to one job, or to garbage. */
function* findWrongJournals(state: State, name: string, jobs: readonly StoredJob[]): Generator<string> {
  for (const part of ["steps", "messages"] as const) {
    const table: Pick<Table<Row & { readonly value?: unknown }>, "valuesOf"> = state.journals[part];
    const unused = new Map(Array.from(table.valuesOf(name), (row) => [row.id, row]));
    const owners: (JournalPart & { readonly key: number; readonly id: string })[] = [
      ...jobs.flatMap(({ id, journal }) => (journal ? { ...journal[part], key: journal.key, id: `job ${id}` } : [])),
      ...[...state.garbage.rows.valuesOf("")].filter((garbage) => garbage.queue === name && garbage.table === part),
    ];
    for (const { id, key, count, bytes, payloadBytes } of owners) {
      const rows = Array.from({ length: count }, (_, index) => unused.get(rowIdOf(key, index)) ?? []).flat();
      const sum = (sizeOf: (row: (typeof rows)[number]) => number) => rows.reduce((all, row) => all + sizeOf(row), 0);
      // Packed steps have no rows.
      const sizes = [part === "steps" ? count : rows.length, sum(sizeOfRow), sum(({ value }) => payloadBytesOf(value))];
      yield* compare(`the size of the ${part} of ${id}`, [[count, bytes, payloadBytes]], [sizes]);
      for (const row of rows) unused.delete(row.id);
    }
    yield* compare(`the list of ${part} without a job`, [...unused.keys()], []);
  }
  for (const job of jobs) {
    const { packs = [], payloadBytes = 0 } = job.journal?.packed ?? {};
    yield* compare(`the size of the packs of job ${job.id}`, [payloadBytes], [sumOfBytes(...packs.flat())]);
    for (let index = 0; packs.length === 0 && job.journal && index < job.journal.steps.count; index++)
      if (!state.journals.step(name, job.journal, index)) yield `job ${job.id} has lost its step ${index}`;
    if (!isFinished(job) && job.journal?.waits !== undefined && stateOfAny(job) !== "delayed")
      yield `the ${stateOfAny(job)} job ${job.id} is suspended`;
  }
}

/** Returns true if a parent can still get the outcome of a child. A failed dependency can be retried or removed. */
const canReport = (link: ChildLink, child: StoredJob | null): boolean =>
  child !== null && (!isFinished(child) || (child.state === "failed" && isDependency(link)));
