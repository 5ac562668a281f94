/** The holders of locks, semaphores and elections according to the log. */

import type { ElectedLeader } from "../../../../src/client.ts";
import type { LockChange } from "../../../../src/features/lock/machine.ts";
import type { FeatureContext } from "./feature.ts";
import type { GrantLog } from "./grant-checker.ts";

interface ObservedLock {
  /** The tokens of the current holders. */
  readonly holders: Set<number>;
  /** The states that an observer sees, starting with null for no holder. */
  readonly states: (ElectedLeader | null)[];
}

export class LockLog implements GrantLog {
  onEnd: (name: string) => void = () => {};
  readonly #context: FeatureContext;
  readonly #getPermits: (lock: string) => number;
  readonly #locks = new Map<string, ObservedLock>();
  /** The position of each token among all grants. */
  readonly #positions = new Map<number, number>();
  #newestToken = 0;
  #revision = 0;

  /** @param getPermits returns the maximum number of holders */
  constructor(context: FeatureContext, getPermits: (lock: string) => number) {
    this.#context = context;
    this.#getPermits = getPermits;
    context.log.on("locks", (_event, machine) => {
      for (const { revision, change } of machine.getChanges<LockChange>(this.#revision + 1)) {
        this.#revision = revision;
        this.#applied(change);
      }
    });
  }

  /** The names of all locks that were ever used. */
  get names(): string[] {
    return [...this.#locks.keys()];
  }

  isHolder(lock: string, token: number): boolean {
    return this.#locks.get(lock)?.holders.has(token) === true;
  }

  getPosition(_lock: string, token: number): number {
    return this.#positions.get(token) ?? 0;
  }

  /** Returns all states that an observer could have seen from the start of the run. */
  getStates(lock: string): readonly (ElectedLeader | null)[] {
    return this.#locks.get(lock)?.states ?? [null];
  }

  #applied(change: LockChange): void {
    if (change.type === "admitted") return;
    const { name, token } = change;
    const lock = this.#getLock(name);
    switch (change.type) {
      case "granted":
        this.#granted(name, lock, token);
        lock.states.push({ fencingToken: token, value: change.value });
        return;
      case "updated":
        lock.states.push({ fencingToken: token, value: change.value });
        return;
      case "released":
        lock.holders.delete(token);
        this.onEnd(name);
        lock.states.push(null);
        return;
    }
  }

  #granted(name: string, { holders }: ObservedLock, token: number): void {
    const { report } = this.#context;
    if (token <= this.#newestToken) {
      report("fencing-tokens", `${name} is granted with token ${token} after ${this.#newestToken}`);
    }
    this.#newestToken = token;
    this.#positions.set(token, this.#positions.size + 1);
    holders.add(token);
    const permits = this.#getPermits(name);
    if (holders.size > permits) {
      report("permit-limit", `${name} has the holders ${[...holders].join(", ")}, but only ${permits} permits`);
    }
  }

  #getLock(name: string): ObservedLock {
    const known = this.#locks.get(name);
    if (known !== undefined) return known;
    const lock: ObservedLock = { holders: new Set(), states: [null] };
    this.#locks.set(name, lock);
    return lock;
  }
}
