/** Checks the results of calls that each add 1 to the same number. */

import type { ReportViolation } from "../invariants.ts";

export class Tally {
  /** The highest value that a call has returned. */
  acknowledged = 0;
  readonly #name: string;
  readonly #report: ReportViolation;
  readonly #results = new Set<number>();
  #started = 0;

  constructor(name: string, report: ReportViolation) {
    this.#name = name;
    this.#report = report;
  }

  /** Makes a call. Its result has to be new, and higher than all results that were known at its start. */
  async add(call: () => Promise<number>): Promise<void> {
    const before = this.acknowledged;
    this.#started++;
    const value = await call();
    if (value <= Math.min(before, this.acknowledged) || value > this.#started || this.#results.has(value)) {
      this.#report("linearizable", `${this.#name} has counted ${value} after ${before}, in ${this.#started} calls`);
    }
    this.#results.add(value);
    this.acknowledged = Math.max(this.acknowledged, value);
  }

  /** Forgets the results so far, because a cluster after `--force-new-cluster` might have lost writes. */
  forget(): void {
    this.acknowledged = 0;
    this.#results.clear();
  }
}
