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

export class RunHistory {
  /** The number of outcomes that the function has received before its end. */
  round = 0;
  /** The highest `order` of a failure among them, now and when the function made its most recent call. */
  #failureOrder = 0;
  #handledOrder = 0;
  /** True if a call has ended beside other calls. The function might then leave calls open because they lost a race. */
  #mayRace = false;
  #latest: MadeCall | null = null;
  /** The failed steps by their errors, and those to which the function has not reacted. */
  readonly #failures = new Map<unknown, Step>();
  readonly #unnoticed = new Set<MadeCall>();

  /** True if the function has ended, and a call that it has not awaited has then got its outcome. */
  get isPastEnd(): boolean {
    return this.#latest?.round === this.round;
  }

  /** Records a call. Returns its `Step.after`. */
  addCall(): number {
    this.addReaction();
    this.#handledOrder = this.#failureOrder;
    return this.#failureOrder;
  }

  /** Records that the function has made any call of its job, or has ended. */
  addReaction(): void {
    if (this.#latest !== null) this.#unnoticed.delete(this.#latest);
  }

  addOutcome(call: MadeCall, hasOpenCalls: boolean, hasEnded: boolean): void {
    this.#latest = call;
    this.#mayRace ||= hasOpenCalls && !hasEnded;
    if (!hasEnded) this.round++;
  }

  addFailure(call: MadeCall, error: unknown): void {
    this.#failureOrder = Math.max(this.#failureOrder, call.step.order as number);
    this.#failures.set(error, call.step);
    this.#unnoticed.add(call);
  }

  /** Returns the step that has thrown an error, if the function has made further calls since. Returns it only once. */
  takeHandledStep(error: unknown): Step | undefined {
    const step = this.#failures.get(error);
    this.#failures.delete(error);
    return step !== undefined && (step.order as number) <= this.#handledOrder ? step : undefined;
  }

  /** Returns true if the function has returned without awaiting an open call. Other open calls might have lost a race. */
  isForgotten({ round }: MadeCall): boolean {
    return round === this.round && !this.#mayRace;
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
