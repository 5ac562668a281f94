/**
 * Checks the order of calls whose results contain a number that only increases, such as a revision. These checks need
 * no search. They also find calls of different keys in the wrong order, which a check of each single key can't find.
 */

import type { Call } from "./history.ts";

/** The revision before a call took effect, and the one after it. */
export interface RevisionSpan {
  /** Infinity if the result does not show it. */
  readonly before: number;
  readonly after: number;
}

/** Returns null if the result does not depend on the revision. */
export type GetSpan<Operation, Result> = (operation: Operation, result: Result) => RevisionSpan | null;

/** Two calls that took effect in the wrong order: `second` saw an older revision than `first` had produced. */
export interface WrongOrder<Operation, Result> {
  readonly first: Call<Operation, Result>;
  readonly second: Call<Operation, Result>;
}

interface SpannedCall<Operation, Result> {
  readonly call: Call<Operation, Result>;
  readonly span: RevisionSpan;
}

/**
 * Checks that the calls of each client took effect in the order in which it started them, even if the client
 * started a call before its previous call had ended.
 */
export function checkClientOrder<Operation, Result>(
  history: Iterable<Call<Operation, Result>>,
  getSpan: GetSpan<Operation, Result>,
): WrongOrder<Operation, Result> | null {
  const newest = new Map<string, SpannedCall<Operation, Result>>();
  for (const call of [...history].sort((a, b) => a.start.order - b.start.order)) {
    const span = call.outcome === null ? null : getSpan(call.operation, call.outcome.result);
    if (span === null) continue;
    const previous = newest.get(call.client);
    if (previous !== undefined && span.before < previous.span.after) return { first: previous.call, second: call };
    newest.set(call.client, newerOf(previous, { call, span }));
  }
  return null;
}

/**
 * Checks that each call saw at least the revisions that were produced by the calls that had ended before it started.
 *
 * @param groupOf only calls of the same group are compared. For example, a stale read is allowed to return an old
 *   revision, but not an older one than the same client has read before. So stale reads are grouped by client and key.
 */
export function checkRealTimeOrder<Operation, Result>(
  history: Iterable<Call<Operation, Result>>,
  groupOf: (operation: Operation) => string,
  getSpan: GetSpan<Operation, Result>,
): WrongOrder<Operation, Result> | null {
  const moments = [...history].flatMap((call) => {
    const span = call.outcome === null ? null : getSpan(call.operation, call.outcome.result);
    if (call.outcome === null || span === null) return [];
    return [
      { call, span, isEnd: false, order: call.start.order },
      { call, span, isEnd: true, order: call.outcome.end.order },
    ];
  });
  // If a start and an end have the same time, their order is unknown: the start counts as earlier.
  moments.sort((a, b) => a.order - b.order || Number(a.isEnd) - Number(b.isEnd));
  const newest = new Map<string, SpannedCall<Operation, Result>>();
  for (const { call, span, isEnd } of moments) {
    const group = groupOf(call.operation);
    const previous = newest.get(group);
    if (isEnd) newest.set(group, newerOf(previous, { call, span }));
    else if (previous !== undefined && span.before < previous.span.after) return { first: previous.call, second: call };
  }
  return null;
}

const newerOf = <Operation, Result>(
  previous: SpannedCall<Operation, Result> | undefined,
  next: SpannedCall<Operation, Result>,
): SpannedCall<Operation, Result> =>
  previous === undefined || next.span.after > previous.span.after ? next : previous;
