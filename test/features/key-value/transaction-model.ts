/** A simple model of the key-value store: each transaction changes a copy, which replaces the state if it succeeds. */

import { isDeepStrictEqual } from "node:util";
import type { Condition, TransactionCommand } from "../../../src/features/key-value/commands.ts";
import type { Change, KeyValueEntry, OperationOutcome } from "../../../src/features/key-value/responses.ts";
import type { Value } from "../../../src/features/key-value/values.ts";

export class TransactionModel {
  #entries = new Map<string, KeyValueEntry<Value>>();
  changes: Change<Value>[] = [];

  entries(): KeyValueEntry<Value>[] {
    return [...this.#entries.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  do({ compare, success, failure, maxValueBytes }: TransactionCommand): unknown {
    for (const condition of compare) {
      const stored = this.#entries.get(condition.key)?.value;
      if (stored === undefined || !("value" in condition)) continue;
      const isOrdering = condition.relation === "less" || condition.relation === "greater";
      if (isOrdering && typeof stored !== "number") return "NOT_A_NUMBER";
      const types = [typeof stored, typeof condition.value].sort().join();
      if (!isOrdering && types === "number,string" && `${stored}` === `${condition.value}`) return "WRONG_TYPE";
    }
    const succeeded = compare.every((condition) => this.#holds(condition));
    const [entries, changes] = [new Map(this.#entries), [...this.changes]];
    const results: OperationOutcome[] = [];
    const changedKeys: string[] = [];
    const change = (one: { key: string } & ({ type: "put"; value: Value } | { type: "delete" })): number => {
      const revision = changes.length + 1;
      changes.push({ ...one, revision });
      if (one.type === "put") entries.set(one.key, { key: one.key, value: one.value, revision });
      else entries.delete(one.key);
      return revision;
    };
    for (const operation of succeeded ? success : failure) {
      const { op, key } = operation;
      const value = entries.get(key)?.value;
      if (op === "get") {
        results.push(entries.get(key) ?? null);
        continue;
      }
      if (changedKeys.includes(key)) return "INVALID_ARGUMENT";
      changedKeys.push(key);
      if (op === "put") results.push({ revision: change({ type: "put", key, value: operation.value }) });
      else if (op === "delete") {
        if (value !== undefined) change({ type: "delete", key });
        results.push({ existed: value !== undefined, revision: changes.length });
      } else if (op === "increment") {
        if (value !== undefined && typeof value !== "number") return "NOT_A_NUMBER";
        const sum = Number(value ?? 0) + operation.by;
        results.push({ value: sum, revision: change({ type: "put", key, value: sum }) });
      } else {
        const present = value ?? (typeof operation.value === "string" ? "" : new Uint8Array(0));
        if (typeof present === "number" || typeof present !== typeof operation.value) return "WRONG_TYPE";
        const joined =
          typeof present === "string"
            ? `${present}${operation.value}`
            : Uint8Array.of(...(present as Uint8Array), ...(operation.value as Uint8Array));
        const size = Buffer.from(joined as string).byteLength;
        if (size > maxValueBytes) return "TOO_LARGE";
        results.push({ bytes: size, revision: change({ type: "put", key, value: joined }) });
      }
    }
    const { length } = this.changes;
    this.changes = changes.map((one, i) => (i >= length && i + 1 < changes.length ? { ...one, more: true } : one));
    this.#entries = entries;
    return { succeeded, results, revision: changes.length };
  }

  #holds(condition: Condition): boolean {
    const entry = this.#entries.get(condition.key);
    const signs = { equal: [0], not: [-1, 1], less: [-1], greater: [1] }[condition.relation];
    if ("revision" in condition) return signs.includes(Math.sign((entry?.revision ?? 0) - condition.revision));
    if (entry === undefined) return false;
    const [a, b] = [entry.value, condition.value];
    if (typeof a === "number" && typeof b === "number") return signs.includes(Math.sign(a - b));
    return condition.relation === (isDeepStrictEqual(a, b) ? "equal" : "not");
  }
}
