/**
 * The sequential behaviour of the key-value store, for `checkLinearizability`. It follows the documentation of the
 * client, and shares no code with the store, so that it can find the store's bugs.
 */

import type { Comparison, TransactionOperation } from "../../../src/client.ts";
import type { Expected } from "../../../src/features/key-value/commands.ts";
import type { Comparable } from "../../../src/features/key-value/transactions.ts";
import {
  areEqual,
  concat,
  describeStore,
  EMPTY_STORE,
  getRevisions,
  getValue,
  restrictRevision,
  type StoreState,
  setStoreRevision,
  setValue,
  toBytes,
  toNumber,
  toText,
  type Value,
} from "./key-value-state.ts";
import type { Model } from "./linearizability.ts";
import type { RevisionSpan } from "./order.ts";

/** An operation on one key, alone or in a transaction. */
type KeyOperation =
  | { readonly op: "get"; readonly key: string }
  | { readonly op: "put"; readonly key: string; readonly value: Value }
  | { readonly op: "delete"; readonly key: string }
  | { readonly op: "increment"; readonly key: string; readonly by: number }
  | { readonly op: "append"; readonly key: string; readonly value: string | Uint8Array };

/** An operation of a client on the key-value store: the method and its arguments. */
export type KeyValueOperation =
  | KeyOperation
  | { readonly op: "cas"; readonly key: string; readonly expected: Expected<Comparable>; readonly value: Value }
  | {
      readonly op: "transaction";
      readonly if?: readonly Comparison[];
      readonly then?: readonly TransactionOperation[];
      readonly else?: readonly TransactionOperation[];
    };

type TransactionCall = Extract<KeyValueOperation, { readonly op: "transaction" }>;

/** The result that the client returned; null for a `get` that found nothing. */
export type KeyValueResult = (ResultFields & { readonly revision: number }) | null;

interface ResultFields {
  readonly value?: unknown;
  readonly existed?: boolean;
  readonly swapped?: boolean;
  readonly bytes?: number;
  readonly succeeded?: boolean;
  readonly results?: readonly KeyValueResult[];
}

/** The model of the key-value store. */
export const keyValueModel: Model<StoreState, KeyValueOperation, KeyValueResult> = {
  initialState: EMPTY_STORE,
  keyOf: (operation) => {
    if (operation.op !== "transaction") return operation.key;
    const operations = [...getOperations(operation, true), ...getOperations(operation, false)];
    return [...(operation.if ?? []), ...operations].map(({ key }) => key);
  },
  step: (state, operation, outcome) => {
    if (operation.op === "get") return outcome === null ? [state] : applyOperation(state, operation, outcome.result);
    return getBranches(state, operation).flatMap((branch) =>
      outcome === null ? applyUnknown(branch) : applyKnown(branch, operation, outcome.result),
    );
  },
  describeState: describeStore,
  describeOperation: ({ op, ...args }) =>
    op === "transaction" ? `${op} ${toText(args)}` : [op, ...Object.values(args).map(toText)].join(" "),
  describeResult: toText,
  mustPrecede: ({ operation: first, result: firstResult }, { operation: second, result: secondResult }) => {
    if (firstResult === null || secondResult === null) return false;
    if (first.op !== "get") return firstResult.revision - countChanges(first, firstResult) < secondResult.revision;
    // A read returns the revision of its key. It might take effect after later changes of other keys.
    const isSameKey = second.op !== "transaction" && second.key === first.key;
    const isComparable = second.op === "get" || countChanges(second, secondResult) > 0;
    return isSameKey && isComparable && firstResult.revision < secondResult.revision;
  },
};

/**
 * Returns the revisions of the store before and after a command, for `checkClientOrder`. A `get` only shows that the
 * store had reached the revision of the key.
 */
export function getStoreSpan(operation: KeyValueOperation, result: KeyValueResult): RevisionSpan | null {
  if (result === null) return null;
  const { revision } = result;
  if (operation.op === "get") return { before: Number.POSITIVE_INFINITY, after: revision };
  return { before: revision - countChanges(operation, result), after: revision };
}

/** Returns the keys whose current revision a result contains, with this revision. */
export function getObservedRevisions(
  operation: KeyValueOperation,
  result: KeyValueResult,
): (readonly [key: string, revision: number])[] {
  if (result === null) return [];
  if (operation.op !== "transaction") {
    const isObserved = operation.op === "get" || countChanges(operation, result) > 0;
    return isObserved ? [[operation.key, result.revision]] : [];
  }
  return getOperations(operation, result.succeeded === true).flatMap((one, i) =>
    getObservedRevisions(one, result.results?.[i] ?? null),
  );
}

/** Returns the number of changes, and so of revisions, that a command has made. */
function countChanges(operation: KeyValueOperation, result: ResultFields): number {
  if (operation.op === "get" || result.existed === false || result.swapped === false) return 0;
  if (operation.op !== "transaction") return 1;
  const results = result.results ?? [];
  const operations = getOperations(operation, result.succeeded === true);
  return operations.reduce((sum, one, i) => sum + countChanges(one, results[i] ?? {}), 0);
}

const getOperations = (transaction: TransactionCall, succeeded: boolean): KeyOperation[] =>
  ((succeeded ? transaction.then : transaction.else) ?? []).map(toKeyOperation);

function toKeyOperation(operation: TransactionOperation): KeyOperation {
  if (operation.get !== undefined) return { op: "get", key: operation.get };
  if (operation.put !== undefined) return { op: "put", key: operation.put, value: operation.value as Value };
  if (operation.delete !== undefined) return { op: "delete", key: operation.delete };
  if (operation.append !== undefined) return { op: "append", key: operation.append, value: operation.value };
  return { op: "increment", key: operation.increment, by: operation.by ?? 1 };
}

/** One of the two ways that a command can take: its comparisons succeed, or they fail. */
interface Branch {
  /** The state, with only those revisions for which the command takes this branch. */
  readonly state: StoreState;
  readonly succeeded: boolean;
  readonly operations: readonly KeyOperation[];
}

function getBranches(state: StoreState, operation: KeyValueOperation): Branch[] {
  if (operation.op === "cas") {
    const { key, expected, value } = operation;
    return getBranches(state, { op: "transaction", if: [{ key, ...expected }], then: [{ put: key, value }] });
  }
  if (operation.op !== "transaction") return [{ state, succeeded: true, operations: [operation] }];
  const { succeeding, failing } = compare(state, operation.if ?? []);
  const [onSuccess, onFailure] = [getOperations(operation, true), getOperations(operation, false)];
  return [
    ...succeeding.map((one) => ({ state: one, succeeded: true, operations: onSuccess })),
    ...failing.map((one) => ({ state: one, succeeded: false, operations: onFailure })),
  ];
}

/** Divides the possible states into those in which all comparisons succeed, and those in which one of them fails. */
function compare(
  state: StoreState,
  comparisons: readonly Comparison[],
): { succeeding: StoreState[]; failing: StoreState[] } {
  let succeeding = [state];
  const failing: StoreState[] = [];
  for (const { key, value, revision, exists } of comparisons) {
    const matches = (one: StoreState): boolean =>
      (exists === undefined || exists === (getValue(one, key) !== null)) &&
      (value === undefined || matchesValue(getValue(one, key), value));
    failing.push(...succeeding.filter((one) => !matches(one)));
    const divided = succeeding.filter(matches).map((one) => compareRevision(one, key, revision));
    failing.push(...divided.flatMap((parts) => parts.failing));
    succeeding = divided.flatMap((parts) => parts.succeeding);
  }
  return { succeeding, failing };
}

function matchesValue(value: Value | null, expected: Comparison["value"]): boolean {
  if (value === null) return false;
  if (typeof expected !== "object" || expected === null || expected instanceof Uint8Array) {
    return areEqual(value, expected);
  }
  const { not, lessThan, greaterThan } = expected;
  return (
    (not === undefined || !areEqual(value, not)) &&
    (lessThan === undefined || (typeof value === "number" && value < lessThan)) &&
    (greaterThan === undefined || (typeof value === "number" && value > greaterThan))
  );
}

/** Divides the possible states by the revision of a key. */
function compareRevision(
  state: StoreState,
  key: string,
  expected: Comparison["revision"] = {},
): { readonly succeeding: StoreState[]; readonly failing: StoreState[] } {
  const isNumber = typeof expected === "number";
  const { lessThan = Number.POSITIVE_INFINITY, greaterThan = -1, not = null } = isNumber ? {} : expected;
  const [min, max] = isNumber ? [expected, expected] : [greaterThan + 1, lessThan - 1];
  const inRange = restrictRevision(state, key, min, max);
  const above = max === Number.POSITIVE_INFINITY ? [] : restrictRevision(state, key, max + 1, Number.POSITIVE_INFINITY);
  const outOfRange = [...restrictRevision(state, key, 0, min - 1), ...above];
  // A range with a gap would need two states. The gap is ignored: this accepts slightly more histories.
  const failing = outOfRange.length > 1 ? [state] : outOfRange;
  if (not === null) return { succeeding: inRange, failing };
  const hasRevision = (one: StoreState): boolean => getRevisions(one, key).every((revision) => revision === not);
  return {
    succeeding: inRange.filter((one) => !hasRevision(one)),
    failing: [...failing, ...inRange.flatMap((one) => restrictRevision(one, key, not, not))],
  };
}

/**
 * Applies a command with an unknown result. Returns no state if the command changes nothing, because the search already
 * tries the case that it never took effect.
 *
 * Each change increases the revision of the store, but this function leaves the store's `minRevision` as it is. Then
 * two unknown puts lead to the same state as the second put alone, and the search need not visit that state twice.
 */
function applyUnknown({ state, operations }: Branch): StoreState[] {
  let next = state;
  let hasChanged = false;
  for (const operation of operations) {
    const effect = getEffect(next, operation);
    if (effect === null) return [];
    if (!effect.isChange) continue;
    hasChanged = true;
    next = setValue(next, operation.key, effect.value, [next.minRevision + 1, Number.POSITIVE_INFINITY]);
  }
  return hasChanged ? [next] : [];
}

/** Applies a command with a known result. Returns no state if it could not have this result. */
function applyKnown(
  { state, succeeded, operations }: Branch,
  command: KeyValueOperation,
  result: KeyValueResult,
): StoreState[] {
  const results = result === null ? null : getOperationResults(command, succeeded, result);
  if (result === null || results?.length !== operations.length) return [];
  // The result contains the revision of the store after the command.
  const before = setStoreRevision(state, result.revision - countChanges(command, result));
  return operations.reduce(
    (states, operation, i) => states.flatMap((one) => applyOperation(one, operation, results[i] ?? null)),
    before,
  );
}

/** Returns the result of each operation of a command, or null if the result belongs to the other branch. */
function getOperationResults(
  { op }: KeyValueOperation,
  succeeded: boolean,
  result: NonNullable<KeyValueResult>,
): readonly KeyValueResult[] | null {
  if (op === "transaction") return isSameResult({ succeeded }, result) ? (result.results ?? null) : null;
  if (op !== "cas") return [result];
  if (!isSameResult({ swapped: succeeded }, result)) return null;
  return succeeded ? [{ revision: result.revision }] : [];
}

/** Applies an operation to a store whose revision is known. Returns no state if it could not have this result. */
function applyOperation(state: StoreState, operation: KeyOperation, result: KeyValueResult): StoreState[] {
  const effect = getEffect(state, operation);
  if (effect === null) return [];
  const { isChange, value, expected } = effect;
  if (expected === null || result === null) return expected === result ? [state] : [];
  const { revision } = result;
  if (!isSameResult(expected, result)) return [];
  if (operation.op === "get") return restrictRevision(state, operation.key, revision, revision);
  if (revision !== state.minRevision + (isChange ? 1 : 0)) return [];
  if (!isChange) return [state];
  return [setValue({ ...state, minRevision: revision }, operation.key, value, [revision, revision])];
}

interface Effect {
  readonly isChange: boolean;
  /** The new value of the key; null if it does not exist. */
  readonly value: Value | null;
  /** The expected result, without the revision. */
  readonly expected: ResultFields | null;
}

/** Returns null if the operation is rejected, for example because it adds a number to text. */
function getEffect(state: StoreState, operation: KeyOperation): Effect | null {
  const value = getValue(state, operation.key);
  switch (operation.op) {
    case "get":
      return { isChange: false, value, expected: value === null ? null : { value } };
    case "put":
      return { isChange: true, value: operation.value, expected: {} };
    case "delete":
      return { isChange: value !== null, value: null, expected: { existed: value !== null } };
    case "increment": {
      const sum = toNumber(value) + operation.by;
      return Number.isSafeInteger(sum) ? { isChange: true, value: sum, expected: { value: sum } } : null;
    }
    case "append": {
      const joined = concat(value, operation.value);
      if (joined === null) return null;
      return { isChange: true, value: joined, expected: { bytes: toBytes(joined).length } };
    }
  }
}

const isSameResult = (expected: ResultFields, result: ResultFields): boolean =>
  expected.existed === result.existed &&
  expected.swapped === result.swapped &&
  expected.bytes === result.bytes &&
  expected.succeeded === result.succeeded &&
  areEqual(expected.value, result.value);
