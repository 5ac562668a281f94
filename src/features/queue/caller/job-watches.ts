/**
 * Tells the calls of `result` and `watchJob` when their jobs change. All such calls of a client for one queue share one
 * watch of the queue's transitions, so a waiting call costs the cluster nothing.
 */

import { onAbort } from "../../../base/async/abort.ts";
import { withoutContext } from "../../../base/async/async-context.ts";
import { abortedError } from "../../../base/errors.ts";
import { joinNames } from "../../shared/checks.ts";
import { type FeedRequest, followChanges, type QueueAccess } from "../feed.ts";
import type { Transition } from "../transitions.ts";

type Source = Pick<FeedRequest, "queue" | "topic">;

/** The maximum number of queues with a watch of their own. All further queues share one watch of all queues. */
const MAX_WATCHES = 16;

/** The most recent transition that a call is interested in. */
interface Seen {
  readonly revision: number;
  readonly transition: Transition;
}

export interface JobWatch {
  /**
   * Waits for a change of the job after the revision at which the caller has read the job. Returns the most recent
   * transition, or null if changes might have been missed.
   *
   * @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN`
   */
  next(revision: number, signal: AbortSignal | undefined): Promise<Transition | null>;
  close(): void;
}

interface Listener {
  readonly isWanted: (transition: Transition) => boolean;
  seen: Seen | null;
  /** Set while `next` waits. */
  wake: (() => void) | null;
}

/** One run of a watch, from a revision until it fails, or has no listeners left. */
interface Run {
  /** The run has missed no change after this revision. */
  afterRevision: number;
  readonly ended: AbortController;
  error?: unknown;
}

export class JobWatches {
  readonly #client: QueueAccess;
  /** By the name of the queue. Null stands for all queues. */
  readonly #watches = new Map<string | null, QueueWatch>();

  constructor(client: QueueAccess) {
    this.#client = client;
  }

  /** Starts to note the transitions of a job. Call this before reading the job, so that no change falls in between. */
  open(queue: string, id: string, isWanted: Listener["isWanted"]): JobWatch {
    const topic = this.#watches.has(queue) || this.#watches.size < MAX_WATCHES ? queue : null;
    const watch = this.#watches.get(topic) ?? new QueueWatch(this.#client, { queue, topic });
    this.#watches.set(topic, watch);
    const key = joinNames(queue, id);
    const listener = { isWanted, seen: null, wake: null };
    watch.add(key, listener);
    return {
      next: (revision, signal) => watch.next(listener, revision, signal),
      close: () => void (watch.remove(key, listener) && this.#watches.delete(topic)),
    };
  }
}

class QueueWatch {
  readonly #client: QueueAccess;
  readonly #source: Source;
  /** By the joined names of queue and job. */
  readonly #listeners = new Map<string, Set<Listener>>();
  #run: Run | null = null;

  constructor(client: QueueAccess, source: Source) {
    this.#client = client;
    this.#source = source;
  }

  add(key: string, listener: Listener): void {
    this.#listeners.set(key, (this.#listeners.get(key) ?? new Set()).add(listener));
  }

  /** Returns true if that was the last listener, and the watch has ended. */
  remove(key: string, listener: Listener): boolean {
    const listeners = this.#listeners.get(key);
    if (listeners?.delete(listener) && listeners.size === 0) this.#listeners.delete(key);
    if (this.#listeners.size > 0) return false;
    this.#run?.ended.abort();
    return true;
  }

  async next(listener: Listener, revision: number, signal: AbortSignal | undefined): Promise<Transition | null> {
    const run = this.#run ?? this.#start(revision);
    for (;;) {
      if (signal?.aborted) throw abortedError(signal);
      if (listener.seen !== null && listener.seen.revision > revision) return listener.seen.transition;
      if (run.error !== undefined) throw run.error;
      if (run.afterRevision > revision) return null;
      const removeListener = signal && onAbort(signal, () => listener.wake?.());
      await new Promise<void>((resolve) => {
        listener.wake = resolve;
      });
      listener.wake = null;
      removeListener?.();
    }
  }

  #start(afterRevision: number): Run {
    const run: Run = { afterRevision, ended: new AbortController() };
    this.#run = run;
    // The watch outlasts the call that has started it, so it must not keep that call's async context alive.
    withoutContext(() => this.#follow(run)).catch((error: unknown) => {
      run.error = error;
      this.#run = null;
      this.#wakeAll();
    });
    return run;
  }

  #wakeAll(): void {
    for (const listeners of this.#listeners.values()) for (const { wake } of listeners) wake?.();
  }

  async #follow(run: Run): Promise<void> {
    const request = { ...this.#source, afterRevision: run.afterRevision, signal: run.ended.signal };
    for await (const { revision, change } of followChanges(this.#client, request)) {
      if (change.type === "gap") {
        run.afterRevision = revision;
        this.#wakeAll();
      }
      if (change.type !== "transitions") continue;
      for (const transition of change.transitions) {
        for (const listener of this.#listeners.get(joinNames(change.queue, transition[1])) ?? []) {
          if (!listener.isWanted(transition)) continue;
          listener.seen = { revision, transition };
          listener.wake?.();
        }
      }
    }
  }
}
