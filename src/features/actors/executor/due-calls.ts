/**
 * Fetches the due scheduled and one-way calls for the actors of this process, and runs them. See `due-actors.ts` for
 * the machine's side.
 */

import { linkAbort } from "../../../base/async/abort.ts";
import { mayHaveEffect, RetryBackoff } from "../../../base/async/retry.ts";
import { sleep, untilAborted } from "../../../base/async/wait.ts";
import { warn } from "../../../base/warning.ts";
import { nextChange } from "../../shared/watch-state.ts";
import { dueTopic, MAX_TAKEN_ACTORS } from "../machine/due-actors.ts";
import type { TakenCall } from "../machine/state.ts";
import type { ActorAccess } from "../messages.ts";
import type { AwakeActor } from "./awake-actor.ts";

export interface DueCallsOptions extends ActorAccess {
  readonly executor: string;
  /** When this lease ends, the cluster takes back all calls that this process has fetched. */
  readonly lease: { readonly signal: AbortSignal; release(): Promise<void> };
  /** Returns an actor, or null if this process must not run it. */
  wake(name: string): AwakeActor | null;
}

/**
 * `Turns` can't keep methods from blocking the event loop if they compute after an `await`. So the number of actors
 * that run at a time starts low, grows by a step in each interval, and falls if the event loop is blocked.
 */
const FIRST_ACTORS = 32;
const ACTORS_STEP = 8;
const INTERVAL_MS = 100;
const BLOCKED_MS = 250;
const MAX_WARNED = 5;

export class DueCalls {
  readonly #options: DueCallsOptions;
  /** The number of actors whose due calls are running. */
  #running = 0;
  #maxActors = FIRST_ACTORS;
  /** True if the most recent response to `takeCalls` has left due calls in the cluster. */
  #hasMore = false;
  #isAdjusting = false;
  /** Wakes `#waitForCalls`. Aborted when the calls of an actor have ended, or `#maxActors` has grown. */
  #ended = new AbortController();
  #setAsideCount = 0;

  constructor(options: DueCallsOptions) {
    this.#options = options;
  }

  /** Takes and runs calls until the lease ends. */
  async run(): Promise<void> {
    const { environment, executor, lease, machine } = this.#options;
    const backoff = new RetryBackoff(environment);
    while (!lease.signal.aborted) {
      if (this.#ended.signal.aborted) this.#ended = new AbortController();
      if (!this.#hasMore) this.#maxActors = Math.min(this.#running + FIRST_ACTORS, MAX_TAKEN_ACTORS);
      try {
        const { actors, more, revision, setAsideCount } = await this.#send((options) =>
          machine().takeCalls({ executor, maxActors: this.#maxActors }, options),
        );
        for (const calls of actors) void this.#runCalls(calls);
        if (setAsideCount > this.#setAsideCount) this.#warnOfSetAside(setAsideCount).catch(() => {});
        this.#setAsideCount = setAsideCount;
        this.#hasMore = more !== null;
        if (this.#hasMore && !this.#isAdjusting) void this.#adjust();
        if (more !== "now") await this.#waitForCalls(more !== null, revision);
      } catch (error) {
        await backoff.wait(error, lease.signal);
      }
    }
  }

  /** Adjusts `#maxActors` as long as due calls are left in the cluster. */
  async #adjust(): Promise<void> {
    const { environment, lease } = this.#options;
    this.#isAdjusting = true;
    while (this.#hasMore && !lease.signal.aborted) {
      const dueMs = environment.clock.nowMs() + INTERVAL_MS;
      await sleep(environment.clock, INTERVAL_MS, lease.signal);
      const lateMs = environment.clock.nowMs() - dueMs;
      const before = this.#maxActors;
      const next = lateMs > BLOCKED_MS ? Math.floor((before * BLOCKED_MS) / (2 * lateMs)) : before + ACTORS_STEP;
      this.#maxActors = Math.min(Math.max(next, ACTORS_STEP), MAX_TAKEN_ACTORS);
      if (this.#maxActors > Math.max(before, this.#running)) this.#ended.abort();
    }
    this.#isAdjusting = false;
  }

  /** Waits until the executor can take further calls. */
  async #waitForCalls(more: boolean, revision: number): Promise<void> {
    const { executor, lease, machine } = this.#options;
    const waiting = new AbortController();
    const signal = linkAbort(waiting, lease.signal, more ? this.#ended.signal : undefined);
    try {
      if (signal.aborted) return;
      if (more && this.#running >= this.#maxActors) await untilAborted(signal);
      else await nextChange(machine(), dueTopic(executor), revision, signal);
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      waiting.abort();
    }
  }

  /**
   * Runs the due calls of one actor. Gives them back to the cluster if the actor moves, or can't load or save its
   * state.
   */
  async #runCalls(calls: readonly TakenCall[]): Promise<void> {
    const { environment, executor, lease, machine, wake } = this.#options;
    const name = calls[0]?.name ?? "";
    this.#running++;
    const haveRun = (await wake(name)?.handleDue(calls)) === true;
    const ids = calls.map(({ id }) => id);
    for (const backoff = new RetryBackoff(environment); !haveRun && !lease.signal.aborted;) {
      try {
        await this.#send((options) => machine().returnCalls({ executor, name, ids }, options));
        break;
      } catch (error) {
        await backoff.wait(error, lease.signal);
      }
    }
    this.#running--;
    this.#ended.abort();
  }

  /**
   * Sends a command without a timeout. If its outcome is unknown, for example because the client's session has expired,
   * releases the lease, so that the cluster takes back all calls of this executor.
   */
  async #send<T>(command: (options: { signal: AbortSignal; timeoutMs: number }) => Promise<T>): Promise<T> {
    const { lease } = this.#options;
    try {
      return await command({ signal: lease.signal, timeoutMs: Number.POSITIVE_INFINITY });
    } catch (error) {
      if (mayHaveEffect(error)) void lease.release();
      throw error;
    }
  }

  async #warnOfSetAside(count: number): Promise<void> {
    const { environment, machine } = this.#options;
    const { calls } = await machine().setAside({ skip: Math.max(this.#setAsideCount, count - MAX_WARNED) });
    for (const { id, actor, method, crashes } of calls) {
      const remedy = `Correct the method, and call \`client.actors.retry("${id}")\`, or \`remove\`.`;
      const why = crashes === 0 ? "it has failed for a day" : `${crashes} processes have ended while it ran`;
      (environment.warn ?? warn)("call-set-aside", `The call ${actor}.${method} is set aside: ${why}.`, remedy);
    }
  }
}
