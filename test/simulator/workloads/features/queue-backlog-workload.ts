/**
 * Clients that fill a queue with large jobs, and drain it again. The backlog outlives many snapshots, so the data,
 * results and stacks of its jobs come back from payload files. Faults damage these files or let their reads fail, and
 * some disks are small.
 */

import { saveBackup } from "../../../../src/backup.ts";
import { encodeText } from "../../../../src/base/codec/bytes.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import type { Job, JobInfo, Queue } from "../../../../src/client.ts";
import { encodeData } from "../../../../src/features/queue/data.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload, type FeatureContext, type FeatureWorkload } from "./feature.ts";
import { createLargeString } from "./large-strings.ts";
import { repeatTake } from "./repeated-take.ts";
import { StartCounter } from "./start-counter.ts";

const QUEUE = "backlog";
const VISIBILITY_TIMEOUT_MS = 1_000;
/** Jobs never use up their attempts, so only damage lets them fail. */
const OPTIONS = { defaultJobOptions: { attempts: 1_000 } };
const BACKLOGS = [10, 25, 50];
const MAX_BULK = 4;
const RESULT_READS = 4;
const WAIT_MS = 500;
const DAMAGE_CHANCE = 0.6;
const READ_ERRORS_CHANCE = 0.5;
const LONE_NODE_CHANCE = 0.25;
const SMALL_DISK_CHANCE = 0.4;
/** The disk quota is at most a third of these sizes, which is too little for the larger backlogs. */
const DISKS_BYTES = [100, 120, 160].map((kib) => kib * 1024);
const BACKUP_FOLDER = "/backups";
const STACK_START = "Error: failed\n    at";
const DAMAGED = "was damaged on the disk";
const UNREADABLE = "can't read";

type Part = "data" | "result" | "stack";

/** A job as its clients have observed it. */
interface ObservedJob {
  /** All values that clients have sent, oldest first. */
  readonly sent: Readonly<Record<Part, string[]>>;
  /** True from a successful `push` until the job has run, has lost its data, or might have been removed. */
  isOwed: boolean;
  hasEnded: boolean;
}

const getQueue = ({ client }: Worker): Queue<string> => client.queue<string>(QUEUE, OPTIONS);

class BacklogWorkload implements FeatureWorkload {
  readonly faultKinds: FeatureWorkload["faultKinds"];
  readonly prefersLoneNode: boolean;
  readonly #context: FeatureContext;
  readonly #starts: StartCounter;
  readonly #jobs = new Map<string, ObservedJob>();
  /** The sizes of the disks, by node; null if the nodes do not know them. */
  readonly #disks: Map<string, number> | null;
  /** The share of their size that disks report while the queue is drained. The quota can fall below the backlog. */
  readonly #shrunkShare: number;
  readonly #maxBacklog: number;
  /** The number of jobs that are not finished, according to the log. */
  #backlog = 0;
  #isFilling = true;
  #repeatedTakes = 0;

  constructor(context: FeatureContext) {
    const { prng, log } = context;
    this.#context = context;
    this.#starts = new StartCounter(context);
    this.faultKinds = prng.chance(DAMAGE_CHANCE) ? ["payload-damage"] : [];
    this.#disks = prng.chance(SMALL_DISK_CHANCE) ? new Map() : null;
    this.#shrunkShare = prng.pick([1, 0.5]);
    this.#maxBacklog = prng.pick(BACKLOGS);
    if (prng.chance(READ_ERRORS_CHANCE)) this.faultKinds = [...this.faultKinds, "read-errors"];
    this.prefersLoneNode = prng.chance(LONE_NODE_CHANCE);
    log.on("queues", (event, machine) => {
      const { waiting, delayed, active } = machine.query("counts", { queue: QUEUE }) as Record<string, number>;
      this.#backlog = (waiting ?? 0) + (delayed ?? 0) + (active ?? 0);
      if (this.#backlog >= this.#maxBacklog) this.#isFilling = false;
      if (this.#backlog <= 1) this.#isFilling = true;
      if (event.type !== "command" || event.name !== "nack") return;
      const { id, reason } = event.args as { readonly id: string; readonly reason?: string };
      if (reason?.includes(UNREADABLE)) context.report("payloads-exact", `a read error costs job ${id} an attempt`);
      if (reason?.includes(DAMAGED) && event.result.type === "done" && event.result.value === "failed") {
        context.count("jobsDamaged");
        this.#check(id, "data", reason);
        this.#end(id);
      }
    });
  }

  diskBytesOf(node: string): number | undefined {
    if (this.#disks?.has(node) === false) this.#disks.set(node, this.#context.prng.pick(DISKS_BYTES));
    const bytes = this.#disks?.get(node);
    return bytes === undefined || this.#isFilling ? bytes : bytes * this.#shrunkShare;
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    const choice = prng.next();
    if (choice < 0.02) await this.#backUp(worker);
    else if (choice < 0.035) await this.#repeatTake(worker);
    else if (choice < 0.2) await this.#read(worker, prng.pick([...this.#jobs.keys(), "none"]));
    else if (choice < 0.27) await this.#change(worker);
    else if (prng.chance(this.#isFilling ? 0.8 : 0.1)) await this.#push(worker);
    else await (prng.chance(0.7) ? this.#take(worker) : this.#runWorker(worker));
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    const queue = getQueue(worker);
    {
      await using _running = this.#starts.work(worker, queue, (job) => this.#start(job), {
        visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
        concurrency: 2,
      });
      for (let before = Number.POSITIVE_INFINITY; this.#backlog > 0 && this.#backlog < before;) {
        before = this.#backlog;
        await worker.sleep(WAIT_MS);
      }
    }
    return this.#backlog === 0 ? null : `${this.#backlog} jobs of the backlog are not drained`;
  }

  /** Checks what is kept of the jobs, and removes it. Also checks that the disk quota fits the smallest disk. */
  async finish(worker: Worker): Promise<void> {
    const { report } = this.#context;
    const { client } = worker;
    for (const [id, { isOwed }] of this.#jobs) if (isOwed) report("queue-exact", `job ${id} was lost`);
    await Promise.all([...this.#jobs.keys()].slice(-MAX_BULK).map((id) => this.#read(worker, id)));
    await getQueue(worker).drain({ states: ["completed", "failed"] });
    const smallest = Math.min(...(await client.cluster.members()).map(({ id }) => this.diskBytesOf(id) ?? Infinity));
    for (const node of await client.cluster.status()) {
      if ("error" in node || node.diskQuotaBytes <= smallest / 3) continue;
      report("payloads-bounded", `${node.id} has a disk quota of ${node.diskQuotaBytes}, but a disk has ${smallest}`);
    }
  }

  /** Returns a new value for a part of a job. */
  #create(id: string, part: Part, isLarge = true): string {
    const job = this.#jobs.get(id) ?? { sent: { data: [], result: [], stack: [] }, isOwed: false, hasEnded: false };
    this.#jobs.set(id, job);
    const label = `${part === "stack" ? STACK_START : part} ${job.sent[part].length} of job ${id}`;
    const text = isLarge ? createLargeString(label) : label;
    job.sent[part].push(text);
    return text;
  }

  #end(id: string): void {
    Object.assign(this.#jobs.get(id) ?? {}, { isOwed: false, hasEnded: true });
  }

  /** Checks a value that a client has received, or the message that it has received instead. */
  #check(id: string, part: Part, value: unknown): void {
    const { report, checkDamaged, count } = this.#context;
    const sent = this.#jobs.get(id)?.sent[part] ?? [];
    count("payloadsRead");
    if (typeof value !== "string" || !value.includes(DAMAGED)) {
      if (!sent.includes(value as string))
        report("payloads-exact", `the ${part} of job ${id} is ${JSON.stringify(value)}`);
      return;
    }
    const encode = (text: string) => (part === "stack" ? encodeText(text) : encodeData(part, text));
    checkDamaged(`the ${part} of job ${id}`, sent.map(encode), true);
  }

  /** Runs a command that adds payloads. Returns false if the disk quota has rejected it. */
  async #tryToAdd(call: Promise<unknown>): Promise<boolean> {
    try {
      await call;
      return true;
    } catch (error) {
      // A result that has to yield to earlier flows names no quota.
      if (!hasCode(error, "QUOTA_EXCEEDED") || (error.details["quota"] ?? "disk") !== "disk") throw error;
      this.#context.count("diskQuotaRejections");
      return false;
    }
  }

  async #push(worker: Worker): Promise<void> {
    const { prng } = worker;
    const ids: string[] = [];
    const createJob = (isLarge = true) => {
      const id = `${this.#jobs.size}`;
      ids.push(id);
      // With priorities, jobs leave in another order than they came, so that files are partly dead.
      const options = { priority: prng.below(3), removeOnComplete: prng.pick([true, 3]), removeOnFail: 3 };
      return { id, data: this.#create(id, "data", isLarge), ...options };
    };
    // A child and its parent share the payload of the child's result. The parent runs last, when that result is in a
    // file. Its own data stays in memory, so that it also starts during a read error.
    const jobs = prng.chance(0.25)
      ? [{ ...createJob(false), priority: 3, children: [{ ...createJob(), optional: true }] }]
      : Array.from({ length: 1 + prng.below(MAX_BULK) }, () => createJob());
    if (await this.#tryToAdd(getQueue(worker).pushBulk(jobs))) {
      for (const job of ids.flatMap((id) => this.#jobs.get(id) ?? [])) job.isOwed = !job.hasEnded;
    } else if (this.#context.prng.chance(0.3)) this.#isFilling = false;
  }

  #start({ id, data }: Job<string>): void {
    this.#check(id, "data", data);
    this.#end(id);
  }

  /** Reads the results of children several times, so that snapshots and faults fall between the reads. */
  async #checkChildren(worker: Worker, job: Job<string>): Promise<void> {
    for (let left = RESULT_READS; left > 0; left--) {
      const children = (await job.getChildren()).filter(
        (one) => one.result !== undefined || one.resultError?.includes(DAMAGED),
      );
      if (children.length === 0) return;
      for (const { id, result, resultError } of children) this.#check(id, "result", result ?? resultError);
      await worker.sleep(WAIT_MS / RESULT_READS);
    }
  }

  async #take(worker: Worker): Promise<void> {
    const { prng } = worker;
    try {
      const job = await getQueue(worker).take({
        visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
        signal: abortAfter(worker, WAIT_MS),
      });
      this.#start(job);
      await this.#checkChildren(worker, job);
      if (prng.chance(0.5) && (await this.#tryToComplete(job))) return;
      await (prng.chance(0.8) ? job.ack() : job.nack());
    } catch (error) {
      if (hasCode(error, "RELEASED")) return; // The client has closed.
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      this.#context.report("payloads-bounded", `a worker can't drain the queue: ${error.message}`);
    }
  }

  /** Completes a job with a large result, or else with a small one, which needs no disk. */
  async #tryToComplete(job: Job<string>): Promise<boolean> {
    const complete = (isLarge: boolean) => job.ack({ result: this.#create(job.id, "result", isLarge) });
    const reportIfDiskIsFull = (error: unknown): never => {
      if (hasCode(error, "QUOTA_EXCEEDED") && error.details["quota"] === "disk")
        this.#context.report("payloads-bounded", `the disk quota rejects a small result of job ${job.id}`);
      throw error;
    };
    return (await this.#tryToAdd(complete(true))) || this.#tryToAdd(complete(false).catch(reportIfDiskIsFull));
  }

  async #runWorker(worker: Worker): Promise<void> {
    const { prng } = worker;
    const run = async (job: Job<string>): Promise<string> => {
      this.#start(job);
      await this.#checkChildren(worker, job);
      if (prng.chance(0.6)) return this.#create(job.id, "result");
      throw Object.assign(new Error("failed"), { stack: this.#create(job.id, "stack") });
    };
    const options = { concurrency: 2, backoff: WAIT_MS, onError: () => {} };
    await using _running = this.#starts.work(worker, getQueue(worker), run, {
      ...options,
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
    });
    await worker.sleep(prng.skewed(0, WAIT_MS / 5));
  }

  /** Replaces or removes a job. A stored response might then be the only reference to the earlier data. */
  async #change(worker: Worker): Promise<void> {
    const id = `${this.#jobs.size - 1 - worker.prng.below(this.#maxBacklog)}`;
    if (!this.#jobs.has(id)) return;
    if (worker.prng.chance(0.5)) {
      await this.#tryToAdd(getQueue(worker).updateData(id, this.#create(id, "data"))).catch((error: unknown) => {
        if (!hasCode(error, "JOB_NOT_FOUND")) throw error;
      });
      return;
    }
    // Removing a parent also removes its child, which has the next id.
    for (const removed of [id, `${Number(id) + 1}`]) this.#end(removed);
    await getQueue(worker).remove(id);
  }

  async #read(worker: Worker, id: string): Promise<void> {
    const job: JobInfo<string> | null = await getQueue(worker).getJob(id);
    if (job === null) return;
    const { data, result, resultError, stacktrace } = job;
    this.#check(id, "data", data ?? DAMAGED);
    if (result !== undefined || resultError?.includes(DAMAGED)) this.#check(id, "result", result ?? resultError);
    for (const stack of stacktrace) this.#check(id, "stack", stack);
  }

  async #repeatTake(worker: Worker): Promise<void> {
    const queue = `repeated ${++this.#repeatedTakes}`;
    await this.#tryToAdd(repeatTake(this.#context, worker, queue, createLargeString(queue)));
  }

  /** `saveBackup` checks every payload of the backup. */
  async #backUp({ client }: Worker): Promise<void> {
    const options = { disk: new MemoryDisk([BACKUP_FOLDER]), timeoutMs: 4 * WAIT_MS };
    await saveBackup(client, `${BACKUP_FOLDER}/1`, options).catch((error: unknown) => {
      // A fault can hit the node that writes the snapshot, and a chunk might not fit into a simulated message.
      if (!hasCode(error, "DISK_FULL", "DISK_FAILED", "RESPONSE_TOO_LARGE")) throw error;
    });
  }
}

export const createQueueBacklogWorkload: CreateFeatureWorkload = (context) => new BacklogWorkload(context);
