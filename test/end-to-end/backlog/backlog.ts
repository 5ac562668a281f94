/** A queue of numbered jobs, whose data is checked whenever it comes back. `BACKLOG_JOBS` sets their number. */

import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { dataOf, isIntact, type JobData } from "../../../scripts/bench/backlog/data.ts";
import type { Client, PushOptions, Queue, ReadOptions } from "../../../src/client.ts";
import { POLL_MS } from "../cluster.ts";

export const JOBS = Number(process.env["BACKLOG_JOBS"] ?? 2_000);
export const JOB_BYTES = 3_000;
/** The time limit of a test, and of each of its calls. */
export const LONG = { timeoutMs: Math.max(600_000, 20 * JOBS) };

const PRODUCERS = 4;
const BATCH = 50;
const CONCURRENCY = 64;

/** Called with the number of jobs so far. The producer or the job waits for it. */
export type OnProgress = (count: number) => Promise<void>;

export class Backlog {
  readonly queue: Queue<JobData>;
  readonly #bytes: number;

  constructor(client: Client, bytes = JOB_BYTES) {
    this.queue = client.queue("backlog");
    this.#bytes = bytes;
  }

  /** Adds the jobs with the numbers from `from` up to `to`, in one call. */
  push(from: number, to: number, options: PushOptions = { removeOnComplete: true }): Promise<string[]> {
    const toJob = (_: unknown, i: number) => ({ data: dataOf(from + i, this.#bytes), ...options });
    return this.queue.pushBulk(Array.from({ length: to - from }, toJob), LONG);
  }

  /** Adds jobs with several producers, so that a kill always interrupts a call. */
  async fill(jobs: number, onProgress?: OnProgress, options?: PushOptions): Promise<void> {
    let [next, added] = [0, 0];
    const produce = async (): Promise<void> => {
      while (next < jobs) {
        const from = next;
        next = Math.min(from + BATCH, jobs);
        const { length } = await this.push(from, next, options);
        added += length;
        await onProgress?.(added);
      }
    };
    await Promise.all(Array.from({ length: PRODUCERS }, produce));
  }

  /** Checks that a node has exactly these waiting jobs, each with its own data. */
  async checkWaiting(jobs: number, options: ReadOptions = {}): Promise<void> {
    const numbers: number[] = [];
    for (let after: { after?: string } = {}; ;) {
      const page = await this.queue.getJobs({ state: "waiting", limit: 500, ...after, ...options, ...LONG });
      const last = page.at(-1);
      if (last === undefined) break;
      for (const { id, data } of page) assert.ok(isIntact(data, this.#bytes), `job ${id} has wrong data`);
      numbers.push(...page.map(({ data }) => data.number));
      after = { after: last.cursor };
    }
    assert.is(numbers.length, jobs);
    assert.is(new Set(numbers).size, jobs);
  }

  /**
   * Runs jobs until none is left. Checks that each has run once, and with its own data, unless it has failed.
   *
   * @param failed the number of jobs that have to fail without a run
   */
  async drain(jobs: number, { onProgress, failed = 0 }: { onProgress?: OnProgress; failed?: number } = {}) {
    const seen = new Set<number>();
    const problems: string[] = [];
    const worker = this.queue.work(
      async ({ id, data }) => {
        if (!isIntact(data, this.#bytes)) problems.push(`job ${id} has wrong data`);
        else if (seen.has(data.number)) problems.push(`job ${id} has run twice`);
        seen.add(data.number);
        await onProgress?.(seen.size);
        // A result is a payload too. Most jobs have none, because the cluster keeps results for a minute.
        return data.number % 100 === 0 ? data : undefined;
      },
      { concurrency: CONCURRENCY },
    );
    try {
      for (;;) {
        const counts = await this.queue.getJobCounts(LONG);
        assert.equal(problems, []);
        if (counts.waiting + counts.delayed + counts.active > 0) await sleep(5 * POLL_MS);
        else return assert.equal({ run: seen.size, failed: counts.failed }, { run: jobs - failed, failed });
      }
    } finally {
      await worker.close();
    }
  }
}
