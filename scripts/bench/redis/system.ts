/** The same locks and jobs on Conclave, and on Redis with redlock and BullMQ. */

export interface HeldLock {
  /** Aborted when the lock was lost, as far as the library notices. */
  readonly signal: AbortSignal;
  /** Null if the library has no fencing tokens. */
  readonly fencingToken: number | null;
}

export interface WorkerOptions {
  /** The most jobs that run at the same time. */
  readonly concurrency: number;
  readonly run: (id: string) => Promise<void>;
  /** Called when the system has confirmed that a job is done. */
  readonly onDone?: (id: string) => void;
}

/** The connections of one process of an application. */
export interface SystemClient {
  /** Runs `work` while it holds a lock, which is renewed. Throws if the lock is not free for some seconds, or fails. */
  withLock(name: string, work: (lock: HeldLock) => Promise<void>): Promise<void>;
  /** Resolves when the system has confirmed that the job was added. */
  addJob(id: string): Promise<void>;
  /** Runs jobs until the client is closed. */
  runJobs(options: WorkerOptions): Promise<void>;
  /** Jobs that wait or run. */
  countJobs(): Promise<number>;
  close(): Promise<void>;
}

/**
 * `kill` ends a process, which closes its connections. `freeze` stops it without closing them, as if its host was lost.
 */
export type Failure = "kill" | "freeze";

export interface System {
  readonly name: string;
  /** False for several independent Redis servers, with which BullMQ can't work. */
  readonly hasJobs: boolean;
  connect(): Promise<SystemClient>;
  /** Makes the primary or leader fail. */
  fail(failure: Failure): Promise<void>;
  /**
   * Starts the failed process again after another one has replaced it. Resolves when the system can tolerate the next
   * failure.
   */
  repair(): Promise<void>;
  stop(): Promise<void>;
}

/** The time to live of all locks, as in the examples of redlock. */
export const LOCK_TTL_MS = 5_000;
export const QUEUE = "jobs";
