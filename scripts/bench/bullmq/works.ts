/** The BullMQ program that `npm run bench -- bullmq` runs, and the checks of its results. Only the backend differs. */

import { FlowProducer, Queue, Worker } from "bullmq";
import type { PreparedWork, Work } from "../compare/works.ts";
import { ONE_PROGRAM, PendingJobs } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import type { BullSystem } from "./systems.ts";

const QUEUE = "jobs";
const CONCURRENCY = 64;
const BULK_SIZE = 100;
const CHILDREN = 3;
/** The rate that is assumed for the size of the first backlog, in jobs per second. */
const FIRST_RATE = 500;

const jobOf = (id = "") => ({
  name: "mail",
  data: { id, to: "ann@example.com", subject: "Welcome" },
  opts: { removeOnComplete: true },
});

/** A queue, and at most one worker. */
class Program {
  readonly queue: Queue;
  readonly #system: BullSystem;
  #worker: Worker | undefined;
  #runs = 0;

  constructor(system: BullSystem) {
    this.#system = system;
    this.queue = new Queue(QUEUE, { connection: system.connection }, system.backend) as Queue;
  }

  add(id?: string): Promise<unknown> {
    const { name, data, opts } = jobOf(id);
    return this.queue.add(name, data, opts);
  }

  addBulk(count: number): Promise<unknown> {
    return this.queue.addBulk(Array.from({ length: count }, () => jobOf()));
  }

  /** @param onCompleted gets the `id` in the data of a job, when the backend has confirmed the end of the job */
  async startWorker(onCompleted: (id: string) => void): Promise<Worker> {
    const { connection, backend } = this.#system;
    await this.queue.waitUntilReady();
    const run = async (): Promise<void> => void this.#runs++;
    this.#worker = new Worker(QUEUE, run, { connection, concurrency: CONCURRENCY }, backend) as Worker;
    this.#worker.on("completed", ({ data }) => onCompleted(data.id));
    await this.#worker.waitUntilReady();
    return this.#worker;
  }

  /** @throws Failure unless the worker has run `runs` jobs, and `left` jobs have not ended */
  async check(runs: number, left: number): Promise<void> {
    const counted = await this.queue.getJobCountByTypes("waiting", "active", "delayed", "waiting-children");
    if (this.#runs === runs && counted === left) return;
    const { name } = this.#system;
    throw wrongResult(`${name} has run ${this.#runs} jobs instead of ${runs}, and has ${counted} instead of ${left}.`);
  }

  /** Checks that `runs` jobs have run and none is left, and closes the queue and the worker. */
  async finish(runs: number): Promise<void> {
    await this.check(runs, 0);
    await this.#worker?.close();
    await this.queue.close();
  }
}

/** Each caller adds `size` jobs at a time, and no worker runs. */
async function prepareAdding(system: BullSystem, size: number): Promise<PreparedWork> {
  const program = new Program(system);
  await program.queue.waitUntilReady();
  let added = 0;
  return {
    async call() {
      await (size === 1 ? program.add() : program.addBulk(size));
      added += size;
    },
    async afterRound() {
      await program.check(0, added);
      await program.queue.drain();
      added = 0;
    },
    finish: () => program.finish(0),
  };
}

/**
 * A worker runs the jobs of a backlog, with one slot for each caller. A call waits for the next completed job. The
 * queue is paused while it gets as many jobs as the previous rate suggests for the round.
 */
async function prepareBacklog(system: BullSystem): Promise<PreparedWork> {
  const program = new Program(system);
  const rates = new Map<number, number>();
  const waiting: (() => void)[] = [];
  /** The completed jobs that no call has counted yet. */
  let uncounted = 0;
  let added = 0;
  let backlog = { jobs: 0, resumedMs: 0 };
  const worker = await program.startWorker(() => (waiting.length > 0 ? waiting.shift()?.() : uncounted++));
  const call = async (): Promise<void> => {
    if (uncounted > 0) uncounted--;
    else await new Promise<void>((resolve) => waiting.push(resolve));
  };
  return {
    call,
    async beforeRound({ callers }, seconds) {
      const measured = Math.max(callers, Math.ceil(seconds * (rates.get(callers) ?? FIRST_RATE)));
      // The first jobs are not measured, because a worker fills its slots one after the other.
      const first = 2 * callers;
      await program.queue.pause();
      worker.concurrency = callers;
      for (let left = first + measured; left > 0; left -= BULK_SIZE) await program.addBulk(Math.min(left, BULK_SIZE));
      backlog = { jobs: first + measured, resumedMs: performance.now() };
      added += backlog.jobs;
      await program.queue.resume();
      await Promise.all(Array.from({ length: first }, call));
      return measured;
    },
    async afterRound({ callers }) {
      // The rate of a short round can be far too high, because its jobs might complete together with the first jobs.
      rates.set(callers, (1_000 * backlog.jobs) / (performance.now() - backlog.resumedMs));
    },
    finish: () => program.finish(added),
  };
}

/** Each caller adds a job, and waits until the job has completed. */
async function prepareJobs(system: BullSystem): Promise<PreparedWork> {
  const program = new Program(system);
  const pending = new PendingJobs();
  await program.startWorker(pending.onDone);
  return { call: pending.callOf((id) => program.add(id)), finish: () => program.finish(pending.added) };
}

/** Each caller adds a parent with its children, and waits until the parent has completed. */
async function prepareFlows(system: BullSystem): Promise<PreparedWork> {
  const program = new Program(system);
  const pending = new PendingJobs();
  await program.startWorker(pending.onDone);
  const flows = new FlowProducer({ connection: system.connection }, system.backend);
  await flows.waitUntilReady();
  const children = Array.from({ length: CHILDREN }, () => ({ ...jobOf(), queueName: QUEUE }));
  return {
    call: pending.callOf((id) => flows.add({ ...jobOf(id), queueName: QUEUE, children })),
    finish: () => flows.close().then(() => program.finish((1 + CHILDREN) * pending.added)),
  };
}

export const WORKS: Readonly<Record<string, Work<BullSystem>>> = {
  add: { loads: ONE_PROGRAM, prepare: (system) => prepareAdding(system, 1) },
  "add-bulk": { loads: ONE_PROGRAM.slice(0, 1), prepare: (system) => prepareAdding(system, BULK_SIZE) },
  process: { loads: ONE_PROGRAM, prepare: prepareBacklog },
  "add-and-process": { loads: ONE_PROGRAM, prepare: prepareJobs },
  flows: { loads: ONE_PROGRAM.slice(1), prepare: prepareFlows },
};
