/** Random histories of concurrent calls, wrong results in them, and a slow but simple check for linearizability. */

import * as fc from "fast-check";
import { type Call, History, type PendingCall } from "../history.ts";
import type { Model } from "../linearizability.ts";

export interface Schedule<Operation> {
  readonly operations: readonly Operation[];
  /** Each number selects what happens next. */
  readonly choices: readonly number[];
}

export const schedules = <Operation>(
  operation: fc.Arbitrary<Operation>,
  maxCalls: number,
): fc.Arbitrary<Schedule<Operation>> =>
  fc.record({
    operations: fc.array(operation, { minLength: 1, maxLength: maxCalls }),
    choices: fc.array(fc.nat(1_000), { minLength: maxCalls, maxLength: 5 * maxCalls }),
  });

interface RunningCall<Operation, Result> {
  readonly operation: Operation;
  readonly pending: PendingCall<Result>;
  /** Its result is never received. */
  readonly isLost: boolean;
  /** Undefined until the call takes effect; null if it was rejected. */
  outcome: { readonly result: Result } | null | undefined;
}

/**
 * Returns the history of a schedule. Each choice either starts a call, or lets a running call take effect, and then return.
 * The result of every fourth call is lost.
 *
 * @param perform performs an operation on the real data; returns null if it is rejected
 */
export function createHistory<Operation, Result>(
  { operations, choices }: Schedule<Operation>,
  perform: (operation: Operation) => { readonly result: Result } | null,
): Call<Operation, Result>[] {
  const history = new History<Operation, Result>();
  const remaining = [...operations];
  const running: RunningCall<Operation, Result>[] = [];
  for (const choice of choices) {
    const index = choice % (running.length + 1);
    const call = running[index];
    if (call === undefined) {
      const operation = remaining.shift();
      if (operation === undefined) continue;
      const pending = history.invoke(`c${running.length}`, operation);
      running.push({ operation, pending, isLost: choice % 4 === 0, outcome: undefined });
    } else if (call.outcome === undefined) call.outcome = perform(call.operation);
    else {
      if (call.isLost) call.pending.unknown();
      else if (call.outcome === null) call.pending.fail();
      else call.pending.ok(call.outcome.result);
      running.splice(index, 1);
    }
  }
  return history.calls;
}

/** Returns the same history with another result of one call. */
export function changeResult<Operation, Result>(
  calls: readonly Call<Operation, Result>[],
  choice: number,
  change: (result: Result) => Result,
): Call<Operation, Result>[] {
  const completed = calls.filter(({ outcome }) => outcome !== null);
  const changed = completed[choice % Math.max(1, completed.length)];
  return calls.map((call) =>
    call === changed && call.outcome !== null
      ? { ...call, outcome: { ...call.outcome, result: change(call.outcome.result) } }
      : call,
  );
}

/** Returns the moments at which results were received, in order. */
export const getEndOrders = (calls: readonly Call<unknown, unknown>[]): number[] =>
  calls.flatMap(({ outcome }) => (outcome === null ? [] : [outcome.end.order])).sort((a, b) => a - b);

/** Returns true if any order of the calls explains all results up to `lastOrder`. Tries every order. */
export function isLinearizable<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  calls: readonly Call<Operation, Result>[],
  lastOrder: number,
  state: State = model.initialState,
): boolean {
  const firstEnd = Math.min(...calls.map(({ outcome }) => outcome?.end.order ?? Number.POSITIVE_INFINITY));
  if (firstEnd > lastOrder) return true;
  return calls.some(
    (next) =>
      next.start.order <= firstEnd &&
      model.step(state, next.operation, next.outcome).some((nextState) => {
        const others = calls.filter((other) => other !== next);
        return isLinearizable(model, others, lastOrder, nextState);
      }),
  );
}
