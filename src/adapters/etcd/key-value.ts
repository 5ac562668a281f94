/** The key-value store on etcd. */

import { closableIterator } from "../../client/closable-iterator.ts";
import { abortedError, timeoutError } from "../../client/errors.ts";
import type { Leases } from "../../client/leases.ts";
import type {
  CallOptions,
  ConnectOptions,
  Lease,
  ListOptions,
  ReadOptions,
  WatchOptions,
} from "../../client/options.ts";
import type {
  Change,
  KeyValueEntry,
  KeyValuePage,
  KeyValueResults,
  TransactionOutcome,
} from "../../features/key-value/answers.ts";
import { Checks, expiryOf } from "../../features/key-value/checks.ts";
import type { KeyValueStore, PutOptions } from "../../features/key-value/client.ts";
import { type Expected, keysOf, type TransactionCommand, type Value } from "../../features/key-value/payloads.ts";
import { type StoredEntry, TransactionPlan, toEntry, Work, type Write } from "../../features/key-value/plan.ts";
import {
  leaseOf,
  type Transaction,
  type TransactionOperation,
  type TransactionResult,
  toTransactionCommand,
} from "../../features/key-value/transactions.ts";
import { ConclaveError, invalidArgument } from "../../platform/errors.ts";
import { retryUntilAvailable } from "../../platform/retry.ts";
import { isAborted, onAbort, sleep } from "../../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { dueOf, ExpiryLeases } from "./expiry.ts";
import type { Gateway } from "./gateway.ts";
import {
  encodeStored,
  KEY_START,
  RECORD_MARK,
  type Record,
  Records,
  revisionOf,
  type TransactionResponse,
} from "./records.ts";

export interface EtcdKeyValueOptions extends Pick<ConnectOptions, "keyBytesMax" | "valueBytesMax"> {
  readonly environment: ClientEnvironment;
  readonly gateway: Gateway;
  /** The first characters of all keys in etcd. */
  readonly prefix: string;
  readonly timeoutMs: number;
  readonly leases: Leases;
  /** The name of a feature's key space. Default: the users' store. */
  readonly space?: string;
}

interface WriteResponse extends TransactionResponse {
  readonly deleted?: string;
}

type Written = WriteResponse & { readonly revision: number };

/** The longest random wait after another client has changed a key between its read and its write. */
const CONFLICT_DELAY_MS_MAX = 100;

export class EtcdKeyValue implements KeyValueStore {
  readonly #options: EtcdKeyValueOptions;
  readonly #records: Records;
  readonly #checks: Checks;
  /** Watches that do not know their first revision yet. */
  readonly #starting = new Set<Promise<unknown>>();
  /** The ends of the last transactions, by their first key. */
  readonly #turns = new Map<string, Promise<unknown>>();
  /** The latest revision in an answer. */
  #lastRevision = 0;

  constructor(options: EtcdKeyValueOptions) {
    const { gateway, prefix, space = "" } = options;
    this.#options = options;
    this.#records =
      space === "" ? new Records(gateway, prefix, KEY_START) : new Records(gateway, `${prefix}${RECORD_MARK}${space}/`);
    this.#checks = new Checks(options, space);
  }

  async get(key: string, options: ReadOptions = {}): Promise<KeyValueEntry | null> {
    this.#checkKeys(key);
    const { entries } = await this.#read({ key: this.#records.encodeKey(key) }, options);
    return entries[0] ?? null;
  }

  async list(prefix: string, options: ListOptions = {}): Promise<KeyValuePage> {
    const { limit, after } = this.#checks.list(prefix, options);
    return this.#read({ ...this.#records.range(prefix, after), limit }, options);
  }

  watch(prefix: string, options: WatchOptions = {}): AsyncIterableIterator<Change> {
    this.#checks.watch(prefix, options);
    rejectNode(options);
    const { fromRevision, signal: callerSignal } = options;
    return closableIterator(callerSignal, (signal) => {
      const start = fromRevision === undefined ? this.#nextRevision(callerSignal) : Promise.resolve(fromRevision);
      const known = start.catch(() => {}).finally(() => this.#starting.delete(known));
      if (fromRevision === undefined) this.#starting.add(known);
      return this.#changes(prefix, start, signal);
    });
  }

  async put(key: string, value: Value, options: PutOptions = {}): Promise<KeyValueResults["put"]> {
    this.#checkKeys(key);
    this.#checks.value(value);
    const expiry = expiryOf(options);
    const { revision } = await (expiry === undefined
      ? this.#write("kv/put", { key: this.#records.encodeKey(key), value: encodeStored(value) }, options)
      : this.#writeIf([], [{ key, value, expiry }], options));
    return { revision };
  }

  async delete(key: string, options: CallOptions = {}): Promise<KeyValueResults["delete"]> {
    this.#checkKeys(key);
    const { deleted, revision } = await this.#write("kv/deleterange", { key: this.#records.encodeKey(key) }, options);
    return { existed: Number(deleted ?? 0) > 0, revision };
  }

  async deletePrefix(prefix: string, options: CallOptions = {}): Promise<KeyValueResults["deletePrefix"]> {
    this.#checks.key(prefix);
    const { deleted, revision } = await this.#write("kv/deleterange", this.#records.range(prefix), options);
    return { deleted: Number(deleted ?? 0), revision };
  }

  async cas(key: string, expected: Expected, value: Value, options: PutOptions = {}): Promise<KeyValueResults["cas"]> {
    this.#checkKeys(key);
    this.#checks.command({ op: "cas", key, expected, value });
    const target =
      "value" in expected
        ? { target: "VALUE", value: encodeStored(expected.value) }
        : { target: "MOD", mod_revision: `${expected.revision}` };
    const compare = [{ key: this.#records.encodeKey(key), ...target }];
    const writes = [{ key, value, expiry: expiryOf(options) }];
    const { succeeded = false, revision } = await this.#writeIf(compare, writes, options);
    return { swapped: succeeded, revision };
  }

  async increment(
    key: string,
    by = 1,
    { ttlMs, lease, ...options }: PutOptions = {},
  ): Promise<KeyValueResults["increment"]> {
    const { results } = await this.transaction({ then: [{ increment: key, by, ttlMs, lease }] }, options);
    return results[0] as KeyValueResults["increment"];
  }

  async append(key: string, value: Value, options: CallOptions = {}): Promise<KeyValueResults["append"]> {
    const { results } = await this.transaction({ then: [{ append: key, value }] }, options);
    return results[0] as KeyValueResults["append"];
  }

  async transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options: CallOptions = {}): Promise<TransactionResult<Then, Else>> {
    const command = toTransactionCommand(transaction, this.#checks);
    this.#checkKeys(...keysOf(command));
    const lease = leaseOf(transaction);
    const outcome = this.#inTurn(keysOf(command)[0] ?? "", options, (rest) => this.#transact(command, lease, rest));
    // The results have the types of the operations: one for each that was planned.
    return (await outcome) as TransactionResult<Then, Else>;
  }

  /**
   * Reads the keys, computes the changes, and writes them if no other client has changed one of the keys since. etcd itself can neither
   * add to a value nor compare like this store.
   */
  async #transact(
    command: TransactionCommand,
    lease: Lease | undefined,
    options: CallOptions,
  ): Promise<TransactionOutcome> {
    const { clock, random } = this.#options.environment;
    const rest = this.#startDeadline(options);
    const keys = [...new Set(keysOf(command))];
    for (let delayMs = 1; ; delayMs = Math.min(2 * delayMs, CONFLICT_DELAY_MS_MAX)) {
      const before = await this.#readAll(keys, rest());
      const plan = new TransactionPlan(command, { ...before, nowMs: clock.timeMs(), work: new Work(0) });
      const outcome = plan.run();
      if ("code" in outcome) throw new ConclaveError(outcome.code, outcome.message);
      if (plan.writes.length === 0) return outcome;
      const compare = keys.map((key) => ({
        key: this.#records.encodeKey(key),
        target: "MOD",
        mod_revision: `${before.entries.get(key)?.revision ?? 0}`,
      }));
      const { succeeded, revision } = await this.#writeIf(compare, plan.writes, { ...rest(), lease });
      if (succeeded === true) return withRevision(outcome, before.revision, revision);
      await sleep(clock, delayMs * random.next());
    }
  }

  /** Reads keys at the same revision. */
  async #readAll(
    keys: readonly string[],
    options: CallOptions,
  ): Promise<{ readonly entries: Map<string, StoredEntry>; readonly revision: number }> {
    const requests = keys.map((key) => ({ key: this.#records.encodeKey(key) }));
    const { entries, revision } = await this.#records.readTogether(requests, options);
    this.#seen(revision);
    return { entries: new Map(entries.map((record) => [record.key, toStored(record)])), revision };
  }

  async #read(request: object, options: ReadOptions): Promise<KeyValuePage> {
    rejectNode(options);
    const seenBefore = this.#lastRevision;
    const serializable = options.consistency === "stale";
    const { entries, more, revision } = await this.#records.read({ ...request, serializable }, options);
    this.#seen(revision);
    // A stale read may be older than the cluster, but not older than what this client has seen.
    if (serializable && revision < seenBefore) return this.#read(request, { ...options, consistency: "linearizable" });
    const nowMs = this.#options.environment.clock.timeMs();
    return { entries: entries.map((record) => toEntry(toStored(record), nowMs)), more, revision };
  }

  /** Makes changes in one step, if the comparisons hold. */
  #writeIf(
    compare: readonly object[],
    writes: readonly Write[],
    { lease, ttlMs: _, ...options }: PutOptions,
  ): Promise<Written> {
    const { gateway, leases } = this.#options;
    const rest = this.#startDeadline(options);
    const send = async (owner: string): Promise<Written> => {
      const expiries = new ExpiryLeases(gateway, owner);
      const success: object[] = [];
      for (const { key, value, expiry } of writes) {
        const target = { key: this.#records.encodeKey(key) };
        if (value === null) success.push({ request_delete_range: target });
        else
          success.push({
            request_put: { ...target, value: encodeStored(value), ...(await expiries.of(expiry, rest())) },
          });
      }
      const response = await expiries.use(this.#write("kv/txn", { compare, success }, rest()));
      if (response.succeeded !== true) expiries.revoke();
      return response;
    };
    return lease === undefined ? send("") : leases.handleOf(lease).use(send);
  }

  async #write(path: string, request: object, options: CallOptions): Promise<Written> {
    // New watches include this write, so their first revisions must be known.
    const rest = this.#starting.size > 0 ? await this.#waitFor(Promise.all(this.#starting), options) : options;
    const response = await this.#options.gateway.call<WriteResponse>(path, request, { ...rest, isRepeatable: false });
    return { ...response, revision: this.#seen(revisionOf(response)) };
  }

  /** Returns a function that gives each step of a call its options, with the time that is left. */
  #startDeadline(options: CallOptions): () => CallOptions {
    const { clock } = this.#options.environment;
    const deadlineMs = clock.nowMs() + (options.timeoutMs ?? this.#options.timeoutMs);
    return () => ({ ...options, timeoutMs: Math.max(0, deadlineMs - clock.nowMs()) });
  }

  /** Waits for a promise that never rejects, within the deadline of a call. Returns the options for the rest of the call. */
  async #waitFor(promise: Promise<unknown>, options: CallOptions): Promise<CallOptions> {
    const { timeoutMs = this.#options.timeoutMs, signal } = options;
    if (isAborted(signal)) throw abortedError(signal);
    const { clock } = this.#options.environment;
    const rest = this.#startDeadline(options);
    await new Promise<void>((resolve, reject) => {
      const timer = clock.setTimer(timeoutMs, () => reject(timeoutError(timeoutMs)));
      const removeListener = signal === undefined ? () => {} : onAbort(signal, () => reject(abortedError(signal)));
      void promise.then(() => {
        timer.cancel();
        removeListener();
        resolve();
      });
    });
    return rest();
  }

  /** Runs the transactions of this client that begin with the same key one after the other: they would only repeat each other. */
  async #inTurn<T>(key: string, options: CallOptions, run: (rest: CallOptions) => Promise<T>): Promise<T> {
    const before = this.#turns.get(key);
    let end = (): void => {};
    const own = new Promise<void>((resolve) => {
      end = resolve;
    });
    const turn = Promise.all([before, own]);
    this.#turns.set(key, turn);
    try {
      return await run(before === undefined ? options : await this.#waitFor(before, options));
    } finally {
      end();
      if (this.#turns.get(key) === turn) this.#turns.delete(key);
    }
  }

  async #nextRevision(signal: AbortSignal | undefined): Promise<number> {
    const options = signal === undefined ? {} : { signal };
    const request = { key: this.#records.encodeKey(KEY_START) };
    const { environment } = this.#options;
    const { revision } = await retryUntilAvailable(environment, () => this.#read(request, options), signal);
    return revision + 1;
  }

  async *#changes(
    prefix: string,
    start: Promise<number>,
    signal: AbortSignal,
  ): AsyncGenerator<Change, void, undefined> {
    try {
      for await (const { type, record, more } of this.#records.changes(prefix, await start, signal)) {
        const { key, value, revision } = record;
        const together = more ? ({ more } as const) : {};
        yield type === "delete" ? { type, key, revision, ...together } : { type, key, value, revision, ...together };
      }
    } catch (error) {
      throw signal.aborted && !(signal.reason instanceof ConclaveError) ? abortedError(signal) : error;
    }
  }

  /** Returns the revision of an answer, and remembers the latest. */
  #seen(revision: number): number {
    this.#lastRevision = Math.max(this.#lastRevision, revision);
    return revision;
  }

  #checkKeys(...keys: readonly string[]): void {
    for (const key of keys) {
      this.#checks.key(key);
      if (key < KEY_START && this.#options.space === undefined)
        throw invalidArgument("In etcd, a key must not be empty, nor begin with the characters 0 or 1.");
    }
  }
}

const toStored = ({ key, value, revision, lease }: Record): StoredEntry => ({
  key,
  value,
  revision,
  due: dueOf(lease),
});

/** All changes of a transaction have the same revision in etcd. */
function withRevision(outcome: TransactionOutcome, before: number, revision: number): TransactionOutcome {
  const results = outcome.results.map((result) =>
    result === null || result.revision <= before ? result : { ...result, revision },
  );
  return { ...outcome, results, revision };
}

/** @throws ConclaveError `NOT_SUPPORTED` */
function rejectNode({ node }: Pick<ReadOptions, "node">): void {
  if (node !== undefined)
    throw new ConclaveError("NOT_SUPPORTED", "With etcd, a call can't choose the node that answers.");
}
