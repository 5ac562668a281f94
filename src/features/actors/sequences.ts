/**
 * The order of calls, in their caller. The open calls of one client or method to one actor form a sequence. They are
 * sent without waiting for answers, and each names the one before it. See `call-order.ts` for the host's side.
 */

import { type CallPlace, SEQUENCE_WINDOW } from "./messages.ts";
import type { MethodRun } from "./method-run.ts";
import type { Call, SequenceLink } from "./open-call.ts";

interface Sequence {
  first: SequenceLink;
  last: SequenceLink;
}

export class Sequences {
  /** By the name of the actor. */
  readonly #ofClient = new Map<string, Sequence>();
  readonly #ofMethods = new WeakMap<MethodRun, Map<string, Sequence>>();

  add(call: Call): void {
    const sequence = this.#find(call);
    const previous = sequence?.last ?? null;
    const link = { call, position: (previous?.position ?? 0) + 1, previous, next: null };
    call.link = link;
    if (previous !== null) previous.next = link;
    if (sequence !== undefined) sequence.last = link;
    else this.#allOf(call).set(call.fields.name, { first: link, last: link });
  }

  /** Removes a call. Returns a call that has waited for that, if there is one. */
  remove(call: Call): Call | null {
    const { link } = call;
    const sequence = link && this.#find(call);
    if (link === null || !sequence) return null;
    const { previous, next } = link;
    call.link = null;
    if (previous !== null) previous.next = next;
    else if (next !== null) sequence.first = next;
    if (next !== null) next.previous = previous;
    else if (previous !== null) sequence.last = previous;
    else this.#allOf(call).delete(call.fields.name);
    if (next === null || next.call.isWaiting) return next?.call ?? null;
    if (previous !== null || !sequence.last.call.isWaiting) return null;
    // The window has moved. A call that its host has rejected waits for the one before it instead.
    let waiting: SequenceLink | null = next;
    while (waiting !== null && !waiting.call.isWaiting) waiting = waiting.next;
    return waiting?.call.isHeldBack === false ? waiting.call : null;
  }

  /** Whether a call has to wait, because the one before it is not sent, or too many are. */
  mustWait(call: Call): boolean {
    const { link } = call;
    if (link?.previous == null || call.hasEnded) return false;
    return link.previous.call.isWaiting || link.position - this.#firstPosition(call) >= SEQUENCE_WINDOW;
  }

  /** Returns null for a call without an order. */
  placeOf(call: Call): CallPlace | null {
    const { link } = call;
    if (link === null || call.hasEnded) return null;
    const { position, previous } = link;
    return previous === null ? [position, position, null] : [position, this.#firstPosition(call), previous.call.id];
  }

  #firstPosition(call: Call): number {
    return this.#find(call)?.first.position ?? 0;
  }

  #find(call: Call): Sequence | undefined {
    return this.#allOf(call).get(call.fields.name);
  }

  #allOf({ from }: Call): Map<string, Sequence> {
    if (from === null) return this.#ofClient;
    const all = this.#ofMethods.get(from) ?? new Map();
    this.#ofMethods.set(from, all);
    return all;
  }
}

/**
 * Holds back the calls after one that its host has not accepted, and that one too, unless it is the first. They are
 * sent again after the call before them is, or when that has ended. Returns whether the call itself is held back.
 */
export function holdBack({ link, hasEnded }: Call): boolean {
  if (link === null || hasEnded) return false;
  for (let later = link.previous === null ? link.next : link; later !== null; later = later.next) {
    if (later.call.isWaiting) break;
    if (!later.call.hasEnded) later.call.holdBack();
  }
  return link.previous !== null;
}
