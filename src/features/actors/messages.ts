/** The messages between callers and the processes that run actors. They are published to topics, and may be lost. */

import type { OpenOptions } from "../../client/call.ts";
import type { Request } from "../../client/request-queue.ts";
import type { SubscribeOptions, Subscription } from "../../client/topics.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { decodeValue, encodeValue } from "../../platform/codec/value-codec.ts";
import { ConclaveError, messageOf } from "../../platform/errors.ts";
import { warnOnce } from "../../platform/runtime/warning.ts";
import { TOPIC_LENGTH_MAX } from "../../transport/protocol/topics.ts";
import { type CallAttempt, isCallAttempt } from "./saved-calls.ts";

/** Publish/subscribe, as clients have it. */
export interface Messenger {
  publish(topic: string, message: unknown, options?: OpenOptions<Request>): Promise<number>;
  subscribe<T>(topic: string, onMessage: (message: T) => void, options?: SubscribeOptions): Promise<Subscription>;
}

export interface ActorCall extends CallAttempt {
  /** The actor, such as `room/lobby`. */
  readonly name: string;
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
export const attemptOf = ({ lane, number, attempt, sinceMs, timer }: CallAttempt): CallAttempt => ({
  lane,
  number,
  attempt,
  sinceMs,
  timer: timer && { name: timer.name, id: timer.id, failures: timer.failures },
});

export interface CallMessage extends ActorCall {
  /** The topic for the answer. */
  readonly replyTo: string;
}

export type ActorAnswer =
  /** `result` is encoded. If `isSaved`, the cluster remembers it, so that a repeated call gets it again. */
  | { readonly type: "done"; readonly result: Uint8Array; readonly isSaved: boolean }
  /** The method threw an error, or the call is invalid. It has changed nothing. */
  | { readonly type: "failed"; readonly error: FailedCall }
  /**
   * This process does not run the actor, or this attempt. If the call has changed something, the cluster knows its
   * result.
   */
  | { readonly type: "moved" };

export const MOVED: ActorAnswer = { type: "moved" };

export interface FailedCall {
  /** It is a `Rejection`, not a `ConclaveError`. */
  readonly isRejection: boolean;
  readonly code: string;
  readonly message: string;
  readonly details: unknown;
}

/** Returns the answer for an error. Other errors than ours become `ACTOR_FAILED`, and this process warns of them. */
export function failed(error: unknown, where = ""): ActorAnswer {
  const message = messageOf(error);
  const isRejection = error instanceof Rejection;
  const hasOwnCode = isRejection || error instanceof ConclaveError;
  if (!hasOwnCode) {
    warnOnce(`${where} has failed: ${message}`, error instanceof Error ? error.stack : undefined);
    return {
      type: "failed",
      error: { isRejection, code: "ACTOR_FAILED", message: `${where}: ${message}`, details: {} },
    };
  }
  return { type: "failed", error: { isRejection, code: error.code, message, details: plainOrNull(error.details) } };
}

/** Returns a value that can be sent, or null. */
function plainOrNull(value: unknown): unknown {
  try {
    return decodeValue(encodeValue(value));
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

/** Asks a host what its actors do. It is published to the topic for calls. */
export interface StatusRequest {
  readonly replyTo: string;
}

/** Sorts actors by their waiting calls, and then by all of their calls. */
export const sortByWork = (all: readonly AwakeActorStatus[]): AwakeActorStatus[] =>
  [...all].sort((a, b) => b.waiting - a.waiting || b.calls - a.calls);

export interface StatusAnswer {
  readonly host: string;
  /** The answer is about the actors of this type. */
  readonly type: string;
  readonly awake: number;
  readonly busiest: readonly AwakeActorStatus[];
}

/** Messages may be lost, so a call without an answer is sent again after this time. */
export const REPEAT_MS = 1_000;

/** The most calls that wait for one call. */
const CHAIN_MAX = 1_000;

/** Published in place of broadcasts that may be lost. */
export const GAP = null;

/** Access to a type of actors can be limited to topics with this prefix. */
export const callTopic = (type: string, host: string): string => `actors/${type}/calls/${host}`;
export const broadcastTopic = (type: string, id: string): string => `actors/${type}/broadcasts/${id}`;
export const answerTopic = (type: string, caller: string): string => `actors/${type}/answers/${caller}`;

const isText = (text: unknown): boolean => typeof text === "string" && text.length <= TOPIC_LENGTH_MAX;

/** Checks a message from a client that may send anything: it concerns an actor of the type that the client has access to. */
export function isCallMessage(message: unknown, type: string): message is CallMessage {
  const { name, version, method, args, token, timeoutMs, chain, traceparent, replyTo } = (message ?? {}) as Partial<
    Record<keyof CallMessage, unknown>
  >;
  return (
    isCallAttempt(message) &&
    [name, method, replyTo, message.timer?.name ?? ""].every(isText) &&
    [version, token, timeoutMs].every((number) => typeof number === "number") &&
    Array.isArray(chain) &&
    chain.length <= CHAIN_MAX &&
    chain.every(isText) &&
    args instanceof Uint8Array &&
    (traceparent === null || typeof traceparent === "string") &&
    String(name).startsWith(`${type}/`) &&
    isAnswerTopic(replyTo, type)
  );
}

export const isStatusRequest = (message: unknown, type: string): message is StatusRequest =>
  Object.keys((message ?? {}) as object).join() === "replyTo" &&
  isAnswerTopic((message as StatusRequest).replyTo, type);

/** A host publishes its answers to no other topics: the client may not have access to them. */
const isAnswerTopic = (topic: unknown, type: string): boolean =>
  typeof topic === "string" && topic.startsWith(answerTopic(type, ""));
