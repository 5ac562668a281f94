/** The messages between callers and the processes that run actors. The leader passes them on, and they may be lost. */

import * as v from "valibot";
import type { CallOptions } from "../../client/options.ts";
import type { Channel, Route, SubscribeOptions, Subscription } from "../../client/topics.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { decodeValue, encodeValue } from "../../platform/codec/value-codec.ts";
import { ConclaveError, isErrorCode, messageOf } from "../../platform/errors.ts";
import { MAX_ANSWER_BYTES } from "../../platform/limits.ts";
import { warn } from "../../platform/runtime/warning.ts";
import type { TimeShare } from "../../platform/security/shares.ts";
import { formatStack } from "../../platform/stack.ts";
import type { Forwarded } from "../../transport/protocol/topics.ts";
import { BYTES, COUNT } from "../shared/arguments.ts";
import type { CallAttempt } from "./saved-calls.ts";

export interface Messenger {
  /** See `Topics.send`. */
  send(route: Route, message: unknown, options?: CallOptions & { onOpen?(sending: Sending): void }): Promise<number>;
  /** See `Topics.listen`. */
  listen(channel: Channel, onMessage: (message: never) => void, options?: SubscribeOptions): Promise<Subscription>;
}

/** A message that is on its way. */
export interface Sending {
  readonly mayHaveEffect: boolean;
  cancel(reason: ConclaveError): void;
}

/** A call as its host runs it. */
export interface ActorCall extends CallMessage, Pick<Forwarded, "caller" | "account"> {
  /** The actor, such as `room/lobby`. */
  readonly name: string;
  /** Only for a call from another process: the ids that revoke its secret, and the time of its arrival. */
  readonly secretIds?: readonly string[];
  readonly receivedAtMs?: number;
  /** The time that the host has spent on the calls of the account, if there is one. */
  readonly time?: Pick<TimeShare, "waitMs" | "charge">;
  /** A later call of its caller has taken effect, so it may only read. */
  readonly isOvertaken?: boolean;
}

/**
 * The place of a call among the open calls of its caller to the same actor: its position, that of the first one, and
 * the id of the one before it.
 */
export type CallPlace = readonly [position: number, first: number, after: string | null];

/** The most calls that one caller sends to one actor before the first of them has its answer. */
export const SEQUENCE_WINDOW = 256;

/** The parts of a call that its caller states. */
export interface CallMessage extends CallAttempt {
  /** `cancel`: the caller no longer waits for this call. `abort`: an operator aborts the methods that the actor runs. */
  readonly kind: "call" | "cancel" | "abort";
  /** Null if the call does not wait for earlier ones. */
  readonly place: CallPlace | null;
  /** The version of the caller's definition. */
  readonly version: number;
  readonly method: string;
  /** The encoded arguments. */
  readonly args: Uint8Array;
  /** The fencing token of the actor's slot, as the caller knows it. */
  readonly token: number;
  /** The caller no longer waits after this time. */
  readonly timeoutMs: number;
  /** The ids of the calls that wait for this one. */
  readonly chain: readonly string[];
  /** The W3C `traceparent` of the caller; null if the call is not traced. */
  readonly traceparent: string | null;
}

/** Returns the id of a call, which is the same for all attempts. */
export const idOf = ({ lane, number }: Pick<CallAttempt, "lane" | "number">): string => `${lane}.${number}`;

/** Returns the part of a call that the state machine needs. */
export const attemptOf = ({ lane, number, attempt, sinceMs, timer, root }: CallAttempt): CallAttempt => ({
  lane,
  number,
  attempt,
  sinceMs,
  timer: timer && { name: timer.name, id: timer.id, failures: timer.failures },
  ...(root !== undefined && { root }),
});

export type ActorAnswer =
  /** `result` is encoded. If `isSaved`, the cluster remembers it, so that a repeated call gets it again. */
  | { readonly type: "done"; readonly result: Uint8Array; readonly isSaved: boolean; readonly isStream?: boolean }
  /** The method threw an error, or the call is invalid. It has changed nothing. */
  | { readonly type: "failed"; readonly error: FailedCall }
  /**
   * This process does not run the actor, or this attempt. If the call has changed something, the cluster knows its
   * result. With `isLost`, the process has lost its lease: the call may have blocked it.
   */
  | { readonly type: "moved"; readonly isLost?: boolean | undefined }
  /** The method interleaves, and has not run: later calls would wait for a call with a place. */
  | { readonly type: "interleaves" };

export const MOVED: ActorAnswer = { type: "moved" };

export interface FailedCall {
  /** It is a `Rejection`, not a `ConclaveError`. */
  readonly isRejection: boolean;
  /** Its text is meant for the caller. Otherwise callers with limited secrets get only the code. */
  readonly isPublic: boolean;
  readonly code: string;
  readonly message: string;
  readonly details: unknown;
}

/** An error of the call itself, whose text every caller gets. */
export class InvalidCall extends ConclaveError {}

/** Returns the answer for an error. Other errors than ours become `ACTOR_FAILED`, and this process warns of them. */
export function failed(error: unknown, where = ""): ActorAnswer {
  const message = messageOf(error);
  const isRejection = error instanceof Rejection;
  const hasOwnCode = isRejection || error instanceof ConclaveError;
  if (!hasOwnCode) {
    const [type] = where.split("/", 1);
    warn(`actor-failed ${type}`, `${where} has failed: ${message}`, formatStack(error));
    return {
      type: "failed",
      error: { isRejection, isPublic: false, code: "ACTOR_FAILED", message: `${where}: ${message}`, details: {} },
    };
  }
  const isPublic = isRejection || error instanceof InvalidCall;
  const details = plainOrNull(error.details);
  return { type: "failed", error: { isRejection, isPublic, code: messageOf(error.code), message, details } };
}

/** Returns the error for the caller. */
export function errorOfAnswer({ isRejection, code, message, details }: FailedCall): Error {
  if (isRejection) return new Rejection(code, details, message);
  return new ConclaveError(isErrorCode(code) ? code : "ACTOR_FAILED", message, { details: { ...(details as object) } });
}

/** Returns details that can be sent, or null. A message has them three levels deep. */
function plainOrNull(value: unknown): unknown {
  try {
    return (decodeValue(encodeValue([[[value]]], { maxBytes: MAX_ANSWER_BYTES })) as [[[unknown]]])[0][0][0];
  } catch {
    return null;
  }
}

export interface AnswerMessage {
  readonly call: string;
  readonly attempt: number;
  readonly answer: ActorAnswer;
}

/** The present work of an actor. */
export interface AwakeActorStatus {
  readonly name: string;
  /** The method that runs; null if none does. */
  readonly running: string | null;
  readonly waiting: number;
  /** The calls since it is awake. */
  readonly calls: number;
  /** The message of the last error; null without one. */
  readonly lastError: string | null;
}

const urgencyOf = ({ running, lastError }: AwakeActorStatus): number =>
  running !== null ? 2 : lastError !== null ? 1 : 0;

/** Sorts actors by their waiting calls. Those that are stuck or have failed come before those with many calls. */
export const sortByWork = (all: readonly AwakeActorStatus[]): AwakeActorStatus[] =>
  [...all].sort((a, b) => b.waiting - a.waiting || urgencyOf(b) - urgencyOf(a) || b.calls - a.calls);

/** The answer to `ask-host`. */
export interface StatusAnswer {
  readonly host: string;
  readonly awake: number;
  readonly busiest: readonly AwakeActorStatus[];
}

export const DEFAULT_TIMEOUT_MS = 30_000;

/** Messages may be lost, so a call without an answer is sent again after this time. */
export const REPEAT_MS = 1_000;
/** A call is repeated at least this often, so that its host knows that the caller still waits. */
export const MAX_REPEAT_MS = 10 * REPEAT_MS;

/** Broadcast in place of messages that may be lost. */
export const GAP = null;

/** The most actors in a status. */
export const MAX_BUSIEST = 100;

export const ANSWER = v.variant("type", [
  v.object({ type: v.literal("done"), result: BYTES, isSaved: v.boolean() }),
  v.object({ type: v.literal("interleaves") }),
  v.object({ type: v.literal("moved"), isLost: v.optional(v.boolean()) }),
  v.object({
    type: v.literal("failed"),
    error: v.object({
      isRejection: v.boolean(),
      isPublic: v.boolean(),
      code: v.string(),
      message: v.string(),
      details: v.unknown(),
    }),
  }),
]);

/** Hosts are other processes, so their answers are checked like all input. */
const answerSchema = v.object({
  call: v.string(),
  attempt: COUNT,
  answer: ANSWER,
});

const text = v.nullable(v.string());
const actorStatusSchema = v.object({ name: v.string(), running: text, waiting: COUNT, calls: COUNT, lastError: text });
const statusSchema = v.object({
  host: v.string(),
  awake: COUNT,
  busiest: v.pipe(v.array(actorStatusSchema), v.maxLength(MAX_BUSIEST)),
});

export const isAnswerMessage = (message: unknown): message is AnswerMessage => v.is(answerSchema, message);
export const isStatusAnswer = (message: unknown): message is StatusAnswer => v.is(statusSchema, message);
