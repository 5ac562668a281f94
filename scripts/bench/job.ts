/** The protocol between the benchmark and its load processes: one JSON object per line. */

export type LoadOperation = "put" | "get" | "stale-get";

/** Concurrent callers. Each waits for a result before its next call. */
export interface Callers {
  readonly connections: number;
  /** The number of callers on each connection. */
  readonly outstanding: number;
}

/** Calls of one kind, as fast as possible, for a fixed time. */
export interface ThroughputJob extends Callers {
  readonly type: "throughput";
  readonly operation: LoadOperation;
  readonly keys: number;
  readonly valueBytes: number;
  /** The number of calls that one caller makes before the measurement. */
  readonly warmUpCalls: number;
  readonly seconds: number;
}

/** Puts as fast as possible. Reports the speed whenever the number of puts reaches one of the milestones. */
export interface GrowthJob extends Callers {
  readonly type: "growth";
  readonly keys: number;
  readonly valueBytes: number;
  readonly milestones: readonly number[];
}

/** One put after the other, until the request `end`. */
export interface WriterJob {
  readonly type: "writer";
  readonly keys: number;
  readonly valueBytes: number;
}

/** Clients that make no calls, and only track the current leader. */
export interface IdleClientsJob {
  readonly type: "idle-clients";
  readonly clients: number;
}

export type LoadJob = (ThroughputJob | GrowthJob | WriterJob | IdleClientsJob) & {
  /** The file with the cluster's configuration. */
  readonly config: string;
};

/** A request to a writer while it runs. */
export type LoadRequest =
  /** Reports the longest pause since the last such request, after one more put. */
  | { readonly type: "pause" }
  /** Stops, and checks everything that was written. */
  | { readonly type: "end" };

/** A report of a load process. */
export type LoadReport =
  /** The number of finished calls, or of connected clients. */
  | { readonly type: "progress"; readonly done: number }
  /** All clients are connected, or the writer has started. */
  | { readonly type: "ready" }
  | { readonly type: "pause"; readonly pauseMs: number }
  | { readonly type: "milestone"; readonly commands: number; readonly figures: Figures }
  /** All clients know this leader. `atMs` is the wall-clock time at which the last client learned of it. */
  | { readonly type: "leader-seen"; readonly term: number; readonly leader: string; readonly atMs: number }
  | { readonly type: "figures"; readonly figures: Figures }
  /** The job is complete, and every result was right. */
  | { readonly type: "done" }
  | { readonly type: "failed"; readonly code: string; readonly error: string };

export interface Figures {
  /** Calls per second. */
  readonly ops: number;
  readonly p50_ms: number;
  readonly p99_ms: number;
}
