/** A client whose calls are recorded, for `checkLinearizability`. */

import { ConclaveError } from "../../../src/base/errors.ts";
import type {
  CallOptions,
  Client,
  ReadOptions,
  Transaction,
  TransactionOperation,
  TransactionResult,
} from "../../../src/client.ts";
import type { Expected } from "../../../src/features/key-value/commands.ts";
import type { KeyValueResults } from "../../../src/features/key-value/responses.ts";
import type { Comparable } from "../../../src/features/key-value/transactions.ts";
import type { History } from "./history.ts";
import type { KeyValueOperation, KeyValueResult } from "./key-value-model.ts";
import type { Value } from "./key-value-state.ts";

/** A failed command can have taken effect only if its error is `UNKNOWN_OUTCOME` or `MACHINE_FAILED`. */
const hasNoEffect = (error: unknown): boolean =>
  error instanceof ConclaveError && error.code !== "UNKNOWN_OUTCOME" && error.code !== "MACHINE_FAILED";

type RecordedMethods = Pick<Client, "get" | "put" | "delete" | "cas" | "increment" | "append" | "transaction">;

/**
 * Forwards calls to a client, and records them with their results in a history. Do not use stale reads: they are not
 * linearizable.
 */
export class RecordedClient {
  readonly #client: RecordedMethods;
  readonly #name: string;
  readonly #history: History<KeyValueOperation, KeyValueResult>;

  /** @param name the name of the client in the history */
  constructor(client: RecordedMethods, name: string, history: History<KeyValueOperation, KeyValueResult>) {
    this.#client = client;
    this.#name = name;
    this.#history = history;
  }

  get(key: string, options: ReadOptions = {}): ReturnType<Client["get"]> {
    return this.#record({ op: "get", key }, () => this.#client.get(key, options));
  }

  put(key: string, value: Value, options: CallOptions = {}): Promise<KeyValueResults["put"]> {
    return this.#record({ op: "put", key, value }, () => this.#client.put(key, value, options));
  }

  delete(key: string, options: CallOptions = {}): Promise<KeyValueResults["delete"]> {
    return this.#record({ op: "delete", key }, () => this.#client.delete(key, options));
  }

  cas(
    key: string,
    expected: Expected<Comparable>,
    value: Value,
    options: CallOptions = {},
  ): Promise<KeyValueResults["cas"]> {
    return this.#record({ op: "cas", key, expected, value }, () => this.#client.cas(key, expected, value, options));
  }

  increment(key: string, by = 1, options: CallOptions = {}): Promise<KeyValueResults["increment"]> {
    return this.#record({ op: "increment", key, by }, () => this.#client.increment(key, by, options));
  }

  append(key: string, value: string | Uint8Array, options: CallOptions = {}): Promise<KeyValueResults["append"]> {
    return this.#record({ op: "append", key, value }, () => this.#client.append(key, value, options));
  }

  transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options: CallOptions = {}): Promise<TransactionResult<Then, Else>> {
    return this.#record<TransactionResult<Then, Else>>({ op: "transaction", ...transaction }, () =>
      this.#client.transaction(transaction, options),
    );
  }

  async #record<Result extends KeyValueResult>(
    operation: KeyValueOperation,
    send: () => Promise<Result>,
  ): Promise<Result> {
    const call = this.#history.invoke(this.#name, operation);
    try {
      const result = await send();
      call.ok(result);
      return result;
    } catch (error) {
      if (operation.op === "get" || hasNoEffect(error)) call.fail();
      else call.unknown();
      throw error;
    }
  }
}
