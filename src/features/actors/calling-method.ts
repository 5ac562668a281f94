/** The methods of actors that call other actors. */

import { Digest } from "../../machine/digest.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";
import { type ActorCall, idOf } from "./messages.ts";
import type { CallAttempt, CallingTimer } from "./saved-calls.ts";

/**
 * A method that runs and can call other actors. It may run again, for example because its process has crashed before the save. If it
 * then makes the same calls, they have the same ids, so that each of them takes effect once.
 */
export class CallingMethod {
  /** The ids of the calls that wait for those of this method, and its own. */
  readonly chain: readonly string[];
  /** The attempts that were made to run this method. */
  readonly attempt: number;
  /** When the caller of this method no longer waits. */
  readonly deadlineMs: number;
  /** The generation for the calls of this method. Null for a scheduled method, whose calls are kept with its timer. */
  readonly sinceMs: number | null;
  readonly timer: CallingTimer | null;
  /** Returns the signal that is aborted before the method can run elsewhere, where it continues its calls. */
  readonly getSignal: () => AbortSignal;
  readonly #id: string;
  /** How often this method has made each call, by its content. */
  readonly #counts = new Map<string, number>();

  constructor(call: ActorCall, deadlineMs: number, sinceMs: number | null, getSignal: () => AbortSignal) {
    this.#id = idOf(call);
    this.chain = [...call.chain, this.#id];
    this.attempt = call.attempt;
    this.deadlineMs = deadlineMs;
    this.sinceMs = sinceMs;
    this.timer = call.timer;
    this.getSignal = getSignal;
  }

  /** Returns the place of a call of this method: a lane of its own, because each run of the method needs the result. */
  placeOf(name: string, method: string, args: Uint8Array): Pick<CallAttempt, "lane" | "number"> {
    const digest = new Digest();
    digest.add(encodeValue([this.#id, name, method]));
    digest.add(args);
    const count = (this.#counts.get(digest.value) ?? 0) + 1;
    this.#counts.set(digest.value, count);
    return { lane: `${digest.value}-${count}`, number: 0 };
  }
}
