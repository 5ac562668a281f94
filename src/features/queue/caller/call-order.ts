/**
 * Keeps the calls of one client for one queue in their order. The cluster applies the commands of a client in order, but
 * a call such as `pushBulk` sends several commands, and a later call that depends on them must not get between them.
 *
 * Each call names its *subjects*, and waits only for the earlier calls that have one of these subjects too.
 */

import { rejectOnAbort, withTimeout } from "../../../base/async/wait.ts";
import type { Clock } from "../../../base/environment.ts";
import type { CallOptions } from "../../../client/options.ts";
import { joinNames } from "../../shared/checks.ts";
import type { OfJob } from "../records.ts";

/**
 * - `starts`: the call affects which job starts next, as adding a job does.
 * - `jobs`: the call changes existing jobs, or depends on them, as the check for a duplicate does.
 * - `job ID`: the call is an operation on this job, or depends on one. See `startOperation`.
 * - `schedule ID`: the call changes this schedule or job scheduler.
 * - `from TOKEN`: the call waits to add the follow-up work of the attempt with this fencing token.
 */
export type Subject = "starts" | "jobs" | `job ${string}` | `schedule ${string}` | `from ${number}`;

export const STARTS: readonly Subject[] = ["starts"];
export const JOBS: readonly Subject[] = ["jobs"];
export const STARTS_AND_JOBS: readonly Subject[] = ["starts", "jobs"];

/** Lets the later calls with this subject start. Without a subject, lets all later calls start. */
export type Release = (subject?: Subject) => void;

const NOT_SENT = "This call has changed nothing. Await the earlier call first.";

/** The calls that have not ended, by keys of any kind. */
export class OpenCalls {
  readonly #byKey = new Map<string, { count: number; ended: Promise<void> }>();

  /** Adds a call. Returns the function that ends it, which must be called once. */
  add(key: string): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    const calls = this.#byKey.get(key) ?? { count: 0, ended: promise };
    if (calls.count++ > 0) calls.ended = calls.ended.then(() => promise);
    this.#byKey.set(key, calls);
    return () => {
      if (--calls.count === 0) this.#byKey.delete(key);
      resolve();
    };
  }

  /** Adds a call that ends with its promise. */
  track<T>(keys: readonly string[], call: Promise<T>): Promise<T> {
    for (const key of keys) {
      const end = this.add(key);
      call.then(end, end);
    }
    return call;
  }

  /** Resolves when the calls that have one of these keys now have ended. Returns undefined if there are none. */
  whenEnded(keys: readonly string[]): Promise<unknown> | undefined {
    const ended = keys.flatMap((key) => this.#byKey.get(key)?.ended ?? []);
    return ended.length > 1 ? Promise.all(ended) : ended[0];
  }
}

const toKeys = (queue: string, names: readonly string[]): string[] => names.map((name) => joinNames(queue, name));

export class CallOrder {
  readonly #clock: Clock;
  /** By queue and subject: the calls that have not sent all their commands. */
  readonly #unsent = new OpenCalls();
  /** By queue and id, see `track`. */
  readonly #pushes = new OpenCalls();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Starts a call as soon as the earlier calls with one of its subjects have sent all their commands.
   *
   * @throws ConclaveError `TIMEOUT`, `ABORTED`; the errors of the call
   */
  start<T>(queue: string, options: CallOptions, call: () => Promise<T>, subjects = STARTS_AND_JOBS): Promise<T> {
    if (this.#unsent.whenEnded(toKeys(queue, subjects)) === undefined) return call();
    const send = (release: Release): Promise<T> => {
      const sending = call();
      release();
      return sending;
    };
    return this.startSeveral(queue, options, send, subjects);
  }

  /** Like `start`, for a call with several commands. Later calls wait until it has ended, or has called `release`. */
  async startSeveral<T>(
    queue: string,
    options: CallOptions,
    call: (release: Release) => Promise<T>,
    subjects = STARTS_AND_JOBS,
  ): Promise<T> {
    const earlier = this.#unsent.whenEnded(toKeys(queue, subjects));
    const ends = new Map(subjects.map((subject) => [subject, this.#unsent.add(joinNames(queue, subject))]));
    const release: Release = (only) => {
      for (const subject of only === undefined ? subjects : [only]) {
        ends.get(subject)?.();
        ends.delete(subject);
      }
    };
    try {
      if (earlier !== undefined) {
        const what = `an earlier call for the queue "${queue}"`;
        await withTimeout(this.#clock, options, what, (signal) => rejectOnAbort(earlier, signal), NOT_SENT);
      }
      return await call(release);
    } finally {
      release();
    }
  }

  /**
   * Like `start`, for a call that cancels, removes or retries a job with its descendants. A large flow takes further
   * commands. Only the later operations on the same job wait for those, and the calls that add a job with its id.
   */
  startOperation<T>({ queue, id }: OfJob, options: CallOptions, call: () => Promise<T>, subjects = JOBS): Promise<T> {
    const send = (release: Release): Promise<T> => {
      const sending = call();
      for (const subject of subjects) release(subject);
      return sending;
    };
    return this.startSeveral(queue, options, send, [...subjects, `job ${id}`]);
  }

  /** Returns the subjects of a call whose new jobs depend on the existing jobs. */
  subjectsOfPush(queue: string, jobs: readonly { readonly id?: string | number | undefined }[]): readonly Subject[] {
    const ofJobs = jobs.map((job): Subject => `job ${job?.id ?? ""}`);
    return [...STARTS_AND_JOBS, ...new Set(ofJobs.filter((one) => this.#unsent.whenEnded(toKeys(queue, [one]))))];
  }

  /** Lets the later calls about jobs wait for a query, which has itself waited for no call. */
  holdUntil<T>(queue: string, query: Promise<T>): Promise<T> {
    return this.#unsent.track(toKeys(queue, STARTS_AND_JOBS), query);
  }

  /** Remembers a push whose jobs the program can name before the push has resolved. The id "" stands for any id. */
  track(queue: string, ids: readonly string[], push: Promise<unknown>): void {
    void this.#pushes.track(toKeys(queue, ids), push);
  }

  /** Resolves when the pushes of a job have ended. A query has to wait for that, because it can overtake a command. */
  pushesOf(queue: string, id: string): Promise<unknown> | undefined {
    return this.#pushes.whenEnded(toKeys(queue, [id, ""]));
  }
}
