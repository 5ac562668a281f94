/** Transactions as a program writes them. The types of the results follow from the operations. */

import { nearestName } from "../../base/api/options.ts";
import { isPlainObject } from "../../base/codec/plain-value.ts";
import { invalidArgument } from "../../base/errors.ts";
import type { Lease } from "../../client/options.ts";
import { type Checks, type ExpiryOptions, expiryOf } from "./checks.ts";
import { type Condition, MAX_TRANSACTION_LENGTH, type Operation, type TransactionCommand } from "./commands.ts";
import { isOrdering } from "./plan.ts";
import type { KeyValueEntry, KeyValueResults } from "./responses.ts";

/** A value with which a key can be compared. For an object, compare the revision. */
export type Comparable = string | number | bigint | boolean | null | Uint8Array;

/** Compares the key's value or revision with other values, such as `{ lessThan: 5 }`. All given relations must hold. */
interface Relations<T> {
  readonly not?: T;
  readonly lessThan?: number;
  readonly greaterThan?: number;
}

/** A condition of a transaction about one key. All fields that are set must hold. */
export interface Comparison {
  readonly key: string;
  /**
   * The value that the key must have, or relations to other values. `lessThan` and `greaterThan` need numbers
   * on both sides. If the key does not exist, no relation holds, not even `not`.
   */
  readonly value?: Comparable | Relations<Comparable>;
  /** The revision of the key's most recent change; 0 if the key does not exist. */
  readonly revision?: number | Relations<number>;
  readonly exists?: boolean;
}

type OperationName = "get" | "put" | "delete" | "increment" | "append";
/** The type of one operation, such as `{ put: key }`. It forbids the names of the other operations. */
type KeyUnder<Name extends OperationName, Arguments = unknown> = { readonly [_ in Name]: string } & {
  readonly [_ in Exclude<OperationName, Name>]?: never;
} & Arguments;

/** An operation of a transaction, which reads or changes a key. */
export type TransactionOperation =
  | KeyUnder<"get">
  | KeyUnder<"put", { readonly value: unknown } & ExpiryOptions>
  | KeyUnder<"delete">
  /** The default of `by` is 1. */
  | KeyUnder<"increment", { readonly by?: number } & ExpiryOptions>
  | KeyUnder<"append", { readonly value: string | Uint8Array }>;

/** A transaction. All fields are optional: without comparisons, it succeeds. */
export interface Transaction<
  Then extends readonly TransactionOperation[] = readonly TransactionOperation[],
  Else extends readonly TransactionOperation[] = readonly TransactionOperation[],
> {
  readonly if?: readonly Comparison[];
  /** The operations to run, in order, if all comparisons hold. */
  readonly then?: Then;
  /** The operations to run otherwise. */
  readonly else?: Else;
}

/**
 * The result of an operation in a transaction. It has the same type as the result of the client's method of that name.
 */
export type OperationResult<Of> = Of extends { readonly get: string }
  ? KeyValueEntry | null
  : Of extends { readonly put: string }
    ? KeyValueResults["put"]
    : Of extends { readonly delete: string }
      ? KeyValueResults["delete"]
      : Of extends { readonly increment: string }
        ? KeyValueResults["increment"]
        : KeyValueResults["append"];

/** The results of operations, in the same order. */
type OperationResults<Of extends readonly TransactionOperation[]> = {
  readonly [Index in keyof Of]: OperationResult<Of[Index]>;
};

/**
 * The result of a transaction. If all comparisons held, `succeeded` is true, and `results` are those of `then`.
 * Otherwise they are those of `else`. `revision` is the store's revision after the transaction.
 */
export type TransactionResult<
  Then extends readonly TransactionOperation[],
  Else extends readonly TransactionOperation[],
> =
  | { readonly succeeded: true; readonly results: OperationResults<Then>; readonly revision: number }
  | { readonly succeeded: false; readonly results: OperationResults<Else>; readonly revision: number };

/** Checks a transaction and converts it to a command. @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE` */
export function toTransactionCommand(transaction: Transaction, checks: Checks): TransactionCommand {
  checkFields(transaction, ["if", "then", "else"], "A transaction must be { if, then, else }");
  const { maxValueBytes, maxTransactionBytes: maxBytes } = checks;
  const compare = getList(transaction, "if").flatMap((comparison) => toConditions(comparison, checks));
  checkLength(compare, "comparisons");
  const success = toOperations(getList(transaction, "then"), checks);
  const failure = toOperations(getList(transaction, "else"), checks);
  return { op: "transaction", compare, success, failure, maxValueBytes, maxBytes };
}

/** Returns the lease of the operations of a valid transaction. @throws ConclaveError `INVALID_ARGUMENT` */
export function leaseOf(transaction: Transaction): Lease | undefined {
  const operations = [...getList(transaction, "then"), ...getList(transaction, "else")];
  const [lease, other] = new Set(operations.flatMap((one) => ("lease" in one ? (one.lease ?? []) : [])));
  if (other !== undefined) throw invalidArgument("All operations of a transaction must use the same lease.");
  return lease;
}

const RELATIONS = { not: "not", lessThan: "less", greaterThan: "greater" } as const;
type RelationName = keyof typeof RELATIONS;

/**
 * Converts a comparison to conditions. Rejects unknown fields, because ignoring a misspelt field could let a
 * transaction succeed that should fail.
 */
function toConditions(comparison: Comparison, checks: Checks): Condition[] {
  const rule = "A comparison must have a key, and value, revision or exists";
  checkFields(comparison, ["key", "value", "revision", "exists"], rule);
  const { key, exists } = comparison;
  checks.key(key);
  const conditions: Condition[] = [];
  if ("value" in comparison) {
    for (const { relation, to } of toRelations(comparison.value, (value) => !hasRelations(value))) {
      const condition = { key, relation, value: checks.operand(to) };
      if (isOrdering(condition) && typeof condition.value !== "number") {
        throw invalidArgument('lessThan and greaterThan need a finite number, such as 10 and not "10".');
      }
      conditions.push(condition);
    }
  }
  if ("revision" in comparison) {
    for (const { relation, to } of toRelations(comparison.revision, () => false)) {
      checks.revision(to);
      conditions.push({ key, relation, revision: to });
    }
  }
  if ("exists" in comparison) {
    if (typeof exists !== "boolean") throw invalidArgument("exists must be true or false.");
    conditions.push({ key, relation: exists ? "not" : "equal", revision: 0 });
  }
  if (conditions.length === 0) throw invalidArgument(`${rule}.`);
  return conditions;
}

/** Returns true for `Relations`, even with a misspelt name. `Checks.operand` has the message for all other objects. */
const hasRelations = (given: object): boolean =>
  isPlainObject(given) && Object.keys(given).some((name) => nearestName(name, Object.keys(RELATIONS)) !== null);

/** @param isOperand returns true for objects that are values, and not `Relations` */
function toRelations<T>(
  given: T | Relations<T> | undefined,
  isOperand: (given: object) => boolean,
): { readonly relation: Condition["relation"]; readonly to: T }[] {
  if (typeof given !== "object" || given === null || isOperand(given)) return [{ relation: "equal", to: given as T }];
  const names = Object.keys(RELATIONS) as RelationName[];
  const rule = "A key must be compared with a value, or with { not }, { lessThan } or { greaterThan }";
  checkFields(given, names, rule);
  const relations = given as { readonly [Name in RelationName]: T };
  const found = names.filter((name) => name in relations);
  if (found.length === 0) throw invalidArgument(`${rule}.`);
  return found.map((name) => ({ relation: RELATIONS[name], to: relations[name] }));
}

/** The arguments of each operation, besides the key. */
const ARGUMENTS: { readonly [Name in OperationName]: readonly string[] } = {
  get: [],
  put: ["value", "ttlMs", "lease"],
  delete: [],
  increment: ["by", "ttlMs", "lease"],
  append: ["value"],
};
const OPERATION_NAMES = Object.keys(ARGUMENTS) as OperationName[];
const OPERATION_RULE =
  "An operation must be { get }, { put, value }, { delete }, { increment, by } or { append, value }";

function toOperations(given: readonly TransactionOperation[], checks: Checks): Operation[] {
  checkLength(given, "operations in then, and in else");
  const changed = new Set<string>();
  return Array.from(given, (one) => {
    const operation = toOperation(one, checks);
    const { op, key } = operation;
    if (op === "get") return operation;
    if (changed.has(key)) throw invalidArgument("A transaction can change a key only once.");
    changed.add(key);
    return operation;
  });
}

function toOperation(given: TransactionOperation, checks: Checks): Operation {
  const op = typeof given === "object" && given !== null ? OPERATION_NAMES.find((name) => name in given) : undefined;
  if (op === undefined) throw invalidArgument(`${OPERATION_RULE}.`);
  checkFields(given, [op, ...ARGUMENTS[op]], OPERATION_RULE);
  // The cast claims that all arguments exist. The checks below reject those that are missing.
  const {
    [op]: key,
    value,
    by = 1,
    ...options
  } = given as unknown as Readonly<Record<OperationName, string>> & {
    readonly value: unknown;
    readonly by?: number;
  } & ExpiryOptions;
  checks.key(key);
  switch (op) {
    case "get":
    case "delete":
      return { op, key };
    case "put":
      return { op, key, value: checks.value(value), expiry: expiryOf(options) };
    case "append":
      return { op, key, value: checks.sequence(value) };
    case "increment":
      checks.increment(by);
      return { op, key, by, expiry: expiryOf(options) };
  }
}

function getList<Name extends keyof Transaction>(
  transaction: Transaction,
  name: Name,
): NonNullable<Transaction[Name]> | [] {
  const list = transaction[name] ?? [];
  if (!Array.isArray(list)) throw invalidArgument(`"${name}" of a transaction must be an array.`);
  return list;
}

function checkLength(list: readonly unknown[], items: string): void {
  if (list.length <= MAX_TRANSACTION_LENGTH) return;
  throw invalidArgument(`A transaction can have ${MAX_TRANSACTION_LENGTH} ${items}, not ${list.length}.`);
}

/** @param rule describes the valid fields, for the error message */
function checkFields(given: object, known: readonly string[], rule: string): void {
  if (typeof given !== "object" || given === null) throw invalidArgument(`${rule}.`);
  const unknown = Object.keys(given).find((name) => !known.includes(name));
  if (unknown === undefined) return;
  const nearest = nearestName(unknown, known);
  throw invalidArgument(`${rule}, not "${unknown}".${nearest === null ? "" : ` Did you mean "${nearest}"?`}`);
}
