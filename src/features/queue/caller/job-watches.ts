/**
 * Tells the calls of `result`, `watchJob` and `readStreams` when their jobs change. All such calls of a client for one
 * queue share their watches, so a waiting call costs the cluster nothing.
 */

import { onAbort } from "../../../base/async/abort.ts";
import { abortedError } from "../../../base/errors.ts";
import { followChanges, type QueueAccess } from "../feed.ts";
import type { ChunksPage } from "../machine/streams.ts";
import type { OfJob } from "../records.ts";
import { isEnd, type Transition } from "../transitions.ts";
import { SharedWatches } from "./shared-watch.ts";

/** Open a watch before reading the job, so that no change falls in between. */
interface JobWatch<Read, Change> {
  /**
   * Waits for a change of the job after the caller's read. Returns the most recent change, or null if changes might
   * have been missed.
   *
   * @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN`
   */
  next(read: Read, signal: AbortSignal | undefined): Promise<Change | null>;
  close(): void;
}

export class JobWatches {
  readonly #transitions: SharedWatches<Transition>;
  readonly #chunks: SharedWatches<"chunk">;

  constructor(client: QueueAccess) {
    this.#transitions = new SharedWatches(async function* (request) {
      for await (const { revision, change } of followChanges(client, request)) {
        if (change.type === "gap") yield [revision, null];
        if (change.type !== "transitions") continue;
        yield [revision, change.transitions.map((one) => [{ queue: change.queue, id: one[1] }, one] as const)];
      }
    });
    this.#chunks = new SharedWatches(async function* ({ topic, afterRevision, signal }) {
      const options = { ...(topic !== null && { topic }), fromRevision: afterRevision + 1, signal };
      for await (const { revision, change } of client.machine().hints<OfJob>(options))
        yield [revision, [[change, "chunk"]]];
    });
  }

  /** Watches the transitions of a job. The caller passes the revision at which it has read the job. */
  open(queue: string, id: string, isWanted: (transition: Transition) => boolean): JobWatch<number, Transition> {
    const { wake, until } = createWaiter();
    const { since, close } = this.#transitions.listen({ queue, id }, { isWanted, wake });
    return { next: (revision, signal) => until(() => since(revision), signal), close };
  }

  /** Watches for the chunks of a job, and for its end. */
  openStreams(queue: string, id: string): JobWatch<ChunksPage, Transition | "chunk"> {
    const { wake, until } = createWaiter();
    const ends = this.#transitions.listen({ queue, id }, { isWanted: isEnd, wake });
    const chunks = this.#chunks.listen({ queue, id }, { isWanted: () => true, wake });
    return {
      next: ({ revision, position }, signal) =>
        until(() => {
          const end = ends.since(revision);
          return end === undefined ? chunks.since(position) : end;
        }, signal),
      close() {
        ends.close();
        chunks.close();
      },
    };
  }
}

/** `until` calls `check` at once and after each `wake`, until it returns anything but undefined. */
function createWaiter() {
  let resolve = (): void => {};
  const wake = (): void => resolve();
  async function until<T>(check: () => T | undefined, signal: AbortSignal | undefined): Promise<T> {
    for (;;) {
      if (signal?.aborted) throw abortedError(signal);
      const found = check();
      if (found !== undefined) return found;
      const removeListener = signal && onAbort(signal, wake);
      await new Promise<void>((next) => {
        resolve = next;
      });
      removeListener?.();
    }
  }
  return { wake, until };
}
