/** Jobs that write streams, and pages that read them with one cursor through any client, a little at a time. */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Job, Queue, QueueWorker, StreamChunk } from "../../../../src/client.ts";
import { decodeData } from "../../../../src/features/queue/data.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type FeatureContext, type FeatureWorkload } from "./feature.ts";
import type { ObservedMachineEvent } from "./log-observer.ts";
import type { ArgsOf } from "./queue-commands/random-commands.ts";

const QUEUE = "streams";
const NAMES = ["a", "b"];
const ITEMS = 4;
const MAX_OPEN_JOBS = 4;
const MAX_WORK_MS = 2_000;
const MAX_READ_MS = 1_000;
/** The streams of a job that was removed are kept for a minute. */
const KEPT_MS = 60_000;

/**
 * How a job writes its streams: side by side, in steps with a sleep between them, or in lockstep with a reader, so that
 * a reader that misses a hint keeps the job from finishing.
 */
const KINDS = ["parallel", "steps", "lockstep"] as const;
type Kind = (typeof KINDS)[number];

type Chunk = Omit<StreamChunk<string>, "cursor">;

interface ObservedJob {
  /** The chunks in the log, by the token of their attempt and their index in it. */
  readonly chunks: Map<string, Chunk>;
  /** Null until the job has finished. */
  getFinishedMs: (() => number) | null;
  /** The page of the job, which only one client serves at a time. */
  readonly page: { count: number; cursor?: string; reader: Worker | null; hasEnded: boolean };
}

const getQueue = ({ client }: Worker): Queue<Kind> => client.queue<Kind>(QUEUE);

export class StreamWorkload implements FeatureWorkload {
  readonly microtaskTurns = 64;
  readonly #context: FeatureContext;
  readonly #jobs = new Map<string, ObservedJob>();
  #callCount = 0;
  #lastWorker: QueueWorker | null = null;

  constructor(context: FeatureContext) {
    this.#context = context;
    context.transitions.on((event, emitted) => {
      for (const { id, type } of emitted) {
        const page = { count: 0, reader: null, hasEnded: false };
        if (type === "added") this.#jobs.set(id, { chunks: new Map(), getFinishedMs: null, page });
        if (type === "completed") this.#getJob(id).getFinishedMs = context.log.startStopwatch();
      }
      this.#followCommand(event);
    });
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    const choice = prng.next();
    const unread = this.#unread;
    if (choice < 0.3 && unread.length < MAX_OPEN_JOBS)
      await getQueue(worker).push(prng.pick(KINDS), { attempts: 1_000, removeOnComplete: true });
    else if (choice < 0.7 && unread.length > 0) await this.#read(worker, prng.pick(unread));
    else {
      const running = this.#startWorker(worker);
      await worker.sleep(prng.between(0, MAX_WORK_MS));
      await running.close({ timeoutMs: prng.between(0, MAX_WORK_MS) });
    }
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    this.#lastWorker ??= this.#startWorker(worker);
    const open = [...this.#jobs.values()].filter(({ getFinishedMs }) => getFinishedMs === null);
    return open.length === 0 ? null : `${open.length} jobs with streams have not ended`;
  }

  async finish(worker: Worker): Promise<void> {
    await this.#lastWorker?.close();
    for (const id of this.#unread) await this.#read(worker, id, false);
  }

  get #unread(): string[] {
    return [...this.#jobs].flatMap(([id, { page }]) => (page.hasEnded ? [] : id));
  }

  #getJob(id: string): ObservedJob {
    return this.#jobs.get(id) as ObservedJob;
  }

  #startWorker(worker: Worker): QueueWorker {
    const run = async (job: Job<Kind>): Promise<void> => {
      const write = async (name: string) => void (await job.stream(name, this.#createSource(worker, job)));
      if (job.data === "parallel") await Promise.all(NAMES.map(write));
      else if (job.data === "lockstep") await write("a");
      else for (const name of NAMES) await job.step(name, () => write(name)).then(() => job.sleep("pause", 100));
    };
    const options = { visibilityTimeoutMs: 1_000, concurrency: MAX_OPEN_JOBS, backoff: 0, onError: () => {} };
    return getQueue(worker).work(run, options);
  }

  /** Each item has the number of its call, and its index. Some items are large enough to fill a pack. */
  async *#createSource(worker: Worker, { id, data, signal }: Job<Kind>): AsyncGenerator<string> {
    const { prng } = worker;
    const call = ++this.#callCount;
    const reader = getQueue(worker).readStreams<string>(id, { signal });
    try {
      for (let index = 0; index < ITEMS; index++) {
        if (prng.chance(0.03)) throw new Error("the source has failed");
        const item = `${call} ${index} `.padEnd(prng.chance(0.03) ? 33_000 : 0);
        yield item;
        if (data !== "lockstep") await worker.sleep(prng.pick([0, 60, 120]));
        else while (!(await reader.next()).value?.items.includes(item)) signal.throwIfAborted();
      }
    } finally {
      await reader.return?.();
    }
  }

  /** Continues the page of a job. An earlier reader of that page stops, like a connection that is lost. */
  async #read(worker: Worker, id: string, isLimited = true): Promise<void> {
    const { report, count } = this.#context;
    const job = this.#getJob(id);
    const { page } = job;
    const limit = isLimited && { signal: abortAfter(worker, worker.prng.between(0, MAX_READ_MS)) };
    page.reader = worker;
    try {
      for await (const { cursor, ...chunk } of getQueue(worker).readStreams(id, { after: page.cursor, ...limit })) {
        if (page.reader !== worker) return;
        const stored = [...job.chunks.values()][page.count++];
        page.cursor = cursor;
        count("chunksRead");
        if (JSON.stringify(chunk) !== JSON.stringify(stored))
          report("streams-exact", `chunk ${page.count} of job ${id} is wrong`);
      }
      if (page.reader !== worker) return;
      if (job.getFinishedMs === null || page.count !== job.chunks.size)
        report("streams-exact", `a reader of job ${id} ends after ${page.count} of ${job.chunks.size} chunks`);
    } catch (error) {
      if (!hasCode(error, "JOB_NOT_FOUND")) throw error;
      if ((job.getFinishedMs?.() ?? 0) < KEPT_MS)
        report("streams-exact", `the streams of job ${id} are gone too early`);
    }
    page.hasEnded = true;
  }

  /** Checks that a chunk continues its stream, and that only a whole stream is done. */
  #followCommand(event: ObservedMachineEvent): void {
    if (event.type !== "command" || event.name !== "addChunk") return;
    if (event.result.type !== "done" || event.result.value !== true) return;
    const { id, token, index, name, items, isFirst, isLast } = event.args as ArgsOf<"addChunk">;
    const { chunks } = this.#getJob(id);
    if (chunks.has(`${token} ${index}`)) return;
    const texts = items.map((item) => decodeData<string>("item", item));
    chunks.set(`${token} ${index}`, { name, reset: isFirst, items: texts, done: isLast });
    const ofName = [...chunks.values()].filter((chunk) => chunk.name === name);
    const shown = ofName.slice(ofName.findLastIndex(({ reset }) => reset)).flatMap((chunk) => chunk.items);
    const call = Number.parseInt(shown[0] ?? "", 10);
    if (shown.every((item, i) => item.startsWith(`${call} ${i} `)) && (!isLast || shown.length === ITEMS)) return;
    this.#context.report("streams-exact", `the stream ${name} of job ${id} has ${shown.map((item) => item.trim())}`);
  }
}
