/**
 * The interface between the workload of one feature, such as locks, and `features.ts`, which combines these workloads.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import { MAX_CLOCK_DRIFT } from "../../../../src/client/lease.ts";
import type { AnyMachine } from "../../../../src/machine/typed/definition.ts";
import { isUnavailable } from "../../expected-errors.ts";
import type { Worker, Workload, WorkloadContext } from "../../workload.ts";
import type { LogObserver } from "./log-observer.ts";
import type { QueueSizes } from "./programs.ts";
import type { TransitionLog } from "./queue-model/transition-log.ts";

export interface FeatureContext extends WorkloadContext {
  readonly log: LogObserver;
  readonly transitions: TransitionLog;
  readonly queueSizes: QueueSizes;
}

export interface FeatureWorkload {
  /** The state machines that the nodes need in addition to those of every run. */
  readonly machines?: readonly AnyMachine[];
  /** As `Workload.needsSecrets`. */
  readonly needsSecrets?: boolean;
  /** As `Workload.limits`. */
  readonly limits?: Workload["limits"];
  /** As `Workload.quotaOf`. */
  quotaOf?(node: string): number;
  /** As `Workload.diskBytesOf`. */
  diskBytesOf?(node: string): number | undefined;
  /** As `Workload.faultKinds`. */
  readonly faultKinds?: Workload["faultKinds"];
  /** As `Workload.prefersLoneNode`. */
  readonly prefersLoneNode?: boolean;
  /** As `Workload.prefersSlowTiming`. */
  readonly prefersSlowTiming?: boolean;
  /** As `Workload.microtaskTurns`. */
  readonly microtaskTurns?: number;
  /** The first operation of each client: starts what lasts as long as the client, such as a watch. */
  start?(worker: Worker): Promise<void> | void;
  /** As `Workload.work`. Errors for which `isExpected` returns true need not be caught. */
  work(worker: Worker): Promise<void>;
  /** As `Workload.clientsAtRisk`. */
  clientsAtRisk?(): readonly string[];
  /** As `Workload.getExcusedMs`. */
  getExcusedMs?(): number;
  /**
   * Returns a description of something that was not released yet, such as a lock, or null. Called repeatedly after
   * recovery, when all workers have stopped.
   */
  findUnreleased?(worker: Worker): Promise<string | null>;
  /** As `Workload.finish`. Called when everything was released. */
  finish?(worker: Worker): Promise<void>;
  /** As `Workload.check`. */
  check?(): void;
}

export type CreateFeatureWorkload = (context: FeatureContext) => FeatureWorkload;

const ROUNDING = 1e-9;

/** Returns true for the errors with which a call is allowed to end while faults occur, or if its signal is aborted. */
export const isExpected = (error: unknown): boolean =>
  isUnavailable(error) || hasCode(error, "ABORTED", "CLOSED", "LOST");

const LATIN_1 = new TextDecoder("latin1");

/** Returns one character for each byte, so that bytes can be searched and compared. */
export const textOf = (bytes: Uint8Array): string => LATIN_1.decode(bytes);

/** Lets a call continue in the background. Any error except `CLOSED` is a violation. */
export function runInBackground({ report }: WorkloadContext, { name }: Worker, call: Promise<unknown>): void {
  call.catch((error: unknown) => {
    if (!hasCode(error, "CLOSED")) report("no-unexpected-error", `a lasting call of ${name} fails: ${String(error)}`);
  });
}

/** Returns a signal that is aborted after a time, by the clock of the client. */
export function abortAfter({ process }: Worker, ms: number): AbortSignal {
  const controller = new AbortController();
  process.environment.clock.setTimer(ms, () => controller.abort());
  return controller.signal;
}

/**
 * Returns true if the client's clock is within the allowed drift. A client with a slower clock might notice too late
 * that it has lost a lock, a lease or a job.
 */
export const hasAllowedClock = ({ fastestClock }: WorkloadContext, { process }: Worker): boolean =>
  1 - process.clockRate / fastestClock <= MAX_CLOCK_DRIFT + ROUNDING;
