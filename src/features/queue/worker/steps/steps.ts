/**
 * The calls of one run of a job's function. This class checks them for misuse, and `replay.ts` acts on them. Both run in
 * the thread of the function.
 *
 * Between steps, a function may await only its job. So each call has to come in the `Moment` in which the function has
 * started, or has received an outcome. In any other moment, only other work can have resumed the function.
 */

import type { DateObject } from "../../../../platform/codec/plain-value.ts";
import { invalidArgument } from "../../../../platform/errors.ts";
import type { Moment } from "../../../../platform/runtime/async/moment.ts";
import { type Resolvers, withResolvers } from "../../../../platform/runtime/async/resolvers.ts";
import { isName, NAME_RULE } from "../../../shared/checks.ts";
import type { StepName } from "../../journal.ts";
import type { CalledChild } from "../../options.ts";
import type { ReceiveOptions, StepContext, StepOptions } from "../job.ts";
import { markUnrecoverable } from "../unrecoverable.ts";
import { type Request, toChildRequest, toReceiveRequest, toSleepRequest, toStepRequest } from "./calls.ts";
import * as errors from "./errors.ts";
import type { Ending } from "./outcomes.ts";
import { Replay, type ReplayHost } from "./replay.ts";

/** After misuse, calls are rejected, so that `finally` runs. Further calls never settle, or a retry loop would not end. */
const MAX_REJECTIONS = 1_000;

export interface StepsHost extends ReplayHost {
  /** The moment in which the function has started. */
  readonly start: Moment;
  beginMoment(): Moment;
}

const never = <R>(): Promise<R> => new Promise(() => {});

export class Steps {
  readonly #host: StepsHost;
  readonly #replay: Replay;
  #moment: Moment;
  /** The number of calls for each type and name. */
  readonly #occurrences = new Map<string, number>();
  /** The first misuse, and the number of calls that were rejected because of it. */
  #misuse: Error | null = null;
  #rejectionCount = 0;
  /** The function's other calls, such as `log`, while some of them have not ended. */
  #otherCalls: { count: number; readonly settled: Resolvers<void>; release(): void } | null = null;
  #isAddingChildren = false;

  constructor(host: StepsHost) {
    this.#host = host;
    this.#moment = host.start;
    this.#replay = new Replay(host, () => this.#resume());
  }

  step<R>(name: string, run: (context: StepContext) => R | Promise<R>, options: StepOptions<R> = {}): Promise<R> {
    return this.#call("step", name, () => toStepRequest(name, run, options));
  }

  sleep(name: string, duration: number | DateObject): Promise<void> {
    return this.#call("sleep", name, () => toSleepRequest(name, duration));
  }

  receive<M>(name: string, options: ReceiveOptions = {}): Promise<M | null> {
    return this.#call("receive", name, (occurrence) => toReceiveRequest(name, options, occurrence));
  }

  child<R>(name: string, child: CalledChild, options?: never): Promise<R> {
    return this.#call("child", name, () => toChildRequest(name, child, options));
  }

  patched(name: string): Promise<boolean> {
    return this.#call("patched", name, () => null);
  }

  /**
   * Lets the function await another call of the job between steps. Such calls of one moment settle together, and in the
   * order in which they were made, so that parallel branches continue in the same order in each run.
   */
  track<R>(call: Promise<R>): Promise<R> {
    if (this.#moment.isOver || this.#replay.findOuterStep() !== undefined) return call;
    this.#otherCalls ??= { count: 0, settled: withResolvers(), release: this.#replay.hold() };
    const calls = this.#otherCalls;
    const settle = (): void => {
      if (--calls.count > 0) return;
      this.#otherCalls = null;
      this.#resume();
      calls.settled.resolve();
      calls.release();
    };
    // `progress` sometimes needs no turn of the event loop. That must not change the order of steps.
    const onEnd = this.#occurrences.size > 0 ? () => this.#host.clock.defer(settle) : settle;
    calls.count++;
    call.then(onEnd, onEnd);
    return calls.settled.promise.then(() => call);
  }

  /** Makes a call that ends the attempt, once the running steps are stored. A step that makes the call is not stored. */
  endAttempt(method: string, send: () => Promise<void>): Promise<void> {
    if (method === "waitForChildren") return this.#waitForChildren(send);
    if (this.#replay.findOuterStep() === undefined) {
      // Neither the replay of a failing job nor a function that has misused the job decides how the attempt ends.
      if (this.#host.isUndoing || this.#misuse !== null) return Promise.resolve();
      if (this.#replay.isSuspended) return this.#refuse(errors.calledAfterOtherWork(`job.${method}`));
      if (method !== "moveToDelayed" && this.#replay.isBehind) return this.#refuse(errors.endsBeforeReplay(method));
    }
    return this.track(this.#replay.afterRunningSteps(send));
  }

  /** Ends the run after the function has ended, as soon as its steps are stored. */
  finish(ending: Ending): void {
    this.#replay.finish(ending);
  }

  #waitForChildren(send: () => Promise<void>): Promise<void> {
    if (this.#replay.isUsed) return this.#refuse(errors.waitsForChildren());
    this.#isAddingChildren = true;
    const added = this.#replay.giveBackWith(send());
    added.catch(() => {
      this.#isAddingChildren = false;
    });
    return this.track(added);
  }

  #resume(): void {
    this.#moment = this.#host.beginMoment();
  }

  /** @param toRequest checks the arguments */
  #call<R>(type: StepName["type"], name: string, toRequest: (occurrence: number) => Request): Promise<R> {
    if (this.#misuse !== null) return this.#refuse(this.#misuse);
    try {
      if (!isName(name)) throw invalidArgument(`The first argument of job.${type} is a name: ${NAME_RULE}.`);
      const occurrence = this.#occurrences.get(`${type} ${name}`) ?? 0;
      const request = toRequest(occurrence);
      this.#checkPlace({ type, name, occurrence });
      this.#occurrences.set(`${type} ${name}`, occurrence + 1);
      return this.#replay.call({ type, name, occurrence }, request) as Promise<R>;
    } catch (error) {
      return this.#refuse(error as Error);
    }
  }

  #checkPlace(step: StepName): void {
    if (this.#isAddingChildren) throw errors.waitsForChildren();
    const outer = this.#replay.findOuterStep();
    if (outer !== undefined) throw errors.calledInsideStep(step, outer);
    if (this.#moment.isOver) throw errors.calledAfterOtherWork(errors.describeCall(step));
  }

  /** Ends the run with an error, even if the function catches the rejection. */
  #refuse(error: Error): Promise<never> {
    this.#misuse ??= markUnrecoverable(error);
    this.#replay.refuse(this.#misuse);
    if (++this.#rejectionCount > MAX_REJECTIONS) return never();
    const rejected = Promise.reject(error);
    rejected.catch(() => {}); // The run reports the error, so it must not also end the process.
    return rejected;
  }
}
