/** The methods of actors that call other actors. */

import { sha256 } from "../../../platform/codec/sha256.ts";
import { encodeValue } from "../../../platform/codec/value-codec.ts";
import type { CallAttempt, CallingTimer } from "../machine/saved-calls.ts";
import { type ActorCall, idOf } from "../messages.ts";

/** 40 hex digits are 160 bits, so that a user can't find two calls with the same hash. */
const HASH_LENGTH = 40;

const hashOf = (...parts: readonly unknown[]): string => sha256(encodeValue(parts)).slice(0, HASH_LENGTH);

/**
 * A running method, as the caller of other actors. The method might run again, for example because its process has
 * crashed before the save. If it then makes the same calls, they get the same ids, so that each call takes effect once.
 */
export class CallingMethod {
  /** The `chain` for the calls that this method makes: the chain of its own call, and then the id of its own call. */
  readonly chain: readonly string[];
  /** The number of the attempt that runs this method. Above 1, the method might have run before. */
  attempt: number;
  /**
   * The `sinceMs` for the calls that this method makes. Null for a scheduled or one-way method, whose calls the cluster
   * keeps in `timerCalls`, and for a stream.
   */
  sinceMs: number | null;
  timer: CallingTimer | null;
  root: string | undefined;
  /** Returns the signal that is aborted before another process can run this method again, and repeat its calls. */
  readonly getLostSignal: () => AbortSignal;
  readonly call: ActorCall;
  /**
   * The names of the actors whose responses the method awaits, keyed by call id. Null until the method makes its first
   * call.
   */
  openCalls: Map<string, string> | null = null;
  /** Whether the method has begun to stream. */
  isStreaming = false;
  hasCalled = false;
  /**
   * A hash of the method's own call. It includes the arguments, because a user can send other arguments with the same
   * id.
   */
  #hash: string | null = null;
  /** How often this method has made each call, by the hash of the call's actor, method and arguments. */
  readonly #counts = new Map<string, number>();

  constructor(call: ActorCall, sinceMs: number | null, getLostSignal: () => AbortSignal) {
    this.call = call;
    this.chain = [...call.chain, idOf(call)];
    // A user with an access token can send any number as `attempt`, so it is reduced to 1 for a first attempt, or 2
    // for any other.
    this.attempt = call.user === null || call.attempt === 1 ? call.attempt : 2;
    this.sinceMs = sinceMs;
    this.timer = call.timer;
    this.root = call.root;
    this.getLostSignal = getLostSignal;
  }

  /**
   * From now on, the method's calls are treated like those of a client, because a stream never runs again, and may be
   * endless.
   */
  startStreaming(): void {
    this.isStreaming = true;
    this.attempt = 1;
    this.sinceMs = null;
    this.timer = null;
    this.root = undefined;
  }

  /**
   * Returns the conversation (see `saved-calls.ts`) for a call that this method makes, or null if the method streams.
   * Each call has a conversation of its own, because a conversation keeps only its most recent result, and a second run
   * of the method needs all results.
   */
  placeOf(name: string, method: string, args: Uint8Array): Pick<CallAttempt, "conversation" | "number"> | null {
    this.hasCalled = true;
    if (this.isStreaming) return null;
    const call = this.call;
    this.#hash ??= hashOf(idOf(call), call.name, call.method, call.args);
    const hash = hashOf(this.#hash, name, method, args);
    const count = (this.#counts.get(hash) ?? 0) + 1;
    this.#counts.set(hash, count);
    return { conversation: `${hash}-${count}`, number: 0 };
  }
}
