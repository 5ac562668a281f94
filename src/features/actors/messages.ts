/**
 * The messages between callers and executors, which are the processes that run actors. The leader forwards these
 * messages, and they can get lost.
 */

import * as v from "valibot";
import { describeInvalidValue } from "../../base/codec/program-values.ts";
import { decodeUntrusted, decodeValue, encodeValue } from "../../base/codec/value-codec.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { ConclaveError, hasCode, isErrorCode, messageOf } from "../../base/errors.ts";
import { MAX_RESPONSE_BYTES } from "../../base/limits.ts";
import { formatStack } from "../../base/stack.ts";
import { warn } from "../../base/warning.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import type { CallOptions } from "../../client/options.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { BYTES, COUNT } from "../shared/arguments.ts";
import type { Subscription, TopicListenOptions } from "../topics/client/listeners.ts";
import type { Presence, PresenceOptions } from "../topics/client/presence.ts";
import type { ActorRoute, ActorSubscription, Forwarded } from "../topics/protocol.ts";
import type { actors } from "./machine/machine.ts";
import type { CallAttempt } from "./machine/saved-calls.ts";
import { splitName } from "./machine/state.ts";

/** The part of a client with which the machine of actors is called. */
export interface ActorAccess {
  readonly environment: ClientEnvironment;
  machine(): ClientOf<typeof actors>;
}

export interface Messenger {
  /** See `Peer.transferMs`, for the link to the leader. */
  readonly transferMs?: number;
  /** See `ActorRouting.send`. */
  send(
    route: ActorRoute,
    message: unknown,
    options?: CallOptions & { onOpen?(sending: Sending): void },
  ): Promise<number>;
  /** See `ActorRouting.listen`. */
  listen(
    request: ActorSubscription,
    onMessage: (message: never) => void,
    options?: TopicListenOptions,
  ): Promise<Subscription>;
  /** See `Client.presence`. */
  presence(topic: string, options: PresenceOptions): Promise<Presence>;
}

/** A batch of the users whose browsers one gateway serves: the id of an actor, and a user who is subscribed to it. */
export type UserReport = readonly (readonly [id: string, user: string])[];

/** A message that is in flight. */
export interface Sending {
  readonly mayHaveEffect: boolean;
  cancel(reason: ConclaveError): void;
}

/** A call as its executor runs it. A *user* is a browser with an access token. All other callers are trusted. */
export interface ActorCall extends Omit<CallMessage, "place">, Pick<Forwarded, "caller" | "secretIds"> {
  /** See `CallMessage.place`. */
  readonly place: CallPlace | null;
  /** The subject of the user; null if the caller is trusted. */
  readonly user: string | null;
  /** The actor, such as `room/lobby`. */
  readonly name: string;
  /** The time at which the call has arrived from another process. */
  readonly receivedAtMs: number;
  /** Null if no user has made or caused the call. */
  readonly usage: CallUsage | null;
  /** True if a later call from the same caller has already taken effect. This call must then only read the state. */
  readonly isOvertaken?: boolean;
  /** Set if `method` names a hook, which runs for this user. */
  readonly hookUser?: string;
}

/** The fields of a call that no other process has sent. */
export const FROM_THIS_PROCESS = { user: null, secretIds: [], receivedAtMs: 0, usage: null } as const;

/** Returns the user toward whose limits a call counts, because this user has made or caused the call. */
export const chargedUserOf = ({ user, causedBy }: ActorCall): string | undefined => user ?? causedBy;

/** Counts the work of an executor toward the limits of one user, see `remote-calls.ts`. */
export interface CallUsage {
  /** Whether another method may start for the user. */
  readonly canStart: boolean;
  /** The time until the executor works for the user again; 0 or less if the user need not wait. */
  readonly waitMs: number;
  addTime(workMs: number): void;
  /** Adds the time that it takes to encode or send this many bytes. */
  addBytes(bytes: number): void;
  /** Delays the user as this much work would, and delays no other user. */
  addPenalty(workMs: number): void;
  /** The estimated memory that the method of this call was given. */
  readonly memoryBytes: number;
  /** Adds to `memoryBytes`, which counts toward `TOKEN_LIMITS.methodBytes` until the response is sent. */
  addMemory(bytes: number): void;
  /** Counts a result that is about to be saved. Returns false if the call has to be saved with `OMITTED_RESULT`. */
  reserveResult(bytes: number): boolean;
  /** Makes the user wait for at least this long. See `ResponseMessage.backpressureMs`. */
  postpone(waitMs: number): void;
}

/** The place of a call among its caller's open calls to the same actor, when the call is sent. */
export interface CallPlace {
  /** Larger than the position of each earlier open call. */
  readonly position: number;
  /** The position of the first open call. The caller has the responses of all calls before that one. */
  readonly firstOpen: number;
  /** The id of the open call before this one; null if this is the first. */
  readonly previous: string | null;
}

/** A `CallPlace` in a message, where the names of its fields would take more bytes than their values. */
type EncodedPlace = readonly [position: number, firstOpen: number, previous: string | null];

export const encodePlace = ({ position, firstOpen, previous }: CallPlace): EncodedPlace => [
  position,
  firstOpen,
  previous,
];

export const decodePlace = ([position, firstOpen, previous]: EncodedPlace): CallPlace => ({
  position,
  firstOpen,
  previous,
});

/** The maximum number of calls that one caller sends to one actor before the first of them has its response. */
export const SEQUENCE_WINDOW = 256;

/**
 * The fields of a call that the caller sends. The leader adds the fields of `Forwarded`, which the executor can trust.
 */
export interface CallMessage extends CallAttempt {
  /** `cancel`: the caller no longer waits for this call. `abort`: an operator aborts the actor's running methods. */
  readonly kind: "call" | "cancel" | "abort";
  /** Null if the call does not wait for earlier calls. */
  readonly place: EncodedPlace | null;
  /** The version of the caller's definition. */
  readonly version: number;
  readonly method: string;
  /** The encoded arguments. */
  readonly args: Uint8Array;
  /** The fencing token of the actor's slot, as the caller knows it. */
  readonly token: number;
  /** The time for which the caller still waits, counted from the sending of this attempt. */
  readonly timeoutMs: number;
  /** If actors call each other: the ids of the calls that have led to this call, and that wait for its result. */
  readonly chain: readonly string[];
  /** The W3C `traceparent` of the caller; null if the call is not traced. */
  readonly traceparent: string | null;
  /** Set by a gateway, which has verified the token of this user. */
  readonly onBehalfOf?: CallingUser | undefined;
  /** True if a browser loads the data for a subscription. The result is then an encoded `Positioned`. */
  readonly isLoad?: boolean | undefined;
  /** True if a user who can only read has made this call, or a call that has led to it. It must change nothing. */
  readonly isViewer?: boolean | undefined;
}

/**
 * An encoded broadcast, or the encoded result of a load, with its position in the history of its actor: the fencing token
 * of the actor's slot, and a number that grows within the process. A load reflects the calls up to its own position.
 */
export type Positioned = readonly [token: number, sequence: number, value: Uint8Array];

/** An encoded broadcast. With `to`, only the browsers of these users get it. */
export type Broadcast = readonly [value: Uint8Array, to?: readonly string[]];

/** A broadcast on its way to the gateways and programs that subscribe. */
export type SentBroadcast = readonly [token: number, sequence: number, ...Broadcast];

export interface CallingUser extends Pick<Forwarded, "secretIds"> {
  readonly subject: string;
}

/** Returns the id of a call, which is the same for all attempts. */
export const idOf = ({ conversation, number }: Pick<CallAttempt, "conversation" | "number">): string =>
  `${conversation}.${number}`;

/** Returns the type and the method of a call, such as `room/read`. */
export const methodOf = ({ name, method }: Pick<ActorCall, "name" | "method">): string =>
  `${splitName(name)[0]}/${method}`;

/** Returns the part of a call that the state machine needs. */
export const attemptOf = ({
  conversation,
  number,
  attempt,
  sinceMs,
  timer,
  root,
  causedBy,
}: CallAttempt): CallAttempt => ({
  conversation,
  number,
  attempt,
  sinceMs,
  timer: timer && { name: timer.name, id: timer.id, failures: timer.failures },
  ...(root !== undefined && { root }),
  ...(causedBy !== undefined && { causedBy }),
});

export type ActorResponse =
  /** `result` is encoded. If `isSaved`, the cluster remembers it, so that a repeated call gets it again. */
  | { readonly type: "done"; readonly result: Uint8Array; readonly isSaved: boolean; readonly isStream?: boolean }
  /** The method threw an error, or the call is invalid. It has changed nothing. */
  | { readonly type: "failed"; readonly error: FailedCall }
  /**
   * The caller has to send the call again, because this process does not run the actor, or has dropped this attempt. If
   * the call was saved, the repetition gets the saved result. `isLost` means that the process has lost its lease,
   * possibly because this call has blocked it.
   */
  | { readonly type: "moved"; readonly isLost?: boolean | undefined }
  /**
   * The method interleaves, but the caller has sent the call as an ordered call, which would make later calls wait. The
   * method has not run, and the caller sends the call again without a `place`. The response names the method, see
   * `methodOf`, because a user can give the calls of two methods the same id.
   */
  | { readonly type: "interleaves"; readonly method: string };

export const MOVED: ActorResponse = { type: "moved" };

export interface FailedCall {
  /** Whether the error is a `Rejection`. Otherwise it is a `ConclaveError`. */
  readonly isRejection: boolean;
  /** Whether every caller may see the message. Otherwise users get only the code. */
  readonly isPublic: boolean;
  readonly code: string;
  readonly message: string;
  readonly details: unknown;
}

/** An error that reveals nothing about the method's internals, so that every caller gets its message. */
export class InvalidCall extends ConclaveError {}

/**
 * Returns the response for an error. An error that is neither a `Rejection` nor a `ConclaveError` becomes
 * `ACTOR_FAILED`, and this process warns of it.
 */
export function failed(error: unknown, where = ""): ActorResponse {
  const message = messageOf(error);
  const isRejection = error instanceof Rejection;
  const hasOwnCode = isRejection || error instanceof ConclaveError;
  if (!hasOwnCode) {
    const [type] = where.split("/", 1);
    const hint = "A caller gets this error as ACTOR_FAILED. To refuse a call on purpose, throw a `Rejection`.";
    warn(`actor-failed ${type}`, `${where} has failed: ${message}`, `${formatStack(error)}\n${hint}`);
    return {
      type: "failed",
      error: { isRejection, isPublic: false, code: "ACTOR_FAILED", message: `${where}: ${message}`, details: {} },
    };
  }
  const isPublic = isRejection || error instanceof InvalidCall;
  const details = plainOrNull(error.details, where);
  return { type: "failed", error: { isRejection, isPublic, code: messageOf(error.code), message, details } };
}

/** Whether an error, or its cause, comes from a call that was given up because it might have crashed its executors. */
export const isCrashError = (error: unknown): boolean =>
  [error, (error as Error | null)?.cause].some((one) => hasCode(one, "UNKNOWN_OUTCOME") && "crashes" in one.details);

/** Returns the error for the caller. */
export function errorOfResponse({ isRejection, code, message, details }: FailedCall): Error {
  if (isRejection) return new Rejection(code, details, message);
  return new ConclaveError(isErrorCode(code) ? code : "ACTOR_FAILED", message, { details: { ...(details as object) } });
}

/**
 * Returns the details of an error, or null if they can't be encoded. The check wraps them in three arrays, because they
 * are nested three levels deep in a message, and the encoder limits the depth.
 */
function plainOrNull(value: unknown, where: string): unknown {
  try {
    return (decodeValue(encodeValue([[[value]]], { maxBytes: MAX_RESPONSE_BYTES })) as [[[unknown]]])[0][0][0];
  } catch (error) {
    const text = `${where} has thrown an error whose details can't be sent, so the caller gets null in their place.`;
    warn(`actor-details ${where.split("/", 1)[0]}`, text, describeInvalidValue("details", error));
    return null;
  }
}

export interface ResponseMessage {
  readonly call: string;
  readonly attempt: number;
  readonly response: ActorResponse;
  /** Set if the user who caused the call is above the executor's rate: the time until the user is within it again. */
  readonly backpressureMs?: number | undefined;
}

/**
 * Tells an executor that the caller still waits for an attempt. If the executor does not have that attempt, it responds
 * with `MOVED`. That response follows a response that is still in flight, so it matters only after a loss.
 */
export type KeepAlive = Pick<ResponseMessage, "call" | "attempt">;

/** Reads a value from another process. Returns null if it does not match the schema. */
export function readBody<T>(schema: v.GenericSchema<unknown, T>, body: Uint8Array): T | null {
  try {
    return v.parse(schema, decodeUntrusted(body), { abortEarly: true });
  } catch {
    return null;
  }
}

/** The current activity of an actor. */
export interface AwakeActorStatus {
  readonly name: string;
  /** The name of the running method; null if no method is running. */
  readonly running: string | null;
  readonly waiting: number;
  /** The number of calls that it has handled since it was loaded. */
  readonly calls: number;
  /** The message of the most recent error; null if there was none. */
  readonly lastError: string | null;
}

const urgencyOf = ({ running, lastError }: AwakeActorStatus): number =>
  running !== null ? 2 : lastError !== null ? 1 : 0;

/**
 * Sorts actors by the number of waiting calls. Among equals, running actors come first, then actors with an error, and
 * then the actors that have handled the most calls.
 */
export const sortByWork = (all: readonly AwakeActorStatus[]): AwakeActorStatus[] =>
  [...all].sort((a, b) => b.waiting - a.waiting || urgencyOf(b) - urgencyOf(a) || b.calls - a.calls);

/** An executor's response to the request `ask-executor`, which `client.actors.status` sends. */
export interface StatusResponse {
  readonly executor: string;
  readonly awake: number;
  readonly busiest: readonly AwakeActorStatus[];
}

export const DEFAULT_ACTOR_TIMEOUT_MS = 30_000;

/** The time after which a call without a response gets its first `KeepAlive`. The later intervals are longer. */
export const KEEP_ALIVE_MS = 1_000;
export const MAX_KEEP_ALIVE_MS = 5 * KEEP_ALIVE_MS;

/** An executor broadcasts this value after a broadcast might have been lost, so that subscribers get `onGap`. */
export const GAP = null;

/** The maximum length of `StatusResponse.busiest`. */
export const MAX_BUSIEST = 100;

export const RESPONSE = v.variant("type", [
  v.object({ type: v.literal("done"), result: BYTES, isSaved: v.boolean() }),
  v.object({ type: v.literal("interleaves"), method: v.string() }),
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

/** Executors are other processes, so their responses are checked like all input. */
const responseSchema = v.object({
  call: v.string(),
  attempt: COUNT,
  response: RESPONSE,
  backpressureMs: v.optional(COUNT),
});

const text = v.nullable(v.string());
const actorStatusSchema = v.object({ name: v.string(), running: text, waiting: COUNT, calls: COUNT, lastError: text });
const statusSchema = v.object({
  executor: v.string(),
  awake: COUNT,
  busiest: v.pipe(v.array(actorStatusSchema), v.maxLength(MAX_BUSIEST)),
});

const broadcastSchema = v.strictTuple([COUNT, COUNT, BYTES, v.optional(v.array(v.string()))]);

const volatileSchema = v.strictTuple([v.array(v.string()), v.string(), BYTES]);

/** Reads a volatile message from another gateway: the `secretIds` of its sender, the sender's tab, and the content. */
export const readVolatile = (value: Uint8Array) => readBody(volatileSchema, value);

export const isBroadcast = (message: unknown): message is SentBroadcast => v.is(broadcastSchema, message);
export const isResponseMessage = (message: unknown): message is ResponseMessage => v.is(responseSchema, message);
export const isStatusResponse = (message: unknown): message is StatusResponse => v.is(statusSchema, message);
