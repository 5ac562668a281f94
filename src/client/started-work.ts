/** Tracks the functions of the program that a client has started, such as jobs, so that `close` can let them finish. */

import { rejectOnAbort, waitAtMost } from "../base/async/wait.ts";
import { ShortLivedSet } from "../base/collections/short-lived.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { ConclaveError, invalidArgument } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import { closedError } from "./errors.ts";

/** Leaves time for the rest of `close` within the 10 s after which `docker stop` kills a process. */
const DEFAULT_MAX_CLOSE_MS = 8_000;
/** Actors leave last, because the other functions might call them. They get at least this much of the limit, or half. */
const MIN_HANDOVER_MS = 1_000;
/** The cluster gets this long to confirm the releases of a closing client, even if the work has used up the limit. */
export const MIN_RELEASE_MS = 500;
/** The most functions that a warning names. */
const MAX_NAMED = 5;

/** A step of `close`. Returns null if there is nothing to wait for. */
type Step = () => Promise<void> | null;

interface Work {
  /** Names the work in a warning, such as `the singleton "mailer"`. */
  readonly what: string;
  readonly ended: Promise<void>;
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkMaxClose(maxCloseMs = DEFAULT_MAX_CLOSE_MS): void {
  if (!(maxCloseMs >= 0)) throw invalidArgument(`maxCloseMs must be 0 or more, not ${maxCloseMs}.`);
}

export class StartedWork {
  readonly #environment: ClientEnvironment;
  readonly #maxCloseMs: number;
  readonly #running = new ShortLivedSet<Work>();
  readonly #closing = new AbortController();
  /** Resolves when `close` no longer waits. */
  readonly #finished = Promise.withResolvers<void>();
  /** False once the work that `close` found has ended. Loops of `withLock` could otherwise go on forever. */
  #canStart = true;
  #hasGivenUp = false;
  #closingSinceMs = 0;

  constructor(environment: ClientEnvironment, maxCloseMs = DEFAULT_MAX_CLOSE_MS) {
    this.#environment = environment;
    this.#maxCloseMs = maxCloseMs;
  }

  /**
   * Aborted when `close` begins. Workers, singletons and cron jobs start nothing new then. The calls of the client still
   * work, because the running functions need them.
   */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** False once new work has to call `refuse`. During `close`, it stays true while work runs that might be the caller. */
  get canStart(): boolean {
    return this.#canStart;
  }

  get hasGivenUp(): boolean {
    return this.#hasGivenUp;
  }

  /**
   * How long a closing client can still wait for the cluster to confirm its releases. The time is finite even without
   * a limit, because the cluster might have stopped for good.
   */
  get releaseMs(): number {
    if (this.#hasGivenUp) return 0;
    if (this.#maxCloseMs === Number.POSITIVE_INFINITY) return DEFAULT_MAX_CLOSE_MS;
    return Math.max(MIN_RELEASE_MS, this.#leftOf(this.#maxCloseMs));
  }

  /** Makes `close` wait until the returned function is called. */
  add(what: string): () => void {
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    const work = { what, ended };
    this.#running.add(work);
    return () => {
      this.#running.delete(work);
      resolve();
    };
  }

  /**
   * Runs a function, and makes `close` wait for it.
   *
   * @throws any error of the function; ConclaveError `CLOSED`
   */
  async run<T>(what: string, run: () => Promise<T>): Promise<T> {
    if (!this.#canStart) return this.refuse();
    const end = this.add(what);
    try {
      return await run();
    } finally {
      end();
    }
  }

  /**
   * Rejects only when `close` no longer waits, because the error might end the process, and with it the running work.
   *
   * @throws ConclaveError `CLOSED`, `ABORTED`
   */
  async refuse(signal?: AbortSignal): Promise<never> {
    await rejectOnAbort(this.#finished.promise, signal);
    throw closedError();
  }

  /** Makes `close` wait for nothing, as in a process that is killed. */
  giveUp(): void {
    this.#hasGivenUp = true;
    this.#finished.resolve();
  }

  /**
   * Waits for the work, up to `maxCloseMs`, and warns if some of it is left. Returns null if there is nothing to wait for.
   *
   * @param handOver hands the actors of this process over to other processes, or returns null if it runs none
   * @param flush waits for the published messages, or returns null if there are none. It can be called twice
   */
  close(handOver: Step = () => null, flush: Step = () => null): Promise<void> | null {
    this.#closingSinceMs = this.#environment.clock.nowMs();
    this.#closing.abort(new ConclaveError("RELEASED", "The client is closing."));
    if (this.#running.size > 0 && !this.#hasGivenUp) return this.#finish(handOver, flush);
    const handedOver = handOver();
    if ((handedOver ?? flush()) !== null && !this.#hasGivenUp) return this.#finish(() => handedOver, flush);
    this.#canStart = false;
    this.#finished.resolve();
    return null;
  }

  async #finish(handOver: Step, flush: Step): Promise<void> {
    const wait = (limitMs: number, ended: Promise<unknown>): Promise<unknown> => {
      const endedOrGivenUp = Promise.race([ended, this.#finished.promise]);
      if (this.#maxCloseMs === Number.POSITIVE_INFINITY) return endedOrGivenUp;
      return waitAtMost(this.#environment.clock, this.#leftOf(limitMs), endedOrGivenUp);
    };
    // Also waits for the functions that start during that wait, such as `onCompleted` of a job.
    const olderWork = this.#whenEnded().then(() => this.#whenEnded());
    await wait(this.#maxCloseMs - Math.min(MIN_HANDOVER_MS, this.#maxCloseMs / 2), olderWork);
    const handedOver = handOver()?.then(this.add("the methods of actors"));
    await wait(this.#maxCloseMs, Promise.all([olderWork, handedOver]));
    this.#canStart = false;
    await wait(this.#maxCloseMs, this.#whenEnded());
    const flushed = flush()?.then(this.add("published messages"));
    if (flushed !== undefined) await wait(this.#maxCloseMs, flushed);
    if (this.#running.size > 0 && !this.#hasGivenUp) this.#warnOfRunning();
    this.#finished.resolve();
  }

  /** Returns what is left of a time that counts from the start of `close`. */
  #leftOf(limitMs: number): number {
    return Math.max(0, this.#closingSinceMs + limitMs - this.#environment.clock.nowMs());
  }

  /** Resolves when the work that runs now has ended. */
  #whenEnded(): Promise<unknown> {
    return Promise.all(Array.from(this.#running, ({ ended }) => ended));
  }

  #warnOfRunning(): void {
    const names = [...new Set(Array.from(this.#running, ({ what }) => what))].slice(0, MAX_NAMED);
    const problem = `close() waited ${this.#maxCloseMs} ms, and now aborts work that another process might repeat.`;
    const remedy =
      "If the cluster was reachable, raise the option `maxCloseMs` of join or connect, or let the work stop sooner. " +
      "A function that closes its own client must not await `close()`. " +
      "For a lock that a process holds all its life, use `elect`, which `close` releases.";
    (this.#environment.warn ?? warn)("close-aborts-work", `${problem} ${remedy}`, `Unfinished: ${names.join(", ")}.`);
  }
}
