/** Delivers the transitions of a queue's jobs to a subscriber, in order. */

/// <reference lib="esnext.disposable" preserve="true" />

import { callListener } from "../../../client/call-listener.ts";
import type { SubscribeOptions, Subscription } from "../../../client/topics.ts";
import { hasCode, messageOf } from "../../../platform/errors.ts";
import { retryUntilAvailable } from "../../../platform/retry.ts";
import { linkAbort } from "../../../platform/runtime/async/abort.ts";
import { bindCallbacks } from "../../../platform/runtime/async/async-context.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import { readData } from "../data.ts";
import type { QueueEvent } from "../events.ts";
import type { Transition, TransitionDetails } from "../transitions.ts";

/** The maximum number of events that wait because the large value of an event is still being read. */
const MAX_WAITING = 32;

interface Listeners {
  readonly onEvent: (event: QueueEvent) => void;
  readonly onGap: () => void;
}

/** See `Queue.subscribe`. */
export async function subscribe(
  client: QueueClientOptions,
  queue: string,
  onEvent: Listeners["onEvent"],
  { onGap, ...options }: SubscribeOptions,
): Promise<Subscription> {
  const revision = await client.machine().revision({ queue }, options);
  const warnOfGap = (): void => {
    const text =
      "A subscriber has missed events, because it was disconnected or too slow. Pass `onGap` to handle that.";
    warnOfQueue(client.environment, "events-missed", queue, text);
  };
  const ended = new AbortController();
  const listeners = bindCallbacks({ onEvent, onGap: onGap ?? warnOfGap });
  const subscriber = new Subscriber(client, queue, listeners, linkAbort(ended, options.signal));
  void subscriber.run(revision).finally(() => ended.abort());
  const close = async (): Promise<void> => ended.abort();
  return { topic: queue, close, [Symbol.asyncDispose]: close };
}

class Subscriber {
  readonly #client: QueueClientOptions;
  readonly #queue: string;
  readonly #listeners: Listeners;
  readonly #signal: AbortSignal;
  /** Resolves when all events that wait have been delivered. */
  #delivered = Promise.resolve();
  #waiting = 0;

  constructor(client: QueueClientOptions, queue: string, listeners: Listeners, signal: AbortSignal) {
    this.#client = client;
    this.#queue = queue;
    this.#listeners = listeners;
    this.#signal = signal;
  }

  /** Delivers events until the subscription or the client is closed. Never rejects. */
  async run(revision: number): Promise<void> {
    for (let following = this.#follow(revision); ; following = this.#followAfterGap()) {
      const error = await following.catch((error: unknown) => error);
      await this.#delivered;
      if (this.#signal.aborted || hasCode(error, "CLOSED")) return;
      if (!hasCode(error, "COMPACTED")) {
        const text = `A subscription has ended, and no longer gets events: ${messageOf(error)}`;
        return warnOfQueue(this.#client.environment, "subscription-ended", this.#queue, text);
      }
    }
  }

  /** Continues with the newest change. In a busy cluster, the oldest change would be gone before it is read. */
  async #followAfterGap(): Promise<void> {
    const read = () => this.#client.machine().revision({ queue: this.#queue }, { signal: this.#signal });
    const revision = await retryUntilAvailable(this.#client.environment, read, this.#signal);
    this.#signal.throwIfAborted();
    callListener(this.#listeners.onGap, undefined);
    return this.#follow(revision);
  }

  async #follow(afterRevision: number): Promise<void> {
    const options = { topic: this.#queue, fromRevision: afterRevision + 1, signal: this.#signal };
    const changes = this.#client.machine().changes(options);
    for await (const { change } of changes) {
      if (change.type !== "transitions") continue;
      for (const transition of change.transitions) {
        this.#add(transition, change.at);
        if (this.#waiting >= MAX_WAITING) await this.#delivered;
      }
    }
  }

  #add(transition: Transition, at: number): void {
    const [, , , , , , , details = {}] = transition;
    const deliver = (complete: TransitionDetails): void => {
      if (!this.#signal.aborted) callListener(this.#listeners.onEvent, toEvent(transition, at, complete));
    };
    if (details.isLarge === undefined && this.#waiting === 0) {
      deliver(details);
      return;
    }
    const complete = details.isLarge ? this.#readValue(transition).catch(() => details) : details;
    this.#waiting++;
    this.#delivered = this.#delivered.then(async () => {
      deliver(await complete);
      this.#waiting--;
    });
  }

  /** Reads the value that was too large for a transition. */
  async #readValue([type, id, serial]: Transition): Promise<TransitionDetails> {
    const request = { queue: this.#queue, id, serial, isBrief: type === "completed" };
    const read = () => this.#client.machine().job(request, { signal: this.#signal });
    const { job } = await retryUntilAvailable(this.#client.environment, read, this.#signal);
    return job === null ? { isLarge: true } : { value: type === "completed" ? job.result : job.progress };
  }
}

function toEvent(transition: Transition, at: number, details: TransitionDetails): QueueEvent {
  const [type, id, , name, previousState, state, attempt] = transition;
  const event = { id, name, previousState, state, attempt, at };
  if (type === "failed" || type === "attempt-failed") {
    return { type, ...event, failedReason: details.reason ?? "", failureCause: details.cause ?? "error" };
  }
  if (type !== "completed" && type !== "progress") return { type, ...event };
  const [value, problem] = readData(type, details.value);
  if (type === "progress") return { type, ...event, progress: value };
  return { type, ...event, result: value, hasResult: (details.isLarge ?? details.resultError ?? problem) === null };
}
