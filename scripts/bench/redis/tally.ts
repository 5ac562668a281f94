/** Counts the guarantees that locks and jobs have broken. */

import type { HeldLock } from "./system.ts";

export class LockTally {
  /** The holders of each lock. For each holder, the time since which a second holder has had the same lock, or null. */
  readonly #holders = new Map<string, Map<HeldLock, number | null>>();
  readonly #tokens = new Map<string, number>();
  /** Locks that were acquired. */
  acquired = 0;
  /** Locks that were acquired while another process held the same lock, and its signal was not aborted. */
  heldTwice = 0;
  /** The longest time that two processes held the same lock. */
  heldTwiceMs = 0;
  /** Locks whose fencing token is not larger than that of the last holder. */
  tokensBackwards = 0;

  hasTokens = false;

  /** Calls `work` while the process works with the lock. */
  async hold(name: string, lock: HeldLock, work: () => Promise<void>): Promise<void> {
    const holders = this.#holders.get(name) ?? new Map<HeldLock, number | null>();
    this.#holders.set(name, holders);
    this.acquired++;
    const others = [...holders].filter(([{ signal }]) => !signal.aborted);
    if (others.length > 0) this.heldTwice++;
    for (const [other, sinceMs] of others) holders.set(other, sinceMs ?? performance.now());
    if (lock.fencingToken !== null) {
      this.hasTokens = true;
      if (lock.fencingToken <= (this.#tokens.get(name) ?? 0)) this.tokensBackwards++;
      this.#tokens.set(name, lock.fencingToken);
    }
    holders.set(lock, null);
    try {
      await work();
    } finally {
      const sinceMs = holders.get(lock) ?? null;
      if (sinceMs !== null) this.heldTwiceMs = Math.max(this.heldTwiceMs, performance.now() - sinceMs);
      holders.delete(lock);
    }
  }
}

export class JobTally {
  readonly #added = new Set<string>();
  readonly #runs = new Map<string, number>();
  readonly #running = new Set<string>();
  /** Jobs that started while another process ran them. */
  ranTwiceAtOnce = 0;

  /** Called when the system has confirmed that it has the job. */
  onAdded(id: string): void {
    this.#added.add(id);
  }

  async run(id: string, work: () => Promise<void>): Promise<void> {
    if (this.#running.has(id)) this.ranTwiceAtOnce++;
    this.#running.add(id);
    this.#runs.set(id, (this.#runs.get(id) ?? 0) + 1);
    try {
      await work();
    } finally {
      this.#running.delete(id);
    }
  }

  get added(): number {
    return this.#added.size;
  }

  /** Jobs that were added, and never ran. */
  get lost(): number {
    return [...this.#added].filter((id) => !this.#runs.has(id)).length;
  }

  get ranAgain(): number {
    return [...this.#runs.values()].filter((runs) => runs > 1).length;
  }
}

/** Measures the longest time between two successful calls. */
export class PauseTally {
  #lastMs = performance.now();
  #longestMs = 0;

  onSuccess(): void {
    const nowMs = performance.now();
    this.#longestMs = Math.max(this.#longestMs, nowMs - this.#lastMs);
    this.#lastMs = nowMs;
  }

  /** Returns the longest pause since the last call of `take`. */
  take(): number {
    const longestMs = this.#longestMs;
    this.#longestMs = 0;
    return longestMs;
  }
}
