/** The threads of a worker whose function is the default export of a module. Each runs one job at a time. */

import { isAborted, onAbort } from "../../../../base/async/abort.ts";
import { Bridge, fromSentError } from "../../../../base/async/thread-bridge.ts";
import { rejectOnAbort, waitAtMost } from "../../../../base/async/wait.ts";
import type { ClientEnvironment, ProgramThread, Timer } from "../../../../base/environment.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../../../base/errors.ts";
import { formatStack } from "../../../../base/stack.ts";
import { warn } from "../../../../base/warning.ts";
import { closedError } from "../../../../client/errors.ts";
import { startJobThread } from "../../../../os/thread/job-thread.ts";
import { decodeData, type EncodedResult } from "../../data.ts";
import type { QueueDefinition } from "../../definition.ts";
import type { ChildJob } from "../../options.ts";
import type { Thrown } from "../failures.ts";
import { type Interruption, MAX_JOB_STOP_MS } from "../job-signal.ts";
import type { TakenJob } from "../taken-job.ts";
import { UnrecoverableError } from "../unrecoverable.ts";
import {
  ABORTED,
  type JobThreadFunctions,
  type LateAttempt,
  mapChildren,
  NO_EXPIRY,
  type SentThrown,
  Stage,
  type ThreadStart,
  type WorkerFunctions,
} from "./protocol.ts";
import { answerSchemaRequest, toSentDefinition } from "./schema-requests.ts";

export type ThreadOutcome = EncodedResult | Thrown;
/** Gets the outcome of a function that has ended after its job was given back. */
export type OnLateEnd = (attempt: LateAttempt, outcome: ThreadOutcome) => void;

const MAX_LOAD_MS = 60_000;
/**
 * How often the job's expiry is copied to its thread within the job's remaining time. The thread thus sees each
 * extension before the old expiry.
 */
const UPDATES_PER_EXPIRY = 4;

const IGNORED_SIGNAL = `was stopped, because its function went on for ${MAX_JOB_STOP_MS} ms after its signal was aborted`;

/** Returns the result of a function in a thread, or rebuilds the error that it has thrown. */
function decodeEnding(sent: EncodedResult | SentThrown): ThreadOutcome {
  if (!("error" in sent)) return sent;
  const error = fromSentError(sent.error);
  return { ...sent, error: sent.isUnrecoverable ? Object.setPrototypeOf(error, UnrecoverableError.prototype) : error };
}

function toThreadStart(taken: TakenJob<unknown>): Omit<ThreadStart, "expiry" | "stage"> {
  const { id, name, group, orderKey, createdAt, attempt, maxAttempts, fencingToken } = taken.job;
  const { queue, maxRunMs, assigned, limit, journalStart } = taken;
  // Copies the bytes, because a message would otherwise carry the whole buffer in which they have arrived.
  const data = typeof taken.data === "string" ? taken.data : new Uint8Array(taken.data);
  const fields = { id, name, group, orderKey, createdAt, attempt, maxAttempts, fencingToken };
  return {
    ...fields,
    ...journalStart,
    queue,
    data,
    definition: toSentDefinition(taken.definition),
    maxRunMs,
    serial: assigned.serial,
    maxValueBytes: limit.maxValueBytes,
  };
}

const decodeChild = (child: ChildJob): ChildJob => ({ ...child, data: decodeData("data", child.data as Uint8Array) });

class JobThread {
  readonly #thread: ProgramThread;
  readonly #clock: ClientEnvironment["clock"];
  readonly #bridge: Bridge<JobThreadFunctions>;
  /** Aborted as soon as the thread is known to end. The reason is the error for the job that runs in the thread. */
  readonly #ending = new AbortController();
  readonly exited: Promise<unknown>;
  #job: TakenJob<unknown> | null = null;
  /** It is the same for all jobs, and stays after a job, because the job's leftovers can still use a schema. */
  #definition: QueueDefinition = { name: "" };
  /** Copies the state of the current job to `ThreadStart.expiry`. */
  #updateExpiry = (): void => {};

  constructor(thread: ProgramThread, clock: ClientEnvironment["clock"], onLateEnd: OnLateEnd) {
    this.#thread = thread;
    this.#clock = clock;
    this.#bridge = new Bridge(thread);
    /** Makes a call that can end or extend the attempt. */
    const call = async (fencingToken: number, send: (job: TakenJob<unknown>) => Promise<void>): Promise<void> =>
      send(this.#jobWith(fencingToken)).finally(() => this.#updateExpiry());
    const functions: WorkerFunctions = {
      progress: (fencingToken, value) => void this.#findJob(fencingToken)?.requests.progress(value),
      log: async (fencingToken, line) => this.#findJob(fencingToken)?.requests.log(line),
      ack: (fencingToken, options, result) => call(fencingToken, ({ ends }) => ends.ack(options, result)),
      nack: (fencingToken, options) => call(fencingToken, ({ ends }) => ends.nack(options)),
      moveToDelayed: (fencingToken, when) => call(fencingToken, ({ ends }) => ends.moveToDelayed(when)),
      extend: (fencingToken, options) => call(fencingToken, ({ requests }) => requests.extend(options)),
      waitForChildren: (fencingToken, sent) =>
        call(fencingToken, ({ ends }) => ends.waitForChildren(mapChildren(sent, decodeChild))),
      children: async (fencingToken) => this.#jobWith(fencingToken).requests.fetchChildren(),
      addChunk: (fencingToken, chunk) => call(fencingToken, ({ requests }) => requests.addChunk(chunk)),
      updateData: async (fencingToken, data, options) => {
        const taken = this.#jobWith(fencingToken);
        await taken.requests.updateData(data, options);
        taken.job.data = decodeData("data", data); // For the worker's callbacks.
        taken.parseData();
      },
      applySchema: (request) => answerSchemaRequest(this.#definition, request),
      beginStep: (fencingToken, step) => {
        const job = this.#findJob(fencingToken);
        // The context of the step's span is not used, because it can't enter another thread.
        job?.runTraced(() => job.openJournal().begin(step));
      },
      journal: async (fencingToken, method, args) => {
        const journal = this.#jobWith(fencingToken).openJournal();
        return Reflect.apply(journal[method], journal, args);
      },
      endLate: (attempt, outcome) => onLateEnd(attempt, decodeEnding(outcome)),
    };
    thread.on("message", this.#bridge.serve(functions));
    thread.on("error", (error) => this.stop(`has crashed: ${messageOf(error)}`, error));
    this.exited = new Promise((resolve) => thread.on("exit", resolve)).then((code) =>
      this.#end(`has exited with code ${code}`),
    );
  }

  get ending(): AbortSignal {
    return this.#ending.signal;
  }

  /** Terminates the thread. @param reason completes the sentence "The thread …" */
  stop(reason: string, cause?: unknown): void {
    if (this.ending.aborted) return;
    this.#end(reason, cause);
    void this.#thread.terminate();
  }

  async load(url: string): Promise<void> {
    const timer = this.#clock.setTimer(MAX_LOAD_MS, () =>
      this.stop(`has not loaded the module within ${MAX_LOAD_MS} ms`),
    );
    await this.#untilEnd(this.#bridge.ask("load", url)).finally(() => timer.cancel());
  }

  async run(job: TakenJob<unknown>, stage: Int32Array): Promise<ThreadOutcome> {
    const { signal, closing } = job;
    const expiry = new BigInt64Array(new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT));
    const startMs = this.#clock.nowMs();
    let timer: Timer | undefined;
    const update = (): void => {
      const { interruption, hasEnded } = job;
      const { remainingMs } = job.reservation;
      timer?.cancel();
      if (isAborted(closing)) this.#bridge.tell("close");
      if (interruption !== null) {
        Atomics.store(expiry, 0, ABORTED[interruption.code as Interruption]);
        this.#bridge.tell("check");
      } else if (hasEnded) Atomics.store(expiry, 0, NO_EXPIRY);
      else {
        Atomics.store(expiry, 0, BigInt(Math.floor(this.#clock.nowMs() - startMs + remainingMs)));
        timer = this.#clock.setTimer(remainingMs / UPDATES_PER_EXPIRY, update);
      }
    };
    const listeners = [onAbort(signal, update), closing && onAbort(closing, update)];
    this.#job = job;
    this.#definition = job.definition;
    this.#updateExpiry = update;
    job.start({
      onAbandon: () => this.stop(IGNORED_SIGNAL, signal.reason),
      hasReturnedInTime: () => Atomics.load(stage, 0) === Stage.endedInTime,
    });
    update();
    try {
      return decodeEnding(await this.#untilEnd(this.#bridge.ask("run", { ...toThreadStart(job), expiry, stage })));
    } finally {
      this.#job = null;
      this.#updateExpiry = () => {};
      timer?.cancel();
      for (const removeListener of listeners) removeListener?.();
    }
  }

  #findJob(fencingToken: number): TakenJob<unknown> | null {
    return this.#job?.fencingToken === fencingToken ? this.#job : null;
  }

  #jobWith(fencingToken: number): TakenJob<unknown> {
    const job = this.#findJob(fencingToken);
    if (job !== null) return job;
    throw new ConclaveError(
      "LOST",
      "The job can no longer be used, because its function has ended. Await all calls of the job.",
    );
  }

  #end(reason: string, cause?: unknown): void {
    this.#ending.abort(new ConclaveError("JOB_FAILED", `The thread ${reason}.`, { cause }));
  }

  #untilEnd<T>(response: Promise<T>): Promise<T> {
    if (this.ending.aborted) return Promise.reject(this.ending.reason);
    return rejectOnAbort(response, this.ending).catch((error) => Promise.reject(this.ending.reason ?? error));
  }
}

export class ThreadPool {
  readonly #environment: ClientEnvironment;
  readonly #url: string;
  readonly #onLateEnd: OnLateEnd;
  readonly #threads = new Set<JobThread>();
  readonly #idle: JobThread[] = [];
  readonly #runs = new Set<Promise<unknown>>();
  /** Null before the first thread starts, and after the module has failed to load. */
  #loaded: Promise<void> | null = null;
  #maxSize = 1;
  #isClosed = false;

  constructor(environment: ClientEnvironment, { href }: URL, onLateEnd: OnLateEnd) {
    this.#onLateEnd = onLateEnd;
    this.#environment = environment;
    this.#url = href;
  }

  /** Stops the threads beyond this number. A busy thread is stopped after its job. */
  setMaxSize(maxSize: number): void {
    this.#maxSize = maxSize;
    this.#stopSpareThreads();
  }

  #stopSpareThreads(): void {
    const spare = this.#idle.splice(Math.max(0, this.#maxSize - this.#runs.size));
    for (const thread of spare) thread.stop("is no longer needed");
  }

  /** Resolves when a thread has loaded the module. @throws ConclaveError `INVALID_ARGUMENT`, `NOT_SUPPORTED` */
  ready(signal: AbortSignal): Promise<void> {
    this.#loaded ??= this.#start().then((thread) => void this.#idle.push(thread));
    return rejectOnAbort(this.#loaded, signal);
  }

  /** Runs a job in an idle thread, or in a new one. @throws ConclaveError `JOB_FAILED` if the thread ends */
  async run(taken: TakenJob<unknown>): Promise<ThreadOutcome> {
    const idle = this.#idle.pop();
    const stage = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    try {
      return await this.#runIn(idle, taken, stage);
    } catch (error) {
      const reached = Atomics.load(stage, 0);
      const canRestart =
        reached === Stage.sent || (reached === Stage.interrupted && taken.job.maxAttempts > 1 && !taken.signal.aborted);
      if (idle?.ending.aborted !== true || !canRestart) throw error;
      warn(
        "job-thread-ended",
        `An earlier job has ended a thread for ${this.#url}, through work that it left running, such as a timer.`,
        formatStack(error),
      );
      // The job is restarted at most once, because a new thread has no leftovers of earlier jobs.
      return this.#runIn(undefined, taken, stage);
    }
  }

  async #runIn(idle: JobThread | undefined, taken: TakenJob<unknown>, stage: Int32Array): Promise<ThreadOutcome> {
    let thread: JobThread;
    try {
      thread = idle ?? (await this.#start());
    } catch (error) {
      // The job is not at fault, so it keeps its attempt. `ready` loads the module again before the next job is taken.
      this.#loaded = null;
      await taken.ends.giveBack();
      throw error;
    }
    // The job might have been lost or cancelled while the thread started.
    const running = taken.signal.aborted
      ? taken.ends.giveBack().then(() => Promise.reject(taken.signal.reason))
      : thread.run(taken, stage);
    this.#runs.add(running);
    try {
      return await running;
    } finally {
      this.#runs.delete(running);
      if (!thread.ending.aborted) this.#idle.push(thread);
      this.#stopSpareThreads();
    }
  }

  /** Ends all threads. Functions that still run get `MAX_JOB_STOP_MS` to react to their aborted signals. */
  async close(): Promise<void> {
    this.#isClosed = true;
    if (this.#runs.size > 0) await waitAtMost(this.#environment.clock, MAX_JOB_STOP_MS, Promise.allSettled(this.#runs));
    const threads = [...this.#threads];
    for (const thread of threads) thread.stop("was stopped, because its worker was closed");
    await Promise.all(threads.map(({ exited }) => exited));
  }

  async #start(): Promise<JobThread> {
    if (this.#isClosed) throw closedError();
    const thread = new JobThread(startJobThread(), this.#environment.clock, this.#onLateEnd);
    this.#threads.add(thread);
    void thread.exited.then(() => this.#threads.delete(thread));
    onAbort(thread.ending, () => {
      const index = this.#idle.indexOf(thread);
      if (index === -1) return;
      this.#idle.splice(index, 1);
      if (!this.#isClosed)
        warn("job-thread-ended", `A thread for ${this.#url} has ended between jobs.`, thread.ending.reason.message);
    });
    try {
      await thread.load(this.#url);
      return thread;
    } catch (cause) {
      thread.stop("can't load its module");
      throw invalidArgument(`The module ${this.#url} of a worker can't be loaded: ${messageOf(cause)}`, cause);
    }
  }
}
