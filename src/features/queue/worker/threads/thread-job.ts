/** The stand-in for a `TakenJob` in a thread. It passes the calls of the job to the main thread. */

import { isTimeObject, requireDelay, toTimeMs, toWhen, type When } from "../../../../base/api/when.ts";
import { isAborted } from "../../../../base/async/abort.ts";
import { standardClock as clock } from "../../../../base/async/clock.ts";
import { beginMoment } from "../../../../base/async/moment.ts";
import type { Bridge } from "../../../../base/async/thread-bridge.ts";
import { abortedError, invalidArgument } from "../../../../base/errors.ts";
import { warn } from "../../../../base/warning.ts";
import type { CallOptions } from "../../../../client/options.ts";
import type { Stops } from "../../capacity.ts";
import { decodeData, encodeData, type SizeLimit } from "../../data.ts";
import { isDefinition, type QueueDefinition } from "../../definition.ts";
import { type ChildJob, DELAY_OPTIONS } from "../../options.ts";
import { parseData } from "../../schemas.ts";
import { FunctionRun } from "../function-run.ts";
import type { Job } from "../job.ts";
import { INTERRUPTIONS, interruptionError, JobSignal } from "../job-signal.ts";
import { createLog } from "../log.ts";
import { type EndCalls, type JobHost, ProgramJob, type RequestCalls } from "../program-job.ts";
import type { StepsHost } from "../steps/host.ts";
import type { JournalAccess } from "../steps/journal-client.ts";
import type { Ending } from "../steps/outcomes.ts";
import { ABORTED, mapChildren, type ThreadStart, type WorkerFunctions } from "./protocol.ts";
import { toRemoteDefinition } from "./remote-schemas.ts";
import { ThrottledProgress } from "./throttled-progress.ts";

const NEEDS_NAME =
  "In a thread, the `queue` of a child must be a name or the result of `defineQueue`, because the main thread adds the child.";

export class ThreadJob implements JobHost {
  readonly queue: string;
  readonly fencingToken: number;
  readonly limit: SizeLimit;
  readonly definition: QueueDefinition;
  readonly clock = clock;
  readonly warn = warn;
  readonly jobSignal: JobSignal;
  readonly stops: Stops;
  readonly ends = this.#createEnds();
  readonly requests: RequestCalls;
  functionRun: FunctionRun | null = null;
  hasExposedToken = false;
  readonly #bridge: Bridge<WorkerFunctions>;
  readonly #sent: ThreadStart;
  readonly #closing: AbortSignal;
  readonly #finished = new AbortController();
  readonly #progress: ThrottledProgress;
  /** True once a call of the function has ended the attempt. */
  #hasEndedAttempt = false;

  /** @param closing is aborted when the worker begins to close */
  constructor(bridge: Bridge<WorkerFunctions>, sent: ThreadStart, closing: AbortSignal) {
    this.queue = sent.queue;
    this.fencingToken = sent.fencingToken;
    this.limit = sent;
    this.definition = toRemoteDefinition(sent.definition, (request) => bridge.tell("applySchema", request));
    this.jobSignal = createSignal(sent);
    this.stops = [this.signal, this.#finished.signal, closing];
    this.#bridge = bridge;
    this.#sent = sent;
    this.#closing = closing;
    this.#progress = new ThrottledProgress((value) => bridge.tell("progress", sent.fencingToken, value));
    this.requests = this.#createRequests();
  }

  get signal(): AbortSignal {
    return this.jobSignal.signal;
  }

  get hasEnded(): boolean {
    const code = this.jobSignal.check()?.code;
    return this.#hasEndedAttempt || code === "LOST" || code === "RELEASED";
  }

  /** Resolves when the function has ended, or when its steps have ended the run. */
  callFunction(run: (job: Job<unknown>) => unknown, onLateEnd: StepsHost["onLateEnd"]): Promise<Ending> {
    const { queue, data, hasSteps, isUndoing } = this.#sent;
    const job = new ProgramJob(this, this.#sent, decodeData("data", data));
    try {
      job.data = parseData(this.definition, job.data);
    } catch (error) {
      return Promise.resolve({ error, isBlocking: hasSteps }); // The output is not a plain value.
    }
    const { promise, resolve } = Promise.withResolvers<Ending>();
    this.functionRun = new FunctionRun({ hasSteps, beginMoment, onEnd: resolve }, () => ({
      queue,
      job,
      data,
      definition: this.definition,
      journal: this.#createJournal(job),
      closing: this.#closing,
      isUndoing,
      onLateEnd,
      clock,
      hasEnded: () => this.#hasEndedAttempt,
      warn,
    }));
    this.functionRun.start(
      () => run(job),
      (call) => call(),
    );
    return promise;
  }

  /** Sends the last progress, and ends the waits of the calls that the function has left behind. */
  finish(): void {
    this.#progress.flush();
    this.#finished.abort(null);
  }

  #createEnds(): EndCalls {
    const end = async (send: () => Promise<void>): Promise<void> => {
      this.jobSignal.suspend();
      this.#progress.flush();
      try {
        await send();
        this.#hasEndedAttempt = true;
      } catch (error) {
        this.jobSignal.resume();
        throw error;
      }
    };
    return {
      ack: (options, result) => end(() => this.#bridge.ask("ack", this.fencingToken, withoutSignal(options), result)),
      nack: (options = {}) =>
        end(() => this.#bridge.ask("nack", this.fencingToken, withoutSignal(withPlainTime(options)))),
      moveToDelayed: (when) =>
        end(() => {
          // Only checks, because the main thread computes the delay. Its clock can be that of a test cluster.
          requireDelay("job.moveToDelayed", when, DELAY_OPTIONS, clock.timeMs());
          return this.#bridge.ask("moveToDelayed", this.fencingToken, withoutSignal(withPlainTime(toWhen(when))));
        }),
      waitForChildren: (children) =>
        end(() => this.#bridge.ask("waitForChildren", this.fencingToken, mapChildren(children, encodeChild))),
    };
  }

  #createRequests(): RequestCalls {
    const [bridge, token] = [this.#bridge, this.fencingToken];
    return {
      progress: (value) => void this.#progress.set(value),
      skipProgress: () => undefined,
      log: createLog({
        clock,
        store: (line) => bridge.ask("log", token, line).then(() => false), // The main thread warns of a full log.
        warn: (text, detail) => warn("job-log", `Job "${this.#sent.id}" ${text}`, detail),
      }),
      extend: async (options = {}) => {
        this.#progress.flush();
        await bridge.ask("extend", token, withoutSignal(options));
      },
      updateData: async (data, options) => bridge.ask("updateData", token, data, withoutSignal(options)),
      fetchChildren: () => bridge.ask("children", token),
      addChunk: (chunk) => bridge.ask("addChunk", token, chunk),
    };
  }

  #createJournal(job: ProgramJob<unknown>): JournalAccess {
    const ask = <R>(method: keyof JournalAccess, ...args: unknown[]) =>
      this.#bridge.ask("journal", this.fencingToken, method, args) as Promise<R>;
    return {
      read: (firstMessage) => ask("read", firstMessage),
      begin: (step) => void this.#bridge.tell("beginStep", this.fencingToken, step),
      write: async (write) => {
        const { child, suspension } = write;
        if (suspension !== undefined) this.#progress.flush();
        const written = await ask<Awaited<ReturnType<JournalAccess["write"]>>>("write", {
          ...write,
          ...(child && { child: encodeChild({ ...child, data: decodeData("data", child.data as Uint8Array) }) }),
        });
        if (write.step.order !== undefined) job.attempt = 1;
        return written;
      },
      poll: (dueMs, needsMessages) => ask("poll", dueMs, needsMessages),
      suspend: (waits, messageCount) => {
        this.#progress.flush();
        return ask("suspend", waits, messageCount);
      },
      finishUndoing: () => ask("finishUndoing"),
    };
  }
}

function createSignal({ id, maxRunMs, expiry }: ThreadStart): JobSignal {
  const startMs = clock.nowMs();
  return new JobSignal(() => {
    const endMs = Atomics.load(expiry, 0);
    if (clock.nowMs() - startMs < endMs) return null;
    return interruptionError(INTERRUPTIONS.find((code) => ABORTED[code] === endMs) ?? "LOST", id, maxRunMs);
  });
}

/** A signal can't enter another thread, so it counts only if it is already aborted. */
function withoutSignal<Options extends CallOptions>({ signal, ...options }: Options): Omit<Options, "signal"> {
  if (isAborted(signal)) throw abortedError(signal);
  return options;
}

/** Converts `at` to a number, because a value of Temporal can't enter another thread. */
const withPlainTime = <Options extends When>(options: Options): Options =>
  isTimeObject(options.at) ? { ...options, at: toTimeMs("`at`", options.at) } : options;

/** Checks the data of a child whose queue is a definition, because the main thread gets only the name of that queue. */
function encodeChild(child: ChildJob, inherited?: ChildJob["queue"]): ChildJob {
  const encoded = { ...withPlainTime(child), data: encodeData("data", child.data) };
  const { queue = inherited } = child;
  if (typeof queue !== "object") return encoded;
  if (!isDefinition(queue)) throw invalidArgument(NEEDS_NAME);
  parseData(queue, child.data, "data of a child");
  return { ...encoded, queue: queue.name };
}
