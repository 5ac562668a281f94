/**
 * The layer of the backend for job schedulers. The queue stores them, see `machine/bullmq/job-schedulers.ts`.
 * BullMQ computes the times of cron patterns, and leaves those of intervals to its backend.
 */

import type { JobsOptions, RepeatableOptions } from "bullmq";
import { programTimeMs } from "../../base/async/clock.ts";
import { MAX_VALUE_BYTES } from "../../base/limits.ts";
import { STARTS } from "../../features/queue/caller/call-order.ts";
import { encodeJsonData, limitData } from "../../features/queue/data.ts";
import type { SchedulerJobRequest } from "../../features/queue/machine/bullmq/job-schedulers.ts";
import { isName } from "../../features/shared/checks.ts";
import { CallWindow, type QueuesClient } from "./connection.ts";
import { bullError } from "./errors.ts";
import { Producer } from "./producer.ts";
import { type GivenId, toPushEntry, toRange } from "./translate.ts";

/** The stored fields of a scheduler. `data` and `opts` are JSON. */
interface Template extends RepeatableOptions {
  readonly data: string;
  readonly opts: string;
}

/** The number of following times that a new scheduler tries, while a kept job has the id of its first job. */
const MAX_SKIPPED_TIMES = 32;

/** Returns the first time after `nowMs` that is `offset` past a multiple of `every`. */
const alignedAfter = (nowMs: number, every: number, offset: number): number => {
  const timeMs = nowMs - (nowMs % every) + offset;
  return timeMs > nowMs ? timeMs : timeMs + every;
};

/** Returns the time of an interval's next job. Times that have passed are skipped. */
function nextTimeOf(
  { every = 1, offset, startDate }: RepeatableOptions,
  lastMs: number | undefined,
  nowMs: number,
): number {
  if (lastMs !== undefined)
    return Math.floor(lastMs + every < nowMs ? alignedAfter(nowMs, every, offset ?? 0) : lastMs + every);
  if (startDate) return Math.max(startDate, nowMs);
  return offset ? Math.floor(alignedAfter(nowMs, every, offset)) : nowMs;
}

/** Only the process that creates a scheduler applies its own limit, so that a worker's lower limit can't stop it. */
const ANY_SIZE = { maxValueBytes: MAX_VALUE_BYTES };

export abstract class Schedulers extends Producer {
  readonly #upserts = new CallWindow();

  async addJobScheduler(
    givenId: GivenId,
    patternMs: number,
    data: string,
    templateOptions: JobsOptions,
    given: RepeatableOptions,
    jobOptions: JobsOptions,
  ): Promise<[string, number]> {
    const id = String(givenId);
    limitData(this.link.queues, encodeJsonData(data));
    // An interval from an environment variable is a string, which `+` would concatenate instead of add.
    const repetition = given.every
      ? { ...given, every: Number(given.every), offset: Number(given.offset ?? 0) }
      : given;
    const { every } = repetition;
    return this.#upsertInTurn(id, async (machine) => {
      for (let skipped = 0; ;) {
        const scheduler = await machine.jobScheduler({ queue: this.queue, id });
        const old: Template | undefined = scheduler === null ? undefined : JSON.parse(scheduler.template);
        const nowMs = programTimeMs();
        const lastMs = old?.every === every ? scheduler?.timeMs : undefined;
        const keepsTime = scheduler?.isReplaceable && lastMs !== undefined;
        // If the job for the pattern's next time was promoted, and has run, the job after it stays the next one.
        const ofPattern = skipped > 0 && scheduler?.isReplaceable ? scheduler.timeMs : patternMs;
        const firstMs = every ? (keepsTime ? lastMs : nextTimeOf(repetition, lastMs, nowMs)) : ofPattern;
        const timeMs = firstMs + skipped * (every ?? 0);
        const offset = repetition.offset || (scheduler?.isReplaceable ? old?.offset : every ? firstMs % every : 0);
        const template = { ...repetition, offset, data, opts: JSON.stringify(templateOptions) } as Template;
        const previous = scheduler && { job: scheduler.job, isReplaced: scheduler.isReplaceable };
        const request = {
          ...this.#toRequest(id, template, timeMs, jobOptions),
          previous,
          template: limitData(ANY_SIZE, JSON.stringify(template), "template of the scheduler"),
        };
        const response = await machine.addSchedulerJob(request);
        if (response === "added") return [request.job.id, Math.max(0, timeMs - nowMs)];
        if (response === "changed") continue;
        if (++skipped > (every ? MAX_SKIPPED_TIMES : 1)) {
          throw bullError(every ? "slotsTaken" : "idTaken", id, "addJobScheduler");
        }
      }
    });
  }

  /** Runs an upsert after an earlier `pause` or `add`. Only the later calls for the same scheduler wait for it. */
  #upsertInTurn<T>(id: string, upsert: (machine: QueuesClient) => Promise<T>): Promise<T> {
    const earlier = Promise.resolve(this.link.whenEnded(STARTS));
    const run = (machine: QueuesClient): Promise<T> => earlier.then(() => this.#upserts.run(() => upsert(machine)));
    return this.link.sendInTurn(run, [`schedule ${id}`]);
  }

  /**
   * Adds the job after the one that a worker has taken. Returns null if that was not the scheduler's most recent job.
   */
  updateJobSchedulerNextMillis(
    id: string,
    patternMs: number,
    _data: string,
    jobOptions: JobsOptions,
    takenId?: string,
  ): Promise<string | null> {
    return this.link.insist(async (machine) => {
      const scheduler = await machine.jobScheduler({ queue: this.queue, id });
      if (scheduler === null || scheduler.job !== takenId) return null;
      const template: Template = JSON.parse(scheduler.template);
      const timeMs = template.every ? nextTimeOf(template, scheduler.timeMs, programTimeMs()) : patternMs;
      const request = {
        ...this.#toRequest(id, template, timeMs, jobOptions),
        previous: { job: scheduler.job, isReplaced: false },
      };
      return (await machine.addSchedulerJob(request)) === "added" ? request.job.id : null;
    });
  }

  #toRequest(
    id: string,
    { name, data }: Template,
    timeMs: number,
    options: JobsOptions & { readonly repeat?: RepeatableOptions },
  ): Omit<SchedulerJobRequest, "previous"> {
    const jobId = `repeat:${id}:${timeMs}`;
    const timestamp = programTimeMs();
    const repeat = { ...options.repeat, offset: options.repeat?.offset ?? undefined }; // Redis stores no null.
    // For a pattern, the worker computes the next time from `prevMillis`.
    const previous = options.prevMillis !== undefined && { prevMillis: timeMs };
    const opts = { ...options, ...previous, repeat, jobId, timestamp, delay: Math.max(0, timeMs - timestamp) };
    const job = toPushEntry(ANY_SIZE, { name, data, opts, timestamp, repeatJobKey: id }, jobId);
    return { queue: this.queue, id, timeMs, job: { ...job, id: jobId } };
  }

  /** Returns 0 if the scheduler was removed, and 1 if there was none. */
  async removeJobScheduler(given: GivenId): Promise<number> {
    const id = String(given);
    const remove = (machine: QueuesClient) => machine.removeJobScheduler({ queue: this.queue, id });
    return Number(!(isName(id) && (await this.link.sendOneInTurn(remove, [`schedule ${id}`]))));
  }

  /** Returns the fields of a scheduler as a flat list of names and values, and the time of its next job. */
  async getJobScheduler(given: GivenId): Promise<[string[] | null, string | null]> {
    const id = String(given);
    const scheduler = isName(id)
      ? await this.link.read((machine) => machine.jobScheduler({ queue: this.queue, id }), [`schedule ${id}`])
      : null;
    if (scheduler === null) return [null, null];
    const fields = Object.entries({ ...JSON.parse(scheduler.template), ic: scheduler.count });
    const stored = fields.filter(([name, value]) => value !== null && (value !== "{}" || name === "name"));
    return [stored.flat().map(String), `${scheduler.timeMs}`];
  }

  async getJobSchedulerData(id: string): Promise<Record<string, string>> {
    const fields = (await this.getJobScheduler(id))[0] ?? [];
    return Object.fromEntries(fields.flatMap((name, i) => (i % 2 === 0 ? [[name, fields[i + 1] ?? ""]] : [])));
  }

  async isJobScheduler(id: string): Promise<boolean> {
    return (await this.getJobScheduler(id))[1] !== null;
  }

  /** Returns a flat list of ids and times. */
  async getJobSchedulersRange(start: number, end: number, asc: boolean): Promise<string[]> {
    const { skip, limit } = toRange(start, end, await this.getJobSchedulersCount());
    const all: (readonly [string, number])[] = [];
    while (all.length < limit) {
      const request = { queue: this.queue, skip: skip + all.length, limit: limit - all.length, isReversed: !asc };
      const { page } = await this.link.read((machine) => machine.jobSchedulers(request), ["schedules"]);
      if (page.length === 0) break;
      all.push(...page);
    }
    return all.flat().map(String);
  }
}
