/** BullMQ's objects on one backend, and all that a program can observe through them. */

import { EventEmitter, once } from "node:events";
import {
  type BackendFactory,
  type ConnectionOptions,
  FlowProducer,
  type IQueueBackend,
  type Job,
  Queue,
  QueueEvents,
  QueueEventsProducer,
  Worker,
  type WorkerOptions,
} from "bullmq";

export const STATES = [
  "waiting",
  "prioritized",
  "delayed",
  "waiting-children",
  "active",
  "completed",
  "failed",
] as const;
export const DEDUPLICATION_IDS = ["x", "y"];
export const HOUR_MS = 3_600_000;

/** A sequence has the basic calls, and the calls and job options of some topics. */
export type Topic = "edits" | "removal" | "flows" | "deduplication" | "limits" | "schedulers";
export type State = (typeof STATES)[number];
export type WorkerSettings = Pick<WorkerOptions, "name" | "limiter" | "removeOnComplete" | "removeOnFail">;
export type JobView = Awaited<ReturnType<typeof viewJob>>;
export type QueueView = Awaited<ReturnType<QueueObjects["view"]>>;
export type QueueEvent = { readonly event: string } & Record<string, unknown>;

export interface Backend {
  readonly connection: ConnectionOptions;
  /** Default: BullMQ's backend for Redis. */
  readonly factory?: BackendFactory<IQueueBackend>;
  /** Default: the events from now on. */
  readonly lastEventId?: string;
}

const MARKER = "marker";

async function viewJob(queue: Queue, job: Job, state: State, { parents, logged }: Side) {
  const id = job.id as string;
  const key = queue.toKey(id);
  const [dependencies = {}, logs] = await Promise.all([
    parents.has(key) ? job.getDependencies() : undefined,
    logged.has(key) ? queue.getJobLogs(id) : undefined,
  ]);
  return { ...job.toJSON(), id, key, queue: queue.name, state, dependencies, logs };
}

/** The objects of one queue. The worker never runs by itself: the calls take jobs with `getNextJob`. */
export class QueueObjects {
  readonly queue: Queue;
  readonly worker: Worker;
  readonly #listener: QueueEvents;
  readonly #publisher: QueueEventsProducer;
  readonly #markers = new EventEmitter();
  readonly #events: QueueEvent[] = [];

  constructor(name: string, { connection, factory, lastEventId = "$" }: Backend, settings: WorkerSettings) {
    const ofBackend = factory as never; // BullMQ's types default to its backend for Redis.
    this.queue = new Queue(name, { connection }, ofBackend);
    this.worker = new Worker(name, null, { connection, lockDuration: HOUR_MS, ...settings }, ofBackend);
    this.#publisher = new QueueEventsProducer(name, { connection }, ofBackend);
    this.#listener = new QueueEvents(name, { connection, lastEventId }, ofBackend);
    // Listeners would miss an event whose name this test does not know.
    this.#listener.emit = (event: string, ...[fields]: unknown[]) => {
      if (event === MARKER || event === "error") this.#markers.emit(event, fields);
      else if (!event.includes(":")) this.#events.push({ event, ...(typeof fields === "object" && fields) });
      return true;
    };
  }

  /** Returns the events since the previous call. */
  async takeEvents(): Promise<QueueEvent[]> {
    await Promise.all([once(this.#markers, MARKER), this.#publisher.publishEvent({ eventName: MARKER })]);
    return this.#events.splice(0);
  }

  /** Leaves out what the calls of the topics can't change, because reading takes most of a test's time. */
  async view(side: Side, topics: readonly Topic[]) {
    const { queue } = this;
    const viewJobs = async (state: State) =>
      Promise.all((await queue.getJobs(state, 0, -1, true)).map((job) => viewJob(queue, job, state, side)));
    const [counts, schedulers, holders, isPaused, limitMs] = await Promise.all([
      queue.getJobCounts(),
      topics.includes("schedulers") ? queue.getJobSchedulers(0, -1, true) : [],
      Promise.all(
        topics.includes("deduplication") ? DEDUPLICATION_IDS.map((id) => queue.getDeduplicationJobId(id)) : [],
      ),
      queue.isPaused(),
      topics.includes("limits") ? queue.getRateLimitTtl() : 0,
    ]);
    const jobs = (await Promise.all(STATES.filter((state) => counts[state] !== 0).map(viewJobs))).flat();
    return { jobs, counts, schedulers, holders, isPaused, isLimited: limitMs > 0 };
  }

  async close(): Promise<void> {
    await Promise.all([this.#listener.close(), this.worker.close(true), this.#publisher.close()]);
    await this.queue.obliterate({ force: true });
    await this.queue.close();
  }
}

export class Side {
  readonly queues: readonly QueueObjects[];
  readonly flows: FlowProducer;
  /** The token of the most recent attempt of each job, by the job's key. */
  readonly tokens = new Map<string, string>();
  /** The keys that have ever had children or a log. Reading these of all jobs would double the time of a test. */
  readonly parents = new Set<string>();
  readonly logged = new Set<string>();

  constructor(names: readonly string[], backend: Backend, settings: WorkerSettings) {
    this.queues = names.map((name) => new QueueObjects(name, backend, settings));
    this.flows = new FlowProducer({ connection: backend.connection }, backend.factory as never);
  }

  async close(): Promise<void> {
    await Promise.all([this.flows.close(), ...this.queues.map((objects) => objects.close())]);
  }
}
