/** The calls of BullMQ's API that a sequence can have, each with its random arguments. */

import { type FlowJob, type Job, type JobsOptions, type JobType, UnrecoverableError } from "bullmq";
import type { Arbitrary } from "fast-check";
import * as fc from "fast-check";
import { DEDUPLICATION_IDS, HOUR_MS, type QueueObjects, type Side, STATES, type State, type Topic } from "./side.ts";

/** The time by which the program's clock advances with each call. */
export const TICK_MS = 10;

/** The subject of a call. `job` is set for the calls that have `states`. */
interface Target extends Pick<QueueObjects, "queue" | "worker"> {
  readonly side: Side;
  readonly job: Job;
  /** The token for an attempt that the call starts or ends. */
  readonly token: string;
}

export interface CallType<Args = unknown> {
  readonly weight: number;
  /** For a call on a job: the states in which it makes sense. Some calls get any other job, or a removed one. */
  readonly states?: readonly State[];
  readonly args: (topics: readonly Topic[]) => Arbitrary<Args>;
  run(target: Target, args: Args): Promise<unknown>;
}

export interface FlowNode {
  readonly queue: number;
  readonly opts: JobsOptions;
  readonly children: readonly FlowNode[];
}

const one = fc.constantFrom;
const none = fc.constant(undefined);
const flag = fc.boolean();
const index = fc.integer({ min: -3, max: 4 });
const value = one<unknown>(1, 0, "", "text", null, false, { a: [1, "é"] });
/** No delay ends during a test. */
const delay = one(HOUR_MS, 2 * HOUR_MS, 3 * HOUR_MS);
const deduplicationId = one(...DEDUPLICATION_IDS);
const schedulerId = one("s", "t");
const finished = one<"failed" | "completed">("failed", "completed");

/** Returns objects that have each of the fields with a chance of 1 in `odds`. */
function sparse<T>(odds: number, fields: { [K in keyof T]: Arbitrary<T[K]> }): Arbitrary<Partial<T>> {
  const entries = Object.entries<Arbitrary<unknown>>(fields).map(([name, arbitrary]) =>
    fc.tuple(fc.nat(odds - 1), arbitrary).map(([chance, field]) => (chance === 0 ? [[name, field] as const] : [])),
  );
  return fc.tuple(...entries).map((all) => Object.fromEntries(all.flat()) as Partial<T>);
}

const merge = <T>(...parts: Arbitrary<object>[]): Arbitrary<T> =>
  fc.tuple(...parts).map((all) => Object.assign({}, ...all));

const BASIC_OPTIONS = sparse(5, {
  jobId: one("a", "b", "c", "d"),
  delay,
  priority: one(0, 1, 2, 2_097_151),
  lifo: flag,
  attempts: one(1, 2, 3),
  backoff: one<JobsOptions["backoff"]>(HOUR_MS, { type: "exponential", delay: HOUR_MS }),
});
const retention = one<JobsOptions["removeOnFail"]>(true, false, 0, 1, 2, { count: 1 }, { age: 3_600, count: 2 });
const deduplication = merge(
  fc.record({ id: deduplicationId }),
  sparse(3, {
    ttl: one(HOUR_MS),
    extend: one(true),
    replace: one(true),
    keepLastIfActive: one(true),
    reschedule: one(true),
  }),
);
const failureRule = one<JobsOptions>(
  {},
  { failParentOnFailure: true },
  { continueParentOnFailure: true },
  { ignoreDependencyOnFailure: true },
  { removeDependencyOnFailure: true },
);

const OPTIONS: Partial<Record<Topic, Arbitrary<object>>> = {
  edits: sparse(6, { keepLogs: one(1, 2), stackTraceLimit: one(0, 1) }),
  removal: sparse(5, { removeOnComplete: retention, removeOnFail: retention }),
  deduplication: fc.oneof(one({}), fc.record({ deduplication }), fc.record({ deduplication, delay })),
};

const options = (topics: readonly Topic[]): Arbitrary<JobsOptions> =>
  merge(BASIC_OPTIONS, ...topics.flatMap((topic) => OPTIONS[topic] ?? []));

const childOptions = (topics: readonly Topic[]): Arbitrary<JobsOptions> =>
  merge(options(topics.filter((topic) => topic !== "deduplication")), failureRule);

function flowNode(topics: readonly Topic[], depth = 0): Arbitrary<FlowNode> {
  const size = { minLength: Number(depth === 0), maxLength: 3 - 2 * depth };
  return fc.record({
    queue: one(0, 0, 0, 1),
    opts: depth === 0 ? options(topics) : childOptions(topics),
    children: depth === 2 ? one([]) : fc.array(flowNode(topics, depth + 1), size),
  });
}

/** Gives each job an id, because BullMQ would choose random ones. */
function toFlow(side: Side, node: FlowNode, id = `f${Date.now() % HOUR_MS}`): FlowJob {
  const { queue } = side.queues[node.queue] as QueueObjects;
  const opts = { jobId: id, ...node.opts };
  const children = node.children.map((child, i) => toFlow(side, child, `${id}-${i}`));
  if (children.length > 0) side.parents.add(queue.toKey(opts.jobId));
  return { name: "node", queueName: queue.name, data: {}, opts, children } as FlowJob;
}

/** The schedulers have different times, because the order of jobs with equal times is not defined. */
function toRepetition(id: string, kind: string) {
  const minute = id === "s" ? 7 : 11;
  const every = HOUR_MS + minute * 60_000;
  if (kind === "pattern") return { pattern: `${minute} 5 * * *`, tz: "UTC" };
  if (kind === "immediately") return { pattern: `${minute} 7 * * *`, tz: "UTC", immediately: true };
  if (kind === "offset") return { every, offset: minute * 61_000 };
  return kind === "later"
    ? { every, startDate: Date.now() + minute * 62_000 }
    : { every: every + Number(kind) * 13_000 };
}

const toError = (kind: string): Error =>
  Object.assign(kind === "unrecoverable" ? new UnrecoverableError(kind) : new Error(kind), {
    stack: `at ${Date.now()}`,
  });

type Arguments<Args> = Arbitrary<Args> | CallType<Args>["args"];

const onQueue = <Args>(weight: number, args: Arguments<Args>, run: CallType<Args>["run"]): CallType<Args> => ({
  weight,
  args: typeof args === "function" ? args : () => args,
  run,
});

const onJob = <Args>(states: readonly State[], ...rest: Parameters<typeof onQueue<Args>>): CallType<Args> => ({
  ...onQueue(...rest),
  states,
});

/** Does what a running worker does with the job that it gets when it ends an attempt. */
async function startNext({ worker, token }: Target, next: unknown): Promise<unknown> {
  const [json, id] = Array.isArray(next) ? next : [];
  return json ? worker["nextJobFromJobData"](json, id, token) : undefined;
}

const ACTIVE = ["active"] as const;

const BASIC = {
  add: onQueue(
    14,
    (topics) => fc.record({ data: value, opts: options(topics) }),
    ({ queue }, { data, opts }) => queue.add("job", data, opts),
  ),
  addBulk: onQueue(
    3,
    (topics) => fc.array(options(topics), { maxLength: 3 }),
    ({ queue }, all) => queue.addBulk(all.map((opts, i) => ({ name: `bulk ${i}`, data: i, opts }))),
  ),
  getNextJob: onQueue(24, none, ({ worker, token }) => worker.getNextJob(token, { block: false })),
  moveToCompleted: onJob(ACTIVE, 14, fc.record({ value, fetchNext: flag }), async (target, { value, fetchNext }) =>
    startNext(target, await target.job.moveToCompleted(value, target.token, fetchNext)),
  ),
  moveToFailed: onJob(
    ACTIVE,
    16,
    fc.record({ error: one("first", "second", "", "unrecoverable"), fetchNext: flag }),
    async (target, { error, fetchNext }) =>
      startNext(target, await target.job.moveToFailed(toError(error), target.token, fetchNext)),
  ),
  moveToDelayed: onJob(ACTIVE, 3, delay, ({ job, token }, ms) => job.moveToDelayed(Date.now() + ms, token)),
  moveToWait: onJob(ACTIVE, 3, none, async ({ job, token }) => (await job.moveToWait(token)) > 0),
  promote: onJob(["delayed"], 6, none, ({ job }) => job.promote()),
  retry: onJob(
    ["failed", "completed"],
    6,
    sparse(4, { isOtherState: one(true), resetAttemptsMade: flag, resetAttemptsStarted: flag }),
    async ({ job }, { isOtherState = false, ...resets }) =>
      job.retry((await job.isCompleted()) === isOtherState ? "failed" : "completed", resets),
  ),
  remove: onJob(STATES, 3, flag, ({ job }, removeChildren) => job.remove({ removeChildren })),
  readJob: onJob(STATES, 2, none, ({ job, queue }) =>
    Promise.all([
      queue.getJob(job.id as string),
      job.getState(),
      job.isWaiting(),
      job.isDelayed(),
      job.isActive(),
      job.isFailed(),
    ]),
  ),
};

const TOPICS: Readonly<Record<Topic, Record<string, CallType>>> = {
  edits: {
    extendLock: onJob(ACTIVE, 2, none, ({ job, token }) => job.extendLock(token, HOUR_MS)),
    retryJobs: onQueue(3, fc.record({ state: finished, count: one(1, 1_000), ticks: fc.nat(6) }), ({ queue }, args) =>
      queue.retryJobs({ state: args.state, count: args.count, timestamp: Date.now() - args.ticks * TICK_MS }),
    ),
    promoteJobs: onQueue(2, one(1, 1_000), ({ queue }, count) => queue.promoteJobs({ count })),
    changePriority: onJob(STATES, 5, sparse(2, { priority: one(0, 1, 2), lifo: flag }), ({ job }, change) =>
      job.changePriority(change),
    ),
    changeDelay: onJob(["delayed"], 3, delay, ({ job }, ms) => job.changeDelay(ms)),
    updateData: onJob(STATES, 2, value, ({ job }, data) => job.updateData(data)),
    updateProgress: onJob(STATES, 2, value, ({ job }, progress) => job.updateProgress(progress as number)),
    log: onJob(STATES, 5, one("", "one", "two"), ({ side, queue, job }, line) => {
      side.logged.add(queue.toKey(job.id as string));
      return job.log(line);
    }),
    clearLogs: onJob(STATES, 1, one(undefined, 1, 2), ({ job }, keep) => job.clearLogs(keep)),
    getJobLogs: onJob(STATES, 2, fc.tuple(index, index, flag), ({ job, queue }, range) =>
      queue.getJobLogs(job.id as string, ...range),
    ),
    getRanges: onQueue(
      4,
      fc.record({ types: fc.subarray<JobType>([...STATES], { minLength: 1 }), start: index, end: index, asc: flag }),
      ({ queue }, { types, start, end, asc }) => queue.getRanges(types, start, end, asc),
    ),
    count: onQueue(1, none, ({ queue }) => Promise.all([queue.count(), queue.getCountsPerPriority([0, 1, 2])])),
  },
  removal: {
    clean: onQueue(
      6,
      fc.record({
        ticks: fc.nat(6),
        limit: one(0, 0, 1, 2),
        type: one("wait", "paused", ...STATES.filter((state) => state !== "waiting-children")),
      }),
      ({ queue }, { ticks, limit, type }) => queue.clean(ticks * TICK_MS, limit, type),
    ),
    drain: onQueue(2, flag, ({ queue }, delayed) => queue.drain(delayed)),
    obliterate: onQueue(1, flag, ({ queue }, force) => queue.obliterate({ force })),
  },
  flows: {
    addFlow: onQueue(9, flowNode, ({ side }, node) => side.flows.add(toFlow(side, node))),
    addChild: onJob(
      ["active", "waiting-children"],
      8,
      (topics) => fc.record({ queue: one(0, 0, 1), opts: childOptions(topics) }),
      async ({ side, job }, { queue, opts }) => {
        const parent = { id: job.id as string, queue: job.queueQualifiedName };
        side.parents.add(`${parent.queue}:${parent.id}`);
        return side.queues[queue]?.queue.add("child", {}, { ...opts, parent });
      },
    ),
    moveToWaitingChildren: onJob(ACTIVE, 6, one(undefined, undefined, "a", "2"), ({ job, token }, id) =>
      job.moveToWaitingChildren(token, id === undefined ? {} : { child: { id, queue: job.queueQualifiedName } }),
    ),
    removeChildDependency: onJob(STATES, 2, none, ({ job }) => job.removeChildDependency()),
    removeUnprocessedChildren: onJob(STATES, 2, none, ({ job }) => job.removeUnprocessedChildren()),
    readChildren: onJob(STATES, 2, none, ({ job }) =>
      Promise.all([job.getChildrenValues(), job.getIgnoredChildrenFailures(), job.getDependenciesCount()]),
    ),
  },
  deduplication: {
    removeDeduplicationKey: onQueue(2, deduplicationId, ({ queue }, id) => queue.removeDeduplicationKey(id)),
    removeOwnDeduplicationKey: onJob(STATES, 2, none, ({ job }) => job.removeDeduplicationKey()),
  },
  limits: {
    pause: onQueue(2, none, ({ queue }) => queue.pause()),
    resume: onQueue(4, none, ({ queue }) => queue.resume()),
    setGlobalConcurrency: onQueue(3, one(1, 2), ({ queue }, count) => queue.setGlobalConcurrency(count)),
    removeGlobalConcurrency: onQueue(2, none, ({ queue }) => queue.removeGlobalConcurrency()),
    rateLimit: onQueue(1, none, ({ queue }) => queue.rateLimit(HOUR_MS)),
    removeRateLimitKey: onQueue(4, none, ({ queue }) => queue.removeRateLimitKey()),
    readLimits: onQueue(4, one(undefined, 1, 3), async ({ queue }, max) => [
      await Promise.all([queue.isPaused(), queue.isMaxed(), queue.getGlobalConcurrency()]),
      Math.sign(await queue.getRateLimitTtl(max)),
    ]),
  },
  schedulers: {
    upsertJobScheduler: onQueue(
      10,
      fc.record({
        id: schedulerId,
        kind: one("0", "1", "pattern", "immediately", "offset", "later"),
        bounds: sparse(3, { limit: one(1, 2) }),
        template: sparse(2, {
          name: one("named"),
          data: value,
          opts: sparse(3, { priority: one(1), attempts: one(2), removeOnComplete: one(true) }),
        }),
      }),
      ({ queue }, { id, kind, bounds, template }) =>
        queue.upsertJobScheduler(id, { ...toRepetition(id, kind), ...bounds }, template),
    ),
    removeJobScheduler: onQueue(2, schedulerId, ({ queue }, id) => queue.removeJobScheduler(id)),
    readSchedulers: onQueue(2, fc.tuple(index, index, flag), ({ queue }, range) =>
      Promise.all([queue.getJobSchedulers(...range), queue.getJobScheduler("s"), queue.getJobSchedulersCount()]),
    ),
  },
};

export const ALL_TOPICS = Object.keys(TOPICS) as Topic[];

export const callsOf = (topics: readonly Topic[]): Readonly<Record<string, CallType>> =>
  Object.assign({}, BASIC, ...topics.map((topic) => TOPICS[topic]));

export const workerSettings = (topics: readonly Topic[]) =>
  sparse(3, {
    name: one("worker"),
    ...(topics.includes("limits") && { limiter: one({ max: 2, duration: HOUR_MS }) }),
    ...(topics.includes("removal") && {
      removeOnComplete: one({ count: 0 }, { count: 1 }),
      removeOnFail: one({ count: 1 }),
    }),
  });
