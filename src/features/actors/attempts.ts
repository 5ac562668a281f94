/**
 * Decides which attempts of calls a host runs. The state machine guarantees that a call is saved at most once. This
 * keeps the method from running again, and an answer that was not saved from being contradicted by a late attempt.
 */

import type { ClientOf } from "../../client/machine-client.ts";
import { ConclaveError } from "../../platform/errors.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import type { actors } from "./machine.ts";
import { type ActorAnswer, type ActorCall, attemptOf, failed, idOf, MOVED } from "./messages.ts";
import { givenUpError } from "./method-run.ts";
import { RecentAnswers } from "./recent-answers.ts";
import type { CallStatus } from "./saved-calls.ts";

export interface AttemptsOptions {
  readonly clock: Clock;
  machine(): ClientOf<typeof actors>;
  /** Runs the method. Never rejects. */
  run(call: ActorCall): Promise<ActorAnswer>;
  /** Ends a call that waits or runs. */
  cancel(call: ActorCall): void;
}

/** The most repeated calls that a host knows by their ids. */
export const REPEATED_MAX = 10_000;

export class Attempts {
  readonly #options: AttemptsOptions;
  /** Calls in progress, by id. */
  readonly #running = new Map<string, Promise<ActorAnswer>>();
  readonly #recentAnswers: RecentAnswers;
  /**
   * The `sinceMs` of calls of which a later attempt has arrived, by id, oldest first. Their first attempts may still
   * arrive.
   */
  readonly #repeated = new Map<string, number>();
  /** The highest `sinceMs` that was removed from `#repeated`. */
  #forgottenMs = Number.NEGATIVE_INFINITY;

  constructor(options: AttemptsOptions) {
    this.#options = options;
    this.#recentAnswers = new RecentAnswers(options.clock);
  }

  /** Never rejects. */
  handle(call: ActorCall): Promise<ActorAnswer> {
    if (call.attempt === 1) return this.#answer(call);
    // The calls of scheduled methods and of users are never taken for first attempts.
    if (call.timer === null && call.account === null) this.#rememberRepeated(call);
    return this.#answer(call).then((answer) => (isUnsaved(answer) ? this.#close(call, answer) : answer));
  }

  stop(): void {
    this.#recentAnswers.stop();
  }

  #answer(call: ActorCall): Promise<ActorAnswer> {
    const id = idOf(call);
    const recent = this.#recentAnswers.get(call);
    if (call.kind === "cancel" && this.#running.has(id)) this.#options.cancel(call);
    const present = recent === null ? this.#running.get(id) : Promise.resolve(recent);
    if (present !== undefined) return present;
    if (call.kind === "cancel") return Promise.resolve(failed(givenUpError(call)));
    const isFirst = call.attempt === 1 && call.account === null; // A user can state any attempt.
    const mayHaveRun = !isFirst || this.#repeated.has(id) || call.sinceMs <= this.#forgottenMs;
    const answered = (mayHaveRun ? this.#runIfNew(call) : this.#options.run(call)).then((answer) => {
      this.#running.delete(id);
      if (isUnsaved(answer)) this.#recentAnswers.add(call, answer);
      return answer;
    });
    this.#running.set(id, answered);
    return answered;
  }

  /** Another attempt may have been saved, by this process or by another one. */
  async #runIfNew(call: ActorCall): Promise<ActorAnswer> {
    const { machine, run } = this.#options;
    const status = machine().status({ name: call.name, call: attemptOf(call) });
    return (await answerOf(call, status)) ?? run(call);
  }

  /**
   * Before the caller learns that its call has changed nothing, ensures that no earlier attempt can change anything.
   */
  async #close(call: ActorCall, answer: ActorAnswer): Promise<ActorAnswer> {
    const status = this.#options.machine().closeCall({ name: call.name, call: attemptOf(call) });
    return (await answerOf(call, status)) ?? answer;
  }

  #rememberRepeated(call: ActorCall): void {
    this.#repeated.set(idOf(call), call.sinceMs);
    for (const [id, sinceMs] of this.#repeated) {
      if (this.#repeated.size <= REPEATED_MAX) return;
      this.#repeated.delete(id);
      this.#forgottenMs = Math.max(this.#forgottenMs, sinceMs);
    }
  }
}

const isUnsaved = (answer: ActorAnswer): boolean =>
  answer.type === "failed" || (answer.type === "done" && !answer.isSaved);

/** Returns the answer that follows from the status of a call; null if the call is new. */
async function answerOf({ name, method }: ActorCall, asked: Promise<CallStatus>): Promise<ActorAnswer | null> {
  const status = await asked.catch(() => null);
  if (status === null || status.type === "closed") return MOVED;
  if (status.type === "new") return null;
  if (status.type === "saved") return { type: "done", result: status.result, isSaved: true };
  const why = "it is so old that the cluster no longer knows whether it has taken effect";
  return failed(new ConclaveError("UNKNOWN_OUTCOME", `${name}.${method} was rejected, because ${why}.`));
}
