/** The client of a key space: checks arguments, encodes commands and queries, and decodes the responses. */

import type { OptionTypes } from "../../base/api/options.ts";
import { decodeValue, encodeValue } from "../../base/codec/value-codec.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { ConclaveError, isErrorCode } from "../../base/errors.ts";
import { decodeResponse } from "../../client/errors.ts";
import type { Leases } from "../../client/leases.ts";
import type { StateMachineClient } from "../../client/machine-client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  type ClientOptions,
  type ListOptions,
  type ReadOptions,
  type WatchOptions,
} from "../../client/options.ts";
import type { WatchSource } from "../../client/watches.ts";
import { Checks, type ExpiryOptions, expiryOf } from "./checks.ts";
import { type Expected, encodeCommand, encodeQuery, type KeyValueCommand, MAX_DELETED_KEYS } from "./commands.ts";
import {
  type Change,
  decodeChanges,
  decodePage,
  decodeResult,
  decodeTransactionOutcome,
  decodeUpdateResult,
  type KeyValueEntry,
  type KeyValueOp,
  type KeyValuePage,
  type KeyValueResults,
  type Rejected,
} from "./responses.ts";
import {
  type Comparable,
  leaseOf,
  type Transaction,
  type TransactionOperation,
  type TransactionResult,
  toTransactionCommand,
} from "./transactions.ts";
import type { Value } from "./values.ts";

/** Options of `put`, `cas` and `increment`. */
export interface PutOptions extends CallOptions, ExpiryOptions {}

export const PUT_OPTIONS: OptionTypes<PutOptions> = { ...CALL_OPTIONS, ttlMs: "number?", lease: "object?" };

/**
 * A key-value store. It takes the values of the program, and returns them as they are stored.
 * `KeyValueMethods` decodes them, and documents the methods. Another backend, such as etcd, can implement them.
 */
export interface KeyValueStore {
  get(key: string, options?: ReadOptions): Promise<KeyValueEntry<Value> | null>;
  list(prefix: string, options?: ListOptions): Promise<KeyValuePage<Value>>;
  watch(key: string, options?: WatchOptions): AsyncIterableIterator<Change<Value>>;
  watchPrefix(prefix: string, options?: WatchOptions): AsyncIterableIterator<Change<Value>>;
  put(key: string, value: unknown, options?: PutOptions): Promise<KeyValueResults["put"]>;
  delete(key: string, options?: CallOptions): Promise<KeyValueResults["delete"]>;
  deletePrefix(prefix: string, options?: CallOptions): Promise<KeyValueResults["deletePrefix"]>;
  cas(
    key: string,
    expected: Expected<Comparable>,
    value: unknown,
    options?: PutOptions,
  ): Promise<KeyValueResults["cas"]>;
  increment(key: string, by?: number, options?: PutOptions): Promise<KeyValueResults["increment"]>;
  append(key: string, value: string | Uint8Array, options?: CallOptions): Promise<KeyValueResults["append"]>;
  transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options?: CallOptions): Promise<TransactionResult<Then, Else>>;
}

/** The parts of a client that a feature with a space needs, on any backend. */
export interface SpaceClientOptions {
  readonly environment: ClientEnvironment;
  readonly leases: Leases;
  readonly store: KeyValueStore;
}

/** The key space of a feature, on any backend. See `spaces.ts`. */
export interface KeySpace extends KeyValueStore {
  /** Deletes all keys with a prefix, in several steps if there are many. */
  clear(prefix: string): Promise<void>;
  /** Runs the function `update` of the space on a key, and returns its result. */
  update(key: string, args: unknown, options?: CallOptions): Promise<unknown>;
}

export class KeyValueClient implements KeySpace {
  readonly #client: StateMachineClient;
  readonly #checks: Checks;
  readonly #space: string;

  /** @param space see `spaces.ts` */
  constructor(client: StateMachineClient, limits: Pick<ClientOptions, "maxKeyBytes" | "maxValueBytes">, space = "") {
    this.#client = client;
    this.#checks = new Checks(limits, space);
    this.#space = space;
  }

  async get(key: string, options: ReadOptions = {}): Promise<KeyValueEntry<Value> | null> {
    this.#checks.key(key);
    const response = await this.#client.query(encodeQuery({ op: "get", key }, this.#space), options);
    return readPage(response).entries[0] ?? null;
  }

  async list(prefix: string, options: ListOptions = {}): Promise<KeyValuePage<Value>> {
    const query = encodeQuery({ op: "list", prefix, ...this.#checks.list(prefix, options) }, this.#space);
    return readPage(await this.#client.query(query, options));
  }

  watch(key: string, options: WatchOptions = {}): AsyncIterableIterator<Change<Value>> {
    return this.#watch(key, true, options);
  }

  watchPrefix(prefix: string, options: WatchOptions = {}): AsyncIterableIterator<Change<Value>> {
    return this.#watch(prefix, false, options);
  }

  #watch(prefix: string, isExact: boolean, options: WatchOptions): AsyncIterableIterator<Change<Value>> {
    this.#checks.watch(prefix, options);
    const source: WatchSource<Change<Value>> = {
      id: JSON.stringify([this.#space, prefix, isExact]),
      // Uses `get` only for the store's revision in its response. The key is the prefix, because the client's secret
      // might allow no other key.
      newestQuery: encodeQuery({ op: "get", key: prefix }, this.#space),
      newest: (response) => decodePage(response).revision,
      query: (from, limit) => encodeQuery({ op: "changes", prefix, isExact, fromRevision: from, limit }, this.#space),
      read: decodeChanges,
    };
    return this.#client.watch(source, options);
  }

  put(key: string, value: unknown, options: PutOptions = {}): Promise<KeyValueResults["put"]> {
    return this.#submit(() => ({ op: "put", key, value: this.#checks.value(value) }), DECODERS.put, options);
  }

  delete(key: string, options: CallOptions = {}): Promise<KeyValueResults["delete"]> {
    return this.#submit(() => ({ op: "delete", key }), DECODERS.delete, options);
  }

  deletePrefix(prefix: string, options: CallOptions = {}): Promise<KeyValueResults["deletePrefix"]> {
    return this.#submit(() => ({ op: "deletePrefix", prefix }), DECODERS.deletePrefix, options);
  }

  cas(
    key: string,
    expected: Expected<Comparable>,
    value: unknown,
    options: PutOptions = {},
  ): Promise<KeyValueResults["cas"]> {
    const checks = this.#checks;
    return this.#submit(
      () => ({ op: "cas", key, expected: checks.expected(expected), value: checks.value(value) }),
      DECODERS.cas,
      options,
    );
  }

  increment(key: string, by = 1, options: PutOptions = {}): Promise<KeyValueResults["increment"]> {
    return this.#submit(() => ({ op: "increment", key, by }), DECODERS.increment, options);
  }

  append(key: string, value: string | Uint8Array, options: CallOptions = {}): Promise<KeyValueResults["append"]> {
    const { maxValueBytes } = this.#checks;
    return this.#submit(
      () => ({ op: "append", key, value: this.#checks.sequence(value), maxValueBytes }),
      DECODERS.append,
      options,
    );
  }

  async transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options: CallOptions = {}): Promise<TransactionResult<Then, Else>> {
    const command = toTransactionCommand(transaction, this.#checks);
    const bytes = encodeCommand(command, this.#space);
    this.#checks.transaction(bytes);
    const decode = decoder((response) => decodeTransactionOutcome(command, response));
    const outcome = await this.#client.submit(bytes, decode, { ...options, lease: leaseOf(transaction) });
    // The cast is safe, because the decoder has read one result of the right type for each operation.
    return outcome as TransactionResult<Then, Else>;
  }

  async clear(prefix: string): Promise<void> {
    for (let deleted = MAX_DELETED_KEYS; deleted === MAX_DELETED_KEYS;) {
      ({ deleted } = await this.#submit(() => ({ op: "deleteFirst", prefix }), DECODERS.deletePrefix, {}));
    }
  }

  async update(key: string, args: unknown, options: CallOptions = {}): Promise<unknown> {
    this.#checks.key(key);
    const command = encodeCommand({ op: "update", key, args: encodeValue(args) }, this.#space);
    return decodeValue(await this.#client.submit(command, decoder(decodeUpdateResult), options));
  }

  #submit<T>(build: () => KeyValueCommand, decode: (response: Uint8Array) => T, options: PutOptions): Promise<T> {
    let bytes: Uint8Array;
    try {
      const command = build();
      this.#checks.key("prefix" in command ? command.prefix : command.key);
      if (command.op === "increment") this.#checks.increment(command.by);
      const expiry = expiryOf(options);
      bytes = encodeCommand(expiry === undefined ? command : Object.assign(command, { expiry }), this.#space);
    } catch (error) {
      return Promise.reject(error);
    }
    return this.#client.submit(bytes, decode, options);
  }
}

const readPage = (response: Uint8Array): KeyValuePage<Value> =>
  decodeResponse("BAD_MESSAGE", () => decodePage(response));

/** Returns a function that decodes the response to a command, and throws a ConclaveError if it is a rejection. */
const decoder =
  <Result extends object>(decode: (response: Uint8Array) => Result | Rejected<string>) =>
  (response: Uint8Array): Result => {
    const result = decodeResponse("UNKNOWN_OUTCOME", () => decode(response));
    if (!("code" in result)) return result;
    throw new ConclaveError(isErrorCode(result.code) ? result.code : "MACHINE_FAILED", result.message);
  };

const resultDecoder = <Op extends KeyValueOp>(op: Op) =>
  decoder<KeyValueResults[Op]>((response) => decodeResult(op, response));

/** Shared by all calls, so that calls need no closures of their own. */
const DECODERS = {
  put: resultDecoder("put"),
  delete: resultDecoder("delete"),
  deletePrefix: resultDecoder("deletePrefix"),
  cas: resultDecoder("cas"),
  increment: resultDecoder("increment"),
  append: resultDecoder("append"),
} as const;
