/** One call of a worker's function. It follows a random workflow, and tells its listener what the function observes. */

import { type Job, UnrecoverableError } from "../../../../../src/client.ts";
import { keyOfStep } from "../../../../../src/features/queue/journal.ts";
import { MIN_PAYLOAD_BYTES } from "../../../../../src/platform/codec/payload.ts";
import type { Worker } from "../../../workload.ts";
import { type Call, isCall, NEVER, type Step, type Workflow } from "./workflow.ts";

export const CHANGING_NAME = "changing";
/** Some steps are long enough to be stored as running, and to overlap the end of a wait. */
const MAX_STEP_MS = 500;

/** A call of `step`, `sleep` or `receive` in one run. */
export interface MadeCall {
  readonly call: Call;
  /** As `keyOfStep`. */
  readonly key: string;
  /** `lost` means that another call has decided its `Promise.race` or `Promise.all`. An async function can't do that. */
  state: "unused" | "open" | "lost" | "settled";
}

type Listen = (onSettled?: (hasFailed: boolean) => void) => Promise<void>;

export interface RunListener {
  /** Is called for each call of the job, for each outcome, and for the end of the function. */
  onPath(run: Run, event: string): void;
  /** Returns the number of earlier runs of the step's function. */
  onStepStart(run: Run, key: string, idempotencyKey: string): number;
  onOutcome(run: Run, made: MadeCall, outcome: string): void;
}

/** Makes some values large enough to be stored on disk. `trimEnd` undoes that. */
export const pad = ({ prng }: Worker, text: string): string => text.padEnd(prng.chance(0.2) ? MIN_PAYLOAD_BYTES : 0);

export class Run {
  readonly token: number;
  /** By their keys. */
  readonly calls = new Map<string, MadeCall>();
  readonly #worker: Worker;
  readonly #job: Job<unknown>;
  readonly #listener: RunListener;
  readonly #occurrences = new Map<string, number>();

  constructor(worker: Worker, job: Job<unknown>, listener: RunListener) {
    this.token = job.fencingToken;
    this.#worker = worker;
    this.#job = job;
    this.#listener = listener;
  }

  async start(workflow: Workflow): Promise<void> {
    try {
      await this.#follow(workflow);
    } finally {
      this.#listener.onPath(this, "the end");
    }
  }

  async #follow(part: Workflow): Promise<void> {
    if (isCall(part)) await this.#call(part)[1]();
    else if (part.type === "sequence") for (const one of part.parts) await this.#follow(one);
    else if (part.type === "race")
      await this.#follow(part.after[await Promise.race(this.#startAll(part.parts, true))] as Workflow);
    else if (part.type === "later") await this.#awaitLater(part);
    else if (part.type === "try") {
      await this.#follow(part.body).catch(async (error: unknown) => {
        await this.#follow(part.compensation);
        if (part.rethrows) throw error;
      });
    } else if (part.type === "bug") {
      const name = `${CHANGING_NAME} ${this.token}`;
      if (part.hasChangingName) await this.#follow({ type: "step", name, failures: 0, isUnrecoverable: false });
      throw new Error("failed outside of a step");
    } else await Promise.all(this.#startAll(part.parts, false));
  }

  /**
   * Returns promises for the indexes of the parts.
   *
   * @param isRace if false, only a failure ends the wait for the other parts
   */
  #startAll(parts: readonly Workflow[], isRace: boolean): Promise<number>[] {
    const calls: MadeCall[] = [];
    return parts.map((part, index) => {
      if (!isCall(part)) return this.#follow(part).then(() => index);
      const [made, listen] = this.#call(part);
      calls.push(made);
      return listen((hasFailed) => lose(isRace || hasFailed ? calls : [])).then(() => index);
    });
  }

  async #awaitLater({ call, rival, between }: Extract<Workflow, { type: "later" }>): Promise<void> {
    const [made, listen] = this.#call(call);
    let promise: Promise<void> | undefined;
    if (rival !== null) {
      const [other, listenToOther] = this.#call(rival);
      promise = listen(() => lose([other]));
      await Promise.race([promise, listenToOther(() => lose([made]))]);
    }
    await this.#follow(between);
    if (made.state === "lost") made.state = "open";
    await (promise ?? listen());
  }

  /** Returns the call, and a function that begins to use its promise. */
  #call(call: Call): [MadeCall, Listen] {
    const { type, name } = call;
    const occurrence = this.#occurrences.get(`${type} ${name}`) ?? 0;
    this.#occurrences.set(`${type} ${name}`, occurrence + 1);
    const made: MadeCall = { call, key: keyOfStep({ type, name, occurrence }), state: "unused" };
    this.calls.set(made.key, made);
    this.#listener.onPath(this, `a call of ${made.key}`);
    const promise = this.#begin(made);
    const listen: Listen = (onSettled) => {
      const settle = (outcome: string, hasFailed: boolean): void => {
        this.#listener.onOutcome(this, made, outcome);
        this.#listener.onPath(this, `the outcome of ${made.key}`);
        made.state = "settled";
        onSettled?.(hasFailed);
      };
      made.state = "open";
      return promise.then(
        (value) => settle(String(value).trimEnd(), false),
        (error: Error) => {
          settle(error.message, true);
          throw error;
        },
      );
    };
    return [made, listen];
  }

  #begin({ call, key }: MadeCall): Promise<unknown> {
    if (call.type === "step")
      return this.#job.step(call.name, ({ idempotencyKey }) => this.#runStep(call, key, idempotencyKey));
    if (call.type === "sleep") return this.#job.sleep(call.name, call.ms);
    return this.#job.receive(call.name, call.ms === NEVER ? {} : { timeoutMs: call.ms });
  }

  /** The result and the error name the run, so that the checker can tell which of several runs was stored. */
  async #runStep({ failures, isUnrecoverable }: Step, key: string, idempotencyKey: string): Promise<string> {
    const { prng, sleep } = this.#worker;
    const earlierRuns = this.#listener.onStepStart(this, key, idempotencyKey);
    if (prng.chance(0.7)) await sleep(prng.skewed(0, MAX_STEP_MS));
    const outcome = outcomeOfStep(key, this.token);
    if (earlierRuns < failures) throw isUnrecoverable ? new UnrecoverableError(outcome) : new Error(outcome);
    return pad(this.#worker, outcome);
  }
}

export const outcomeOfStep = (key: string, token: number): string => `${key} with token ${token}`;

function lose(calls: readonly MadeCall[]): void {
  for (const made of calls) if (made.state === "open") made.state = "lost";
}
