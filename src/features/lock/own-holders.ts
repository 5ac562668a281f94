/** Detects calls that wait for a lock of their own client, which is the sign of a missing release or of a nested call. */

import { newContextVariable } from "../../base/async/async-context.ts";
import type { ClientEnvironment, Timer } from "../../base/environment.ts";
import { warn } from "../../base/warning.ts";
import type { LeaseHandle } from "../../client/lease.ts";

/** Calls can wait this long behind one holder in their own client before a warning. */
const LONG_WAIT_MS = 10_000;
const NESTED = "A function that holds a lock must not take the same lock again.";
const UNRELEASED = "A lock is held until it is released: use `withLock`, which always releases it.";

/** This client's use of one lock. */
interface LockUse {
  /** Null unless a call of `lock` or `tryLock` holds the lock, and has not caused its warning yet. */
  holder: LeaseHandle | null;
  /** The number of waiting calls. */
  waiting: number;
  /** Runs while there is a holder and a waiting call. */
  timer: Timer | null;
}

interface WithLockCall {
  readonly client: OwnHolders;
  readonly name: string;
  readonly lease: LeaseHandle;
}

/** The calls of `withLock` whose functions have led to the running code. */
const outerCalls = newContextVariable<readonly WithLockCall[]>();

export class OwnHolders {
  readonly #environment: ClientEnvironment;
  readonly #uses = new Map<string, LockUse>();

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /** Records a call that waits, until the returned function is called. */
  beginWait(name: string): () => void {
    const outer = outerCalls.getStore()?.find((call) => call.client === this && call.name === name);
    const timer = outer && this.#setTimer(() => outer.lease.hasEnded || this.#warn(name, NESTED));
    this.#update(name, (use) => use.waiting++);
    return () => {
      timer?.cancel();
      this.#update(name, (use) => use.waiting--);
    };
  }

  /** Runs the function of `withLock`. It can't forget its release, so only its own calls are suspect. */
  runHolder<T>(name: string, lease: LeaseHandle, run: () => T): T {
    // A function can start its own successor, so the list would grow forever if it kept the calls that have ended.
    const calls = outerCalls.getStore()?.filter((call) => !call.lease.hasEnded) ?? [];
    calls.push({ client: this, name, lease });
    return outerCalls.run(calls, run);
  }

  /** Records the holder of `lock` or `tryLock`, until `forget`. */
  hold(name: string, lease: LeaseHandle): void {
    this.#update(name, (use) => (use.holder = lease));
  }

  forget(name: string, lease: LeaseHandle): void {
    if (this.#uses.get(name)?.holder === lease) this.#update(name, (use) => (use.holder = null));
  }

  #update(name: string, change: (use: LockUse) => void): void {
    const use = this.#uses.get(name) ?? { holder: null, waiting: 0, timer: null };
    change(use);
    const { holder, waiting } = use;
    if (holder === null && waiting === 0) this.#uses.delete(name);
    else this.#uses.set(name, use);
    if (holder !== null && waiting > 0) {
      use.timer ??= this.#setTimer(() => {
        this.forget(name, holder);
        this.#warn(name, `${UNRELEASED} ${NESTED}`);
      });
    } else {
      use.timer?.cancel();
      use.timer = null;
    }
  }

  #setTimer(fire: () => void): Timer {
    const { clock } = this.#environment;
    return (clock.test ?? clock).setTimer(LONG_WAIT_MS, fire);
  }

  #warn(name: string, remedy: string): void {
    const problem = `A call has waited ${LONG_WAIT_MS / 1_000} s for the lock "${name}", which its own process holds.`;
    (this.#environment.warn ?? warn)("lock-held", `${problem} ${remedy}`);
  }
}
