/** The program of each replica increments one counter, and checks the results. */

import type { ClusterNode } from "../../../src/join/index.ts";
import { sleep } from "../../../src/platform/runtime/abort.ts";
import type { Count } from "../coverage.ts";
import type { ReportViolation } from "../invariants.ts";
import { idOf, type Pod } from "./fleet.ts";

const MAX_PAUSE_MS = 1_000;

export class Programs {
  /** The highest value that a call has returned. */
  acknowledged = 0;
  /** Calls that have started before this time are allowed to fail, because a fault was active. */
  excusedUntilMs = Number.POSITIVE_INFINITY;
  readonly #report: ReportViolation;
  readonly #count: Count;
  readonly #nowMs: () => number;
  readonly #running = new Map<Pod, { readonly stop: AbortController; readonly done: Promise<void> }>();
  readonly #cancelled = new Set<Pod>();
  readonly #results = new Set<number>();
  #started = 0;

  constructor(report: ReportViolation, count: Count, nowMs: () => number) {
    this.#report = report;
    this.#count = count;
    this.#nowMs = nowMs;
  }

  start(pod: Pod, node: ClusterNode): void {
    if (this.#cancelled.has(pod)) return;
    const stop = new AbortController();
    this.#running.set(pod, { stop, done: this.#run(pod, node, stop.signal) });
  }

  /** A program that gets a stop signal during `join` makes no calls: its replica might never find the cluster. */
  cancel(pod: Pod): void {
    this.#cancelled.add(pod);
  }

  /**
   * Stops the program. Resolves when its current call has ended, as a server finishes its requests before it closes its
   * node.
   */
  async drain(pod: Pod): Promise<void> {
    const running = this.#running.get(pod);
    running?.stop.abort();
    await running?.done;
  }

  /** Forgets the results so far, because a cluster after `--force-new-cluster` might have lost writes. */
  forget(): void {
    this.acknowledged = 0;
    this.#results.clear();
  }

  async #run(pod: Pod, { client }: ClusterNode, signal: AbortSignal): Promise<void> {
    const { clock, random } = pod.process.environment;
    while (!signal.aborted) {
      const [before, startMs] = [this.acknowledged, this.#nowMs()];
      this.#started++;
      this.#count("operations");
      try {
        this.#check(await client.counter("calls").add(), before);
      } catch (error) {
        if (startMs >= this.excusedUntilMs) this.#report("calls-succeed", `a call of ${idOf(pod)} failed: ${error}`);
      }
      await sleep(clock, random.next() * MAX_PAUSE_MS, signal);
    }
  }

  #check(value: number, before: number): void {
    if (value <= Math.min(before, this.acknowledged) || value > this.#started || this.#results.has(value)) {
      this.#report("linearizable", `call ${this.#started} or an earlier one has counted ${value}, after ${before}`);
    }
    this.#results.add(value);
    this.acknowledged = Math.max(this.acknowledged, value);
  }
}
