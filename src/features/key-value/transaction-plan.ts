/** Runs a transaction without changing the state, so that a transaction whose operations fail changes nothing. */

import { type KeyValueEntry, type Rejected, type Value, valueBytes } from "./payload-parts.ts";
import {
  type Condition,
  type Operation,
  type OperationOutcome,
  TRANSACTION_BYTES_MAX,
  type TransactionCommand,
  type TransactionOutcome,
} from "./transaction-payloads.ts";
import {
  addToValue,
  appendToValue,
  areEqual,
  compareValues,
  entryValueBytes,
  quoteKey,
  rememberValueBytes,
  type Work,
} from "./value-operations.ts";

/** The state before the transaction. */
interface Entries {
  get(key: string): KeyValueEntry | undefined;
}

type ChangingOperation = Exclude<Operation, { readonly op: "get" }>;

export class TransactionPlan {
  /** The changes to make if `run` succeeds, in order. Each gets the next revision. A null value deletes the key. */
  readonly changes: { readonly key: string; readonly value: Value | null; readonly bytes: number }[] = [];
  readonly #command: TransactionCommand;
  readonly #present: Entries;
  readonly #bytesMax: number;
  /** The keys that earlier operations have changed; null if they have deleted the key. */
  readonly #changed = new Map<string, KeyValueEntry | null>();
  readonly #work: Work;
  #revision: number;
  #writtenBytes = 0;
  #readBytes = 0;

  /** @param revision that of the store before the transaction */
  constructor(command: TransactionCommand, present: Entries, revision: number, work: Work) {
    this.#command = command;
    this.#present = present;
    this.#revision = revision;
    this.#work = work;
    this.#bytesMax = Math.min(command.bytesMax, TRANSACTION_BYTES_MAX);
  }

  /** Fills `changes`. If the transaction is rejected, they must not be made. Can be called only once. */
  run(): TransactionOutcome | Rejected {
    const { compare, success, failure } = this.#command;
    const succeeded = compare.every((condition) => holds(condition, this.#present.get(condition.key)));
    const results: OperationOutcome[] = [];
    for (const operation of succeeded ? success : failure) {
      const result = operation.op === "get" ? this.#read(operation.key) : this.#change(operation);
      if (result !== null && "code" in result) return result;
      results.push(result);
    }
    return { succeeded, results, revision: this.#revision };
  }

  #read(key: string): OperationOutcome | Rejected {
    const entry = this.#entry(key);
    if (entry !== null) this.#readBytes += valueBytes(key) + entryValueBytes(entry);
    return this.#readBytes > this.#bytesMax ? tooLarge("ANSWER_TOO_LARGE", "read", this.#bytesMax) : entry;
  }

  #change(operation: ChangingOperation): OperationOutcome | Rejected {
    const { key } = operation;
    // Like etcd: only watches could see the first of two changes.
    if (this.#changed.has(key)) {
      const message = `A transaction can change a key only once, but this one changes ${quoteKey(key)} twice.`;
      return { code: "INVALID_ARGUMENT", message };
    }
    const present = this.#entry(key);
    const change = planChange(operation, present ?? undefined, this.#command.valueBytesMax, this.#work);
    if ("code" in change) return change;
    const { value, result, bytes = valueBytes(value ?? "") } = change;
    if (value !== null || present !== null) {
      this.#revision++;
      this.#writtenBytes += valueBytes(key) + bytes;
      this.changes.push({ key, value, bytes });
    }
    if (this.#writtenBytes > this.#bytesMax) return tooLarge("TOO_LARGE", "write", this.#bytesMax);
    const entry = value === null ? null : { key, value, revision: this.#revision };
    if (entry !== null) rememberValueBytes(entry, bytes);
    this.#changed.set(key, entry);
    return { ...result, revision: this.#revision };
  }

  /** Returns the entry as the operations before have left it. */
  #entry(key: string): KeyValueEntry | null {
    const changed = this.#changed.get(key);
    return changed === undefined ? (this.#present.get(key) ?? null) : changed;
  }
}

/** Returns the new value of the key, its size if it is known, and the result of the operation without its revision. */
function planChange(
  operation: ChangingOperation,
  present: KeyValueEntry | undefined,
  valueBytesMax: number,
  work: Work,
) {
  const { op, key } = operation;
  switch (op) {
    case "put":
      return { value: operation.value, result: {} };
    case "delete":
      return { value: null, result: { existed: present !== undefined } };
    case "increment": {
      const sum = addToValue(key, present?.value, operation.by);
      return typeof sum === "number" ? { value: String(sum), result: { value: sum } } : sum;
    }
    case "append": {
      const appended = appendToValue(key, present, operation.value, valueBytesMax, work);
      if ("code" in appended) return appended;
      const { value, bytes } = appended;
      return { value, bytes, result: { bytes } };
    }
  }
}

function holds(condition: Condition, entry: KeyValueEntry | undefined): boolean {
  const { relation } = condition;
  if ("revision" in condition) return isInRelation(relation, (entry?.revision ?? 0) - condition.revision);
  // A key that does not exist has no value: no comparison holds, not even "not".
  if (entry === undefined) return false;
  if (relation === "equal" || relation === "not") {
    return areEqual(entry.value, condition.value) === (relation === "equal");
  }
  return isInRelation(relation, compareValues(entry.value, condition.value));
}

/** @param difference 0 if both sides are equal, below 0 if the left one is less, NaN if they can't be compared */
function isInRelation(relation: Condition["relation"], difference: number): boolean {
  switch (relation) {
    case "equal":
      return difference === 0;
    case "not":
      return difference !== 0;
    case "less":
      return difference < 0;
    case "greater":
      return difference > 0;
  }
}

const tooLarge = (code: "TOO_LARGE" | "ANSWER_TOO_LARGE", verb: "read" | "write", bytesMax: number): Rejected => ({
  code,
  message: `The transaction would ${verb} more than ${bytesMax} bytes.`,
});
