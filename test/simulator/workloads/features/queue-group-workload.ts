/** Producers, workers and operators of queues with groups, limits and flows. `QueueModel` checks their commands. */

import { MIN_PAYLOAD_BYTES } from "../../../../src/base/codec/payload.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import type { BulkJob, ChildJob, FlowNode, Job, JobLimits, Queue, QueueWorker } from "../../../../src/client.ts";
import { queues } from "../../../../src/features/queue/machine/machine.ts";
import type { Prng } from "../../engine/prng.ts";
import type { Worker } from "../../workload.ts";
import {
  abortAfter,
  type CreateFeatureWorkload,
  type FeatureContext,
  type FeatureWorkload,
  hasAllowedClock,
  textOf,
} from "./feature.ts";
import { MAX_CHANGES } from "./programs.ts";
import { WITHOUT_LIMITS } from "./queue-commands/random-commands.ts";
import { QueueModel } from "./queue-model/model.ts";
import type { ModelJob } from "./queue-model/model-job.ts";
import { Shortage } from "./queue-model/shortage.ts";
import { MAX_DURATION_MS } from "./queue-model/start-checker.ts";
import { Subscribers } from "./queue-model/subscribers.ts";
import { StartCounter } from "./start-counter.ts";

const OPTIONS = { visibilityTimeoutMs: 600 };
const GROUPS = ["a", "b", "c"];
const ORDER_KEYS = ["x", "y"];
/** Small enough that all open jobs finish soon after the recovery, even at the lowest rate limit. */
const MAX_OPEN_JOBS = 24;
const MAX_BULK_JOBS = 8;
const MAX_CHILDREN = 3;
const MAX_CONCURRENCY = 4;
const MAX_DELAY_MS = 200;
const MAX_WORK_MS = 800;
const MAX_RUN_MS = 150;
/** Operators pick among this number of most recently added jobs. */
const RECENT_JOBS = 40;
const RETRIES = 4;
const SIMILAR_JOBS = 3;
const BURST_DELAY_MS = 20;
const DRAINED_STATES = [
  ["waiting", "delayed", "waiting-children"],
  ["waiting", "completed"],
  ["delayed", "failed"],
] as const;
/** Undefined stands for the default retention. */
const RETENTIONS = [true, false, false, undefined, undefined, 2, { count: 2, ageMs: 1_500 }, { ageMs: 400 }];
/** All jobs with one deduplication id get the same options of deduplication. */
const IDENTITIES = [
  { deduplication: { id: "plain" } },
  { deduplication: { id: "throttled", ttlMs: 20 } },
  { deduplication: { id: "debounced", replace: true } },
  { deduplication: { id: "debounced", replace: true } },
  { deduplication: { id: "extended", replace: true, ttlMs: 200, extend: true } },
  { deduplication: { id: "overlapping", replace: true }, mayOverlap: true },
];
/** Makes a result too large for its event. */
const PADDING = ".".repeat(1_024);

type JobAction = "retry" | "remove" | "cancel" | "changeDelay" | "updateData" | "changePriority";

interface Mix {
  readonly queues: readonly [string, ...string[]];
  /** If true, the roots of flows are added to all queues, which then wait for each other. Otherwise only to the first. */
  readonly hasCrossedFlows?: boolean;
  /**
   * The share of jobs that have children, the probability that `setLimits` sets each limit, and the share of attempts
   * that fail.
   */
  readonly flowShare: number;
  readonly limitShare: number;
  readonly failureShare: number;
  /** If true, half of the operations send a command into the middle of work that takes several commands. */
  readonly hasBursts?: true;
  /** If true, running jobs log lines and add jobs, and operators change priorities and free deduplication ids. */
  readonly hasEdits?: true;
  /** If true, most ordered jobs that are pushed have an `orderKey` instead. */
  readonly hasOrderKeys?: true;
}

export const createQueueGroupWorkload: CreateFeatureWorkload = (context) =>
  new GroupWorkload(context, { queues: ["tenants"], flowShare: 0.05, limitShare: 0.6, failureShare: 0.25 });

export const createQueueFlowWorkload: CreateFeatureWorkload = (context) =>
  new GroupWorkload(context, {
    queues: ["flows", "flows 2"],
    hasCrossedFlows: context.prng.chance(0.5),
    flowShare: 0.7,
    limitShare: 0.1,
    failureShare: 0.4,
  });

export const createQueueBurstWorkload: CreateFeatureWorkload = (context) =>
  new GroupWorkload(context, {
    queues: ["bursts"],
    flowShare: 0.05,
    limitShare: 0.1,
    failureShare: 0.25,
    hasBursts: true,
  });

export const createQueueEditWorkload: CreateFeatureWorkload = (context) =>
  new GroupWorkload(context, {
    queues: ["edits", "edits 2"],
    flowShare: 0.2,
    limitShare: 0.2,
    failureShare: 0.25,
    hasEdits: true,
  });

export const createQueueKeyWorkload: CreateFeatureWorkload = (context) =>
  new GroupWorkload(context, {
    queues: ["keys"],
    flowShare: 0.2,
    limitShare: 0.3,
    failureShare: 0.25,
    hasOrderKeys: true,
  });

const getQueue = ({ client }: Worker, name: string): Queue<unknown> => client.queue(name);
const pickDelay = (prng: Prng, chance: number): number => (prng.chance(chance) ? prng.between(0, MAX_DELAY_MS) : 0);

function pickRetention(prng: Prng): Pick<ChildJob, "removeOnComplete" | "removeOnFail"> {
  const pick = (chance: number, usual: boolean) =>
    prng.chance(chance) ? usual : RETENTIONS[prng.below(RETENTIONS.length)];
  const [removeOnComplete, removeOnFail] = [pick(0.4, true), pick(0.4, false)];
  return {
    ...(removeOnComplete !== undefined && { removeOnComplete }),
    ...(removeOnFail !== undefined && { removeOnFail }),
  };
}

/** Selects one group, or the whole queue. */
const pickGroup = (prng: Prng, chance: number) => (prng.chance(chance) ? { group: prng.pick(GROUPS) } : {});

class GroupWorkload implements FeatureWorkload {
  readonly #context: FeatureContext;
  readonly #mix: Mix;
  readonly #shortage: Shortage;
  readonly #model: QueueModel;
  readonly #subscribers: Subscribers;
  readonly #starts: StartCounter;
  readonly #orderedShare: number;
  readonly #resultPrefix: string;
  /** The share of data and results that are large enough to go to the disk. */
  readonly #payloadShare: number;
  #created = 0;
  #lastWorkers: QueueWorker[] | null = null;
  #isLastSubscriberBehind: (() => boolean) | null = null;

  constructor(context: FeatureContext, mix: Mix) {
    this.#context = context;
    this.#mix = mix;
    this.#shortage = new Shortage(context.log);
    this.#model = new QueueModel(context, mix.queues, this.#shortage);
    this.#subscribers = new Subscribers(context, this.#model);
    this.#starts = new StartCounter(context);
    this.#orderedShare = context.prng.pick(mix.hasOrderKeys ? [0.5, 0.9] : [0.1, 0.1, 0.5, 0.9]);
    this.#payloadShare = context.prng.pick([0, 0.3]);
    this.#resultPrefix = `result in ${mix.queues[0]} of job `;
  }

  async start(worker: Worker): Promise<void> {
    if (worker.prng.chance(0.5)) await this.#subscribers.subscribe(getQueue(worker, this.#mix.queues[0]));
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    const queue = getQueue(worker, prng.pick(this.#mix.queues));
    const canLackMemory = Number.isFinite(this.#context.queueSizes.historyBytes);
    if (canLackMemory && prng.chance(0.1)) return this.#shortage.set(worker, prng.chance(0.6));
    if (this.#mix.hasBursts && prng.chance(0.5)) return this.#burst(worker, queue);
    if (this.#mix.hasEdits && prng.chance(0.4)) return this.#edit(worker);
    const choice = prng.next();
    if (choice < 0.24) await this.#workForAWhile(worker);
    else if (choice < 0.47) await this.#push(worker);
    else if (choice < 0.54) await this.#pushSimilar(worker);
    else if (choice < 0.65) await this.#setLimits(prng, queue);
    else if (choice < 0.73) await this.#changeJob(worker, prng.pick(["remove", "remove", "changeDelay", "updateData"]));
    else if (choice < 0.78) await this.#changeJob(worker, "cancel");
    else if (choice < 0.83) for (let i = 0; i < RETRIES; i++) await this.#changeJob(worker, "retry");
    else if (choice < 0.86) await queue.retryAll(pickGroup(prng, 0.3));
    else if (choice < 0.89) await this.#read(worker);
    else if (choice < 0.93) {
      const job = await queue.take({ ...OPTIONS, signal: abortAfter(worker, MAX_DELAY_MS) });
      if (prng.chance(0.5)) await job.moveToDelayed({ delayMs: pickDelay(prng, 0.5) }); // Otherwise it stalls.
    } else if (choice < 0.96) await this.#drain(worker, queue);
    else await this.#pause(worker, queue);
  }

  /**
   * Runs workers until all jobs have finished. It lifts only limits that allow no job at all, because changing the
   * other limits could wake a job that the queue has wrongly forgotten.
   */
  async findUnreleased(worker: Worker): Promise<string | null> {
    const run = (job: Job<unknown>): Promise<string> => this.#complete(worker, job);
    this.#isLastSubscriberBehind ??= await this.#subscribers.subscribe(getQueue(worker, this.#mix.queues[0]));
    // The shortage ends only when the workers are idle, because the leader then has to notice the free capacity.
    if (this.#lastWorkers !== null && this.#shortage.isOn) await this.#shortage.set(worker, false);
    this.#lastWorkers ??= this.#startWorkers(worker, run, MAX_CONCURRENCY);
    for (const [name, checker] of this.#model.queues) {
      if (checker.needsResume(null)) await getQueue(worker, name).resume();
      if (checker.limitsOf("any group").concurrency === 0) await getQueue(worker, name).setLimits(WITHOUT_LIMITS);
      for (const group of GROUPS) {
        if (checker.needsResume(group)) await getQueue(worker, name).resume({ group });
        if (checker.limitsOf(group).concurrency === 0) await getQueue(worker, name).setGroupLimits(group, null);
      }
    }
    const [job] = [...this.#model.queues.values()].flatMap(({ jobs }) => [...jobs]);
    if (job !== undefined) return `job ${job.id} of ${job.queue} is ${job.state}`;
    return this.#isLastSubscriberBehind() ? "a subscriber has not got the last events" : null;
  }

  /** Removes the finished jobs and the limits. Then checks that the state has no queue and no result left. */
  async finish(worker: Worker): Promise<void> {
    await Promise.all(this.#lastWorkers?.map((one) => one.close()) ?? []);
    for (const name of this.#mix.queues) await getQueue(worker, name).drain({ states: ["completed", "failed"] });
    for (const { id, queue, state, outcome } of this.#model.jobs.values()) {
      // Also removes completed jobs that are not kept, because their results would stay for a minute.
      if (state === "removed" && outcome?.state === "completed") await getQueue(worker, queue).remove(id);
    }
    // The result of an operation would wait for a minute for its client.
    for (const one of this.#model.operations) await worker.client.machine(queues).continueOperation(one);
    // Events carry results too, so this replaces all changes that the cluster keeps.
    const other = getQueue(worker, "other changes");
    await Promise.all(Array.from({ length: MAX_CHANGES }, () => other.push(null)));
    await other.drain({ states: ["waiting"] });
    this.#context.log.on("queues", (event, machine) => {
      if (event.type !== "command" || event.name !== "setLimits") return;
      if (!Array.from(machine.snapshot(), textOf).join("").includes(this.#resultPrefix)) return;
      this.#context.report("resources-released", "the state has the result of a job, although all were removed");
    });
    for (const queue of this.#mix.queues.map((name) => getQueue(worker, name))) {
      await Promise.all([queue.setLimits(WITHOUT_LIMITS), ...GROUPS.map((group) => queue.setGroupLimits(group, null))]);
    }
    // The timer of a queue might still apply the new limits.
    while (this.#mix.queues.some((name) => this.#context.log.timers.delayOf(`queues:queue ${name}`) === 0))
      await worker.sleep(MAX_DELAY_MS);
    const { items } = await worker.client.machine(queues).list({ queue: this.#mix.queues[0], after: "", limit: 10 });
    // A queue with idle workers may stay, because the connection of a killed worker might not have ended yet.
    const left = items.find(({ idleWorkers, groups }) => idleWorkers === 0 || groups > 0);
    if (left !== undefined) this.#context.report("resources-released", `an empty queue stays: ${JSON.stringify(left)}`);
  }

  #startWorkers(worker: Worker, run: (job: Job<unknown>) => unknown, concurrency: number): QueueWorker[] {
    const onError = (error: unknown, job: Job<unknown> | null): void => {
      if (job === null) this.#context.report("no-unexpected-error", `a worker of ${worker.name} stops: ${error}`);
    };
    return this.#mix.queues.map((name) =>
      this.#starts.work(worker, getQueue(worker, name), run, { ...OPTIONS, concurrency, onError }),
    );
  }

  async #workForAWhile(worker: Worker): Promise<void> {
    const { prng, sleep } = worker;
    const run = async (job: Job<unknown>): Promise<string | undefined> => {
      this.#context.count("grants");
      this.#checkHolder(worker, job);
      if (prng.chance(0.7)) await sleep(prng.skewed(0, MAX_RUN_MS));
      if (prng.chance(0.05)) await job.progress(job.attempt);
      if (this.#mix.hasEdits && prng.chance(0.5)) await job.log(`line ${++this.#created}`);
      if (this.#mix.hasEdits && this.#model.openJobs < MAX_OPEN_JOBS && prng.chance(0.1)) {
        const { data, ...options } = this.#createJob(prng, 1);
        await getQueue(worker, this.#mix.queues[0]).push(data, { ...options, from: job });
      }
      if (this.#mix.hasEdits && (await this.#addChildren(worker, job))) return undefined;
      if (prng.chance(this.#mix.failureShare)) throw new Error("failed on purpose");
      return this.#complete(worker, job);
    };
    const running = this.#startWorkers(worker, run, 1 + prng.below(MAX_CONCURRENCY));
    await sleep(prng.between(0, MAX_WORK_MS));
    const options = prng.chance(0.3) ? { timeoutMs: 0 } : {};
    await Promise.all(running.map((one) => one.close(options)));
  }

  /** Returns true if the job has added children, which ends its attempt. */
  async #addChildren({ prng }: Worker, job: Job<unknown>): Promise<boolean> {
    const share = this.#model.jobs.get(job.id)?.parent ? 0.1 : 0.4;
    if (this.#model.openJobs >= MAX_OPEN_JOBS || !prng.chance(share)) return false;
    const children = Array.from({ length: 1 + prng.below(MAX_CHILDREN) }, () =>
      withoutOrder(this.#createChild(prng, 1)),
    );
    await job.waitForChildren(children);
    const missing = children.find(({ id }) => !this.#model.jobs.has(`${id}`));
    if (missing !== undefined)
      this.#context.report("flows-exact", `job ${job.id} has not added its child ${missing.id}`);
    return true;
  }

  /**
   * Checks that a worker's function runs only an active job, unless its signal has fired. The order and the limits that
   * the model checks for active jobs then also hold for the running functions.
   */
  #checkHolder(worker: Worker, { id, group, fencingToken, signal }: Job<unknown>): void {
    const job = this.#model.jobs.get(id);
    if (group !== (job?.options.group ?? null)) this.#context.report("queue-exact", `job ${id} has the group ${group}`);
    if (signal.aborted || !hasAllowedClock(this.#context, worker)) return;
    if (job?.state === "active" && job.token === fencingToken) return;
    this.#context.report("mutual-exclusion", `${worker.name} runs job ${id}, which it no longer has`);
  }

  /** Checks the results of a job's children, and returns the result of the job itself. */
  async #complete(worker: Worker, job: Job<unknown>): Promise<string> {
    const model = this.#model.jobs.get(job.id);
    const children = model?.children ?? [];
    // An optional child that is retried can complete during the call.
    const before = children.map(({ outcome }) => outcome?.result);
    const values = worker.prng.chance(0.5)
      ? await job.getChildrenValues()
      : (await job.getChildren()).map(({ result }) => result);
    // If this attempt is lost, a later attempt can have added children.
    const known = children.filter(({ isLate }, i) => i < values.length || !isLate || model?.token === job.fencingToken);
    const isExact = known.every(({ outcome }, i) => values[i] === before[i] || values[i] === outcome?.result);
    if (!isExact || values.length !== known.length) {
      this.#context.report("flows-exact", `job ${job.id} gets the results [${values}] instead of [${before}]`);
    }
    this.#checkHolder(worker, job);
    const result = `${this.#resultPrefix}${job.id}, token ${job.fencingToken}`;
    if (worker.prng.chance(0.04)) return result + PADDING;
    return worker.prng.chance(this.#payloadShare) ? result.padEnd(MIN_PAYLOAD_BYTES) : result;
  }

  #createData(prng: Prng): unknown {
    const number = ++this.#created;
    return prng.chance(this.#payloadShare) ? `${number}`.padEnd(MIN_PAYLOAD_BYTES) : number;
  }

  /** Returns a job that has no parent, and so can have an `orderKey`. */
  #createRoot(prng: Prng, depth: number): BulkJob<unknown> {
    const job = this.#createJob(prng, depth);
    const hasKey = this.#mix.hasOrderKeys && job.ordered && prng.chance(0.8);
    return hasKey ? { ...job, ordered: false, orderKey: prng.pick(ORDER_KEYS) } : job;
  }

  #createJob(prng: Prng, depth: number): ChildJob & { readonly id: string } {
    const hasChildren = prng.chance(this.#mix.flowShare * ([1, 0.4][depth] ?? 0));
    const createChild = (): ChildJob => this.#createChild(prng, depth + 1);
    return {
      data: this.#createData(prng),
      id: `${this.#created}`,
      delayMs: pickDelay(prng, 0.15),
      ...(prng.chance(0.8) && { group: prng.pick(GROUPS) }),
      ...(prng.chance(this.#orderedShare) ? { ordered: true } : { priority: prng.pick([0, 0, 1]) }),
      attempts: prng.pick([1, 1, 2, 3]),
      backoff: pickDelay(prng, 0.5),
      ...pickRetention(prng),
      ...(prng.chance(0.2) && { maxRunMs: MAX_RUN_MS / 5 }),
      children: Array.from({ length: hasChildren ? 1 + prng.below(MAX_CHILDREN) : 0 }, createChild),
    };
  }

  #createChild(prng: Prng, depth: number): ChildJob {
    return { ...this.#createJob(prng, depth), queue: prng.pick(this.#mix.queues), optional: prng.chance(0.2) };
  }

  async #push(worker: Worker): Promise<void> {
    const { prng } = worker;
    if (this.#model.openJobs >= MAX_OPEN_JOBS) return;
    const { queues: names, hasCrossedFlows } = this.#mix;
    const queue = getQueue(worker, hasCrossedFlows ? prng.pick(names) : names[0]);
    if (prng.chance(0.1)) {
      // Adds a flow that has the same child twice. The cluster notices this only after it has added other jobs of the
      // flow, so it has to undo them.
      const [child, { data, ...root }] = [this.#createJob(prng, 2), this.#createJob(prng, 0)];
      await queue.push(data, { ...root, children: [child, ...(root.children ?? []), child] }).catch((error) => {
        if (!hasCode(error, "INVALID_ARGUMENT")) throw error;
      });
      return;
    }
    const length = 1 + prng.below(Math.ceil(MAX_BULK_JOBS * (1 - this.#mix.flowShare) ** 2));
    // Equal jobs with a delay become due together.
    const same = prng.chance(0.4) ? { ...this.#createRoot(prng, 2), delayMs: pickDelay(prng, 0.6) } : null;
    const createJob = () => (same === null ? this.#createRoot(prng, 0) : { ...same, id: `${++this.#created}` });
    await queue.pushBulk(Array.from({ length }, createJob));
  }

  /** Adds jobs with one deduplication id, and waits in between, so that an earlier job can start. */
  async #pushSimilar(worker: Worker): Promise<void> {
    const { prng, sleep } = worker;
    const identity = prng.pick(IDENTITIES);
    for (let i = 0; i < SIMILAR_JOBS && this.#model.openJobs < MAX_OPEN_JOBS + SIMILAR_JOBS; i++) {
      const {
        id: _,
        data,
        ...job
      }: BulkJob<unknown> = this.#createRoot(prng, "replace" in identity.deduplication ? 2 : 1);
      await getQueue(worker, this.#mix.queues[0]).push(data, { ...job, ...identity });
      await sleep(prng.between(0, MAX_RUN_MS / 3));
    }
  }

  /** Adds jobs while many delays end. Then asks for a job while the groups get new limits. */
  async #burst(worker: Worker, queue: Queue<unknown>): Promise<void> {
    if (this.#model.openJobs >= MAX_OPEN_JOBS / 2) return this.#workForAWhile(worker);
    const group = GROUPS.at(-1) as string; // New limits reach this group last.
    const toJob = (_: unknown, i: number) => ({ data: null, group: GROUPS[i] ?? group, delayMs: BURST_DELAY_MS });
    await queue.pushBulk(Array.from({ length: MAX_BULK_JOBS }, toJob));
    await worker.sleep(BURST_DELAY_MS);
    for (let i = 0; i < SIMILAR_JOBS; i++) await queue.push(null, { group });
    const take = async () => (await queue.take({ ...OPTIONS, signal: abortAfter(worker, MAX_DELAY_MS) })).ack();
    const stopped = queue.setLimits({ group: { concurrency: 0 } });
    await Promise.all([stopped.finally(() => queue.setLimits({ group: { concurrency: null } })), take()]);
  }

  async #pause({ prng, sleep }: Worker, queue: Queue<unknown>): Promise<void> {
    const group = pickGroup(prng, 0.6);
    const isTimed = prng.chance(0.5);
    await queue.pause({ ...group, ...(isTimed && { durationMs: pickDelay(prng, 1) }) });
    if (prng.chance(0.5)) await queue.pause({ ...group, durationMs: 1 });
    if (isTimed) return;
    await sleep(pickDelay(prng, 1));
    await queue.resume(group);
  }

  async #drain(worker: Worker, queue: Queue<unknown>): Promise<void> {
    const { prng, client } = worker;
    const selection = { ...pickGroup(prng, 0.6), states: prng.pick(DRAINED_STATES) };
    // A client that sends only the first command is like a client that dies.
    await (prng.chance(0.5)
      ? queue.drain(selection)
      : client.machine(queues).sweep({ ...selection, action: "drain", queue: queue.name }));
  }

  #setLimits(prng: Prng, queue: Queue<unknown>): Promise<void> {
    const pickLimits = (scale: number): JobLimits => {
      const pickLimit = <Limit>(limit: Limit): Limit | null => (prng.chance(this.#mix.limitShare) ? limit : null);
      const concurrency = pickLimit(1 + prng.below(2 * scale));
      const windowMs = prng.pick([50, 200, MAX_DURATION_MS]);
      const rateLimit = pickLimit({ limit: scale + prng.below(3 * scale), windowMs });
      return prng.pick([{ concurrency }, { rateLimit }, { concurrency, rateLimit }]);
    };
    const [own, group] = [pickLimits(2), pickLimits(1)];
    if (prng.chance(0.5)) return queue.setLimits(prng.pick([own, { group }, { ...own, group }]));
    return queue.setGroupLimits(prng.pick(GROUPS), prng.chance(0.4) ? prng.pick([{ concurrency: 0 }, null]) : group);
  }

  #pickJob(prng: Prng, isWanted: (job: ModelJob) => boolean): ModelJob | undefined {
    const jobs = [...this.#model.jobs.values()].slice(-RECENT_JOBS).filter(isWanted);
    return jobs.length === 0 ? undefined : prng.pick(jobs);
  }

  async #changeJob(worker: Worker, action: JobAction): Promise<void> {
    const { prng } = worker;
    const isWanted = ({ state, options }: ModelJob): boolean => {
      if (action === "changePriority" && options.ordered) return false;
      return action === "retry" ? state === "failed" : state !== "removed" && state !== "completed";
    };
    const isRunning = (job: ModelJob): boolean => [job, ...job.children].some(({ state }) => state === "active");
    const job = (action === "cancel" && this.#pickJob(prng, isRunning)) || this.#pickJob(prng, isWanted);
    if (job === undefined) return;
    const queue = getQueue(worker, job.queue);
    try {
      if (action === "changeDelay") await queue.changeDelay(job.id, { delayMs: pickDelay(prng, 0.5) });
      else if (action === "updateData") await queue.updateData(job.id, this.#createData(prng));
      else if (action === "changePriority") await queue.changePriority(job.id, prng.below(3));
      else await queue[action](job.id);
    } catch (error) {
      if (!hasCode(error, "JOB_NOT_FOUND")) throw error; // The model has checked it.
    }
  }

  async #edit(worker: Worker): Promise<void> {
    const { prng } = worker;
    const choice = prng.next();
    if (choice < 0.6) await this.#changeJob(worker, "changePriority");
    else if (choice < 0.8) await this.#readLog(worker);
    else await Promise.all([this.#pushSimilar(worker), this.#freeDeduplicationId(worker)]);
  }

  async #readLog(worker: Worker): Promise<void> {
    const job = this.#pickJob(worker.prng, ({ log }) => log.length > 0);
    if (job === undefined) return;
    const minLength = job.log.length;
    const lines = await getQueue(worker, job.queue).getJobLogs(job.id);
    if (
      lines === null ? job.state === "removed" : `${lines}` === `${job.log.slice(0, Math.max(minLength, lines.length))}`
    )
      return;
    this.#context.report("jobs-exact", `a client gets the log [${lines}] of job ${job.id} instead of [${job.log}]`);
  }

  async #freeDeduplicationId(worker: Worker): Promise<void> {
    const { prng } = worker;
    const [model, queue] = [this.#model, getQueue(worker, this.#mix.queues[0])];
    // One command frees only a batch of the jobs that may overlap, and the simulated batches are tiny.
    const { id } = prng.pick(IDENTITIES.filter(({ mayOverlap }) => !mayOverlap)).deduplication;
    await worker.sleep(prng.between(0, MAX_RUN_MS));
    const events = model.events;
    const holder = await queue.getDeduplicationJobId(id);
    if (model.events === events && holder !== model.holderOf(id)) {
      this.#context.report("identity-exclusive", `job ${holder} holds "${id}" instead of ${model.holderOf(id)}`);
    }
    if (holder !== null || prng.chance(0.2)) await queue.removeDeduplicationId(id);
  }

  async #read(worker: Worker): Promise<void> {
    const { report } = this.#context;
    const job = this.#pickJob(worker.prng, ({ parent, state }) => parent === null && state !== "removed");
    if (job === undefined) return;
    const queue = getQueue(worker, job.queue);
    const known = new Set(this.#model.jobs.values());
    const [flow, groups] = await Promise.all([queue.getFlow(job.id), queue.getGroups(), queue.getLimits()]);
    if (flow !== null && !isSameTree(flow, job, known)) report("flows-exact", `a flow is ${JSON.stringify(flow)}`);
    if (groups.some(({ id }) => !GROUPS.includes(id))) report("queue-exact", `groups are ${JSON.stringify(groups)}`);
    try {
      const result = await queue.result(job.id, { timeoutMs: MAX_DELAY_MS });
      if (result !== job.outcome?.result) report("flows-exact", `job ${job.id} has the result ${result}`);
    } catch (error) {
      if (!hasCode(error, "JOB_FAILED", "JOB_NOT_FOUND")) throw error;
    }
  }
}

const withoutOrder = (job: ChildJob): ChildJob => ({
  ...job,
  ordered: false,
  children: (job.children ?? []).map(withoutOrder),
});

/**
 * Compares a flow with the model. A job that is no longer kept is allowed to have no children.
 *
 * @param known the jobs that were added before the call. The flow need not have later jobs
 */
function isSameTree({ id, queue, optional, children }: FlowNode, job: ModelJob, known: ReadonlySet<ModelJob>): boolean {
  if (id !== job.id || queue !== job.queue || optional !== job.isOptional) return false;
  if (children.length === 0 && job.state === "removed") return true;
  const expected = job.children.filter((one, i) => i < children.length || known.has(one));
  return (
    children.length === expected.length && expected.every((one, i) => isSameTree(children[i] as FlowNode, one, known))
  );
}
