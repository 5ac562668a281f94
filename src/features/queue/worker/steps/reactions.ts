/**
 * The outcomes that a function has received in one run, and its reactions to them. Nothing observes how the function uses
 * a promise, so this is all that is known about the calls that it has left open, and the failures that it has ignored.
 */

import type { Step } from "../../journal.ts";
import { describeCall } from "./errors.ts";

/** A call, with the number of outcomes that the function had received when it made the call. */
export interface MadeCall {
  readonly step: Step;
  readonly round: number;
}

const isWait = ({ step }: MadeCall): boolean => step.type !== "step" && step.type !== "patched";

export class Reactions {
  /** The number of outcomes that the function has received before its end. */
  round = 0;
  /**
   * The kind of calls that have ended beside other calls. Their promises might have won races. A wait nearly always has,
   * whereas steps are mostly part of a `Promise.all`.
   */
  #overlap: "none" | "steps" | "waits" = "none";
  #latest: MadeCall | null = null;
  /** The outcomes to which the function has not reacted at all. */
  readonly #unnoticed = new Set<MadeCall>();

  /** True if the calls that a function leaves open are probably the losers of a race. */
  get hasRacedWaits(): boolean {
    return this.#overlap === "waits";
  }

  /** Records that the function has made any call of its job, or has ended. */
  addReaction(): void {
    if (this.#latest !== null) this.#unnoticed.delete(this.#latest);
  }

  addOutcome(call: MadeCall, hasOpenCalls: boolean): void {
    this.round++;
    this.#latest = call;
    this.#unnoticed.add(call);
    if (hasOpenCalls && !this.hasRacedWaits) this.#overlap = isWait(call) ? "waits" : "steps";
  }

  /** Returns true if the function must be awaiting an open call, because no outcome can have won a race against it. */
  mustAwait({ round }: MadeCall): boolean {
    return round === this.round && ![...this.#unnoticed].some(isWait);
  }

  /** Returns true if the function has returned without awaiting an open call. Other open calls might have lost a race. */
  isForgotten({ round }: MadeCall): boolean {
    return round === this.round && this.#overlap === "none";
  }

  /** Yields the kind and the text of each warning for a job that completes with these open calls. */
  *findWarnings(id: string, open: Iterable<MadeCall>): Generator<readonly [kind: string, text: string]> {
    for (const call of [...this.#unnoticed, ...open]) {
      const { type, hasFailed, reason, order } = call.step;
      const completes = `Job "${id}" completes, although ${describeCall(call.step)}`;
      if (hasFailed)
        yield ["job-step-failed", `${completes} has failed. Await it if that matters. Its error: ${reason}`];
      if (order !== undefined) continue;
      if (type === "child") yield ["job-child-cancelled", `${completes} has not ended, and so is cancelled.`];
      if (type === "sleep" && this.isForgotten(call))
        yield ["job-sleep-unused", `${completes} has not ended. Put \`await\` before it.`];
    }
  }
}
