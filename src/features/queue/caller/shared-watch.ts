/** One watch of the cluster, which many calls share that each wait for news about one job. */

import { withoutContext } from "../../../base/async/async-context.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { joinNames } from "../../shared/checks.ts";
import type { OfJob } from "../records.ts";

/** The maximum number of queues with a watch of their own. All further queues share one watch of all queues. */
const MAX_WATCHES = 16;
/** Ends a watch without listeners. With the default reason, each end would capture several stacks. */
const UNWATCHED = new ConclaveError("ABORTED", "No call needs the watch any more.");

/** The news about jobs at a revision. Null stands for a gap, which ends at that revision. */
type News<Event> = readonly [revision: number, events: readonly (readonly [OfJob, Event])[] | null];

/** @param request `topic` is null for all queues */
type Follow<Event> = (request: {
  readonly queue: string;
  readonly topic: string | null;
  readonly afterRevision: number;
  readonly signal: AbortSignal;
}) => AsyncIterable<News<Event>>;

interface Listening<Event> {
  /**
   * Returns the most recent event after the revision at which the caller has read the job, or null if events might have
   * been missed. Returns undefined if the caller has to wait for `wake`.
   *
   * @throws the error that has ended the watch, such as `CLOSED` or `FORBIDDEN`
   */
  since(revision: number): Event | null | undefined;
  close(): void;
}

interface Listener<Event> {
  readonly isWanted: (event: Event) => boolean;
  readonly wake: () => void;
  seen?: { readonly revision: number; readonly event: Event };
}

/** One run of a watch, from a revision until it fails, or has no listeners left. */
interface Run {
  /** The run has missed no event after this revision. */
  afterRevision: number;
  readonly ended: AbortController;
  error?: unknown;
}

interface Watch<Event> {
  readonly topic: string | null;
  /** By the joined names of queue and job. */
  readonly listeners: Map<string, Set<Listener<Event>>>;
  run: Run | null;
}

export class SharedWatches<Event> {
  readonly #follow: Follow<Event>;
  readonly #watches = new Map<string | null, Watch<Event>>();

  constructor(follow: Follow<Event>) {
    this.#follow = follow;
  }

  /** Starts to note the events of a job. Call this before reading the job, so that no event falls in between. */
  listen({ queue, id }: OfJob, listener: Listener<Event>): Listening<Event> {
    const topic = this.#watches.has(queue) || this.#watches.size < MAX_WATCHES ? queue : null;
    const watch: Watch<Event> = this.#watches.get(topic) ?? { topic, listeners: new Map(), run: null };
    const key = joinNames(queue, id);
    const ofJob = watch.listeners.get(key) ?? new Set();
    this.#watches.set(topic, watch);
    watch.listeners.set(key, ofJob.add(listener));
    let run: Run | undefined;
    return {
      since: (revision) => {
        if (listener.seen !== undefined && listener.seen.revision > revision) return listener.seen.event;
        run ??= watch.run ?? this.#start(watch, queue, revision);
        if (run.error !== undefined) throw run.error;
        return run.afterRevision > revision ? null : undefined;
      },
      close: () => {
        if (ofJob.delete(listener) && ofJob.size === 0) watch.listeners.delete(key);
        if (watch.listeners.size > 0) return;
        watch.run?.ended.abort(UNWATCHED);
        this.#watches.delete(topic);
      },
    };
  }

  #start(watch: Watch<Event>, queue: string, afterRevision: number): Run {
    const run: Run = { afterRevision, ended: new AbortController() };
    watch.run = run;
    // The watch outlasts the call that has started it, so it must not keep that call's async context alive.
    withoutContext(() => this.#run(watch, queue, run)).catch((error: unknown) => {
      run.error = error;
      watch.run = null;
      wakeAll(watch);
    });
    return run;
  }

  async #run(watch: Watch<Event>, queue: string, run: Run): Promise<void> {
    const request = { queue, topic: watch.topic, afterRevision: run.afterRevision, signal: run.ended.signal };
    for await (const [revision, events] of this.#follow(request)) {
      if (events === null) {
        run.afterRevision = revision;
        wakeAll(watch);
      }
      for (const [{ queue, id }, event] of events ?? []) {
        for (const listener of watch.listeners.get(joinNames(queue, id)) ?? []) {
          if (!listener.isWanted(event)) continue;
          listener.seen = { revision, event };
          listener.wake();
        }
      }
    }
  }
}

function wakeAll<Event>({ listeners }: Watch<Event>): void {
  for (const ofJob of listeners.values()) for (const { wake } of ofJob) wake();
}
