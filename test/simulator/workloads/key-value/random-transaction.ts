/** Creates random transactions on two keys. Some of them fail, because they add a number to text. */

import type { Comparison, Transaction, TransactionOperation } from "../../../../src/client.ts";
import type { Prng } from "../../engine/prng.ts";
import type { Value } from "../../history/key-value-state.ts";

/**
 * Other commands rarely use these keys. Transactions force the check for linearizability to treat their keys together,
 * which gets slower with each additional operation.
 */
export const TRANSACTION_KEYS = ["x", "y"] as const;

const MAX_COMPARISONS = 2;
const MAX_OPERATIONS = 4;
/** The maximum distance by which a compared revision lies behind the newest revision. */
const MAX_REVISION_LAG = 12;

/** Returns a number, a string or an object, which differs for each number. */
export function createValue(number: number): Value {
  if (number % 4 === 0) return { number };
  return number % 4 === 1 ? `text ${number}` : number;
}

/**
 * @param value the number from which the written values are made
 * @param revision approximately the newest revision
 */
export function createTransaction(prng: Prng, value: number, revision: number): Transaction {
  const comparisons = Array.from({ length: prng.below(MAX_COMPARISONS + 1) }, () =>
    createComparison(prng, value, revision),
  );
  return { if: comparisons, then: createOperations(prng, value), else: createOperations(prng, value) };
}

function createComparison(prng: Prng, value: number, newestRevision: number): Comparison {
  const key = prng.pick(TRANSACTION_KEYS);
  const revision = Math.max(0, newestRevision - prng.below(MAX_REVISION_LAG));
  switch (prng.below(6)) {
    case 0:
      return { key, exists: prng.chance(0.7) };
    case 1:
      return { key, revision: { lessThan: revision + 1 } };
    case 2:
      return { key, revision: { greaterThan: revision } };
    case 3:
      return { key, value: { greaterThan: value - MAX_REVISION_LAG } };
    case 4:
      return { key, value: { lessThan: value % 10 } };
    default:
      return { key, revision: { not: revision } };
  }
}

/** A transaction writes each key at most once, but can read it any number of times. */
function createOperations(prng: Prng, value: number): TransactionOperation[] {
  const written = new Set<string>();
  return Array.from({ length: 1 + prng.below(MAX_OPERATIONS) }, (): TransactionOperation => {
    const key = prng.pick(TRANSACTION_KEYS);
    const kind = written.has(key) ? 0 : prng.below(6);
    if (kind === 0) return { get: key };
    written.add(key);
    if (kind === 1) return { put: key, value: createValue(value) };
    if (kind === 2) return { append: key, value: `,${value}` };
    return kind === 3 ? { delete: key } : { increment: key, by: 1 + prng.below(5) };
  });
}
