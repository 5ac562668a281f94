/**
 * Sends commands to the leader. Each command has a number within the client's session, so that the cluster applies it
 * exactly once and in order, even if it is retried (thesis, section 6.3). When the leader dies, the unanswered commands
 * are sent to the next leader.
 */

import { isRetryable } from "../base/async/retry.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../base/errors.ts";
import { MAX_CLIENT_WINDOW } from "../base/limits.ts";
import type { TraceContexts } from "../base/tracing.ts";
import { Rejection } from "../machine/typed/definition.ts";
import { type CommandBatch, encodeBatch, isTraceparent, sessionSecretOf } from "../transport/protocol/entry.ts";
import type { Outcome } from "../transport/protocol/outcome.ts";
import { isForRootMachine } from "../transport/protocol/target.ts";
import { type CallStart, Calls, type CallsOptions } from "./call.ts";
import { invalidResponse, machineFailed, quotaExceeded, toConclaveError, unknownOutcome } from "./errors.ts";
import type { KnownVersion } from "./known-version.ts";
import type { LastSeenIndex } from "./last-seen-index.ts";
import type { ConnectedLeader } from "./leader-tracker.ts";
import type { CallOptions } from "./options.ts";
import { type Attempt, Request, type RequestKind, type RequestQueue } from "./request-queue.ts";
import type { Requests } from "./requests.ts";

type CommandTrace = TraceContexts["conclave.command"];

const COMMAND: RequestKind = { isRepeatable: true, isWrite: true };

/** The largest batch. It is one entry of the log, and a node can't send heartbeats while it applies an entry. */
const MAX_COMMANDS = 1_024;
/**
 * Lower limits for the named machines, which are all but the key-value store. Their commands take about ten times as
 * long as those of the store, and longer for each byte.
 */
const MAX_NAMED_COMMANDS = 128;
const MAX_NAMED_BYTES = 64 * 1024;

class Command extends Request {
  /** Changes only before the command is first sent. */
  bytes: Uint8Array;
  /** Null if the command is not traced. */
  readonly trace: CommandTrace | null;
  readonly #decode: (result: Uint8Array) => unknown;
  /** The number of commands that this client has submitted before this command. Unlike `number`, it is never reset. */
  readonly position: number;
  /** The number within the session; 0 before the command is first sent. */
  number = 0;

  constructor(
    start: CallStart<never>,
    bytes: Uint8Array,
    decode: (result: Uint8Array) => unknown,
    trace: CommandTrace | null,
    position: number,
  ) {
    super(start, COMMAND, bytes.byteLength);
    this.position = position;
    this.bytes = bytes;
    this.trace = trace;
    this.#decode = decode;
  }

  /**
   * Settles the call with the cluster's response. "gap" means that earlier commands have not been applied yet. This
   * command then stays open, and is sent again after them.
   */
  settle(outcome: Outcome, quotaNote?: string): void {
    switch (outcome.type) {
      case "applied":
        this.#applied(outcome.result);
        break;
      case "forgotten":
        this.reject(unknownOutcome("its result is no longer kept"));
        break;
      case "over-quota":
        this.reject(quotaExceeded(outcome, quotaNote));
        break;
      case "failed":
        this.reject(machineFailed(this.bytes));
        break;
      case "gap":
        break;
    }
  }

  /** Resolves the call with the result of the state machine. */
  #applied(result: Uint8Array): void {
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

export interface CommandsOptions extends CallsOptions {
  readonly environment: ClientEnvironment;
  readonly requests: Requests;
  readonly lastSeen: LastSeenIndex;
  readonly version: KnownVersion;
  /** See the message `commands`. */
  readonly isUrgent?: true;
}

export class Commands {
  readonly #options: CommandsOptions;
  readonly #calls: Calls;
  readonly #queue: RequestQueue<Command>;
  #session: number | null = null;
  /** Proves to the nodes that the session belongs to this client. */
  readonly #secret: string;
  /** The pending request to open a session, and the leader to which it was sent. */
  #opening: { readonly leader: ConnectedLeader | null; readonly response: Promise<void> } | null = null;
  #nextNumber = 1;
  #submitted = 0;
  /** The active holds of `holdUntil`. Commands whose `position` is at least `from` are not sent yet. */
  readonly #holds = new Set<{ readonly from: number }>();

  constructor(options: CommandsOptions) {
    this.#options = options;
    this.#secret = sessionSecretOf(options.environment.random.id(), options.environment.processId);
    this.#calls = new Calls(options);
    this.#queue = options.requests.createQueue({
      to: "leader",
      maxBatchSize: MAX_CLIENT_WINDOW,
      admit: (command, batch, bytes) => fitsInBatch(command.bytes, batch.length, bytes) && this.#admit(command, batch),
      send: (attempt, batch) =>
        this.#session === null ? this.#openSession(attempt) : this.#send(attempt, this.#session, batch),
    });
  }

  /** The open session with its secret, or null. The client sends both to each new leader, to keep the session alive. */
  get session(): { readonly session: number; readonly secret: string } | null {
    return this.#session === null ? null : { session: this.#session, secret: this.#secret };
  }

  /** See `StateMachineClient.submit`. */
  submit<T>(
    bytes: Uint8Array,
    decode: (result: Uint8Array) => T,
    options: CallOptions,
    trace: CommandTrace | null = null,
    toVersion1?: () => Uint8Array,
  ): Promise<T> {
    return this.#calls.open<T, Command>(options, (start: CallStart<never>) => {
      const command = new Command(start, bytes, decode, trace, this.#submitted++);
      this.#options.version.guard(
        command,
        bytes,
        toVersion1 && (() => Object.assign(command, { bytes: toVersion1() })),
      );
      return this.#queue.add(command);
    });
  }

  /** Holds back all commands that are submitted from now on, until the promise settles. */
  holdUntil(settled: Promise<unknown>): void {
    const hold = { from: this.#submitted };
    this.#holds.add(hold);
    const release = (): void => {
      this.#holds.delete(hold);
      this.#queue.schedule();
    };
    settled.then(release, release);
  }

  /**
   * Decides whether a command can join a batch, and numbers it on its first send. A batch must have consecutive
   * numbers.
   */
  #admit(command: Command, batch: readonly Command[]): boolean {
    // Without a session, only the oldest command is admitted. Its attempt opens the session (`hasEffect` is false).
    // All other commands wait until that attempt has ended, so that they can't overtake the oldest command.
    const { first } = this.#queue.requests;
    if (this.#session === null || first?.attempt?.hasEffect === false) return command === first;
    const last = batch.at(-1);
    if (last !== undefined && last.number + 1 !== (command.number || this.#nextNumber)) return false;
    if (command.number !== 0) return true;
    for (const { from } of this.#holds) if (command.position >= from) return false;
    // The leader accepts at most `MAX_CLIENT_WINDOW` unanswered commands of one client.
    if (this.#nextNumber - this.#floor >= MAX_CLIENT_WINDOW) return false;
    command.number = this.#nextNumber++;
    return true;
  }

  /**
   * The lowest command number whose result the client still needs. Nodes may forget the results of lower numbers.
   */
  get #floor(): number {
    return this.#queue.requests.first?.number || this.#nextNumber;
  }

  async #send(attempt: Attempt, session: number, batch: readonly Command[]): Promise<void> {
    const { lastSeen, isUrgent } = this.#options;
    const seenBefore = lastSeen.index;
    for (const { trace } of batch) if (trace !== null) trace.attempts++;
    const bytes = encodeBatch({
      type: "commands",
      session,
      secret: this.#secret,
      floor: this.#floor,
      first: batch[0]?.number ?? 0,
      commands: batch.map((command) => command.bytes),
      ...traceparentsOf(batch),
    });
    try {
      const response = await attempt.ask({ type: "commands", batch: bytes, ...(isUrgent && { isUrgent }) });
      const { index, outcomes, quotaNote } = response;
      if (outcomes.length !== batch.length) throw invalidResponse();
      for (const { trace } of batch) if (trace !== null) trace.index = index;
      lastSeen.advanceFromLeader(index, seenBefore);
      // Each response that shows progress resets the default timeouts. In a large burst, later commands would
      // otherwise time out with `UNKNOWN_OUTCOME` while they only wait for their turn.
      if (outcomes[0]?.type !== "gap") this.#calls.postpone();
      for (const [i, outcome] of outcomes.entries()) batch[i]?.settle(outcome, quotaNote);
    } catch (error) {
      if (!hasCode(error, "SESSION_EXPIRED")) throw error;
      if (!attempt.hasEnded) this.#leaveSession(attempt);
    }
  }

  async #openSession(attempt: Attempt): Promise<void> {
    attempt.hasEffect = false;
    if (this.#opening?.leader !== attempt.leader) {
      // Keeps waiting for the response even if the attempt ends. Otherwise the nodes would keep a session open that the
      // client never learned of.
      const response: Promise<void> = attempt
        .askWithoutAbort({ type: "open-session", secret: this.#secret })
        .then(({ session }) => {
          if (this.#opening?.response === response) this.#session = session;
        })
        .finally(() => {
          if (this.#opening?.response === response) this.#opening = null;
        });
      this.#opening = { leader: attempt.leader, response };
    }
    try {
      await this.#opening.response;
      this.#queue.recall(attempt, false);
    } catch (error) {
      if (isRetryable(error) || attempt.hasEnded) throw error;
      this.#queue.cancelAll(toConclaveError(error));
    }
  }

  /**
   * Handles an expired session. Commands that might have been applied in that session fail with `UNKNOWN_OUTCOME`, and
   * all other commands move to a new session. Commands that were sent after the rejected attempt are safe to move,
   * because the leader rejects them too.
   */
  #leaveSession(rejected: Attempt): void {
    this.#session = null;
    this.#nextNumber = 1;
    let isEarlier = true;
    for (const attempt of [...this.#queue.attempts]) {
      isEarlier &&= attempt !== rejected;
      this.#queue.recall(attempt, isEarlier);
    }
    for (const command of [...this.#queue.requests]) {
      command.number = 0;
      if (command.isUncertain) command.reject(unknownOutcome("the session has expired"));
    }
  }
}

/** The trace contexts of a batch, if at least one command has one. */
function traceparentsOf(batch: readonly Command[]): Pick<CommandBatch, "traceparents"> {
  if (batch.every(({ trace }) => trace?.traceparent === undefined)) return {};
  // Drops invalid trace contexts. The program's tracing code sets them, and one invalid context would make the leader
  // reject the whole batch.
  const traceparents = batch
    .map(({ trace }) => trace?.traceparent ?? "")
    .map((text) => (isTraceparent(text) ? text : ""));
  return traceparents.some((text) => text !== "") ? { traceparents } : {};
}

/**
 * Returns true if one more command fits into a batch. The first command always fits.
 *
 * @param count the number of commands that the batch has already
 * @param bytes the size of those commands
 */
function fitsInBatch(command: Uint8Array, count: number, bytes: number): boolean {
  if (count === 0) return true;
  if (isForRootMachine(command)) return count < MAX_COMMANDS;
  return count < MAX_NAMED_COMMANDS && bytes + command.byteLength <= MAX_NAMED_BYTES;
}
