/** Delivers the transitions of a queue's jobs to a subscriber, in order, as one event each. See `../transitions.ts`. */

/// <reference lib="esnext.disposable" preserve="true" />

import { linkAbort } from "../../../base/async/abort.ts";
import { bindCallbacks } from "../../../base/async/async-context.ts";
import { hasCode, messageOf } from "../../../base/errors.ts";
import { callListener } from "../../../client/call-listener.ts";
import type { SubscribeOptions, Subscription } from "../../topics/client/listeners.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import { readData } from "../data.ts";
import { type FeedRequest, followEvents } from "../feed.ts";
import type { FailureCause, JobState } from "../records.ts";
import type { Transition, TransitionType } from "../transitions.ts";

interface BaseEvent {
  readonly id: string;
  /** The option `name` with which the job was added, or "". */
  readonly name: string;
  /** The state of the job before the event. Null for `added`. */
  readonly previousState: JobState | null;
  /** The state of the job after the event. Null if the job was removed or skipped. */
  readonly state: JobState | null;
  /** The number of the job's most recent attempt, from 1 on. 0 if no attempt has counted yet. */
  readonly attempt: number;
  /** The time of the event in milliseconds since 1970, by the clock of the cluster's leader. */
  readonly at: number;
}

interface CompletedEvent extends BaseEvent {
  readonly type: "completed";
  readonly result: unknown;
  /** False if the result could not be stored, or if it has more than 1 KiB and is no longer kept. */
  readonly hasResult: boolean;
}

interface FailureEvent extends BaseEvent {
  /** After `attempt-failed`, the job is tried again. `failed` is the end of the job. */
  readonly type: "attempt-failed" | "failed";
  readonly failedReason: string;
  readonly failureCause: FailureCause;
}

interface ProgressEvent extends BaseEvent {
  readonly type: "progress";
  /** The value that the job has reported with this event. */
  readonly progress: unknown;
}

interface OtherEvent extends BaseEvent {
  readonly type: Exclude<TransitionType, (CompletedEvent | FailureEvent | ProgressEvent)["type"]>;
}

/**
 * An event in the lifecycle of a job. A job ends with `completed`, `failed`, `removed` or `skipped`. The guide "Queues"
 * has a table of all types.
 */
export type QueueEvent = CompletedEvent | FailureEvent | ProgressEvent | OtherEvent;

interface Listeners {
  readonly onEvent: (event: QueueEvent) => void;
  readonly onGap: () => void;
}

/** See `Queue.subscribe`. */
export async function subscribeToQueue(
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
  const request = { queue, afterRevision: revision, signal: linkAbort(ended, options.signal) };
  void deliverEvents(client, request, listeners).finally(() => ended.abort());
  const close = async (): Promise<void> => ended.abort();
  return { topic: queue, close, [Symbol.asyncDispose]: close };
}

/** Delivers events until the subscription or the client is closed. Never rejects. */
async function deliverEvents(client: QueueClientOptions, request: FeedRequest, listeners: Listeners): Promise<void> {
  const { queue, signal } = request;
  try {
    for await (const { change } of followEvents(client, request)) {
      if (change.type === "gap" && !signal.aborted) callListener(listeners.onGap, undefined);
      if (change.type !== "transitions") continue;
      for (const transition of change.transitions) {
        if (!signal.aborted) callListener(listeners.onEvent, toEvent(transition, change.at));
      }
    }
  } catch (error) {
    if (signal.aborted || hasCode(error, "CLOSED")) return;
    const text = `A subscription has ended, and no longer gets events: ${messageOf(error)}`;
    warnOfQueue(client.environment, "subscription-ended", queue, text);
  }
}

function toEvent(transition: Transition, at: number): QueueEvent {
  const [type, id, , name, previousState, state, attempt, details = {}] = transition;
  const event = { id, name, previousState, state, attempt, at };
  if (type === "failed" || type === "attempt-failed") {
    return { type, ...event, failedReason: details.reason ?? "", failureCause: details.cause ?? "error" };
  }
  if (type !== "completed" && type !== "progress") return { type, ...event };
  const [value, problem] = readData(type, details.value);
  if (type === "progress") return { type, ...event, progress: value };
  return { type, ...event, result: value, hasResult: (details.isLarge ?? details.resultError ?? problem) === null };
}
