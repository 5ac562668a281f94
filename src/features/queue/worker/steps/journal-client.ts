/** Reads and writes the journal of a taken job. It runs in the main thread, even if the job runs in another thread. */

import { OWN_REQUEST } from "../../../../client/call.ts";
import { ConclaveError, hasCode } from "../../../../platform/errors.ts";
import { sleep } from "../../../../platform/runtime/async/abort.ts";
import { type Resolvers, withResolvers } from "../../../../platform/runtime/async/resolvers.ts";
import type { Timer } from "../../../../platform/runtime/environment.ts";
import { type TraceContexts, tracing } from "../../../../platform/runtime/process/tracing.ts";
import { delayOf, type When } from "../../../../platform/when.ts";
import { MAX_MESSAGES, MAX_STEPS, MAX_STEPS_PER_COMMAND } from "../../bounds.ts";
import type { QueueAccess } from "../../feed.ts";
import { keyOfStep, type Message, readJournal, type SentStep, type Step, type StoredStep } from "../../journal.ts";
import type { Recorded, StepsRequest } from "../../machine/journal.ts";
import { type JournalStatus, type OfTakenJob, type Suspension, sumOfBytes, withoutUndefined } from "../../records.ts";
import { readWhenAvailable } from "../../unavailable.ts";
import { markUnrecoverable } from "../unrecoverable.ts";

/** A step that has run for this time is stored as running, so that operators see it. */
const SHOW_AFTER_MS = 200;
/** The pause between two checks for messages and due waits, while steps run. */
const POLL_MS = 250;
const MAX_BATCH_BYTES = 64 * 1024;

export interface StepWrite {
  readonly step: Step;
  /** The end of a wait that starts. */
  readonly until?: When | undefined;
  readonly resetsAttempts?: boolean | undefined;
}

/** The journal as `Steps` uses it. All arguments and results can cross the border between threads. */
export interface JournalAccess {
  /** Returns the messages from an index on. The first call also returns all steps. */
  read(firstMessage: number): Promise<JournalStatus & { steps: StoredStep[]; messages: Message[] }>;
  /** Announces that the function of a step starts. Its `write` ends it. */
  begin(step: Step): TraceContexts["conclave.step"]["around"];
  /** Stores a step after all earlier ones. Waits while the cluster is unavailable or full. */
  write(write: StepWrite): Promise<JournalStatus & { readonly dueMs: number | undefined }>;
  /** Waits for a moment, but not beyond `dueMs`, and returns the current status. */
  poll(dueMs: number, needsMessages: boolean): Promise<JournalStatus>;
  /** Gives the job back until one of these waits is over. Without waits, the job can run again at once. */
  suspend(waits: readonly Step[], messageCount: number): Promise<void>;
}

/** The parts of `TakenJob` that its journal needs. */
export interface JournalOwner {
  readonly ended: AbortSignal;
  recordSteps(request: Pick<StepsRequest, "steps" | "resetsAttempts">): Promise<Recorded>;
  suspend(suspension: Suspension | undefined): Promise<void>;
}

interface Write {
  readonly step: SentStep | null;
  readonly resetsAttempts: boolean | undefined;
  readonly response: Resolvers<Awaited<ReturnType<JournalAccess["write"]>>>;
}

interface RunningStep {
  readonly startMs: number;
  readonly timer: Timer;
  /** Ends the tracing span. */
  readonly span: Resolvers<void> | null;
}

export class JournalClient implements JournalAccess {
  /** The attempts of the step that has most recently failed permanently in this run. */
  failedAttempts: number | undefined;
  readonly #client: QueueAccess;
  readonly #job: OfTakenJob;
  readonly #owner: JournalOwner;
  /** By `keyOfStep`, as in the next map. */
  readonly #indexes = new Map<string, number>();
  readonly #running = new Map<string, RunningStep>();
  readonly #writes: Write[] = [];
  /** Resolves when `#writes` is empty. It stays rejected after a failure, so that the journal gets no gap. */
  #written: Promise<void> = Promise.resolve();
  /** The latest status, and the local time at which it came. Null while the job has no journal. */
  #status: JournalStatus | null;
  #statusMs: number;

  constructor(client: QueueAccess, job: OfTakenJob, status: JournalStatus | undefined, owner: JournalOwner) {
    this.#client = client;
    this.#job = job;
    this.#owner = owner;
    this.#status = status ?? null;
    this.#statusMs = this.#clock.nowMs();
  }

  async read(firstMessage: number): ReturnType<JournalAccess["read"]> {
    if (this.#status === null) return { elapsedMs: 0, messageCount: 0, steps: [], messages: [] };
    const { steps, messages, messageCount } = await this.#read(this.#indexes.size > 0 ? MAX_STEPS : 0, firstMessage);
    for (const step of steps) this.#indexes.set(keyOfStep(step), this.#indexes.size);
    return { elapsedMs: this.#status.elapsedMs, messageCount, steps, messages };
  }

  begin(step: Step): ReturnType<JournalAccess["begin"]> {
    const show = () => this.#add({ ...this.#toSent(step), isRunning: true }).catch(() => {});
    const span = tracing.step.hasSubscribers ? withResolvers() : null;
    const timer = this.#clock.setTimer(SHOW_AFTER_MS, show);
    this.#running.set(keyOfStep(step), { startMs: this.#clock.nowMs(), timer, span });
    if (span === null) return undefined;
    const { queue, id } = this.#job;
    const context: TraceContexts["conclave.step"] = { queue, id, name: step.name, attempt: step.attempts ?? 1 };
    tracing.step.trace(context, () => span.promise).catch(() => {}); // The subscribers have received the error.
    return context.around;
  }

  write({ step, until, resetsAttempts }: StepWrite): ReturnType<JournalAccess["write"]> {
    const delayMs = until && Math.ceil(delayOf("a wait", until, this.#clock.timeMs()) ?? 0);
    const sent = { ...this.#toSent(step), delayMs };
    this.#end(keyOfStep(step), step.order === undefined || step.hasFailed ? step.reason : undefined);
    if (step.hasFailed) this.failedAttempts = step.failures;
    return this.#add(sent, resetsAttempts);
  }

  async poll(dueMs: number, needsMessages: boolean): Promise<JournalStatus> {
    const status = this.#status as JournalStatus;
    const leftMs = dueMs - status.elapsedMs - (this.#clock.nowMs() - this.#statusMs);
    await sleep(this.#clock, Math.max(1, Math.min(leftMs, POLL_MS)), this.#owner.ended);
    this.#owner.ended.throwIfAborted();
    if (leftMs <= POLL_MS) return this.#add(null); // Only a command has the time of the cluster.
    return needsMessages
      ? { ...status, messageCount: (await this.#read(MAX_STEPS, MAX_MESSAGES)).messageCount }
      : status;
  }

  suspend(steps: readonly Step[], messageCount: number): Promise<void> {
    const waits = steps.map((step) => this.#indexes.get(keyOfStep(step)) as number);
    return this.#owner.suspend(waits.length === 0 ? undefined : { waits, messageCount });
  }

  /** Forgets the steps that still run. Resolves when the finished steps are stored, or never can be. */
  close(): Promise<void> {
    for (const key of this.#running.keys()) this.#end(key, "The run of the job has ended before this step.");
    return this.#written.catch(() => {});
  }

  get #clock() {
    return this.#client.environment.clock;
  }

  async #read(firstStep: number, firstMessage: number) {
    const { environment, machine } = this.#client;
    const { queue, id, serial } = this.#job;
    const { ended } = this.#owner;
    const journal = await readJournal({ queue, id, serial, firstStep, firstMessage, withValues: true }, (request) =>
      readWhenAvailable(environment, () => machine().journal(request, { ...OWN_REQUEST, signal: ended }), ended),
    );
    if (journal === null) throw new ConclaveError("LOST", `Job "${id}" was removed while its steps were read.`);
    return journal;
  }

  #toSent(step: Step): SentStep {
    const key = keyOfStep(step);
    const index = this.#indexes.get(key) ?? this.#indexes.size;
    this.#indexes.set(key, index);
    const running = this.#running.get(key);
    return { ...(step as SentStep), index, ranMs: running && Math.round(this.#clock.nowMs() - running.startMs) };
  }

  /** @param failure the error message, if the step's function has failed */
  #end(key: string, failure: string | undefined): void {
    const { timer, span } = this.#running.get(key) ?? {};
    this.#running.delete(key);
    timer?.cancel();
    if (failure === undefined) span?.resolve();
    else span?.reject(new Error(failure));
  }

  #add(step: SentStep | null, resetsAttempts?: boolean): Write["response"]["promise"] {
    const write: Write = { step: step && withoutUndefined(step), resetsAttempts, response: withResolvers() };
    this.#writes.push(write);
    this.#written = this.#written.then(() => this.#sendBatch());
    this.#written.catch(write.response.reject);
    return write.response.promise;
  }

  /** Sends the oldest writes in one command. A large write is sent alone. */
  async #sendBatch(): Promise<void> {
    let bytes = 0;
    const count = this.#writes.findIndex(({ step }, i) => {
      bytes += sumOfBytes(step?.name, step?.value);
      return (bytes > MAX_BATCH_BYTES && i > 0) || i === MAX_STEPS_PER_COMMAND;
    });
    const batch = this.#writes.splice(0, count < 0 ? this.#writes.length : count);
    if (batch.length === 0) return;
    const steps = batch.flatMap(({ step }) => step ?? []);
    const resetsAttempts = batch.some((write) => write.resetsAttempts);
    const { dueMs, ...status } = await this.#owner.recordSteps({ steps, resetsAttempts }).catch((error) => {
      if (!hasCode(error, "TOO_LARGE")) throw error;
      throw markUnrecoverable(
        new ConclaveError("TOO_LARGE", `Step "${steps[0]?.name}" can't be stored. ${error.message}`),
      );
    });
    [this.#status, this.#statusMs] = [status, this.#clock.nowMs()];
    for (const { step, response } of batch)
      response.resolve({ ...status, dueMs: dueMs[steps.indexOf(step as SentStep)] });
  }
}

const turns = new WeakMap<QueueAccess, Promise<void>>();

/**
 * Resolves in a later turn of the event loop, when all microtasks of this turn have run. It lets all jobs of a client
 * advance in the same callback. A client sends its commands after each callback, so with a callback for each job, each
 * step would take a message and a log entry of its own.
 */
export function nextTurn(client: QueueAccess): Promise<void> {
  let turn = turns.get(client);
  if (turn === undefined) {
    turn = new Promise((resolve) =>
      client.environment.clock.defer(() => {
        turns.delete(client);
        resolve();
      }),
    );
    turns.set(client, turn);
  }
  return turn;
}
