/** The tracing span of an attempt. It ends when the outcome of the attempt is known. */

import { type TraceContexts, tracing } from "../../../base/tracing.ts";
import type { AssignedJob } from "../protocol.ts";

type Context = TraceContexts["conclave.job"];

export class JobSpan {
  readonly #context: Context;
  readonly #ended = Promise.withResolvers<void>();

  /** Returns null if tracing is off. */
  static start(queue: string, { id, attempt, traceparent }: Omit<AssignedJob, "data">): JobSpan | null {
    if (!tracing.job.hasSubscribers) return null;
    return new JobSpan({ queue, id, attempt, ...(traceparent !== undefined && { traceparent }) });
  }

  constructor(context: Context) {
    this.#context = context;
    tracing.job.trace(context, () => this.#ended.promise).catch(() => {}); // The subscribers have received the error.
  }

  around(run: () => unknown): unknown {
    const { around } = this.#context;
    return around === undefined ? run() : around(run);
  }

  /** Only the first call has an effect. */
  end(outcome: NonNullable<Context["outcome"]>, error?: unknown, reason?: string): void {
    if (this.#context.outcome !== undefined) return;
    this.#context.outcome = outcome;
    if (reason !== undefined) this.#context.failedReason = reason;
    if (outcome === "completed" || outcome === "returned") this.#ended.resolve();
    else this.#ended.reject(error ?? new Error(reason));
  }
}
