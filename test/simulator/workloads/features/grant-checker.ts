/**
 * Checks grants. A grant is a lock, a lease or a job that a client was given. The client has to know whether it still
 * holds the grant. After it has lost the grant, the fencing token has to protect a store outside of the cluster.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Worker } from "../../workload.ts";
import { type FeatureContext, hasAllowedClock } from "./feature.ts";

/** A lock, lease or job that a client was given. */
export interface ObservedGrant {
  /** The name of the lock, lease or job. */
  readonly name: string;
  readonly token: number;
  /** Fires when the client no longer holds the grant. */
  readonly signal: AbortSignal;
}

/** The grants according to the log. */
export interface GrantLog {
  isHolder(name: string, token: number): boolean;
  /** Returns the position of a token among the grants of the same name, from 1 on; 0 if it was never granted. */
  getPosition(name: string, token: number): number;
  /** Called when a grant has ended. Set by the checker. */
  onEnd: (name: string) => void;
}

const MAX_WRITE_DELAY_MS = 500;

export class GrantChecker {
  readonly #context: FeatureContext;
  readonly #log: GrantLog;
  /** For the name of each client, the grants that the client believes it holds. */
  readonly #held = new Map<string, { readonly worker: Worker; readonly grants: Set<ObservedGrant> }>();
  /** The highest token that the external store has accepted, by the name of the grant. */
  readonly #acceptedTokens = new Map<string, number>();

  constructor(context: FeatureContext, log: GrantLog) {
    this.#context = context;
    this.#log = log;
    log.onEnd = (name) => this.#checkSoon(name);
  }

  get holders(): string[] {
    return [...this.#held].flatMap(([client, { grants }]) => (grants.size > 0 ? [client] : []));
  }

  /** Records that a client has received a grant. From now on, its signal is checked at each event of the client. */
  granted(worker: Worker, grant: ObservedGrant): void {
    const { name, token } = grant;
    if (this.#log.getPosition(name, token) === 0) {
      this.#context.report("fencing-tokens", `${worker.name} has ${name} with token ${token}, which was never granted`);
    }
    this.#context.count("grants");
    this.#grantsOf(worker).add(grant);
  }

  /** Records that the client has started to release a grant. The signal of the grant must have fired by now. */
  released(worker: Worker, grant: ObservedGrant): void {
    if (!grant.signal.aborted) {
      this.#context.report("mutual-exclusion", `${worker.name} releases ${grant.name}, but its signal has not fired`);
    }
    this.ended(worker, grant);
  }

  /** Records that the program no longer uses a grant. The signal of a job does not fire if the program ends the job. */
  ended(worker: Worker, grant: ObservedGrant): void {
    this.#grantsOf(worker).delete(grant);
  }

  /** Writes to a store outside of the cluster. The write can arrive after the grant has ended. */
  write({ prng }: Worker, { name, token }: ObservedGrant): void {
    this.#context.schedule(prng.skewed(0, MAX_WRITE_DELAY_MS), () => this.#checkWrite(name, token));
  }

  #grantsOf(worker: Worker): Set<ObservedGrant> {
    const known = this.#held.get(worker.name);
    if (known !== undefined) return known.grants;
    const grants = new Set<ObservedGrant>();
    this.#held.set(worker.name, { worker, grants });
    worker.process.beforeEachEvent(() => {
      for (const grant of grants) {
        if (!grant.signal.aborted) this.#checkHolder(worker, grant);
        else {
          grants.delete(grant);
          if (hasCode(grant.signal.reason, "LOST")) this.#context.count("grantsLost");
        }
      }
    });
    return grants;
  }

  /**
   * Schedules an empty event in the former holder's process, so that its signal is checked right after the grant has
   * ended.
   */
  #checkSoon(name: string): void {
    for (const { worker, grants } of this.#held.values()) {
      const hasGrant = [...grants].some((grant) => grant.name === name);
      const { isAlive, environment } = worker.process;
      if (hasGrant && isAlive) environment.clock.setTimer(0, () => {});
    }
  }

  /**
   * Checks that a client whose signal has not fired is the holder according to the log. Skips a client whose clock is
   * too slow: it might notice the loss too late, and only the fencing token protects the store then.
   */
  #checkHolder(worker: Worker, { name, token }: ObservedGrant): void {
    if (!hasAllowedClock(this.#context, worker) || this.#log.isHolder(name, token)) return;
    const belief = `${worker.name} believes that it holds ${name} with token ${token}`;
    this.#context.report("mutual-exclusion", `${belief}, but no longer holds it according to the log`);
  }

  /**
   * Simulates a store that accepts a write unless an earlier write had a higher token. Checks that this rule accepts
   * exactly the writes of the newest holder that has written.
   */
  #checkWrite(name: string, token: number): void {
    const highest = this.#acceptedTokens.get(name) ?? 0;
    const isNewer = this.#log.getPosition(name, token) >= this.#log.getPosition(name, highest);
    if (token >= highest !== isNewer) {
      const decision = isNewer ? "rejects a write of a later holder" : "accepts a write of an earlier holder";
      this.#context.report("fencing-tokens", `a store ${decision} of ${name}: token ${token} after ${highest}`);
    }
    if (token > highest) this.#acceptedTokens.set(name, token);
  }
}
