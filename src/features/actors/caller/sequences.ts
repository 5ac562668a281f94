/**
 * The caller's side of the order of calls. The open calls from one client, method or browser to one actor form a
 * sequence. The calls are sent without waiting for responses, and each call names the previous call. See
 * `call-sequencer.ts` for the actor's side.
 */

import { SeededMap } from "../../../base/collections/seeded-map.ts";
import { type CallPlace, SEQUENCE_WINDOW } from "../messages.ts";
import type { Call, SequenceLink } from "./open-call.ts";

interface Sequence {
  first: SequenceLink;
  last: SequenceLink;
}

export class Sequences {
  /**
   * The sequences of each method and browser, by the name of the called actor. This object stands for the client
   * itself.
   */
  readonly #byCaller = new WeakMap<object, SeededMap<Sequence>>();

  add(call: Call): void {
    const sequence = this.#find(call);
    const previous = sequence?.last ?? null;
    // All gateways must give the call of a browser the same position.
    const position = call.forBrowser === null ? (previous?.position ?? 0) + 1 : call.fields.number;
    const link = { call, position, previous, next: null };
    call.link = link;
    if (previous !== null) previous.next = link;
    if (sequence !== undefined) sequence.last = link;
    else this.#allOf(call).set(call.fields.name, { first: link, last: link });
  }

  /** Removes a call from its sequence. Returns a later call that can be sent now, or null. */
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
    // The first call has ended, so one more call fits into `SEQUENCE_WINDOW`. A call that is held back does not wait
    // for the window, but for its previous call.
    let waiting: SequenceLink | null = next;
    while (waiting !== null && !waiting.call.isWaiting) waiting = waiting.next;
    return waiting?.call.isHeldBack === false ? waiting.call : null;
  }

  /**
   * Whether a call has to wait, because its previous call is not sent yet, or `SEQUENCE_WINDOW` calls are already sent.
   * It also waits for a cancellation. The actor might drop it, and if it then expired, it would need a cancellation too.
   */
  mustWait(call: Call): boolean {
    const { link } = call;
    if (link?.previous == null || call.hasEnded) return false;
    const { isWaiting, isReleased, fields } = link.previous.call;
    if (isWaiting || (fields.kind === "cancel" && !isReleased && call.fields.kind !== "cancel")) return true;
    return link.position - this.#firstPosition(call) >= SEQUENCE_WINDOW;
  }

  /** Returns the `place` to send with a call. Returns null if the call is not ordered, or has ended. */
  placeOf(call: Call): CallPlace | null {
    const { link } = call;
    if (link === null || call.hasEnded) return null;
    const { position, previous } = link;
    if (previous === null) return { position, firstOpen: position, previous: null };
    return { position, firstOpen: this.#firstPosition(call), previous: previous.call.id };
  }

  #firstPosition(call: Call): number {
    return this.#find(call)?.first.position ?? 0;
  }

  #find(call: Call): Sequence | undefined {
    return this.#allOf(call).get(call.fields.name);
  }

  #allOf({ from, forBrowser }: Call): SeededMap<Sequence> {
    const caller = from ?? forBrowser?.browser ?? this;
    const all = this.#byCaller.get(caller) ?? new SeededMap();
    this.#byCaller.set(caller, all);
    return all;
  }
}

/**
 * Handles a call that the actor's process has not accepted. Holds back all later calls of its sequence, and also the
 * call itself unless it is the first. A call that is held back is sent when its previous call is sent again, or has
 * ended. Returns whether the call itself is held back.
 */
export function holdBack({ link, hasEnded }: Call): boolean {
  if (link === null || hasEnded) return false;
  for (let later = link.previous === null ? link.next : link; later !== null; later = later.next) {
    if (later.call.isWaiting) break;
    if (!later.call.hasEnded) later.call.holdBack();
  }
  return link.previous !== null;
}
