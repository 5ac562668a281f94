/** Checks that subscribers get the transitions of the log: in order, once each, and with `onGap` before they miss any. */

import type { Queue, QueueEvent } from "../../../../../src/client.ts";
import type { FeatureContext } from "../feature.ts";
import type { QueueModel } from "./model.ts";
import type { LoggedTransition } from "./transition-log.ts";

/** An event carries a result up to this size. A larger result has to be read, and can be gone by then. */
const MAX_SMALL_BYTES = 1_024;

const isSame = (logged: LoggedTransition | undefined, event: QueueEvent): boolean =>
  logged?.type === event.type &&
  logged.id === event.id &&
  logged.from === event.previousState &&
  logged.to === event.state &&
  logged.attempt === event.attempt &&
  logged.at === event.at &&
  logged.cause === ("failureCause" in event ? event.failureCause : undefined);

const range = (first: number, last: number): number[] => Array.from({ length: last - first + 1 }, (_, i) => first + i);

export class Subscribers {
  readonly #context: FeatureContext;
  readonly #model: QueueModel;
  /** By the name of the queue. */
  readonly #logs: ReadonlyMap<string, LoggedTransition[]>;

  constructor(context: FeatureContext, model: QueueModel) {
    this.#context = context;
    this.#model = model;
    this.#logs = new Map([...model.queues.keys()].map((name) => [name, []]));
    context.transitions.on((_, emitted) => {
      for (const transition of emitted) this.#logs.get(transition.queue)?.push(transition);
    });
  }

  /** Subscribes to a queue. The returned function says whether the subscriber still has to get events. */
  async subscribe(queue: Queue<unknown>): Promise<() => boolean> {
    const { report, count } = this.#context;
    const log = this.#logs.get(queue.name) ?? [];
    const first = log.length;
    /** The indexes in the log that the next event can have. There can be several, because events can be equal. */
    let next: number[] = [];
    let hasGap = false;
    const onEvent = (event: QueueEvent): void => {
      const possible = hasGap ? range(next[0] ?? first, log.length) : next;
      [next, hasGap] = [possible.filter((i) => isSame(log[i], event)).map((i) => i + 1), false];
      if (next.length === 0) {
        report("job-events", `a subscriber gets ${JSON.stringify(event)} for ${JSON.stringify(log[possible[0] ?? 0])}`);
      }
      if (event.type === "completed") this.#checkResult(event);
    };
    const onGap = (): void => {
      count("eventGaps");
      hasGap = true;
    };
    await queue.subscribe(onEvent, { onGap });
    next = range(first, log.length);
    return () => !hasGap && !next.includes(log.length);
  }

  #checkResult({ id, result, hasResult }: QueueEvent & { readonly type: "completed" }): void {
    const { state, outcome } = this.#model.jobs.get(id) ?? {};
    const isLarge = (outcome?.bytes ?? 0) > MAX_SMALL_BYTES;
    if (hasResult ? result === outcome?.result : isLarge && state === "removed") return;
    this.#context.report("job-events", `the event of job ${id} has the result ${result}, and hasResult ${hasResult}`);
  }
}
