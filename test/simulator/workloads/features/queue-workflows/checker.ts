/**
 * Checks one workflow. It compares what the runs of the function observe with each other, and with the commands that the
 * cluster has accepted. It does not read the journal.
 */

import { keyOfStep, type SentStep } from "../../../../../src/features/queue/journal.ts";
import type { JobState } from "../../../../../src/features/queue/records.ts";
import type { Invariant } from "../../../invariants.ts";
import type { FeatureContext } from "../feature.ts";
import type { LoggedTransition } from "../queue-model/transition-log.ts";
import { CHANGING_NAME, type MadeCall, outcomeOfStep, type Run, type RunListener } from "./run.ts";
import { NEVER, type Wait, type Workflow } from "./workflow.ts";

export const MAX_ATTEMPTS = 3;

/** A call whose command the cluster has accepted. */
interface StoredCall extends Pick<SentStep, "after" | "order" | "hasFailed"> {
  /** The run that has stored it. */
  readonly token: number;
  /** The cluster's `elapsedMs` at which a wait ends. */
  readonly dueMs: number;
}

export interface SentMessage {
  readonly name: string;
  /** No other message has this value. */
  readonly value: string;
  readonly messageId: string | undefined;
}

interface StoredMessage extends SentMessage {
  readonly sentMs: number;
  /** The key of the call that has received it. */
  receivedBy?: string;
}

/** The position of a run that has left the common path on purpose, or whose function has ended. */
const OFF_PATH = Number.POSITIVE_INFINITY;

export class WorkflowChecker implements RunListener {
  readonly id: string;
  readonly workflow: Workflow;
  /** Null before the job is added, and after it is removed. */
  state: JobState | null = null;
  /** The number of finished calls and of failed attempts. */
  progress = 0;
  /** The token of the most recent attempt. */
  token = 0;
  readonly messages: StoredMessage[] = [];
  readonly #context: FeatureContext;
  /** By the key of the call, as in the next two maps. */
  readonly #stored = new Map<string, StoredCall>();
  readonly #outcomes = new Map<string, string>();
  readonly #steps = new Map<string, { readonly idempotencyKey: string; readonly tokens: number[] }>();
  /** The events of the run that has come furthest, and the position of each run among them. */
  readonly #path: string[] = [];
  readonly #positions = new Map<Run, number>();
  /** The runs by their tokens. Those with a token below `#firstToken` have started before the most recent `retry`. */
  readonly #runs = new Map<number, Run>();
  #firstToken = 0;
  /** The run that has suspended the job, until a call finishes. */
  #suspendedBy: Run | undefined;
  #isSuspended = false;
  /** The tokens of the attempts that have failed since the job has made progress. */
  #failures: number[] = [];
  #hasChangingName = false;
  #isNewestChanging = false;

  constructor(context: FeatureContext, id: string, workflow: Workflow) {
    this.#context = context;
    this.id = id;
    this.workflow = workflow;
  }

  get isOpen(): boolean {
    return this.state !== null && this.state !== "completed" && this.state !== "failed";
  }

  /** The waits in which the job is suspended. */
  get waits(): Wait[] {
    const calls = this.#isSuspended ? [...(this.#suspendedBy?.calls.values() ?? [])] : [];
    return calls.flatMap(({ call, state }) => (state === "open" && call.type !== "step" ? call : []));
  }

  get completedCalls(): number {
    return [...this.#stored.values()].filter(({ order, hasFailed }) => order !== undefined && !hasFailed).length;
  }

  addRun(run: Run): void {
    this.#runs.set(run.token, run);
  }

  onPath(run: Run, event: string): void {
    const position = this.#positions.get(run) ?? 0;
    if (position === OFF_PATH || run.token < this.#firstToken) return;
    if (event.includes(CHANGING_NAME)) {
      this.#hasChangingName = true;
      this.#positions.set(run, OFF_PATH);
      return;
    }
    this.#path[position] ??= event;
    if (this.#path[position] !== event)
      this.#report("replays-equal", `has ${event} with token ${run.token}, but an earlier run ${this.#path[position]}`);
    this.#positions.set(run, event === "the end" ? OFF_PATH : position + 1);
  }

  onStepStart({ token }: Run, key: string, idempotencyKey: string): number {
    const step = this.#steps.get(key) ?? { idempotencyKey, tokens: [] };
    this.#steps.set(key, step);
    const stored = this.#stored.get(key);
    // A run that has lost the job can't know what later runs have stored.
    const isStored = stored?.order !== undefined && stored.token <= token && token >= this.#firstToken;
    if (isStored || step.tokens.includes(token)) this.#report("steps-once", `runs ${key} again, with token ${token}`);
    const owner = [...this.#steps].find(([, one]) => one.idempotencyKey === idempotencyKey)?.[0];
    if (owner !== key) this.#report("steps-once", `gives ${key} the idempotency key of ${owner ?? "no earlier run"}`);
    this.#context.count("stepsRun");
    return step.tokens.push(token) - 1;
  }

  onOutcome({ token }: Run, made: MadeCall, outcome: string): void {
    if (token < this.#firstToken) return;
    const { key, call } = made;
    const stored = this.#stored.get(key);
    const expected = call.type === "step" ? outcomeOfStep(key, stored?.token ?? 0) : this.#outcomes.get(key);
    if (stored?.order === undefined) this.#report("steps-once", `gets the outcome of ${key} before it is stored`);
    else if (outcome !== (expected ?? outcome)) this.#report("replays-equal", `gets "${outcome}" for "${expected}"`);
    else if (this.#outcomes.has(key)) this.#context.count("callsReplayed");
    else if (call.type === "receive") this.#checkReceived(made, outcome, stored.dueMs);
    this.#outcomes.set(key, outcome);
  }

  /** Follows an accepted command `recordSteps`. */
  record(token: number, steps: readonly SentStep[]): void {
    const { elapsedMs } = this.#context.log;
    for (const step of steps) {
      const { type, name, after, order, hasFailed, message } = step;
      const [key, before] = [keyOfStep(step), this.#stored.get(keyOfStep(step))];
      if (before?.order !== undefined) continue; // The client has repeated its command.
      const { ms = NEVER } = (this.#runs.get(token)?.calls.get(key)?.call ?? {}) as Partial<Wait>;
      const dueMs = before?.dueMs ?? elapsedMs + ms;
      this.#stored.set(key, { token, after, order, hasFailed, dueMs });
      if (order === undefined) continue;
      if (type !== "step" && message === undefined && elapsedMs < dueMs)
        this.#report("waits-on-time", `ends ${key} ${dueMs - elapsedMs} ms early`);
      const isChanging = name.startsWith(CHANGING_NAME);
      if (!isChanging || !this.#isNewestChanging) this.#failures = [];
      [this.#isNewestChanging, this.#suspendedBy] = [isChanging, undefined];
      this.progress++;
    }
  }

  /** Follows a command `send`. @param isKept false if the history has deleted the job, and so the ids of its messages */
  send(message: SentMessage, response: unknown, isKept: boolean): void {
    const { messageId } = message;
    const isDuplicate = messageId !== undefined && this.messages.some((one) => one.messageId === messageId);
    const expected = isDuplicate ? "duplicate" : this.isOpen ? "sent" : "finished";
    if (isKept || this.isOpen ? response !== expected : response !== "finished" && response !== "not-found")
      this.#report("messages-exact", `is ${this.state}, and responds with "${response}" to "${message.value}"`);
    if (response === "sent") this.messages.push({ ...message, sentMs: this.#context.log.elapsedMs });
    this.#checkAwake();
  }

  /** Follows an accepted command `giveBack` with a suspension. */
  suspend(): void {
    if (this.#suspendedBy !== undefined) this.#report("waits-on-time", "was woken, although no wait was over");
    [this.#suspendedBy, this.#isSuspended] = [this.#runs.get(this.token), this.state === "delayed"];
    this.#context.count("suspensions");
    this.#checkAwake();
  }

  follow({ type, to, attempt }: LoggedTransition): void {
    [this.state, this.#isSuspended] = [to, false];
    if (type === "attempt-failed") {
      this.progress++;
      this.#failures.push(this.token);
      // A stalled attempt is taken back if its function has never started.
      const count = this.#failures.filter((token) => this.#runs.has(token)).length;
      if (count >= MAX_ATTEMPTS) this.#report("starts-bounded", `goes on after ${count} failures without progress`);
    }
    // A run that has not replayed the newest step makes progress without getting new attempts.
    if (type === "started" && attempt > 1 + this.#failures.length && !this.#hasChangingName)
      this.#report("jobs-exact", `has attempt ${attempt} after ${this.#failures.length} failures without progress`);
  }

  /** Forgets the failures after which the function has called nothing. @param serial is above all earlier tokens */
  retry(serial: number): void {
    [this.#firstToken, this.#failures, this.#suspendedBy] = [serial, [], undefined];
    const handled = Math.max(0, ...Array.from(this.#stored.values(), ({ after }) => after));
    for (const [key, { order = 0, hasFailed, ...unfinished }] of this.#stored) {
      if (!hasFailed || order <= handled) continue;
      this.#stored.set(key, unfinished);
      this.#outcomes.delete(key);
      const position = this.#path.indexOf(`the outcome of ${key}`);
      if (position >= 0) this.#path.length = position;
    }
  }

  #findUnreceived(name: string): StoredMessage | undefined {
    return this.messages.find((message) => message.name === name && message.receivedBy === undefined);
  }

  #checkReceived({ key, call, state }: MadeCall, outcome: string, dueMs: number): void {
    const report = (detail: string): void => this.#report("messages-exact", `gets "${outcome}" in ${key}, ${detail}`);
    const message = this.messages.find(({ value }) => value === outcome);
    const oldest = this.#findUnreceived(call.name);
    // After a changing name, a run can end before it has replayed a receive.
    const isSkipped = oldest !== undefined && oldest !== message && !this.#hasChangingName;
    if (isSkipped && (message !== undefined || oldest.sentMs < dueMs)) report(`and not "${oldest.value}"`);
    if (outcome === "null") return;
    if (message?.name !== call.name) report("which was not sent with this name");
    else if (message.receivedBy !== undefined) report(`and also in ${message.receivedBy}`);
    else if (state === "lost") report("which has lost its race");
    else if (message.sentMs > dueMs) report("whose timeout has come first");
    else message.receivedBy = key;
    this.#context.count("messagesReceived");
  }

  #checkAwake(): void {
    const [message] = this.waits.flatMap(({ type, name }) => (type === "receive" && this.#findUnreceived(name)) || []);
    if (message !== undefined && !this.#hasChangingName)
      this.#report("waits-on-time", `is suspended, although "${message.value}" has come`);
  }

  #report(invariant: Invariant, detail: string): void {
    this.#context.report(invariant, `job ${this.id} ${detail}`);
  }
}
