/**
 * The program of each replica increments one counter, and checks the results. With the feature `actors`, it also runs
 * and calls actors. With the feature `queues`, it also adds and runs jobs.
 */

import { sleep } from "../../../src/base/async/wait.ts";
import { hasCode } from "../../../src/base/errors.ts";
import { type AnyActor, type Client, defineActor } from "../../../src/client.ts";
import type { ClusterNode } from "../../../src/join/index.ts";
import type { Count } from "../coverage.ts";
import type { ReportViolation } from "../invariants.ts";
import { isExpected } from "../workloads/features/feature.ts";
import { idOf, type Pod } from "./fleet.ts";
import { Tally } from "./tally.ts";

/** The longest time between two calls of the counter, two bursts of actor calls, and two bursts of jobs. */
const MAX_PAUSE_MS = { counter: 1_000, actors: 1_500, jobs: 16_000 };
const ACTOR_IDS = ["a", "b", "c"];
/** A program makes up to this number of calls of one actor at once, or adds up to this number of jobs. */
const MAX_BURST = 32;
const QUEUE = "jobs";
const QUEUE_OPTIONS = { defaultJobOptions: { attempts: 100 } };
const MAX_JOB_MS = 200;

const counter = defineActor({
  name: "counter",
  state: () => ({ sum: 0 }),
  methods: { add: ({ state }) => ++state.sum },
});

export interface ProgramsOptions {
  readonly features: readonly string[];
  readonly report: ReportViolation;
  readonly count: Count;
  nowMs(): number;
}

export class Programs {
  /** Calls of the counter that have started before this time are allowed to fail, because a fault was active. */
  excusedUntilMs = Number.POSITIVE_INFINITY;
  readonly #options: ProgramsOptions;
  readonly #running = new Map<Pod, { readonly stop: AbortController; readonly done: Promise<void> }>();
  readonly #cancelled = new Set<Pod>();
  readonly #counter: Tally;
  /** By the id of the actor. */
  readonly #actors: ReadonlyMap<string, Tally>;
  /** The jobs whose `pushBulk` has succeeded, and the jobs that a worker has run to their end. */
  readonly #addedJobs: number[] = [];
  readonly #finishedJobs = new Set<number>();
  #createdJobs = 0;

  constructor(options: ProgramsOptions) {
    const { features, report } = options;
    this.#options = options;
    this.#counter = new Tally("the counter", report);
    const ids = features.includes("actors") ? ACTOR_IDS : [];
    this.#actors = new Map(ids.map((id) => [id, new Tally(`the actor ${id}`, report)]));
  }

  /** The highest value that the counter has returned. */
  get acknowledged(): number {
    return this.#counter.acknowledged;
  }

  /** The option `actors` of `join`. */
  get actorTypes(): readonly AnyActor[] {
    return this.#actors.size > 0 ? [counter] : [];
  }

  start(pod: Pod, { client }: ClusterNode): void {
    if (this.#cancelled.has(pod)) return;
    const stop = new AbortController();
    const repeat = async (maxPauseMs: number, operate: () => Promise<void>): Promise<void> => {
      while (!stop.signal.aborted) {
        await operate().catch((error) => this.#checkError(pod, error));
        await sleep(pod.process.environment.clock, pod.prng.between(0, maxPauseMs), stop.signal);
      }
    };
    this.#running.set(pod, { stop, done: repeat(MAX_PAUSE_MS.counter, () => this.#increment(pod, client)) });
    if (this.#actors.size > 0) void repeat(MAX_PAUSE_MS.actors, () => this.#callActor(pod, client));
    if (!this.#options.features.includes("queues")) return;
    this.#startWorker(pod, client);
    void repeat(MAX_PAUSE_MS.jobs, () => this.#addJobs(pod, client));
  }

  /** A program that gets a stop signal during `join` makes no calls: its replica might never find the cluster. */
  cancel(pod: Pod): void {
    this.#cancelled.add(pod);
  }

  /**
   * Stops the program. Resolves when its current call of the counter has ended, as a server finishes its requests
   * before it closes its node. Its actors and jobs are still running then.
   */
  async drain(pod: Pod): Promise<void> {
    const running = this.#running.get(pod);
    running?.stop.abort();
    await running?.done;
  }

  /** Forgets the results so far, because a cluster after `--force-new-cluster` might have lost writes. */
  forget(): void {
    for (const tally of [this.#counter, ...this.#actors.values()]) tally.forget();
  }

  /**
   * Expects that each actor responds to another call, and that all jobs so far finish. The returned function describes
   * something that has not happened yet, or returns null.
   */
  expectProgress(): () => string | null {
    const actors = [...this.#actors].map(([id, tally]) => ({ id, tally, before: tally.acknowledged }));
    const jobs = [...this.#addedJobs];
    return () => {
      const silent = actors.find(({ tally, before }) => tally.acknowledged === before);
      if (silent !== undefined) return `the actor ${silent.id} responds to no call`;
      const job = jobs.find((one) => !this.#finishedJobs.has(one));
      return job === undefined ? null : `job ${job} has not finished`;
    };
  }

  #checkError(pod: Pod, error: unknown): void {
    // The replicas of the old cluster stop with `WRONG_CLUSTER` after a new cluster was forced.
    if (isExpected(error) || hasCode(error, "WRONG_CLUSTER")) return;
    this.#options.report("no-unexpected-error", `the program of ${idOf(pod)}: ${error}`);
  }

  async #increment(pod: Pod, client: Client): Promise<void> {
    const { count, report, nowMs } = this.#options;
    const startMs = nowMs();
    count("otherOperations");
    try {
      await this.#counter.add(() => client.counter("calls").add());
    } catch (error) {
      if (startMs >= this.excusedUntilMs) report("calls-succeed", `a call of ${idOf(pod)} failed: ${error}`);
    }
  }

  async #callActor(pod: Pod, client: Client): Promise<void> {
    const { count } = this.#options;
    const call = async (id: string, tally: Tally): Promise<void> => {
      count("actorCalls");
      await tally.add(() => client.actor(counter, id).add());
      count("actorResponses");
    };
    const [id, tally] = pod.prng.pick([...this.#actors]);
    await Promise.all(Array.from({ length: 1 + pod.prng.below(MAX_BURST) }, () => call(id, tally)));
  }

  async #addJobs({ prng }: Pod, client: Client): Promise<void> {
    const jobs = Array.from({ length: 1 + prng.below(MAX_BURST) }, () => ++this.#createdJobs);
    await client.queue<number>(QUEUE, QUEUE_OPTIONS).pushBulk(jobs.map((data) => ({ data, removeOnComplete: true })));
    this.#addedJobs.push(...jobs);
    this.#options.count("jobsAdded", jobs.length);
  }

  #startWorker(pod: Pod, client: Client): void {
    const durationMs = pod.prng.pick([0, MAX_JOB_MS]);
    client.queue<number>(QUEUE, QUEUE_OPTIONS).work(
      async ({ data, signal }) => {
        await sleep(pod.process.environment.clock, durationMs, signal);
        signal.throwIfAborted();
        if (this.#finishedJobs.has(data)) return;
        this.#finishedJobs.add(data);
        this.#options.count("jobsCompleted");
      },
      {
        concurrency: MAX_BURST,
        visibilityTimeoutMs: 2_000,
        onError: (error, job) => {
          if (error !== job?.signal.reason && !hasCode(error, "RELEASED")) this.#checkError(pod, error);
        },
      },
    );
  }
}
