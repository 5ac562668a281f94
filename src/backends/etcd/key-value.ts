/** The key-value store on etcd. */

import { isAborted, onAbort } from "../../base/async/abort.ts";
import { retryUntilAvailable } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { abortedError, ConclaveError, hasCode, invalidArgument } from "../../base/errors.ts";
import { closableIterator } from "../../client/closable-iterator.ts";
import { timeoutError } from "../../client/errors.ts";
import type { Leases } from "../../client/leases.ts";
import type {
  CallOptions,
  ClientOptions,
  Lease,
  ListOptions,
  ReadOptions,
  WatchOptions,
} from "../../client/options.ts";
import { Checks, expiryOf } from "../../features/key-value/checks.ts";
import type { KeyValueStore, PutOptions } from "../../features/key-value/client.ts";
import { type Expected, keysOf, MAX_LIST_LIMIT, type TransactionCommand } from "../../features/key-value/commands.ts";
import {
  dueAfter,
  EntryWork,
  type PlanContext,
  type StoredEntry,
  TransactionPlan,
  toKeyValueEntry,
  type Write,
} from "../../features/key-value/plan.ts";
import type {
  Change,
  KeyValueEntry,
  KeyValuePage,
  KeyValueResults,
  TransactionOutcome,
} from "../../features/key-value/responses.ts";
import {
  type Comparable,
  leaseOf,
  type Transaction,
  type TransactionOperation,
  type TransactionResult,
  toTransactionCommand,
} from "../../features/key-value/transactions.ts";
import type { Value } from "../../features/key-value/values.ts";
import type { ApiCallOptions, EtcdApi } from "./api.ts";
import { dueOf, ExpiryLeases, type SharedLeases, type TimedWrite } from "./expiry.ts";
import {
  encodeStored,
  isNumberText,
  KEY_START,
  RECORD_MARK,
  type Record,
  Records,
  revisionOf,
  type TransactionResponse,
  type WithHeader,
} from "./records.ts";
import { rejectNode } from "./unsupported.ts";

export interface EtcdKeyValueOptions extends Pick<ClientOptions, "maxKeyBytes" | "maxValueBytes"> {
  readonly environment: ClientEnvironment;
  readonly api: EtcdApi;
  /** The first characters of all keys in etcd. */
  readonly prefix: string;
  readonly timeoutMs: number;
  readonly leases: Leases;
  /** A feature's key space. Default: the key-value store. */
  readonly space?: { readonly name: string; readonly leases: SharedLeases };
}

interface DeleteResponse extends WithHeader {
  readonly deleted?: string;
}

/** Computes the changes of keys from their entries. It can be called several times. */
export type Plan<Result> = (context: Omit<PlanContext, "work">) => {
  readonly result: Result;
  readonly writes: readonly Write[];
};

/** The longest random wait after another client has changed a key between its read and its write. */
const MAX_CONFLICT_DELAY_MS = 100;

export class EtcdKeyValue implements KeyValueStore {
  readonly #options: EtcdKeyValueOptions;
  readonly #records: Records;
  readonly #checks: Checks;
  /** Watches that do not know their first revision yet. */
  readonly #starting = new Set<Promise<unknown>>();
  /** For each key, a promise that resolves when the queued transactions that begin with this key have ended. */
  readonly #turns = new Map<string, Promise<unknown>>();
  /** The latest revision in a response. */
  #lastRevision = 0;

  constructor(options: EtcdKeyValueOptions) {
    const { api, prefix } = options;
    const space = options.space?.name ?? "";
    this.#options = options;
    this.#records =
      space === "" ? new Records(api, prefix, KEY_START) : new Records(api, `${prefix}${RECORD_MARK}${space}/`);
    this.#checks = new Checks(options, space);
  }

  async get(key: string, options: ReadOptions = {}): Promise<KeyValueEntry<Value> | null> {
    this.#checkKeys(key);
    const { entries } = await this.#read({ key: this.#records.encodeKey(key) }, options);
    return entries[0] ?? null;
  }

  async list(prefix: string, options: ListOptions = {}): Promise<KeyValuePage<Value>> {
    const { limit, after } = this.#checks.list(prefix, options);
    this.#checkPrefix(prefix);
    const rest = this.#startDeadline(options);
    for (let from = after, count = limit; ;) {
      try {
        const request = { ...this.#records.range(prefix, from), limit: count };
        const { entries, more, revision, last } = await this.#read(request, rest());
        if (entries.length > limit) return { entries: entries.slice(0, limit), more: true, revision };
        if (entries.length > 0 || !more) return { entries, more, revision };
        // All keys of the page have expired, and many more expired keys might follow.
        from = last;
        count = Math.min(2 * count, MAX_LIST_LIMIT);
      } catch (error) {
        // Early releases of etcd 3.4 limit a response to 4 MiB.
        if (!hasCode(error, "TOO_LARGE") || count === 1) throw error;
        count = Math.ceil(count / 4);
      }
    }
  }

  watch(key: string, options: WatchOptions = {}): AsyncIterableIterator<Change<Value>> {
    return this.#watch(key, true, options);
  }

  watchPrefix(prefix: string, options: WatchOptions = {}): AsyncIterableIterator<Change<Value>> {
    return this.#watch(prefix, false, options);
  }

  #watch(prefix: string, isExact: boolean, options: WatchOptions): AsyncIterableIterator<Change<Value>> {
    this.#checks.watch(prefix, options);
    this.#checkPrefix(prefix);
    rejectNode(options);
    const { fromRevision, signal: callerSignal } = options;
    return closableIterator(callerSignal, (signal) => {
      const start = fromRevision === undefined ? this.#nextRevision(callerSignal) : Promise.resolve(fromRevision);
      const known = start.catch(() => {}).finally(() => this.#starting.delete(known));
      if (fromRevision === undefined) this.#starting.add(known);
      return this.#changes(prefix, isExact, start, signal);
    });
  }

  async put(key: string, given: unknown, options: PutOptions = {}): Promise<KeyValueResults["put"]> {
    this.#checkKeys(key);
    const value = this.#checks.value(given);
    const expiry = expiryOf(options);
    if (expiry !== undefined || this.#options.space !== undefined) {
      return { revision: (await this.#writeIf([], [{ key, value, expiry }], options)).revision };
    }
    const request = { key: this.#records.encodeKey(key), value: encodeStored(value) };
    const rest = await this.#prepareWrite(options);
    return { revision: this.#seen(revisionOf(await this.#options.api.call("kv/put", request, rest))) };
  }

  async delete(key: string, options: CallOptions = {}): Promise<KeyValueResults["delete"]> {
    this.#checkKeys(key);
    const { deleted, revision } = await this.#deleteRange({ key: this.#records.encodeKey(key) }, options);
    return { existed: deleted > 0, revision };
  }

  async deletePrefix(prefix: string, options: CallOptions = {}): Promise<KeyValueResults["deletePrefix"]> {
    this.#checkPrefix(prefix);
    return this.#deleteRange(this.#records.range(prefix), options);
  }

  async cas(
    key: string,
    state: Expected<Comparable>,
    given: unknown,
    options: PutOptions = {},
  ): Promise<KeyValueResults["cas"]> {
    this.#checkKeys(key);
    const expected = this.#checks.expected(state);
    // etcd's own comparison would match an expired key of a space, and does not know the rules for numbers.
    if (this.#options.space !== undefined || ("value" in expected && isNumeric(expected.value))) {
      const { ttlMs, lease, ...rest } = options;
      const transaction = { if: [{ key, ...state }], then: [{ put: key, value: given, ttlMs, lease }] };
      const { succeeded, revision } = await this.transaction(transaction, rest);
      return { swapped: succeeded, revision };
    }
    const value = this.#checks.value(given);
    const target =
      "value" in expected
        ? { target: "VALUE", value: encodeStored(expected.value) }
        : { target: "MOD", mod_revision: `${expected.revision}` };
    const compare = [{ key: this.#records.encodeKey(key), ...target }];
    const writes = [{ key, value, expiry: expiryOf(options) }];
    const { succeeded, revision } = await this.#writeIf(compare, writes, options);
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

  async append(key: string, value: string | Uint8Array, options: CallOptions = {}): Promise<KeyValueResults["append"]> {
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
   * Runs a transaction in the client, because etcd can neither add to a value nor compare values as Conclave's store
   * does.
   */
  async #transact(
    command: TransactionCommand,
    lease: Lease | undefined,
    options: CallOptions,
  ): Promise<TransactionOutcome> {
    const run: Plan<TransactionOutcome> = (context) => {
      const plan = new TransactionPlan(command, { ...context, work: new EntryWork(0) });
      const result = plan.run();
      if ("code" in result) throw new ConclaveError(result.code, result.message);
      return { result, writes: plan.writes };
    };
    const { result, before, revision } = await this.modify([...new Set(keysOf(command))], run, { ...options, lease });
    return withRevision(result, before, revision);
  }

  /**
   * Reads keys, computes changes, and writes them if no other client has changed one of the keys in between. Otherwise
   * computes the changes again. Returns the result of the plan's final run, with the revisions before and after its
   * changes.
   */
  async modify<Result>(
    keys: readonly string[],
    plan: Plan<Result>,
    { lease, ...options }: Omit<PutOptions, "ttlMs">,
  ): Promise<{ readonly result: Result; readonly before: number; readonly revision: number }> {
    const { clock, random } = this.#options.environment;
    const rest = this.#startDeadline(options);
    const reads = keys.map((key) => ({ key: this.#records.encodeKey(key) }));
    let found = await this.#records.readTogether(reads, rest());
    for (let attempt = 1; ; attempt++) {
      const before = this.#seen(found.revision);
      const nowMs = this.#timeMs();
      const entries = new Map(toLive(found.entries, nowMs).map((entry) => [entry.key, entry]));
      const { result, writes } = plan({ entries, revision: before, nowMs });
      if (writes.length === 0) return { result, before, revision: before };
      const revisions = new Map(found.entries.map(({ key, revision }) => [key, revision]));
      const compare = keys.map((key, i) => ({
        ...reads[i],
        target: "MOD",
        mod_revision: `${revisions.get(key) ?? 0}`,
      }));
      const timed = writes.map((write) => ({ ...write, due: dueAfter(write.expiry, entries.get(write.key), nowMs) }));
      found = await this.#writeIf(compare, timed, { ...rest(), lease }, reads);
      if (found.succeeded) return { result, before, revision: found.revision };
      // The failed write has returned the current keys. Every second attempt uses them at once, and so is ahead of the
      // client that has won, which has to read them again. The other attempts wait for a random time.
      if (attempt % 2 === 1) continue;
      await sleep(clock, Math.min(2 ** attempt, MAX_CONFLICT_DELAY_MS) * random.next());
      found = await this.#records.readTogether(reads, rest());
    }
  }

  /** Reads a page, without expired keys. `last` is the last key that was read, even if it has expired. */
  async #read(request: object, options: ReadOptions): Promise<KeyValuePage<Value> & { readonly last: string }> {
    rejectNode(options);
    const seenBefore = this.#lastRevision;
    const serializable = options.consistency === "stale";
    const { entries, more, revision } = await this.#records.read({ ...request, serializable }, options);
    this.#seen(revision);
    // A stale read is allowed to lag behind the cluster, but not behind what this client has seen.
    if (serializable && revision < seenBefore) return this.#read(request, { ...options, consistency: "linearizable" });
    const nowMs = this.#timeMs();
    const last = entries.at(-1)?.key ?? "";
    return { entries: toLive(entries, nowMs).map((entry) => toKeyValueEntry(entry, nowMs)), more, revision, last };
  }

  /** Makes changes in one step, if the comparisons hold. Otherwise returns the keys that `reads` find. */
  #writeIf(
    compare: readonly object[],
    writes: readonly TimedWrite[],
    { lease, ttlMs: _, ...options }: PutOptions,
    reads: readonly object[] = [],
  ): Promise<TransactionResponse> {
    const { api, leases, space } = this.#options;
    const rest = this.#startDeadline(options);
    const failure = reads.map((request) => ({ request_range: request }));
    const send = async (owner: string): Promise<TransactionResponse> => {
      const expiries = new ExpiryLeases(api, owner, space?.leases);
      const success: object[] = [];
      for (const write of writes) {
        const target = { key: this.#records.encodeKey(write.key) };
        if (write.value === null) success.push({ request_delete_range: target });
        else success.push({ request_put: { ...target, ...(await expiries.encode(write.value, write, rest())) } });
      }
      const transaction = { compare, success, failure };
      const response = await expiries.use(this.#records.transact(transaction, await this.#prepareWrite(rest())));
      if (!response.succeeded) expiries.revoke();
      this.#seen(response.revision);
      return response;
    };
    return lease === undefined ? send("") : leases.handleOf(lease).use(send);
  }

  async #deleteRange(range: object, options: CallOptions): Promise<KeyValueResults["deletePrefix"]> {
    const rest = await this.#prepareWrite(options);
    const response = await this.#options.api.call<DeleteResponse>("kv/deleterange", range, rest);
    return { deleted: Number(response.deleted ?? 0), revision: this.#seen(revisionOf(response)) };
  }

  /**
   * Delays a write until all new watches know their first revision, so that they see the write. Returns the options for
   * the write.
   */
  async #prepareWrite(options: CallOptions): Promise<ApiCallOptions> {
    const rest = this.#starting.size > 0 ? await this.#waitFor(Promise.all(this.#starting), options) : options;
    return { ...rest, isRepeatable: false };
  }

  /** Returns the time of day by which keys expire. */
  #timeMs(): number {
    const { environment, api, space } = this.#options;
    return (space === undefined ? environment : api).clock.timeMs();
  }

  /** Returns a function that gives each step of a call its options, with the time that is left. */
  #startDeadline(options: CallOptions): () => CallOptions {
    const { clock } = this.#options.environment;
    const deadlineMs = clock.nowMs() + (options.timeoutMs ?? this.#options.timeoutMs);
    return () => ({ ...options, timeoutMs: Math.max(0, deadlineMs - clock.nowMs()) });
  }

  /**
   * Waits for a promise that never rejects, within the deadline of a call. Returns the options for the rest of the
   * call.
   */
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

  /**
   * Runs this client's transactions that begin with the same key one after the other. In parallel, they would only
   * force each other to retry.
   */
  async #inTurn<T>(key: string, options: CallOptions, run: (rest: CallOptions) => Promise<T>): Promise<T> {
    const before = this.#turns.get(key);
    const { promise: own, resolve: end } = Promise.withResolvers<void>();
    const turn = before?.then(() => own) ?? own;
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
    isExact: boolean,
    start: Promise<number>,
    signal: AbortSignal,
  ): AsyncGenerator<Change<Value>, void, undefined> {
    try {
      for await (const { type, record, more } of this.#records.changes(prefix, await start, signal, isExact)) {
        const { key, value, revision } = record;
        const together = more ? ({ more } as const) : {};
        yield type === "delete" ? { type, key, revision, ...together } : { type, key, value, revision, ...together };
      }
    } catch (error) {
      throw signal.aborted && !(signal.reason instanceof ConclaveError) ? abortedError(signal) : error;
    }
  }

  /** Returns the revision of a response, and remembers the latest. */
  #seen(revision: number): number {
    this.#lastRevision = Math.max(this.#lastRevision, revision);
    return revision;
  }

  /** Checks a prefix like a key, because an invalid prefix would reach the internal keys of locks and features. */
  #checkPrefix(prefix: string): void {
    if (prefix !== "") this.#checkKeys(prefix);
  }

  #checkKeys(...keys: readonly string[]): void {
    for (const key of keys) {
      this.#checks.key(key);
      if (key < KEY_START && this.#options.space === undefined)
        throw invalidArgument("In etcd, a key must not be empty, nor begin with the byte 0x00 or 0x01.");
    }
  }
}

const isNumeric = (value: Value): boolean =>
  typeof value === "number" || (typeof value === "string" && isNumberText(value));

/** Returns the records that have not expired. */
const toLive = (records: readonly Record[], nowMs: number): StoredEntry[] =>
  records
    .filter(({ dueMs = nowMs }) => dueMs >= nowMs)
    .map(({ key, value, revision, lease, dueMs }) => ({ key, value, revision, due: dueMs ?? dueOf(lease) }));

/** All changes of a transaction have the same revision in etcd. */
function withRevision(outcome: TransactionOutcome, before: number, revision: number): TransactionOutcome {
  const results = outcome.results.map((result) =>
    result === null || result.revision <= before ? result : { ...result, revision },
  );
  return { ...outcome, results, revision };
}
