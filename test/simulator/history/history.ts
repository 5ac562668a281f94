/** The calls of all clients in a run, in the order in which they started and ended. */

/** A point in a history. */
export interface Moment {
  /** A counter that increases with each start and each end of a call. */
  readonly order: number;
  /** The time, for messages only; null if the history has no clock. */
  readonly atMs: number | null;
}

/** A call of a client. */
export interface Call<Operation, Result> {
  readonly client: string;
  readonly operation: Operation;
  readonly start: Moment;
  /**
   * Null if the outcome is unknown: the call might have taken effect at any time after its start, or might still do so.
   */
  readonly outcome: { readonly result: Result; readonly end: Moment } | null;
}

/** A call whose outcome is not recorded yet. Call exactly one of its methods when the call has ended. */
export interface PendingCall<Result> {
  /** The call has taken effect and returned a result. */
  ok(result: Result): void;
  /** The call has had no effect, and never will. Removes it from the history. */
  fail(): void;
  /** The call might have taken effect, or might do so later. */
  unknown(): void;
}

/** Records the calls of all clients, to check them with `checkLinearizability`. */
export class History<Operation, Result> {
  readonly #nowMs: () => number | null;
  readonly #calls = new Set<RecordedCall<Operation, Result>>();
  #order = 0;

  /** @param nowMs a clock, virtual or real. Its times appear in messages only. */
  constructor(nowMs: () => number | null = () => null) {
    this.#nowMs = nowMs;
  }

  /** The calls so far, in the order in which they started. */
  get calls(): Call<Operation, Result>[] {
    return Array.from(this.#calls, (call) => ({ ...call }));
  }

  /** Records the start of a call. Must be called before the client sends anything. */
  invoke(client: string, operation: Operation): PendingCall<Result> {
    const call: RecordedCall<Operation, Result> = { client, operation, start: this.#moment(), outcome: null };
    this.#calls.add(call);
    let hasEnded = false;
    const end = (): void => {
      if (hasEnded) throw new Error(`a call of ${client} has ended twice`);
      hasEnded = true;
    };
    return {
      ok: (result) => {
        end();
        call.outcome = { result, end: this.#moment() };
      },
      fail: () => {
        end();
        this.#calls.delete(call);
      },
      unknown: end,
    };
  }

  #moment(): Moment {
    return { order: ++this.#order, atMs: this.#nowMs() };
  }
}

interface RecordedCall<Operation, Result> extends Call<Operation, Result> {
  outcome: Call<Operation, Result>["outcome"];
}
