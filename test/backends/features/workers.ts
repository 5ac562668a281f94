/** Workers of queues: stopping jobs, reporting failures, and controlling a worker. */

import * as assert from "uvu/assert";
import type { Job, Queue } from "../../../src/index.ts";
import { whenAborted } from "../../features/clients.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { type Feature, notSupported } from "../feature.ts";

const abortCodeOf = async ({ signal }: Job<unknown>) => ((await whenAborted(signal)) as { code: string }).code;

/** Waits for the end of a job, and returns the job. */
async function whenFinished<T>(queue: Queue<T>, id: string) {
  await queue.result(id).catch(() => {});
  return queue.getJob(id);
}

export const queueWorkers: Feature = {
  title: "[`maxRunMs`, `cancel`, and pausing a worker](handle-jobs-that-fail.md)",
  ifMissing: notSupported((client) => client.queue("work")),
  addTests(test) {
    test("the signal of a job that has ended is not aborted, not even when its client closes", async ([a, b]) => {
      const ends: Record<string, (job: Job<null>) => unknown> = {
        return: () => {},
        throw: () => Promise.reject(new Error("declined")),
        ack: (job) => job.ack(),
        nack: (job) => job.nack(),
        moveToDelayed: (job) => job.moveToDelayed({ delayMs: 3_600_000 }),
      };
      const signals: AbortSignal[] = [];
      const run = (job: Job<null>): unknown => signals.push(job.signal) && ends[job.id]?.(job);
      const worker = a.queue<null>("work").work(run, { onError: () => {} });
      await b.queue("work").pushBulk(Object.keys(ends).map((id) => ({ id, data: null, attempts: 1 })));
      await eventually("all jobs", () => signals.length === 5);
      await worker.close();
      await a.close();
      assert.not(signals.some(({ aborted }) => aborted));
    });

    test("a job is stopped at `maxRunMs`, and the next job of its ordered group runs", async ([a, b]) => {
      const queue = a.queue<string>("work", { defaultJobOptions: { group: "g", ordered: true } });
      const log: string[] = [];
      const run = async (job: Job<string>) => log.push(job.data === "hangs" ? await abortCodeOf(job) : job.data);
      await using _worker = b.queue<string>("work").work(run, { concurrency: 2, onError: () => {} });
      const id = await queue.push("hangs", { maxRunMs: 20, attempts: 2, backoff: 0 });
      await queue.result(await queue.push("next"));
      assert.equal(log, ["TIMEOUT", "TIMEOUT", "next"]);
      const job = await queue.getJob(id);
      assert.equal([job?.state, job?.failureCause], ["failed", "timeout"]);
      assert.match(job?.failedReason ?? "", "raise `maxRunMs`");
    });

    test("`cancel` aborts a job in another process, also after a change of leader", async ([a, b], { killLeader }) => {
      const queue = a.queue("work");
      const started = Promise.withResolvers<Job<unknown>>();
      const errors: unknown[] = [];
      const run = (job: Job<unknown>): Promise<unknown> => {
        started.resolve(job);
        return whenAborted(job.signal);
      };
      // No extension of the job finds the cancellation within the time limit of the test.
      const worker = b.queue("work").work(run, { visibilityTimeoutMs: 3_600_000, onError: (e) => errors.push(e) });
      const id = await queue.push(null);
      const running = await started.promise;
      await killLeader();
      assert.ok(await queue.cancel(id));
      assert.is(await abortCodeOf(running), "ABORTED");
      const job = await whenFinished(queue, id);
      await worker.close();
      assert.equal([job?.state, job?.failureCause, job?.attemptsMade, errors], ["failed", "cancelled", 1, []]);
    });

    test("a job knows its limit of attempts, keeps updated data, and gets the back-off of a function", async ([
      a,
      b,
    ]) => {
      const queue = a.queue<number>("work");
      const seen: unknown[] = [];
      const run = async (job: Job<number>): Promise<void> => {
        await job.updateData(job.data + 1);
        seen.push([job.data, job.maxAttempts, job.createdAt]);
        throw { status: 503 };
      };
      await using _worker = b.queue<number>("work").work(run, { backoff: () => 0, onError: () => {} });
      const job = await whenFinished(queue, await queue.push(0, { attempts: 2, backoff: 3_600_000 }));
      assert.equal(
        seen,
        [1, 2].map((data) => [data, 2, job?.createdAt]),
      );
      assert.is(job?.data, 2);
      assert.match(job?.failedReason ?? "", "status: 503");
    });

    test("a workflow keeps its steps and gets its message through a change of leader", async ([a, b], {
      killLeader,
    }) => {
      const queue = a.queue("work");
      const charged = Promise.withResolvers<void>();
      let charges = 0;
      await using _worker = b.queue("work").work(async (job) => {
        const receipt = await job.step("charge", () => String(++charges).repeat(1_000));
        charged.resolve();
        await job.sleep("nap", 1);
        return [receipt, await job.receive("approval")];
      });
      const id = await queue.push(null);
      await charged.promise;
      await killLeader();
      await queue.send(id, "approval", "yes");
      assert.equal([await queue.result(id), charges], [["1".repeat(1_000), "yes"], 1]);
    });

    test("a `nack` that ends a job for good reaches `onError` once", async ([a]) => {
      const queue = a.queue("work", { defaultJobOptions: { attempts: 2 } });
      const errors: unknown[] = [];
      const worker = queue.work((job) => job.nack({ reason: "declined" }), { onError: (error) => errors.push(error) });
      await whenFinished(queue, await queue.push(null));
      await worker.close();
      assert.equal(errors.map(String), ["ConclaveError: declined"]);
      assert.is(await codeOf(Promise.reject(errors[0])), "JOB_FAILED");
    });

    test("a worker runs jobs in batches, in which one bad job fails alone", async ([a, b]) => {
      const queue = a.queue<number>("work", { defaultJobOptions: { attempts: 3, backoff: 0 } });
      const ids = await queue.pushBulk(Array.from({ length: 20 }, (_, data) => ({ data })));
      const sizes: number[] = [];
      await using _worker = b.queue<number>("work").workBatch(
        (jobs) => {
          sizes.push(jobs.length);
          if (jobs.some(({ data }) => data === 7)) throw new Error("declined");
        },
        { size: 20, waitMs: 60_000, onError: () => {} },
      );
      const jobs = await Promise.all(ids.map((id) => whenFinished(queue, id)));
      assert.equal([sizes[0], jobs.filter((job) => job?.state !== "completed").map((job) => job?.data)], [20, [7]]);
    });

    test("a paused worker leaves its jobs to other workers, until it resumes", async ([a, b]) => {
      const queue = a.queue("work");
      const worker = b.queue("work").work(() => "worker", { concurrency: 3 });
      const whenIdle = (count: number) =>
        eventually("the idle workers", async () => (await queue.status()).idleWorkers === count);
      await whenIdle(1);
      await worker.pause();
      await whenIdle(0);
      const [first, second] = await queue.pushBulk([{ data: 1 }, { data: 2 }]);
      assert.equal([(await queue.take()).id, worker.isPaused], [first, true]);
      worker.resume();
      assert.equal([await queue.result(second ?? ""), worker.isPaused], ["worker", false]);
      await worker.close();
    });
  },
};
