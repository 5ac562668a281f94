/** Short histories of the key-value store, and the results that the real store returns. */

import * as assert from "uvu/assert";
import { Checks } from "../../../../src/features/key-value/checks.ts";
import { encodeCommand, encodeQuery, type KeyValueCommand } from "../../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../../src/features/key-value/machine.ts";
import { decodePage, decodeResult, decodeTransactionOutcome } from "../../../../src/features/key-value/responses.ts";
import { toTransactionCommand } from "../../../../src/features/key-value/transactions.ts";
import { CONTEXT } from "../../../machine/apply-context.ts";
import { type Call, History } from "../history.ts";
import { type KeyValueOperation, type KeyValueResult, keyValueModel } from "../key-value-model.ts";
import { checkLinearizability } from "../linearizability.ts";

export type Step = readonly [operation: KeyValueOperation, result: KeyValueResult | "unknown"];

/** Returns the history of a client that makes one call after the other. */
export function createSequence(...steps: readonly Step[]): Call<KeyValueOperation, KeyValueResult>[] {
  const history = new History<KeyValueOperation, KeyValueResult>();
  for (const [operation, result] of steps) {
    const call = history.invoke("a", operation);
    if (result === "unknown") call.unknown();
    else call.ok(result);
  }
  return history.calls;
}

export const accepts = (...steps: readonly Step[]): void =>
  assert.is(checkLinearizability(keyValueModel, createSequence(...steps))?.explanation, undefined);

/** Asserts that the last result is wrong. */
export const rejects = (...steps: readonly Step[]): void => {
  assert.is(checkLinearizability(keyValueModel, createSequence(...steps))?.type, "violation");
  accepts(...steps.slice(0, -1));
};

/** The real store. */
export class Store {
  readonly #machine = new KeyValueMachine();

  /** Returns null if the store rejects the operation. */
  perform(operation: KeyValueOperation): { readonly result: KeyValueResult } | null {
    if (operation.op === "get") {
      const [entry] = decodePage(this.#machine.query(encodeQuery(operation))).entries;
      return { result: entry ?? null };
    }
    if (operation.op === "transaction") {
      const { op: _, ...transaction } = operation;
      const command = toTransactionCommand(transaction, new Checks({}));
      const outcome = decodeTransactionOutcome(command, this.#machine.apply(encodeCommand(command), CONTEXT));
      return "code" in outcome ? null : { result: outcome };
    }
    // The cast is safe, because the tests store no objects here.
    const command = { ...operation, maxValueBytes: 1_000 } as KeyValueCommand;
    const result = decodeResult(operation.op, this.#machine.apply(encodeCommand(command), CONTEXT));
    return "code" in result ? null : { result };
  }
}
