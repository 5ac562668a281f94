/** The interface between the workload of one feature, such as locks, and the workload that combines them. */

import type { Worker, WorkloadContext } from "../../workload.ts";
import type { LogObserver } from "./log-observer.ts";

export interface FeatureContext extends WorkloadContext {
  readonly log: LogObserver;
}

export interface FeatureWorkload {
  /** As `Workload.work`. */
  work(worker: Worker): Promise<void>;
  /** As `Workload.clientsAtRisk`. */
  clientsAtRisk?(): readonly string[];
  /**
   * Returns a description of something that was not released yet, such as a lock, or null. Called repeatedly after
   * recovery, when all workers have stopped.
   */
  findUnreleased?(worker: Worker): Promise<string | null>;
  /** As `Workload.finish`. Called when everything was released. */
  finish?(worker: Worker): Promise<void>;
}

export type CreateFeatureWorkload = (context: FeatureContext) => FeatureWorkload;
