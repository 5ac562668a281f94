/** The known differences between BullMQ on Redis and on Conclave. The comparison accepts no others. */

import { setTimeout } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import type { Redis } from "ioredis";
import { TICK_MS } from "./calls.ts";
import { DEDUPLICATION_IDS, type JobView, type QueueEvent } from "./side.ts";
import {
  addedBy,
  ancestorsOf,
  argsOf,
  byKey,
  detachedBy,
  eventsOf,
  hasOpenChildren,
  isFinished,
  isScheduled,
  jobsIn,
  type Observation,
  parentOf,
  type Situation,
} from "./situation.ts";

interface Difference {
  /** Returns true if the call must be left out, because the states would differ from then on. */
  avoids?(situation: Situation): boolean;
  /** Deletes the part of an observation that differs. */
  mask?(observation: Observation, situation: Situation): void;
  /** Deletes a leftover in Redis after the call. */
  repair?(redis: Redis, situation: Situation): Promise<unknown> | undefined;
}

const ENDS = ["moveToCompleted", "moveToFailed", "moveToDelayed", "moveToWait", "moveToWaitingChildren"];
const CLEARING = ["clean", "drain", "obliterate"];

/** Deletes the items of a list that pass a test. */
const drop = <T>(all: T[], isDropped: (item: T) => boolean): T[] =>
  all.splice(0, all.length, ...all.filter((item) => !isDropped(item)));

/** Sorts some of the items of a list among themselves. */
function sortSome<T>(all: T[], isSorted: (item: T) => boolean, compare: (a: T, b: T) => number): void {
  const sorted = all.filter(isSorted).sort(compare);
  for (const [i, item] of all.entries()) if (isSorted(item)) all[i] = sorted.shift() as T;
}

/** Conclave does these things differently on purpose. The reference lists them. */
const DELIBERATE: readonly Difference[] = [
  // The count of `removeOnComplete` and `removeOnFail` does not remove a job with an option of its own, until
  // that many newer jobs have the same option.
  {
    avoids(situation) {
      const { name, job, via, settings } = situation;
      if (job === undefined || (name !== "moveToCompleted" && name !== "moveToFailed")) return false;
      const [option, state] =
        name === "moveToFailed" ? (["removeOnFail", "failed"] as const) : (["removeOnComplete", "completed"] as const);
      const own = job.opts[option] ?? (via === "queue" ? undefined : settings[option]);
      const hasCount = typeof own === "object" ? own.count !== 0 : typeof own === "number" && own > 0;
      // The newest job comes first. Redis would remove jobs with an option, or count jobs without one against them.
      const options = [
        job,
        ...jobsIn(situation, state).toSorted((a, b) => (b.finishedOn ?? 0) - (a.finishedOn ?? 0)),
      ].map(({ opts }) => opts[option]);
      const asked = options.slice(0, options.findLastIndex((one) => one !== undefined) + 1);
      return hasCount && asked.some((one) => !isDeepStrictEqual(one, asked[0]));
    },
  },
  // `retryJobs` and `promoteJobs` keep the priorities of jobs. Redis ignores them.
  {
    avoids: (situation) =>
      ["retryJobs", "promoteJobs"].includes(situation.name) &&
      jobsIn(situation, argsOf(situation)["state"] ?? "delayed").some(({ priority }) => priority > 0),
  },
  // If the cluster refuses the end of an attempt, the worker has already taken the next job, and gives it back.
  {
    avoids: (situation) => {
      const { name, job, token } = situation;
      const isRefused = job?.state !== "active" || (name === "moveToCompleted" && hasOpenChildren(job));
      return argsOf(situation)["fetchNext"] === true && token === "right" && isRefused;
    },
  },
  // The job that `keepLastIfActive` keeps is added at once, and not when the active job has finished.
  {
    avoids: (situation) =>
      addedBy(situation).some(({ queue, opts: { deduplication } }) => {
        const { holders = [] } = situation.queues[situation.names.indexOf(queue)] ?? {};
        const holder = deduplication?.keepLastIfActive && holders[DEDUPLICATION_IDS.indexOf(deduplication.id)];
        return jobsIn({ ...situation, queue }, "active").some(({ id }) => id === holder);
      }),
  },
  // A flow is rejected as a whole if a child has another parent. Redis adds the rest, which then waits forever.
  {
    avoids(situation) {
      if (situation.name !== "addFlow") return false;
      const keys = addedBy(situation).map(({ queue, opts }, i) => `bull:${queue}:${opts.jobId ?? `new ${i}`}`);
      const hasParent = (job: JobView): boolean =>
        keys.lastIndexOf(job.key) > 0 && parentOf(situation, job) !== undefined;
      return new Set(keys).size < keys.length || situation.jobs.some(hasParent);
    },
  },
  // A job can't become its own descendant.
  {
    avoids(situation) {
      const added = addedBy(situation).map(({ queue, opts }) => `bull:${queue}:${opts.jobId}`);
      const root = situation.name === "addFlow" ? added.shift() : undefined;
      const job = situation.job ?? situation.jobs.find(({ key }) => key === root);
      return job !== undefined && [job, ...ancestorsOf(situation, job)].some(({ key }) => added.includes(key));
    },
  },
  // The event of a child comes before the event that it causes for its parent. Redis emits it afterwards.
  {
    mask(observation, situation) {
      if (situation.job === undefined) return;
      const parents = [situation.job, ...detachedBy(situation)].map(({ parent }) => parent?.id);
      const isOfParent = ({ jobId }: QueueEvent): number =>
        Number(jobId !== undefined && jobId !== situation.id && parents.includes(`${jobId}`));
      for (const events of eventsOf(observation)) events.sort((a, b) => isOfParent(a) - isOfParent(b));
    },
  },
  // The delay of a parent counts from the cluster's time at which its children have finished.
  {
    mask(observation, { jobs, name }) {
      const isParent = (id: unknown): boolean => jobs.some((job) => job.id === id && job.state === "waiting-children");
      for (const event of eventsOf(observation).flat())
        if (name === "addFlow" || isParent(event["jobId"])) delete event["delay"];
    },
  },
  // `drained` is also emitted if jobs are delayed, or the queue is paused or limited. Redis then omits it for a running
  // worker.
  {
    mask({ queues }, situation) {
      for (const { events, counts, isPaused, isLimited } of argsOf(situation)["fetchNext"] ? queues : []) {
        if (counts["delayed"] || isPaused || isLimited) drop(events, ({ event }) => event === "drained");
      }
    },
  },
  // `clean` looks for `limit` jobs that it can remove, and returns them in the order in which they would start. Redis
  // looks at only `limit` jobs.
  {
    avoids(situation) {
      const { type, limit, ticks } = argsOf(situation) as { type: string; limit: number; ticks: number };
      const isKept = (job: JobView): boolean =>
        job.repeatJobKey !== undefined ||
        (job.finishedOn ?? job.processedOn ?? job.timestamp) > situation.nowMs - ticks * TICK_MS;
      return (
        situation.name === "clean" &&
        jobsIn(situation, type === "wait" ? "waiting" : type)
          .slice(0, limit)
          .some(isKept)
      );
    },
    mask({ result }, { name }) {
      if (name === "clean" && Array.isArray(result)) result.sort();
    },
  },
  // `moveToWaitingChildren` always checks the lock first. Redis checks it only if the job has to wait.
  {
    avoids(situation) {
      const { name, job, token, args } = situation;
      if (name !== "moveToWaitingChildren" || job === undefined || (job.state === "active" && token !== "wrong"))
        return false;
      return args !== undefined || !job.dependencies.unprocessed?.length || Boolean(job.dependencies.failed?.length);
    },
  },
  // A scheduler whose job has run early keeps its next time when it is upserted. Redis overwrites the earlier job.
  {
    avoids(situation) {
      const { id, kind } = argsOf(situation);
      const isOwn = ({ queue, repeatJobKey }: JobView): boolean => queue === situation.queue && repeatJobKey === id;
      const hasRunEarly = (job: JobView): boolean => job.opts.prevMillis !== undefined && !isScheduled(situation, job);
      return kind === "pattern" && situation.jobs.filter(isOwn).some(hasRunEarly);
    },
  },
  // A parent whose last child is removed keeps its priority and its delay. Redis ignores both.
  {
    avoids: (situation) =>
      detachedBy(situation)
        .flatMap((job) => ancestorsOf(situation, job).slice(0, CLEARING.includes(situation.name) ? undefined : 1))
        .some(({ state, priority, delay }) => state === "waiting-children" && priority + delay > 0),
  },
  // A parent whose last child is cleared from another queue has the event `waiting`. Redis emits none.
  {
    mask(observation, { name }) {
      if (CLEARING.includes(name))
        for (const events of eventsOf(observation)) drop(events, ({ prev }) => prev === "waiting-children");
    },
  },
  // `obliterate` deletes everything. Redis leaves parents with children in other queues, deduplication ids, and the
  // rate limit.
  {
    avoids: (situation) =>
      situation.name === "obliterate" &&
      jobsIn(situation, "waiting-children").some(({ dependencies }) =>
        dependencies.unprocessed?.some((key) => !key.startsWith(`bull:${situation.queue}:`)),
      ),
    async repair(redis, { name, queue }) {
      if (name !== "obliterate" || (await redis.exists(`bull:${queue}:meta`))) return;
      await redis.del(["limiter", ...DEDUPLICATION_IDS.map((id) => `de:${id}`)].map((key) => `bull:${queue}:${key}`));
    },
  },
  // The cluster ends a delay as soon as it is over. In Redis, a job stays delayed until a worker asks for one.
  {
    avoids: (situation) =>
      addedBy(situation).some(({ opts }) => opts.deduplication?.reschedule && opts.delay === undefined),
  },
  // Adding a child to its own parent again changes nothing. Redis takes the new rule for a failure, and waits again for
  // a failed child.
  {
    avoids(situation) {
      const [{ queue, opts } = { queue: "", opts: {} }] = situation.name === "addChild" ? addedBy(situation) : [];
      const old = situation.jobs.find((job) => job.queue === queue && job.id === opts.jobId);
      if (old === undefined || old.parentKey !== situation.job?.key) return false;
      const ruleOf = (options: object) => Object.keys(options).find((option) => option.endsWith("OnFailure"));
      return old.state === "failed" || ruleOf(old.opts) !== ruleOf(opts);
    },
  },
  // A worker can complete its attempt again after another object has completed it, because that looks like a resent
  // command.
  {
    avoids: ({ name, job, token, via }) =>
      name === "moveToCompleted" &&
      token === "right" &&
      via === "worker" &&
      (job?.state ?? "completed") === "completed",
  },
];

/** These are bugs or implementation details of BullMQ's backend for Redis, which Conclave does not copy. */
const QUIRKS: readonly Difference[] = [
  // Only a worker with a token can take the next job. Otherwise Redis fails halfway, or sets no lock.
  {
    avoids: (situation) =>
      argsOf(situation)["fetchNext"] === true && (situation.via === "queue" || situation.token === "0"),
  },
  // Redis keeps the lock of an attempt that the token "0" has ended, until the lock expires.
  {
    async repair(redis, { name, token, job, queue }) {
      if (token !== "0" || job === undefined || !ENDS.includes(name)) return;
      if ((await redis.lpos(`bull:${queue}:active`, job.id)) === null) await redis.del(`${job.key}:lock`);
    },
  },
  // Unlike `promote`, `promoteJobs` leaves the `delay` of its jobs in Redis.
  {
    async repair(redis, situation) {
      if (situation.name !== "promoteJobs") return;
      for (const { key } of jobsIn(situation, "delayed")) await redis.hset(key, "delay", 0);
    },
  },
  // `obliterate` deletes the stream of events in Redis, so a listener can miss the events of that millisecond.
  {
    repair: (_, { name }) => (name === "obliterate" ? setTimeout(2) : undefined),
    mask({ queues }, { name, queue, names }) {
      if (name === "obliterate") queues[names.indexOf(queue)]?.events.splice(0);
    },
  },
  // Redis orders the parents that have begun to wait in the same millisecond by their ids.
  {
    avoids: (situation) =>
      situation.name === "getRanges" &&
      (argsOf(situation)["types"] as string[]).includes("waiting-children") &&
      jobsIn(situation, "waiting-children").length > 1,
    mask: ({ jobs }) => sortSome(jobs, (job) => job.state === "waiting-children", byKey),
  },
  // Redis returns the keys of children in no particular order.
  {
    mask({ jobs }) {
      for (const { dependencies } of jobs)
        for (const keys of [dependencies.unprocessed, dependencies.failed]) keys?.sort();
    },
  },
  // The calls for the global concurrency return the number of fields that Redis has created or deleted.
  {
    mask(observation, { name }) {
      if (name.endsWith("GlobalConcurrency") && typeof observation.result === "number") observation.result = 1;
    },
  },
  // Redis orders the jobs that have gone to the front of one priority by their ids.
  {
    avoids(situation) {
      const { name, job } = situation;
      const { lifo, priority: given } = argsOf(situation);
      const priority = name === "moveToWait" ? job?.priority : name === "changePriority" && lifo && given;
      const first = jobsIn(situation, "prioritized").find((other) => other.priority === priority && other !== job);
      return first !== undefined && job !== undefined && first.id < job.id;
    },
  },
  // Redis refuses to remove the last job of a scheduler even after that job has finished.
  {
    avoids: (situation) =>
      situation.name === "remove" &&
      situation.job !== undefined &&
      isFinished(situation.job) &&
      isScheduled(situation, situation.job),
  },
  // Redis removes children in no particular order, and lets each parent wait for a moment before it removes it.
  {
    mask(observation, situation) {
      const { name, job, jobs } = situation;
      if (
        !["remove", "removeUnprocessedChildren"].includes(name) ||
        !jobs.some(({ parentKey }) => parentKey === job?.key)
      )
        return;
      for (const events of eventsOf(observation)) {
        const removed = events.filter(({ event }) => event === "removed").map(({ jobId }) => jobId);
        drop(events, ({ event, jobId }) => event === "waiting" && removed.includes(jobId));
        for (const event of events)
          if (jobs.some(({ id, state }) => id === event["jobId"] && state === "waiting-children")) delete event["prev"];
        events.sort((a, b) => `${a["jobId"]}`.localeCompare(`${b["jobId"]}`));
      }
    },
  },
  // In a paused queue, Redis does not find the waiting job that `upsertJobScheduler` has to replace.
  {
    avoids: (situation) =>
      situation.name === "upsertJobScheduler" &&
      situation.queues[situation.names.indexOf(situation.queue)]?.isPaused === true &&
      jobsIn(situation, "waiting").some((job) => isScheduled(situation, job)),
  },
  // With the token "0", Redis stores the error of a job that is not active, and `moveToWait` does not fail for it.
  {
    avoids: ({ name, token, job }) =>
      ["moveToFailed", "moveToWait"].includes(name) && token === "0" && job !== undefined && job.state !== "active",
  },
  // `drain` damages the list of waiting jobs in Redis if it has the job of a scheduler.
  {
    avoids: (situation) =>
      situation.name === "drain" && jobsIn(situation, "waiting").some((job) => isScheduled(situation, job)),
  },
  // Redis says that a delayed parent comes from `waiting-children` when a failed child ends its delay.
  {
    mask(observation, situation) {
      const parent = parentOf(situation, situation.job);
      if (situation.name !== "moveToFailed" || parent?.state !== "delayed") return;
      for (const event of eventsOf(observation).flat()) if (event["jobId"] === parent.id) delete event["prev"];
    },
  },
  // Redis marks a parent for failure even if that parent has already completed.
  {
    avoids: (situation) =>
      situation.name === "moveToFailed" &&
      situation.job?.parent?.fpof === true &&
      parentOf(situation, situation.job)?.state === "completed",
  },
];

export const DIFFERENCES = [...DELIBERATE, ...QUIRKS];
