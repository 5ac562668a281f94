/**
 * Sends commands to the leader. Each has a number within a session, so that it is applied once and in order, however
 * often it is sent (thesis, section 6.3). When the leader dies, its unanswered commands are sent to the next one.
 */

import { Rejection } from "../machine/typed/definition.ts";
import { ConclaveError, hasCode, messageOf } from "../platform/errors.ts";
import {
  MAX_CLIENT_BATCH_SIZE,
  MAX_CLIENT_WINDOW,
  MAX_NAMED_BATCH_BYTES,
  MAX_NAMED_BATCH_SIZE,
} from "../platform/limits.ts";
import { isRetryable } from "../platform/retry.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { TraceContexts } from "../platform/runtime/tracing.ts";
import {
  type CommandBatch,
  decodeOutcomes,
  encodeBatch,
  isTraceparent,
  type Outcome,
  sessionSecretOf,
} from "../transport/protocol/entry.ts";
import { isForRootMachine } from "../transport/protocol/target.ts";
import { type CallStart, Calls, type CallsOptions } from "./call.ts";
import { invalidResponse, quotaExceeded, toConclaveError, unknownOutcome } from "./errors.ts";
import type { LastSeenIndex } from "./last-seen-index.ts";
import type { ConnectedLeader } from "./leader-tracker.ts";
import type { CallOptions } from "./options.ts";
import { type Attempt, Request, type RequestKind, type RequestQueue } from "./request-queue.ts";
import type { Requests } from "./requests.ts";

type CommandTrace = TraceContexts["conclave.command"];

const COMMAND: RequestKind = { isRepeatable: true, isWrite: true };

class Command extends Request {
  readonly bytes: Uint8Array;
  /** Null if the command is not traced. */
  readonly trace: CommandTrace | null;
  readonly #decode: (result: Uint8Array) => unknown;
  /** The number of commands that were submitted before. */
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

  /** After a gap, the command stays open: those before it were rejected, and are sent again together with it. */
  settle(outcome: Outcome): void {
    switch (outcome.type) {
      case "applied":
        this.#applied(outcome.result);
        break;
      case "forgotten":
        this.reject(unknownOutcome("its result is no longer kept"));
        break;
      case "over-quota":
        this.reject(quotaExceeded(outcome));
        break;
      case "failed":
        this.reject(new ConclaveError("MACHINE_FAILED", "The state machine failed on this command."));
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
}

export class Commands {
  readonly #options: CommandsOptions;
  readonly #calls: Calls;
  readonly #queue: RequestQueue<Command>;
  #session: number | null = null;
  /** Proves to the replicas that the session belongs to this client. */
  readonly #secret: string;
  /** The request for a session that a leader has not answered yet. */
  #opening: { readonly leader: ConnectedLeader | null; readonly answer: Promise<void> } | null = null;
  #nextNumber = 1;
  #submitted = 0;
  /**
   * For each pending promise of `holdUntil`, the position of the first command that waits for it, in ascending order.
   */
  readonly #holds = new Set<{ readonly from: number }>();

  constructor(options: CommandsOptions) {
    this.#options = options;
    this.#secret = sessionSecretOf(options.environment.random.id(), options.environment.processId);
    this.#calls = new Calls(options);
    this.#queue = options.requests.createQueue({
      to: "leader",
      maxBatchSize: MAX_CLIENT_BATCH_SIZE,
      admit: (command, batch) => this.#admit(command, batch),
      send: (attempt, batch) =>
        this.#session === null ? this.#openSession(attempt) : this.#send(attempt, this.#session, batch),
    });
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
    return this.#calls.open<T, Command>(options, (start: CallStart<never>) =>
      this.#queue.add(new Command(start, bytes, decode, trace, this.#submitted++)),
    );
  }

  /** Holds back later commands until the promise is settled. */
  holdUntil(settled: Promise<unknown>): void {
    const hold = { from: this.#submitted };
    this.#holds.add(hold);
    const release = (): void => {
      this.#holds.delete(hold);
      this.#queue.schedule();
    };
    settled.then(release, release);
  }

  /** Numbers a command when it is first sent. A batch has consecutive numbers. */
  #admit(command: Command, batch: readonly Command[]): boolean {
    // The oldest command opens the session for all. The others wait until it is back in the queue.
    const { first } = this.#queue.requests;
    if (this.#session === null || first?.attempt?.hasEffect === false) return command === first;
    if (batch.length > 0 && !isForRootMachine(command.bytes)) {
      const bytes = batch.reduce((sum, { byteLength }) => sum + byteLength, command.byteLength);
      if (batch.length >= MAX_NAMED_BATCH_SIZE || bytes > MAX_NAMED_BATCH_BYTES) return false;
    }
    const last = batch.at(-1);
    if (last !== undefined && last.number + 1 !== (command.number || this.#nextNumber)) return false;
    if (command.number !== 0) return true;
    for (const { from } of this.#holds) if (command.position >= from) return false;
    // A leader would reject more unanswered commands of one client.
    if (this.#nextNumber - this.#floor >= MAX_CLIENT_WINDOW) return false;
    command.number = this.#nextNumber++;
    return true;
  }

  /** The lowest number that still needs its result. Replicas may forget the results below it. */
  get #floor(): number {
    return this.#queue.requests.first?.number || this.#nextNumber;
  }

  async #send(attempt: Attempt, session: number, batch: readonly Command[]): Promise<void> {
    const { lastSeen } = this.#options;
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
      const answer = await attempt.ask({ type: "commands", batch: bytes });
      const outcomes = decodeOutcomes(answer.outcomes);
      if (outcomes.length !== batch.length) throw invalidResponse();
      for (const { trace } of batch) if (trace !== null) trace.index = answer.index;
      lastSeen.advanceFromLeader(answer.index, seenBefore);
      // In a burst, most commands wait for earlier ones. They would end as unknown, although the cluster works.
      if (outcomes[0]?.type !== "gap") this.#calls.postpone();
      for (const [i, outcome] of outcomes.entries()) batch[i]?.settle(outcome);
    } catch (error) {
      if (!hasCode(error, "SESSION_EXPIRED")) throw error;
      if (attempt.waiting > 0) this.#leaveSession(attempt);
    }
  }

  async #openSession(attempt: Attempt): Promise<void> {
    attempt.hasEffect = false;
    if (this.#opening?.leader !== attempt.leader) {
      // The answer outlasts the attempt: a session that the client does not learn of would stay open on the nodes.
      const answer: Promise<void> = attempt
        .ask({ type: "open-session", secret: this.#secret }, { timeoutMs: attempt.options.timeoutMs })
        .then(({ session }) => {
          if (this.#opening?.answer === answer) this.#session = session;
        })
        .finally(() => {
          if (this.#opening?.answer === answer) this.#opening = null;
        });
      this.#opening = { leader: attempt.leader, answer };
    }
    try {
      await this.#opening.answer;
      this.#queue.recall(attempt, false);
    } catch (error) {
      if (isRetryable(error) || attempt.waiting === 0) throw error;
      this.#queue.cancelAll(toConclaveError(error));
    }
  }

  /**
   * Rejects commands that may have been applied in the expired session, and moves the others to a new one: also those
   * that this leader got after the rejected attempt, because it rejects them as well.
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
  // A subscriber has set them, and the leader rejects a batch with an invalid one.
  const traceparents = batch
    .map(({ trace }) => trace?.traceparent ?? "")
    .map((text) => (isTraceparent(text) ? text : ""));
  return traceparents.some((text) => text !== "") ? { traceparents } : {};
}
