/**
 * Checks that clients know whether they still hold a lock, a lease or a job, and that fencing tokens protect a store outside
 * of the cluster from clients that have lost it.
 */

import { hasCode } from "../../../../platform/errors.ts";
import type { Worker } from "../../workload.ts";
import { type FeatureContext, hasAllowedClock } from "./feature.ts";

/** A lock, lease or job that a client was given. */
export interface ObservedGrant {
  /** The name of what it holds. */
  readonly name: string;
  readonly token: number;
  /** Fires when the client no longer holds it. */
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
  /** The grants that each client believes to hold, by its name. */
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

  /** From now on, the signal is checked at each event of the client. */
  granted(worker: Worker, grant: ObservedGrant): void {
    const { name, token } = grant;
    if (this.#log.getPosition(name, token) === 0) {
      this.#context.report("fencing-tokens", `${worker.name} has ${name} with token ${token}, which was never granted`);
    }
    this.#context.count("grants");
    this.#grantsOf(worker).add(grant);
  }

  /** The client has started to release a grant. Its signal must have fired by now. */
  released(worker: Worker, grant: ObservedGrant): void {
    if (!grant.signal.aborted) {
      this.#context.report("mutual-exclusion", `${worker.name} releases ${grant.name}, but its signal has not fired`);
    }
    this.#grantsOf(worker).delete(grant);
  }

  /** Writes to a store outside of the cluster. The write may arrive after the grant has ended. */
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

  /** Gives the former holder an event right after its grant has ended, as if its program ran then. */
  #checkSoon(name: string): void {
    for (const { worker, grants } of this.#held.values()) {
      const hasGrant = [...grants].some((grant) => grant.name === name);
      const { isAlive, environment } = worker.process;
      if (hasGrant && isAlive) environment.clock.setTimer(0, () => {});
    }
  }

  /** A client whose clock is slower than is allowed may notice the loss too late. Only the fencing token protects then. */
  #checkHolder(worker: Worker, { name, token }: ObservedGrant): void {
    if (!hasAllowedClock(this.#context, worker) || this.#log.isHolder(name, token)) return;
    const belief = `${worker.name} believes to hold ${name} with token ${token}`;
    this.#context.report("mutual-exclusion", `${belief}, but no longer holds it according to the log`);
  }

  /** The store accepts a write if its token is not lower than that of an earlier write. */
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
