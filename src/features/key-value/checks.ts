/** Checks of the arguments of a client, before it sends a command. */

import { invalidArgument } from "../../client/errors.ts";
import type { ConnectOptions, ListOptions, WatchOptions } from "../../client/options.ts";
import { commandBytesMax, DEFAULT_LIMITS } from "../../platform/limits.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import { type Expected, type KeyValueCommand, LIST_LIMIT_MAX, type Value, valueBytes } from "./payloads.ts";
import { checkSize } from "./size-checks.ts";
import { TRANSACTION_BYTES_MAX } from "./transaction-payloads.ts";

const DEFAULT_LIST_LIMIT = 100;

type ExpectedFields = { readonly value?: Value; readonly revision?: number };
const EXPECTED_FIELDS: OptionTypes<ExpectedFields> = { value: "string or object?", revision: "number?" };

/** The checks throw `INVALID_ARGUMENT` or `TOO_LARGE`. */
export class Checks {
  readonly keyBytesMax: number;
  readonly valueBytesMax: number;
  readonly transactionBytesMax: number;

  constructor({
    keyBytesMax = DEFAULT_LIMITS.keyBytesMax,
    valueBytesMax = DEFAULT_LIMITS.valueBytesMax,
  }: Pick<ConnectOptions, "keyBytesMax" | "valueBytesMax">) {
    this.keyBytesMax = keyBytesMax;
    this.valueBytesMax = valueBytesMax;
    this.transactionBytesMax = Math.min(commandBytesMax({ keyBytesMax, valueBytesMax }), TRANSACTION_BYTES_MAX);
  }

  command(command: KeyValueCommand): void {
    this.key(command.op === "deletePrefix" ? command.prefix : command.key);
    if ("value" in command) this.value(command.value);
    if (command.op === "cas") this.#expected(command.expected);
    if (command.op === "increment") this.increment(command.by);
  }

  key(key: string): void {
    if (typeof key !== "string" || !key.isWellFormed())
      throw invalidArgument("A key must be a string without lone surrogates.");
    // A UTF-16 unit has at most three bytes in UTF-8, so the exact size of short keys is not needed.
    if (key.length * 3 > this.keyBytesMax) checkSize("key", valueBytes(key), this.keyBytesMax);
  }

  /** Returns the options of a list with their defaults. */
  list(
    prefix: string,
    { limit = DEFAULT_LIST_LIMIT, after = "" }: ListOptions,
  ): Required<Pick<ListOptions, "limit" | "after">> {
    if (!Number.isInteger(limit) || limit < 1 || limit > LIST_LIMIT_MAX) {
      throw invalidArgument(`limit must be an integer from 1 to ${LIST_LIMIT_MAX}, not ${limit}.`);
    }
    this.key(prefix);
    this.key(after);
    return { limit, after };
  }

  watch(prefix: string, { fromRevision = 1 }: WatchOptions): void {
    this.key(prefix);
    if (Number.isSafeInteger(fromRevision) && fromRevision >= 1) return;
    throw invalidArgument(`fromRevision must be an integer from 1 on, not ${fromRevision}.`);
  }

  value(value: Value): void {
    if (typeof value === "string" ? !value.isWellFormed() : !(value instanceof Uint8Array)) {
      throw invalidArgument("A value must be a string without lone surrogates, or a Uint8Array.");
    }
    if (value.length * 3 > this.valueBytesMax) checkSize("value", valueBytes(value), this.valueBytesMax);
  }

  revision(revision: number): void {
    if (Number.isSafeInteger(revision) && revision >= 0) return;
    throw invalidArgument("A revision must be an integer from 0 on.");
  }

  increment(by: number): void {
    if (!Number.isSafeInteger(by)) throw invalidArgument("The number to add must be a safe integer.");
  }

  transaction(bytes: Uint8Array): void {
    checkSize("transaction", bytes.byteLength, this.transactionBytesMax);
  }

  #expected(expected: Expected): void {
    checkOptions<ExpectedFields>("the expected state of cas", expected, EXPECTED_FIELDS);
    if (Object.keys(expected).length !== 1) {
      throw invalidArgument("The expected state must be either { value } or { revision }.");
    }
    if ("value" in expected) this.value(expected.value);
    else this.revision(expected.revision);
  }
}
