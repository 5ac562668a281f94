/** The client of the key-value store: checks arguments, encodes commands and queries, and decodes the answers. */

import { decodeResponse } from "../../client/errors.ts";
import type { CallOptions, ConnectOptions, ListOptions, ReadOptions, WatchOptions } from "../../client/options.ts";
import type { StateMachineClient } from "../../client/state-machine-client.ts";
import type { WatchSource } from "../../client/watches.ts";
import { ConclaveError, isErrorCode } from "../../platform/errors.ts";
import { Checks } from "./checks.ts";
import {
  type Change,
  decodeChanges,
  decodePage,
  decodeResult,
  type Expected,
  encodeCommand,
  encodeQuery,
  type KeyValueCommand,
  type KeyValueEntry,
  type KeyValuePage,
  type KeyValueQuery,
  type KeyValueResults,
  type Value,
} from "./payloads.ts";
import { decodeTransactionOutcome, type TransactionCommand, type TransactionOutcome } from "./transaction-payloads.ts";
import {
  type Transaction,
  type TransactionOperation,
  type TransactionResult,
  toTransactionCommand,
} from "./transactions.ts";

/** A key-value store. `BaseClient` documents the methods. Another backend, such as etcd, can implement them. */
export interface KeyValueStore {
  get(key: string, options?: ReadOptions): Promise<KeyValueEntry | null>;
  list(prefix: string, options?: ListOptions): Promise<KeyValuePage>;
  watch(prefix: string, options?: WatchOptions): AsyncIterableIterator<Change>;
  put(key: string, value: Value, options?: CallOptions): Promise<KeyValueResults["put"]>;
  delete(key: string, options?: CallOptions): Promise<KeyValueResults["delete"]>;
  deletePrefix(prefix: string, options?: CallOptions): Promise<KeyValueResults["deletePrefix"]>;
  cas(key: string, expected: Expected, value: Value, options?: CallOptions): Promise<KeyValueResults["cas"]>;
  increment(key: string, by?: number, options?: CallOptions): Promise<KeyValueResults["increment"]>;
  append(key: string, value: Value, options?: CallOptions): Promise<KeyValueResults["append"]>;
  transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options?: CallOptions): Promise<TransactionResult<Then, Else>>;
}

export class KeyValueClient implements KeyValueStore {
  readonly #client: StateMachineClient;
  readonly #checks: Checks;

  constructor(client: StateMachineClient, limits: Pick<ConnectOptions, "keyBytesMax" | "valueBytesMax">) {
    this.#client = client;
    this.#checks = new Checks(limits);
  }

  async get(key: string, options: ReadOptions = {}): Promise<KeyValueEntry | null> {
    this.#checks.key(key);
    const { entries } = await this.#query({ op: "get", key }, options);
    return entries[0] ?? null;
  }

  async list(prefix: string, options: ListOptions = {}): Promise<KeyValuePage> {
    return this.#query({ op: "list", prefix, ...this.#checks.list(prefix, options) }, options);
  }

  watch(prefix: string, options: WatchOptions = {}): AsyncIterableIterator<Change> {
    this.#checks.watch(prefix, options);
    const source: WatchSource<Change> = {
      // The answer contains the revision of the store, and the key of the client may only allow the prefix.
      newestQuery: encodeQuery({ op: "get", key: prefix }),
      newest: (answer) => decodePage(answer).revision,
      query: (from, limit) => encodeQuery({ op: "changes", prefix, fromRevision: from, limit }),
      read: decodeChanges,
    };
    return this.#client.watch(source, options);
  }

  put(key: string, value: Value, options: CallOptions = {}): Promise<KeyValueResults["put"]> {
    return this.#submit({ op: "put", key, value }, options);
  }

  delete(key: string, options: CallOptions = {}): Promise<KeyValueResults["delete"]> {
    return this.#submit({ op: "delete", key }, options);
  }

  deletePrefix(prefix: string, options: CallOptions = {}): Promise<KeyValueResults["deletePrefix"]> {
    return this.#submit({ op: "deletePrefix", prefix }, options);
  }

  cas(key: string, expected: Expected, value: Value, options: CallOptions = {}): Promise<KeyValueResults["cas"]> {
    return this.#submit({ op: "cas", key, expected, value }, options);
  }

  increment(key: string, by = 1, options: CallOptions = {}): Promise<KeyValueResults["increment"]> {
    return this.#submit({ op: "increment", key, by }, options);
  }

  append(key: string, value: Value, options: CallOptions = {}): Promise<KeyValueResults["append"]> {
    return this.#submit({ op: "append", key, value, valueBytesMax: this.#checks.valueBytesMax }, options);
  }

  transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options: CallOptions = {}): Promise<TransactionResult<Then, Else>> {
    let command: TransactionCommand;
    let bytes: Uint8Array;
    try {
      command = toTransactionCommand(transaction, this.#checks);
      bytes = encodeCommand(command);
      this.#checks.transaction(bytes);
    } catch (error) {
      return Promise.reject(error);
    }
    const decode = (answer: Uint8Array): TransactionOutcome =>
      checkResult(decodeResponse("UNKNOWN_OUTCOME", () => decodeTransactionOutcome(command, answer)));
    // The results have the types of the operations: one for each that was encoded.
    return this.#client.submit(bytes, decode as (answer: Uint8Array) => TransactionResult<Then, Else>, options);
  }

  #submit<C extends KeyValueCommand>(command: C, options: CallOptions): Promise<KeyValueResults[C["op"]]> {
    let bytes: Uint8Array;
    try {
      this.#checks.command(command);
      bytes = encodeCommand(command);
    } catch (error) {
      return Promise.reject(error);
    }
    return this.#client.submit(bytes, RESULT_DECODERS[command.op] as ResultDecoder<C["op"]>, options);
  }

  async #query(query: KeyValueQuery, options: ReadOptions): Promise<KeyValuePage> {
    const bytes = await this.#client.query(encodeQuery(query), options);
    return decodeResponse("BAD_MESSAGE", () => decodePage(bytes));
  }
}

type ResultDecoder<Op extends keyof KeyValueResults> = (bytes: Uint8Array) => KeyValueResults[Op];

const resultDecoder =
  <Op extends keyof KeyValueResults>(op: Op): ResultDecoder<Op> =>
  (bytes) =>
    checkResult(decodeResponse("UNKNOWN_OUTCOME", () => decodeResult<Op>(op, bytes)));

/** @throws ConclaveError if the state machine has rejected the command */
function checkResult<Result extends object>(
  result: Result | { readonly code: string; readonly message: string },
): Result {
  if (!("code" in result)) return result;
  throw new ConclaveError(isErrorCode(result.code) ? result.code : "MACHINE_FAILED", result.message);
}

/** Shared by all calls, so that calls need no closures of their own. */
const RESULT_DECODERS: { readonly [Op in keyof KeyValueResults]: ResultDecoder<Op> } = {
  put: resultDecoder("put"),
  delete: resultDecoder("delete"),
  deletePrefix: resultDecoder("deletePrefix"),
  cas: resultDecoder("cas"),
  increment: resultDecoder("increment"),
  append: resultDecoder("append"),
};
