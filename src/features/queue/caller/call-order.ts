/**
 * Keeps the calls of one client for one queue in their order. The cluster applies the commands of a client in order, but
 * a call such as `pushBulk` sends several commands, and a later call must not get between them.
 */

import { abortedError } from "../../../client/errors.ts";
import type { CallOptions } from "../../../client/options.ts";
import { onAbort } from "../../../platform/runtime/async/abort.ts";
import type { Clock } from "../../../platform/runtime/environment.ts";
import { withTimeout } from "../../shared/waiting.ts";

interface Line {
  /** True until the call that has started last has sent all its commands. */
  isHeld: boolean;
  readonly waiting: Set<() => void>;
}

const NOT_SENT = "This call has changed nothing. Await the earlier call first.";

export class CallOrder {
  readonly #clock: Clock;
  readonly #lines = new Map<string, Line>();
  /** By queue: resolves when the calls that were passed to `track` have ended. */
  readonly #pushes = new Map<string, Promise<unknown>>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Starts a call as soon as the earlier calls for its queue have sent all their commands.
   *
   * @throws ConclaveError `TIMEOUT`, `ABORTED`; the errors of the call
   */
  start<T>(queue: string, options: CallOptions, call: () => Promise<T>): Promise<T> {
    const waiting = this.#lines.get(queue)?.waiting;
    if (waiting === undefined) return call();
    const wait = (signal: AbortSignal | undefined) =>
      new Promise<readonly [Promise<T>]>((resolve, reject) => {
        if (signal?.aborted) throw abortedError(signal);
        const begin = (): void => {
          removeListener?.();
          resolve([call()]);
        };
        const removeListener = signal && onAbort(signal, () => waiting.delete(begin) && reject(abortedError(signal)));
        waiting.add(begin);
      });
    const what = `an earlier call for the queue "${queue}"`;
    return withTimeout(this.#clock, options, what, wait, NOT_SENT).then(([result]) => result);
  }

  /** Like `start`, for a call with several commands. Later calls wait until it has ended, or has called `release`. */
  startSeveral<T>(queue: string, options: CallOptions, call: (release: () => void) => Promise<T>): Promise<T> {
    return this.start(queue, options, () => {
      const line = this.#lines.get(queue) ?? { isHeld: true, waiting: new Set() };
      this.#lines.set(queue, line);
      line.isHeld = true;
      let isReleased = false;
      const release = (): void => {
        if (isReleased) return;
        isReleased = true;
        this.#startWaiting(queue, line);
      };
      return call(release).finally(release);
    });
  }

  /** Remembers a push whose job the program can name before the push has resolved. */
  track(queue: string, push: Promise<unknown>): void {
    const ended: Promise<unknown> = Promise.allSettled([this.#pushes.get(queue), push]).then(() => {
      if (this.#pushes.get(queue) === ended) this.#pushes.delete(queue);
    });
    this.#pushes.set(queue, ended);
  }

  /** Resolves when the tracked pushes have ended. A query has to wait for that, because it can overtake a command. */
  pushesOf(queue: string): Promise<unknown> | undefined {
    return this.#pushes.get(queue);
  }

  #startWaiting(queue: string, line: Line): void {
    line.isHeld = false;
    for (const begin of line.waiting) {
      line.waiting.delete(begin);
      begin();
      if (line.isHeld) return;
    }
    this.#lines.delete(queue);
  }
}
