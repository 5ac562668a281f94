/**
 * Sends commands to the leader. Each has a number within a session, so that it is applied once and in order, however often
 * it is sent (thesis, section 6.3). When the leader dies, its unanswered commands are sent to the next one.
 */

import { Rejection } from "../machine/typed/definition.ts";
import { ConclaveError, hasCode, messageOf } from "../platform/errors.ts";
import { CLIENT_BATCH_BYTES_MAX, CLIENT_WINDOW_BYTES_MAX, CLIENT_WINDOW_MAX } from "../platform/limits.ts";
import { List, type ListNode } from "../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { TraceContexts } from "../platform/runtime/tracing.ts";
import {
  type CommandBatch,
  decodeOutcomes,
  encodeBatch,
  isTraceparent,
  type Outcome,
} from "../transport/protocol/entry.ts";
import { type CallStart, Calls, OpenCall } from "./call.ts";
import { invalidResponse, toConclaveError } from "./errors.ts";
import type { LastSeenIndex } from "./last-seen-index.ts";
import type { ConnectedLeader, LeaderTracker } from "./leader-tracker.ts";
import { ASK_TIMEOUT_MS, type CallOptions } from "./options.ts";
import { SendScheduler } from "./send-scheduler.ts";

type CommandTrace = TraceContexts["conclave.command"];

class OpenCommand extends OpenCall<never> {
  readonly bytes: Uint8Array;
  /** Null if the command is not traced. */
  readonly trace: CommandTrace | null;
  readonly #decode: (result: Uint8Array) => unknown;
  /** The number of commands that were submitted before. */
  readonly position: number;
  /** The number within the session; 0 before the command is first sent. */
  number = 0;
  /** The entry in `#queue` before the command is first sent, and in `#numbered` afterwards. */
  entry: ListNode<OpenCommand> | null = null;
  /** The request whose response is awaited; 0 if there is none. */
  request = 0;
  /** An earlier request may have been committed. */
  isUncertain = false;
  /** Why the command was last rejected. */
  rejection: ConclaveError | null = null;

  constructor(
    start: CallStart<never>,
    bytes: Uint8Array,
    decode: (result: Uint8Array) => unknown,
    trace: CommandTrace | null,
    position: number,
  ) {
    super(start);
    this.position = position;
    this.bytes = bytes;
    this.trace = trace;
    this.#decode = decode;
  }

  /** Resolves the call with the result of the state machine. */
  applied(result: Uint8Array): void {
    let value: unknown;
    try {
      value = this.#decode(result);
    } catch (error) {
      const isExpected = error instanceof ConclaveError || error instanceof Rejection;
      this.reject(isExpected ? error : unknownOutcome(messageOf(error), error));
      return;
    }
    this.resolve(value as never);
  }
}

export interface CommandsOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly lastSeen: LastSeenIndex;
  readonly timeoutMs: number;
  readonly callsMax: number;
}

export class Commands {
  readonly #options: CommandsOptions;
  readonly #calls: Calls<OpenCommand>;
  readonly #sender: SendScheduler;
  #session: number | null = null;
  /** Proves to the replicas that the session belongs to this client. */
  readonly #secret: string;
  #isOpeningSession = false;
  #nextNumber = 1;
  #lastRequest = 0;
  #submitted = 0;
  /** For each pending promise of `holdUntil`, the position of the first command that waits for it, in ascending order. */
  readonly #holds = new Set<{ readonly from: number }>();
  /** Commands that were never sent, the oldest first. */
  #queue = new List<OpenCommand>();
  /** Commands that were sent and are not settled, by ascending number. */
  readonly #numbered = new List<OpenCommand>();
  #numberedBytes = 0;
  /** Some numbered commands have to be sent again. */
  #hasRetries = false;
  /** The most commands that share a request, while their results are too large for one response. */
  #batchMax = Number.POSITIVE_INFINITY;

  constructor(options: CommandsOptions) {
    this.#options = options;
    this.#secret = options.environment.random.id();
    this.#calls = new Calls<OpenCommand>({
      ...options,
      clock: options.environment.clock,
      cancel: (command, reason) => this.#cancel(command, reason === "expired" ? this.#expiryError(command) : reason),
    });
    this.#sender = new SendScheduler(options.environment, () => this.#send());
  }

  /** The open session, with its secret. A client tells each new leader to keep it. */
  get session(): { readonly session: number; readonly secret: string } | null {
    return this.#session === null ? null : { session: this.#session, secret: this.#secret };
  }

  /** See `StateMachineClient.submit`. */
  submit<T>(
    bytes: Uint8Array,
    decode: (result: Uint8Array) => T,
    options: CallOptions,
    trace: CommandTrace | null = null,
  ): Promise<T> {
    this.#sender.schedule();
    return this.#calls.open<T>(options, (start: CallStart<never>): OpenCommand => {
      const command = new OpenCommand(start, bytes, decode, trace, this.#submitted++);
      command.entry = this.#queue.add(command);
      return command;
    });
  }

  /** A leader is connected. */
  leaderFound(): void {
    this.#sender.reset();
  }

  /** Holds back later commands until the promise is settled. */
  holdUntil(settled: Promise<unknown>): void {
    const hold = { from: this.#submitted };
    this.#holds.add(hold);
    const release = (): void => {
      this.#holds.delete(hold);
      this.#sender.schedule();
    };
    settled.then(release, release);
  }

  /** The leader is gone: commands without a response may have been committed or not. The next leader gets them again. */
  leaderLost(): void {
    for (const command of this.#numbered) {
      if (command.request !== 0) command.isUncertain = true;
      command.request = 0;
    }
    this.#hasRetries = true;
  }

  get openSinceMs(): number {
    return this.#calls.openSinceMs;
  }

  close(): void {
    this.#sender.stop();
    this.#calls.close();
  }

  #send(): void {
    if (this.#queue.size === 0 && this.#numbered.size === 0) return;
    const leader = this.#options.leaderTracker.connect();
    if (leader === null) return;
    if (this.#session === null) {
      this.#openSession(leader);
      return;
    }
    for (let batch = this.#nextBatch(); batch.length > 0; batch = this.#nextBatch()) {
      this.#sendBatch(leader, this.#session, batch);
    }
  }

  /** The next commands with consecutive numbers: first those to be sent again, then new ones. */
  #nextBatch(): OpenCommand[] {
    const batch: OpenCommand[] = [];
    let bytes = 0;
    /** Returns false if the batch has no room for the command. */
    const add = (command: OpenCommand): boolean => {
      const total = bytes + command.bytes.byteLength;
      if (batch.length > 0 && (total > CLIENT_BATCH_BYTES_MAX || batch.length >= this.#batchMax)) return false;
      bytes = total;
      batch.push(command);
      return true;
    };
    for (const command of this.#hasRetries ? this.#numbered : []) {
      const last = batch.at(-1);
      const isNext = command.request === 0 && (last === undefined || command.number === last.number + 1);
      if (!(isNext && add(command)) && last !== undefined) return batch;
    }
    if (batch.length === 0) {
      this.#hasRetries = false;
      this.#batchMax = Number.POSITIVE_INFINITY;
    } else if ((batch.at(-1)?.number ?? 0) + 1 !== this.#nextNumber) return batch;
    const [{ from: heldFrom } = { from: Number.POSITIVE_INFINITY }] = this.#holds;
    for (let command = this.#queue.first; command !== undefined; command = this.#queue.first) {
      if (command.position >= heldFrom || this.#isWindowFull || !add(command)) break;
      this.#removeEntry(command);
      command.number = this.#nextNumber++;
      command.entry = this.#numbered.add(command);
      this.#numberedBytes += command.bytes.byteLength;
    }
    return batch;
  }

  /** A leader would reject more unanswered commands of one client. */
  get #isWindowFull(): boolean {
    return this.#nextNumber - this.#floor() >= CLIENT_WINDOW_MAX || this.#numberedBytes >= CLIENT_WINDOW_BYTES_MAX;
  }

  /** The lowest number that still needs its result. Replicas may forget the results below it. */
  #floor(): number {
    return this.#numbered.first?.number ?? this.#nextNumber;
  }

  #sendBatch(leader: ConnectedLeader, session: number, batch: readonly OpenCommand[]): void {
    const request = ++this.#lastRequest;
    const { lastSeen } = this.#options;
    const seenBefore = lastSeen.index;
    for (const command of batch) {
      command.request = request;
      if (command.trace !== null) command.trace.attempts++;
    }
    const bytes = encodeBatch({
      type: "commands",
      session,
      secret: this.#secret,
      floor: this.#floor(),
      first: batch[0]?.number ?? 0,
      commands: batch.map((command) => command.bytes),
      ...traceparentsOf(batch),
    });
    leader.node
      .ask({ type: "commands", batch: bytes }, { timeoutMs: ASK_TIMEOUT_MS })
      .then((answer) => {
        if (answer.type !== "outcomes") throw invalidResponse();
        const outcomes = decodeOutcomes(answer.outcomes);
        for (const { trace } of batch) if (trace !== null) trace.index = answer.index;
        lastSeen.advanceFromLeader(answer.index, seenBefore);
        this.#settle(session, batch, outcomes);
      })
      .catch((error: unknown) => {
        // Commands that were sent again since then wait for the response to that request.
        const open = batch.filter((command) => command.request === request);
        if (open.length > 0) this.#handleError(leader, session, request, open, error);
      });
  }

  #settle(session: number, batch: readonly OpenCommand[], outcomes: readonly Outcome[]): void {
    if (session !== this.#session) return;
    let hasGap = false;
    for (const [i, command] of batch.entries()) {
      const outcome = outcomes[i];
      if (command.hasEnded || outcome === undefined) continue;
      command.request = 0;
      switch (outcome.type) {
        case "applied":
          this.#removeEntry(command);
          command.applied(outcome.result);
          break;
        case "gap":
          hasGap = true;
          break;
        case "forgotten":
          this.#removeEntry(command);
          command.reject(unknownOutcome("its result is no longer kept"));
          break;
        case "failed":
          this.#removeEntry(command);
          command.reject(new ConclaveError("MACHINE_FAILED", "The state machine failed on this command."));
          break;
      }
    }
    // After a gap: the commands before were rejected, and are sent again together with these.
    if (hasGap) this.#retryUnanswered();
    else this.#sender.schedule();
  }

  #handleError(
    leader: ConnectedLeader,
    session: number,
    request: number,
    open: readonly OpenCommand[],
    thrown: unknown,
  ): void {
    const error = toConclaveError(thrown);
    for (const command of open) {
      command.request = 0;
      command.rejection = error;
    }
    switch (error.code) {
      case "NOT_LEADER":
      case "DIVERGED": // The node accepted nothing, and is about to transfer leadership.
      case "UNKNOWN_ACTOR": // The process runs, but its node has not started yet.
        this.#options.leaderTracker.suspect(leader);
        this.#retryUnanswered();
        return;
      case "BUSY":
      case "DISK_FULL":
        this.#retryUnanswered(error);
        return;
      case "SESSION_EXPIRED":
        this.#sessionExpired(session, request);
        return;
      case "UNKNOWN_OUTCOME":
      case "UNREACHABLE":
      case "TIMEOUT":
        for (const command of open) command.isUncertain = true;
        this.#options.leaderTracker.suspect(leader);
        this.#retryUnanswered();
        return;
      case "ANSWER_TOO_LARGE":
        // The commands were applied. Sending them again only returns their results.
        for (const command of open) command.isUncertain = true;
        this.#retryHalf(open, error);
        return;
      case "FORBIDDEN": // At least one of the commands.
      case "TOO_LARGE":
        this.#retryHalf(open, error);
        return;
      default:
        // The error may have occurred after the commit, so it does not prove that nothing was changed.
        for (const command of open) command.isUncertain = true;
        for (const command of open) this.#cancel(command, error);
    }
  }

  /** Sends the commands of a failed batch again, half of them at a time, until the one that fails is alone. */
  #retryHalf(batch: readonly OpenCommand[], error: ConclaveError): void {
    if (batch.length === 1) for (const command of batch) this.#cancel(command, error);
    else {
      this.#batchMax = Math.ceil(batch.length / 2);
      this.#retryUnanswered();
    }
  }

  #openSession(leader: ConnectedLeader): void {
    if (this.#isOpeningSession) return;
    this.#isOpeningSession = true;
    leader.node
      .ask({ type: "open-session", secret: this.#secret }, { timeoutMs: ASK_TIMEOUT_MS, signal: leader.lost })
      .then((answer) => {
        if (answer.type !== "session") throw invalidResponse();
        this.#isOpeningSession = false;
        this.#session = answer.session;
        this.#nextNumber = 1;
        this.#sender.schedule();
      })
      .catch((error) => {
        this.#isOpeningSession = false;
        if (hasCode(error, "BAD_MESSAGE", "FORBIDDEN")) {
          for (const command of [...this.#queue]) this.#cancel(command, error);
          return;
        }
        for (const command of this.#queue) command.rejection = error instanceof ConclaveError ? error : null;
        if (!hasCode(error, "BUSY", "DISK_FULL")) this.#options.leaderTracker.suspect(leader);
        this.#sender.retry(error);
      });
  }

  /**
   * Rejects commands that may have been applied in the old session, and moves the others to a new one: also those that this leader
   * got after the rejected request, because it rejects them as well.
   */
  #sessionExpired(session: number, rejected: number): void {
    if (session !== this.#session) return;
    this.#session = null;
    this.#nextNumber = 1;
    const notApplied: OpenCommand[] = [];
    for (const command of [...this.#numbered]) {
      this.#removeEntry(command);
      const mayBeApplied = command.isUncertain || (command.request !== 0 && command.request < rejected);
      command.number = 0;
      command.request = 0;
      if (mayBeApplied) command.reject(unknownOutcome("the session has expired"));
      else if (!command.hasEnded) notApplied.push(command);
    }
    const queued = [...this.#queue];
    this.#queue = new List();
    for (const command of [...notApplied, ...queued]) command.entry = this.#queue.add(command);
    this.#sender.schedule();
  }

  /** The error of a command whose deadline has passed. */
  #expiryError({ rejection, timeoutMs }: OpenCommand): ConclaveError {
    const last = rejection ?? this.#sender.rejection;
    if (hasCode(last, "BUSY", "DISK_FULL")) return last;
    return this.#options.leaderTracker.timeoutError(timeoutMs);
  }

  /** Ends a command without a result. If it may have been committed, its caller gets `UNKNOWN_OUTCOME`. */
  #cancel(command: OpenCommand, reason: ConclaveError): void {
    const isUncertain = command.isUncertain || command.request !== 0;
    this.#removeEntry(command);
    command.reject(isUncertain ? unknownOutcome(reason.message, reason) : reason);
    this.#sender.schedule(); // The window may have room again.
  }

  /** Sends all unanswered commands again after a delay. */
  #retryUnanswered(rejection: ConclaveError | null = null): void {
    this.#hasRetries = true;
    this.#sender.retry(rejection);
  }

  /** Removes a command from the list that it is in. */
  #removeEntry(command: OpenCommand): void {
    const { entry, number } = command;
    command.entry = null;
    if (entry === null) return;
    if (number === 0) this.#queue.remove(entry);
    else if (this.#numbered.remove(entry)) this.#numberedBytes -= command.bytes.byteLength;
  }
}

/** The trace contexts of a batch, if at least one command has one. */
function traceparentsOf(batch: readonly OpenCommand[]): Pick<CommandBatch, "traceparents"> {
  if (batch.every(({ trace }) => trace?.traceparent === undefined)) return {};
  // A subscriber has set them, and the leader rejects a batch with an invalid one.
  const traceparents = batch
    .map(({ trace }) => trace?.traceparent ?? "")
    .map((text) => (isTraceparent(text) ? text : ""));
  return traceparents.some((text) => text !== "") ? { traceparents } : {};
}

const unknownOutcome = (why: string, cause?: unknown): ConclaveError =>
  new ConclaveError("UNKNOWN_OUTCOME", `The command may or may not have taken effect: ${why}`, { cause });
