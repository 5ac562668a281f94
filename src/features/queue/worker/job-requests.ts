/** The requests of a taken job that do not end its attempt. */

import { checkOptions } from "../../../base/api/options.ts";
import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { sleep } from "../../../base/async/wait.ts";
import { hasCode, messageOf } from "../../../base/errors.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import { CALL_OPTIONS, type CallOptions } from "../../../client/options.ts";
import { translateRejections } from "../../shared/rejections.ts";
import { checkBounds, mayWaitFor } from "../capacity.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import type { RecordedSteps, SentStep, StepsRequest } from "../machine/journal.ts";
import type { AssignedJob, Suspension } from "../protocol.ts";
import type { JobData } from "../records.ts";
import { NEEDS_VERSION_2, type SentChunk } from "../streams.ts";
import type { AttemptEnd, AttemptOwner } from "./attempt-end.ts";
import { fetchChildren, type SentChild } from "./child-results.ts";
import { createLog } from "./log.ts";
import type { RequestCalls } from "./program-job.ts";
import { ProgressSender } from "./progress.ts";

const VERSION_INTERVAL_MS = 1_000;

/** The parts of `TakenJob` that these requests need. */
interface RequestOwner<T> extends AttemptOwner<T> {
  readonly assigned: AssignedJob;
  readonly ends: AttemptEnd<T>;
  readonly isStoppedByCancel: boolean;
  data: JobData;
}

export class JobRequests<T> implements RequestCalls {
  readonly #client: QueueClientOptions;
  readonly #taken: RequestOwner<T>;
  #progress: ProgressSender | null = null;
  #log: RequestCalls["log"] | null = null;
  #chunkCount = 0;

  constructor(client: QueueClientOptions, taken: RequestOwner<T>) {
    this.#client = client;
    this.#taken = taken;
  }

  /** See `ProgressSender.unstored`. */
  get unstoredProgress(): Uint8Array | undefined {
    return this.#progress?.unstored;
  }

  progress(value: Uint8Array): Promise<void> {
    const { ended, reservation } = this.#taken;
    this.#progress ??= new ProgressSender({
      clock: this.#client.environment.clock,
      signal: ended,
      store: (progress) =>
        this.#client
          .machine(OWN_REQUEST)
          .progress({ ...reservation.job, progress })
          .catch((error: unknown) => {
            const { queue, id } = reservation.job;
            const text = `The progress of job "${id}" was dropped. ${messageOf(error)}`;
            if (hasCode(error, "NOT_SUPPORTED")) warnOfQueue(this.#client.environment, "progress-dropped", queue, text);
            throw error;
          }),
    });
    return this.#progress.set(value);
  }

  async skipProgress(): Promise<void> {}

  async log(line: string): Promise<void> {
    if (this.#taken.hasEnded) return;
    const { environment, machine } = this.#client;
    const { queue, id, token } = this.#taken.reservation.job;
    this.#log ??= createLog({
      clock: environment.clock,
      store: async (line) => (await machine().log({ queue, id, token, line }))?.isFull === true,
      warn: (text, detail) => warnOfQueue(environment, "job-log", queue, `Job "${id}" ${text}`, detail),
    });
    await this.#log(line);
  }

  async extend(options: CallOptions = {}): Promise<void> {
    checkOptions("job.extend", options, CALL_OPTIONS);
    const taken = this.#taken;
    await taken.reservation.extend(options);
    if (taken.isStoppedByCancel) throw taken.interruption ?? taken.toError("ABORTED");
    if (taken.hasEnded) throw taken.toError("LOST");
  }

  async updateData(data: JobData, options: CallOptions): Promise<void> {
    const taken = this.#taken;
    const { queue, id, token } = taken.reservation.job;
    const send = () => translateRejections(this.#client.machine().updateData({ queue, id, token, data }, options));
    if (taken.hasEnded || !(await send())) throw taken.interruption ?? taken.toError("LOST");
    taken.data = data;
  }

  /** Returns the children with their results still encoded. @throws the reason of `ended` */
  async fetchChildren(): Promise<readonly SentChild[]> {
    const { queue, id, assigned, ended } = this.#taken;
    if (assigned.hasChildren !== true) return [];
    const children = await fetchChildren(this.#client, { queue, id, serial: assigned.serial }, ended);
    if (children === null) throw this.#taken.toError("LOST");
    return children;
  }

  /** Stores steps. Waits until the cluster is available, and until they fit. @throws the reason of `ended` */
  async recordSteps(steps: readonly SentStep[], suspension?: Suspension): Promise<RecordedSteps> {
    const { environment, machine } = this.#client;
    const { ended, ends, job, reservation } = this.#taken;
    const record = (request: Omit<StepsRequest, "steps">) =>
      machine().recordSteps({ ...request, steps }, { ...OWN_REQUEST, signal: ended });
    const send = () => (suspension ? ends.suspendWithSteps(suspension, record) : record(reservation.job));
    const children = steps.flatMap(({ child }) => child ?? []);
    checkBounds(children);
    const sendUntilAvailable = () => retryUntilAvailable(environment, send, ended);
    const recorded = await ends.sendResult(sendUntilAvailable, mayWaitFor(this.#taken, children));
    if (recorded === null) {
      reservation.stop("lost");
      throw ended.reason;
    }
    if (steps.some(({ order }) => order !== undefined)) job.attempt = 1;
    if (recorded.isCancelled) reservation.cancel();
    return recorded;
  }

  /** Waits like `recordSteps`, and for cluster version 2. @throws the job's interruption; ConclaveError `TOO_LARGE` */
  async addChunk(chunk: SentChunk): Promise<void> {
    const { environment, machine } = this.#client;
    const { ended, ends, reservation } = this.#taken;
    await this.#waitForVersion2();
    const request = { ...reservation.job, ...chunk, index: this.#chunkCount };
    const send = () => machine().addChunk(request, { ...OWN_REQUEST, signal: ended });
    const sent = ends.sendResult(() => retryUntilAvailable(environment, send, ended), true);
    if (await sent.catch((error) => Promise.reject(this.#taken.interruption ?? error))) this.#chunkCount++;
    else {
      // A stream that the function has not awaited must not turn a completed job into a lost one.
      if (ends.isOpen) reservation.stop("lost");
      throw this.#taken.interruption ?? this.#taken.toError("LOST");
    }
  }

  /** An error would use up the job's attempts during an upgrade. @throws the reason of the job's signal */
  async #waitForVersion2(): Promise<void> {
    const { environment, version } = this.#client;
    const { queue, signal, ended } = this.#taken;
    while (!(await version.hasVersion2())) {
      warnOfQueue(environment, "stream-waits", queue, `A job waits in \`job.stream\`. ${NEEDS_VERSION_2}`);
      await sleep(environment.clock, VERSION_INTERVAL_MS, signal, ended);
      signal.throwIfAborted();
      ended.throwIfAborted();
    }
  }
}
