/** Reads and writes the journal of a taken job. It runs in the main thread, even if the job runs in another thread. */

import { delayOf, type When } from "../../../../base/api/when.ts";
import { sleep } from "../../../../base/async/wait.ts";
import { containsTemporal } from "../../../../base/codec/temporal.ts";
import type { Timer } from "../../../../base/environment.ts";
import { ConclaveError } from "../../../../base/errors.ts";
import { type TraceContexts, tracing } from "../../../../base/tracing.ts";
import { OWN_REQUEST } from "../../../../client/call.ts";
import { MAX_BYTES, MAX_JOBS, MAX_STEPS_PER_COMMAND } from "../../bounds.ts";
import { decodeData, limitData } from "../../data.ts";
import type { QueueAccess } from "../../feed.ts";
import {
  type JobMessage,
  type JournalRequest,
  keyOfStep,
  ReadPacks,
  readJournal,
  type Step,
  type StepName,
  type StoredStep,
} from "../../journal.ts";
import type { ReturnRequest } from "../../machine/attempts.ts";
import type { RecordedSteps, SentStep } from "../../machine/journal.ts";
import type { Descendant } from "../../machine/new-jobs.ts";
import type { CalledChild } from "../../options.ts";
import type { JournalStatus, JournalSummary, OfTakenJob, Suspension } from "../../protocol.ts";
import { type JobData, sumOfBytes, withoutUndefined } from "../../records.ts";
import { readWhenAvailable } from "../../unavailable.ts";

/** A step that has run for this time is stored as running, so that operators see it. */
const SHOW_AFTER_MS = 200;
/** The pause between two checks for messages and due waits, while steps run. */
const POLL_MS = 250;
const MAX_BATCH_BYTES = 64 * 1024;
/** An index after all steps, packs and messages. */
const END = 2 ** 31;

/** The waits in which a job is suspended, and the number of messages that its run has read. */
export interface PlannedSuspension {
  readonly waits: readonly StepName[];
  readonly messageCount: number;
}

export interface StepWrite {
  readonly step: Step;
  /** The end of a wait that starts. */
  readonly until?: When | undefined;
  /** The child that starts, with its `data` encoded. */
  readonly child?: CalledChild | undefined;
  /** True if the function of the step is about to be called. */
  readonly isRunning?: true;
  /** Set for the last wait that starts, if the run has nothing else to do. The cluster might then suspend the job. */
  readonly suspension?: PlannedSuspension | undefined;
}

type Written = JournalStatus &
  Pick<RecordedSteps, "isCancelled" | "isSuspended"> & { readonly dueMs: number | undefined };

/** The journal as `Replay` uses it. All arguments and results can cross the border between threads. */
export interface JournalAccess {
  /** Returns the messages from an index on. The first call also returns all steps. */
  read(firstMessage: number): Promise<JournalStatus & { steps: StoredStep[]; messages: JobMessage[] }>;
  /** Announces that the function of a step starts. Its `write` ends it. */
  begin(step: Step): TraceContexts["conclave.step"]["around"];
  /** Stores a step after all earlier ones. Waits while the cluster is unavailable or full. */
  write(write: StepWrite): Promise<Written>;
  /** Waits for a moment, but not beyond `dueMs`, and returns the current status. */
  poll(dueMs: number, needsMessages: boolean): Promise<JournalStatus>;
  /** Gives the job back until one of these waits is over. Without waits, the job can run again at once. */
  suspend(waits: readonly Step[], messageCount: number): Promise<void>;
  /** Lets the job fail, because its steps are undone. */
  finishUndoing(): Promise<void>;
}

/** The parts of `TakenJob` that its journal needs. */
export interface JournalOwner {
  readonly ended: AbortSignal;
  readonly requests: { recordSteps(steps: readonly SentStep[], suspension?: Suspension): Promise<RecordedSteps> };
  readonly ends: { suspend(request: Pick<ReturnRequest, "suspension" | "isUndone">): Promise<void> };
  toDescendants(children: readonly CalledChild[]): readonly Descendant[];
  /** Is called when `defersCancellation` might have become false. */
  update(): void;
}

interface Write {
  readonly step: Omit<SentStep, "index"> | null;
  readonly suspension: PlannedSuspension | undefined;
  readonly response: PromiseWithResolvers<Written>;
}

interface RunningStep {
  readonly startMs: number;
  readonly timer: Timer | null;
  /** Ends the tracing span. */
  readonly span: PromiseWithResolvers<void> | null;
}

export class JournalClient implements JournalAccess {
  /** The attempts of the step that has most recently failed permanently in this run. */
  failedAttempts: number | undefined;
  /** The `JournalSummary.token` of the journal as this run knows it. */
  token: number | undefined;
  /** An earlier attempt can pass these on, so that a replay reads only what is new. */
  packs = new ReadPacks();
  readonly #client: QueueAccess;
  readonly #job: OfTakenJob;
  readonly #owner: JournalOwner;
  /** The positions of the stored steps. By `keyOfStep`, as in the next map. */
  #indexes = new Map<string, number>();
  readonly #running = new Map<string, RunningStep>();
  /** The writes without a response. */
  readonly #writes: Write[] = [];
  /** Resolves when `#writes` is empty. */
  #written: Promise<void> = Promise.resolve();
  #hasUndo = false;
  /** The latest status, and the local time at which it came. Null while the job has no journal. */
  #status: JournalStatus | null;
  #statusMs: number;

  constructor(client: QueueAccess, job: OfTakenJob, status: JournalSummary | undefined, owner: JournalOwner) {
    this.#client = client;
    this.#job = job;
    this.#owner = owner;
    this.token = status?.token;
    this.#status = status ?? null;
    this.#statusMs = this.#clock.nowMs();
  }

  /** True once this run has read, started or written a step. */
  get hasSteps(): boolean {
    return this.#indexes.size + this.#running.size + this.#writes.length > 0;
  }

  /** True while steps run that a cancellation must not interrupt, because an undo could otherwise overtake them. */
  get defersCancellation(): boolean {
    return this.#hasUndo && this.#running.size + this.#writes.length > 0;
  }

  /** Takes over the knowledge of an earlier attempt, whose function continues in this attempt. */
  adopt(earlier: JournalClient): void {
    this.#indexes = earlier.#indexes;
    this.#hasUndo = earlier.#hasUndo;
  }

  async read(firstMessage: number): ReturnType<JournalAccess["read"]> {
    if (this.#status === null) return { elapsedMs: 0, messageCount: 0, steps: [], messages: [] };
    const { steps, messages, messageCount } = await this.#read(this.#indexes.size > 0 ? END : 0, firstMessage);
    for (const step of steps) this.#indexes.set(keyOfStep(step), this.#indexes.size);
    this.#hasUndo ||= steps.some(({ hasUndo }) => hasUndo);
    return { elapsedMs: this.#status.elapsedMs, messageCount, steps, messages };
  }

  begin(step: Step): ReturnType<JournalAccess["begin"]> {
    const show = () => this.#add({ ...this.#toSent(step), isRunning: true }).catch(() => {});
    const span = tracing.step.hasSubscribers ? Promise.withResolvers<void>() : null;
    const timer = step.hasUndo ? null : this.#clock.setTimer(SHOW_AFTER_MS, show);
    this.#hasUndo ||= step.hasUndo === true;
    this.#running.set(keyOfStep(step), { startMs: this.#clock.nowMs(), timer, span });
    if (span === null) return undefined;
    const { queue, id } = this.#job;
    const name = step.type === "undo" ? `undo ${step.name}` : step.name;
    const context: TraceContexts["conclave.step"] = { queue, id, name, attempt: step.attempts ?? 1 };
    tracing.step.trace(context, () => span.promise).catch(() => {}); // The subscribers have received the error.
    return context.around;
  }

  write({ step, until, child, isRunning, suspension }: StepWrite): Promise<Written> {
    if (!step.hasFailed) limitData(this.#client, step.value as JobData | undefined, `result of step "${step.name}"`);
    const delay = until && delayOf("a wait", until, this.#clock.timeMs());
    const delayMs = delay && Math.ceil(delay.delayMs);
    const descendant =
      child && this.#owner.toDescendants([{ ...child, data: decodeData("data", child.data as Uint8Array) }])[0];
    const written = this.#add({ ...this.#toSent(step), ...delay, delayMs, child: descendant, isRunning }, suspension);
    if (!isRunning) this.#end(keyOfStep(step), step.order === undefined || step.hasFailed ? step.reason : undefined);
    if (step.hasFailed) this.failedAttempts = step.failures;
    return written;
  }

  async poll(dueMs: number, needsMessages: boolean): Promise<JournalStatus> {
    const status = this.#status as JournalStatus;
    const leftMs = dueMs - status.elapsedMs - (this.#clock.nowMs() - this.#statusMs);
    await sleep(this.#clock, Math.max(1, Math.min(leftMs, POLL_MS)), this.#owner.ended);
    this.#owner.ended.throwIfAborted();
    if (leftMs <= POLL_MS) return this.#add(null); // Only a command has the time of the cluster.
    return needsMessages ? { ...status, messageCount: (await this.#read(END, END)).messageCount } : status;
  }

  suspend(waits: readonly Step[], messageCount: number): Promise<void> {
    const suspension = this.#toSuspension({ waits, messageCount });
    return this.#owner.ends.suspend(suspension ? { suspension } : {});
  }

  finishUndoing(): Promise<void> {
    return this.#owner.ends.suspend({ isUndone: true });
  }

  /** Forgets the steps that still run. Resolves when the finished steps are stored, or never can be. */
  close(): Promise<void> {
    for (const key of this.#running.keys()) this.#end(key, "The run of the job has ended before this step.");
    return this.#written;
  }

  get #clock() {
    return this.#client.environment.clock;
  }

  async #read(firstStep: number, firstMessage: number) {
    const { environment, machine } = this.#client;
    const { queue, id, serial } = this.#job;
    const { ended } = this.#owner;
    const first = { queue, id, serial, firstStep, firstPack: firstStep, firstMessage, withValues: true };
    const query = (request: JournalRequest) =>
      readWhenAvailable(environment, () => machine().journal(request, { ...OWN_REQUEST, signal: ended }), ended);
    const journal = await readJournal(first, query, firstStep === END ? undefined : this.packs);
    if (journal === null) throw new ConclaveError("LOST", `Job "${id}" was removed while its steps were read.`);
    return journal;
  }

  #toSent(step: Step): Omit<SentStep, "index"> {
    const running = this.#running.get(keyOfStep(step));
    return { ...(step as SentStep), ranMs: running && Math.round(this.#clock.nowMs() - running.startMs) };
  }

  /** Returns undefined if there is no wait, or if the cluster has rejected one of them. */
  #toSuspension(planned: PlannedSuspension): Suspension | undefined {
    const waits = planned.waits.flatMap((step) => this.#indexes.get(keyOfStep(step)) ?? []);
    return waits.length > 0 && waits.length === planned.waits.length ? { ...planned, waits } : undefined;
  }

  /** @param failure the error message, if the step's function has failed */
  #end(key: string, failure: string | undefined): void {
    const { timer, span } = this.#running.get(key) ?? {};
    this.#running.delete(key);
    timer?.cancel();
    if (failure === undefined) span?.resolve();
    else span?.reject(new Error(failure));
  }

  #add(step: Write["step"], suspension?: PlannedSuspension): Promise<Written> {
    const write: Write = { step: step && withoutUndefined(step), suspension, response: Promise.withResolvers() };
    this.#writes.push(write);
    this.#written = this.#written.then(() => this.#sendBatch());
    return write.response.promise;
  }

  /** Sends the oldest writes in one command. New steps get their positions only if it succeeds. Never rejects. */
  async #sendBatch(): Promise<void> {
    const batch = this.#writes.slice(0, this.#countBatch());
    if (batch.length === 0) return;
    const added: string[] = [];
    const sent = batch.map(({ step }) => {
      if (step === null) return null;
      const key = keyOfStep(step);
      if (!this.#indexes.has(key) && added.push(key)) this.#indexes.set(key, this.#indexes.size);
      return { ...step, index: this.#indexes.get(key) as number };
    });
    const steps = sent.filter((step) => step !== null);
    const planned = batch.at(-1)?.suspension;
    try {
      const { dueMs, ...status } = await this.#owner.requests.recordSteps(
        steps,
        planned && this.#toSuspension(planned),
      );
      if (steps.length > 0) this.token = this.#job.token;
      this.#status = status;
      this.#statusMs = this.#clock.nowMs();
      for (const [i, { response }] of batch.entries())
        response.resolve({ ...status, dueMs: dueMs[steps.indexOf(sent[i] as SentStep)] });
    } catch (error) {
      for (const key of added) this.#indexes.delete(key);
      for (const { response } of batch) response.reject(error);
    }
    this.#writes.splice(0, batch.length);
    this.#owner.update();
  }

  /**
   * Returns the number of writes for the next command. A large write and a value of Temporal are sent alone, and children
   * are sent apart from other steps. The cluster might reject these, and the results of other steps must not be lost with
   * them. A child is also sent alone if its queue has bounds, which a batch might never fit, and if it is retried, which
   * can be much work.
   */
  #countBatch(): number {
    const kindOf = ({ step }: Write): string => {
      const data = step?.value ?? step?.child?.data;
      if (step !== null && data instanceof Uint8Array && containsTemporal(data)) return keyOfStep(step);
      if (step?.child === undefined) return "step";
      const isBounded = step.child.maxJobs < MAX_JOBS || step.child.maxBytes < MAX_BYTES;
      return isBounded || this.#indexes.has(keyOfStep(step)) ? keyOfStep(step) : "child";
    };
    let bytes = 0;
    const count = this.#writes.findIndex((write, i, [first = write]) => {
      const { name, value, child } = write.step ?? {};
      bytes += sumOfBytes(name, value, child?.data, child?.name, child?.id);
      return (bytes > MAX_BATCH_BYTES && i > 0) || kindOf(write) !== kindOf(first) || i === MAX_STEPS_PER_COMMAND;
    });
    return count < 0 ? this.#writes.length : count;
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
