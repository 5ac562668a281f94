/** The program of a thread that runs jobs, one at a time. `pool.ts` is the other side. */

import { type MessagePort, parentPort } from "node:worker_threads";
import { abortedError } from "../../../../client/errors.ts";
import { ConclaveError } from "../../../../platform/errors.ts";
import { exposeSignal, isAborted } from "../../../../platform/runtime/abort.ts";
import { standardClock as clock } from "../../../../platform/runtime/clock.ts";
import type { Timer } from "../../../../platform/runtime/environment.ts";
import { Bridge, encodeError } from "../../../../platform/runtime/thread/bridge.ts";
import { trackExitOwner } from "../../../../platform/runtime/thread/exit-owner.ts";
import { formatStack } from "../../../../platform/stack.ts";
import { decodeData, encodeData, encodeResult } from "../../data.ts";
import { MAX_PROGRESS_BYTES } from "../../records.ts";
import { toChildResult, toChildValue } from "../child-results.ts";
import type { AckOptions, Job } from "../job.ts";
import {
  ABORTED,
  type JobMethod,
  type SentJob,
  Stage,
  type ThreadFunctions,
  type WorkerFunctions,
} from "./protocol.ts";

/**
 * The maximum number of progress reports that are sent in one interval. Beyond that, only the most recent report is
 * sent, with a delay.
 */
const MAX_REPORTS = 250;
const REPORTS_INTERVAL_MS = 250;

const port = parentPort as MessagePort;
const bridge = new Bridge<WorkerFunctions>(port);
let run: (job: Job<unknown>) => unknown;
let checkSignal = (): void => {};

/** The `stage` of the job that has started most recently. */
let lastStage: Int32Array;
const stages = trackExitOwner<Int32Array>((stage) => {
  if (stage !== lastStage) Atomics.store(lastStage, 0, Stage.interrupted);
});

function createSignal({ id, expiry }: SentJob): AbortSignal {
  const startMs = clock.nowMs();
  const controller = new AbortController();
  let hasEnded = false;
  checkSignal = () => {
    const endMs = Atomics.load(expiry, 0);
    if (hasEnded || clock.nowMs() - startMs < endMs) return;
    hasEnded = true; // Set first, because some runtimes read `signal.aborted` during the abort, which calls this again.
    controller.abort(
      endMs === ABORTED.RELEASED
        ? new ConclaveError("RELEASED", `Job "${id}" was acknowledged or returned.`)
        : new ConclaveError("LOST", `Job "${id}" was not acknowledged in time. Another client may have it.`),
    );
  };
  return exposeSignal(controller, checkSignal);
}

/** Returns the sender of a job's progress. It throttles reports, so that a tight loop can't flood the main thread. */
function createProgress(fencingToken: number): { set(value: Uint8Array): void; flush(): void } {
  let [startMs, count] = [clock.nowMs(), 0];
  let unsent: Uint8Array | null = null;
  let timer: Timer | null = null;
  const flush = (): void => {
    if (unsent !== null) bridge.tell("progress", fencingToken, unsent);
    timer?.cancel();
    [unsent, timer] = [null, null];
  };
  const set = (value: Uint8Array): void => {
    if (clock.nowMs() - startMs >= REPORTS_INTERVAL_MS) [startMs, count] = [clock.nowMs(), 0];
    unsent = value;
    if (++count <= MAX_REPORTS) flush();
    else timer ??= clock.setTimer(REPORTS_INTERVAL_MS, flush);
  };
  return { set, flush };
}

/** Compares names instead of using `instanceof`, because the job's module might import another copy of the class. */
function isUnrecoverable(error: unknown): boolean {
  for (let type = error; typeof type === "object" && type !== null; type = Object.getPrototypeOf(type)) {
    if ([(type as Error).name, type.constructor?.name].includes("UnrecoverableError")) return true;
  }
  return false;
}

const functions: ThreadFunctions = {
  async load(url) {
    const { default: exported } = await import(url);
    // If the module was compiled to CommonJS, its function is in `default.default`.
    run = typeof exported === "function" ? exported : exported?.default;
    if (typeof run !== "function") throw new TypeError("its default export is not a function");
  },

  async run(sent) {
    const { id, name, group, attempt, fencingToken, stage } = sent;
    lastStage = stage;
    Atomics.store(stage, 0, Stage.started);
    const signal = createSignal(sent);
    const progress = createProgress(fencingToken);
    const call = async (method: JobMethod, { signal: own, result, ...options }: AckOptions = {}): Promise<void> => {
      if (isAborted(own)) throw abortedError(own);
      progress.flush();
      const encoded = result === undefined ? undefined : encodeData("result", result);
      await bridge.ask("call", fencingToken, method, options, encoded);
    };
    const job: Job<unknown> = {
      ...{ id, name, group, attempt, fencingToken, signal },
      data: decodeData("data", sent.data),
      progress: async (value) => progress.set(encodeData("progress", value, MAX_PROGRESS_BYTES)),
      ack: (options) => call("ack", options),
      nack: (options) => call("nack", options),
      moveToDelayed: (options) => call("moveToDelayed", options),
      extend: (options) => call("extend", options),
      getChildrenValues: async <R>() => (await bridge.ask("children", fencingToken)).map(toChildValue<R>),
      getChildren: async <R>() => (await bridge.ask("children", fencingToken)).map(toChildResult<R>),
      [Symbol.asyncDispose]: async () => (signal.aborted ? undefined : call("nack")),
    };
    try {
      const returned = await stages.run(stage, run, job);
      // A function that has seen the abort might have returned a partial result. The main thread might not have noticed
      // yet that the job is lost, so it would complete the job.
      if (signal.aborted && signal.reason.code === "LOST") throw signal.reason;
      return encodeResult(returned);
    } catch (error) {
      return { error: encodeError(error), stack: formatStack(error), isUnrecoverable: isUnrecoverable(error) };
    } finally {
      progress.flush();
    }
  },

  check: () => checkSignal(),
};

port.on("message", bridge.serve(functions));
