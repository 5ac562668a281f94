/** The methods of actors that call other actors. */

import { sha256 } from "../../platform/codec/sha256.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";
import { type ActorCall, idOf } from "./messages.ts";
import type { CallAttempt, CallingTimer } from "./saved-calls.ts";

/** 160 bits, so that a user can't find two calls with the same hash. */
const HASH_LENGTH = 40;

const hashOf = (...parts: readonly unknown[]): string => sha256(encodeValue(parts)).slice(0, HASH_LENGTH);

/**
 * A method that runs and can call other actors. It may run again, for example because its process has crashed before the save. If it
 * then makes the same calls, they have the same ids, so that each of them takes effect once.
 */
export class CallingMethod {
  /** The ids of the calls that wait for those of this method, and its own. */
  readonly chain: readonly string[];
  /** The attempts that were made to run this method. */
  attempt: number;
  /** The generation for the calls of this method. Null for a scheduled method, whose calls are kept with its timer. */
  sinceMs: number | null;
  timer: CallingTimer | null;
  root: string | undefined;
  /** Returns the signal that is aborted before the method can run elsewhere, where it continues its calls. */
  readonly getLostSignal: () => AbortSignal;
  readonly call: ActorCall;
  /** The names of the actors whose answers it waits for, by the id of the call. Null before its first call. */
  openCalls: Map<string, string> | null = null;
  /** It has begun to stream. */
  isStreaming = false;
  hasCalled = false;
  /** Of the id and the content of the call: a user can send other arguments with the same id. */
  #hash: string | null = null;
  /** How often this method has made each call, by its content. */
  readonly #counts = new Map<string, number>();

  constructor(call: ActorCall, sinceMs: number | null, getLostSignal: () => AbortSignal) {
    this.call = call;
    this.chain = [...call.chain, idOf(call)];
    // A user can state any number, so it only tells whether the method may have run before.
    this.attempt = call.account === null || call.attempt === 1 ? call.attempt : 2;
    this.sinceMs = sinceMs;
    this.timer = call.timer;
    this.root = call.root;
    this.getLostSignal = getLostSignal;
  }

  /** A stream never runs again, and may be endless. So its calls are like those of a client. */
  startStreaming(): void {
    this.isStreaming = true;
    this.attempt = 1;
    this.sinceMs = null;
    this.timer = null;
    this.root = undefined;
  }

  /** Returns the place of a call of this method: a lane of its own, because each run of the method needs the result. */
  placeOf(name: string, method: string, args: Uint8Array): Pick<CallAttempt, "lane" | "number"> | null {
    this.hasCalled = true;
    if (this.isStreaming) return null;
    const call = this.call;
    this.#hash ??= hashOf(idOf(call), call.name, call.method, call.args);
    const hash = hashOf(this.#hash, name, method, args);
    const count = (this.#counts.get(hash) ?? 0) + 1;
    this.#counts.set(hash, count);
    return { lane: `${hash}-${count}`, number: 0 };
  }
}
