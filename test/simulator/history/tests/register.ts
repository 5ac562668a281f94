/** A register that stores one text, as a small model for the tests of `checkLinearizability`. */

import type { Call } from "../history.ts";
import type { Model } from "../linearizability.ts";

export type Operation =
  | { readonly type: "read" }
  | { readonly type: "write" | "append"; readonly text: string }
  | { readonly type: "swap"; readonly expected: string; readonly text: string };

/** The text for reads, true or false for swaps, null for writes. */
export type Result = string | boolean | null;

export type RegisterCall = Call<Operation, Result>;

export const register: Model<string, Operation, Result> = {
  initialState: "",
  keyOf: () => "register",
  step: (state, operation, outcome) => {
    const { state: next, result } = perform(state, operation);
    return outcome === null || outcome.result === result ? [next] : [];
  },
  describeState: (state) => JSON.stringify(state),
  describeOperation: (operation) => Object.values(operation).join(" "),
  describeResult: (result) => JSON.stringify(result),
};

export function perform(state: string, operation: Operation): { readonly state: string; readonly result: Result } {
  switch (operation.type) {
    case "read":
      return { state, result: state };
    case "write":
      return { state: operation.text, result: null };
    case "append":
      return { state: state + operation.text, result: null };
    case "swap": {
      const matches = state === operation.expected;
      return { state: matches ? operation.text : state, result: matches };
    }
  }
}

/** @param end null if the outcome is unknown */
function createCall(operation: Operation, result: Result, start: number, end: number | null): RegisterCall {
  const at = (order: number) => ({ order, atMs: null });
  return {
    client: `c${start}`,
    operation,
    start: at(start),
    outcome: end === null ? null : { result, end: at(end) },
  };
}

export const read = (result: string, start: number, end: number): RegisterCall =>
  createCall({ type: "read" }, result, start, end);
export const write = (text: string, start: number, end: number | null): RegisterCall =>
  createCall({ type: "write", text }, null, start, end);
export const append = (text: string, start: number, end: number | null): RegisterCall =>
  createCall({ type: "append", text }, null, start, end);
export const swap = (
  [expected, text]: readonly [string, string],
  hasSwapped: boolean | null,
  start: number,
  end: number | null,
): RegisterCall => createCall({ type: "swap", expected, text }, hasSwapped, start, end);
