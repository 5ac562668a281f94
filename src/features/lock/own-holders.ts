/** Detects calls that wait for a lock of their own client, which is the sign of a missing release or of a nested call. */

import type { ClientEnvironment, Timer } from "../../base/environment.ts";
import { warn } from "../../base/warning.ts";
import type { LeaseHandle } from "../../client/lease.ts";

/** Calls can wait this long behind one holder in their own client before a warning. */
const LONG_WAIT_MS = 10_000;

/** This client's use of one lock. */
interface LockUse {
  /** Null if no call of this client holds the lock, or if the holder has already caused its warning. */
  holder: LeaseHandle | null;
  /** The number of waiting calls. */
  waiting: number;
  /** Runs while there is a holder and a waiting call. */
  timer: Timer | null;
}

export class OwnHolders {
  readonly #environment: ClientEnvironment;
  readonly #uses = new Map<string, LockUse>();

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /** Counts a call that begins to wait (1) or stops waiting (-1). */
  countWaiting(name: string, change: 1 | -1): void {
    this.#update(name, (use) => (use.waiting += change));
  }

  /** Records the holder of a lock, until its lease ends. */
  hold(name: string, lease: LeaseHandle): void {
    this.#update(name, (use) => (use.holder = lease));
    lease.onEnd = () => this.#forget(name, lease);
  }

  #forget(name: string, lease: LeaseHandle): void {
    if (this.#uses.get(name)?.holder === lease) this.#update(name, (use) => (use.holder = null));
  }

  #update(name: string, change: (use: LockUse) => void): void {
    const use = this.#uses.get(name) ?? { holder: null, waiting: 0, timer: null };
    change(use);
    const { holder, waiting } = use;
    if (holder === null && waiting === 0) this.#uses.delete(name);
    else this.#uses.set(name, use);
    if (holder !== null && waiting > 0) {
      const { clock } = this.#environment;
      use.timer ??= (clock.test ?? clock).setTimer(LONG_WAIT_MS, () => this.#warn(name, holder));
    } else {
      use.timer?.cancel();
      use.timer = null;
    }
  }

  #warn(name: string, holder: LeaseHandle): void {
    this.#forget(name, holder);
    const problem = `A call has waited ${LONG_WAIT_MS / 1_000} s for the lock "${name}", which its own process holds.`;
    const remedy =
      "A lock is held until it is released: use `withLock`, which always releases it. " +
      "A function that holds a lock must not take the same lock again.";
    (this.#environment.warn ?? warn)("lock-held", `${problem} ${remedy}`);
  }
}
