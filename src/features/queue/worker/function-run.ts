/** One call of a worker's function, in the thread of that function. Most jobs have no steps, so it creates those lazily. */

import type { Moment } from "../../../base/async/moment.ts";
import type { StepsHost } from "./steps/host.ts";
import type { Ending } from "./steps/outcomes.ts";
import { Steps } from "./steps/steps.ts";

type RunHost = Pick<StepsHost, "hasSteps" | "beginMoment" | "onEnd">;

/** Returns the rest of the `StepsHost`. */
export type DescribeHost = () => Omit<StepsHost, keyof RunHost>;

export class FunctionRun {
  readonly #host: RunHost;
  readonly #describe: DescribeHost;
  #steps: Steps | null = null;
  /** The moment in which a function without stored steps has started. Null after its end. */
  #start: Moment | null = null;

  constructor(host: RunHost, describe: DescribeHost) {
    this.#host = host;
    this.#describe = describe;
  }

  /** Null until the job has steps, or its function has made a call that steps have to know of. */
  get steps(): Steps | null {
    return this.#steps;
  }

  /** Returns null if the function has ended without such a call. */
  useSteps(): Steps | null {
    return this.#steps ?? (this.#start && this.#createSteps(this.#start));
  }

  /** Calls the function, and later `onEnd`. @param around sets the async context. It might await something first */
  start(call: () => unknown, around: (run: () => unknown) => unknown): void {
    const run = (): unknown => {
      const start = this.#host.beginMoment();
      if (this.#host.hasSteps) return this.#createSteps(start).replay(call);
      this.#start = start;
      return call();
    };
    const onThrow = (error: unknown): void => this.#finish({ error });
    try {
      Promise.resolve(around(run)).then((value) => this.#finish({ value }), onThrow);
    } catch (error) {
      onThrow(error);
    }
  }

  #createSteps(start: Moment): Steps {
    this.#steps = new Steps({ ...this.#describe(), ...this.#host }, start);
    return this.#steps;
  }

  #finish(ending: Ending): void {
    this.#start = null;
    if (this.#steps === null) this.#host.onEnd(ending);
    else this.#steps.finish(ending);
  }
}
