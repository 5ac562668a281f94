/** Clients that use the key-value store, and the checks of their results. */

import { ConclaveError, hasCode } from "../../../../src/base/errors.ts";
import type { CallOptions, ReadOptions } from "../../../../src/client.ts";
import { KeyValueMachine } from "../../../../src/features/key-value/machine.ts";
import { INACCURATE_CLOCKS } from "../../engine/process.ts";
import { isUnavailable } from "../../expected-errors.ts";
import { type Call, History, type Moment } from "../../history/history.ts";
import {
  getObservedRevisions,
  getStoreSpan,
  type KeyValueOperation,
  type KeyValueResult,
  keyValueModel,
} from "../../history/key-value-model.ts";
import { checkLinearizability } from "../../history/linearizability.ts";
import { checkClientOrder, checkRealTimeOrder, type RevisionSpan, type WrongOrder } from "../../history/order.ts";
import { RecordedClient } from "../../history/recorded-client.ts";
import type { Worker, Workload, WorkloadContext } from "../../workload.ts";
import { createTransaction, createValue, TRANSACTION_KEYS } from "./random-transaction.ts";
import { ReadProbes } from "./read-probes.ts";
import { WatchChecker } from "./watch-checker.ts";

/** This key has only strings, so that every append to it succeeds. */
const TEXT_KEY = "a";
/** Few keys, so that clients read what others have written. */
const KEYS = [TEXT_KEY, "b"];
/** The share of operations on single keys that use one of `TRANSACTION_KEYS`. */
const TRANSACTION_KEY_SHARE = 0.1;
/** Large values that are never read. With them, snapshots are transferred in several chunks. */
const LARGE_KEYS = 6;
const LARGE_VALUE_REPETITIONS = 400;
/**
 * In the last second of every three, clients only read. A node that is disconnected during this second keeps an
 * up-to-date log.
 */
const READ_ONLY_INTERVAL_MS = 3_000;
const READ_ONLY_FROM_MS = 2_000;
/**
 * The share of workers that mostly read. Other workers are soon stuck in a write that waits for the new leader, so they
 * would not read from the old leader.
 */
const READER_SHARE = 0.4;
const READS_OF_READERS = 0.95;
/** The share of workers that start with a watch. */
const WATCH_SHARE = 0.4;
/** The share of watches that are for one key. */
const EXACT_WATCH_SHARE = 0.4;
const WATCHED_PREFIXES = ["", ...KEYS, ...TRANSACTION_KEYS, "counter"];
/** A small history of changes, so that slow watches miss some. */
const CHANGE_LIMITS = { maxCount: 20, maxBytes: 64 * 1024 };
const LEASE_READ_SHARE = 0.7;
const FOLLOWER_READ_SHARE = 0.3;
/** The share of transactions that depend on a previous read. */
const CONDITIONAL_TRANSACTION_SHARE = 0.3;
const MAX_STALE_READ_TIMEOUT_MS = 600;
/** Calls are allowed to exceed their timeout by this time, in addition to the inaccuracy of the client's clock. */
const TIMEOUT_TOLERANCE_MS = 1;
/** Enough for histories with many unknown outcomes. */
const MAX_CHECK_STEPS = 100_000_000;

interface StaleRead {
  readonly key: string;
  readonly node: string;
}

type TimedOptions = CallOptions & { readonly timeoutMs: number };

/**
 * A workload for the key-value store: commands for single keys, transactions, reads and watches, on few keys and with
 * short and long timeouts.
 */
export function keyValueWorkload({
  nowMs,
  report,
  count,
}: WorkloadContext): Required<Pick<Workload, "machine" | "work" | "probe" | "finish" | "check">> {
  const history = new History<KeyValueOperation, KeyValueResult>(nowMs);
  const staleReads = new History<StaleRead, KeyValueResult>(nowMs);
  const probes = new ReadProbes();
  const watches = new WatchChecker();
  /** The probability of a read instead of another operation, for each worker. */
  const readShares = new WeakMap<Worker, number>();
  let writes = 0;
  let lateCall: string | null = null;

  const isReadOnly = (): boolean => nowMs() % READ_ONLY_INTERVAL_MS > READ_ONLY_FROM_MS;

  /** Checks that a call ends within its timeout. No timer can end it while the event loop is blocked. */
  const timed = async <T>({ name, process }: Worker, timeoutMs: number, call: () => Promise<T>): Promise<T> => {
    const [startMs, blockedBeforeMs] = [nowMs(), process.blockedMs];
    try {
      return await call();
    } finally {
      const tookMs = nowMs() - startMs - (process.blockedMs - blockedBeforeMs);
      if (tookMs > timeoutMs / INACCURATE_CLOCKS.min + TIMEOUT_TOLERANCE_MS) {
        lateCall ??= `a call of ${name} took ${tookMs.toFixed(0)} ms with a timeout of ${timeoutMs.toFixed(0)} ms`;
      }
    }
  };

  const readStale = async (worker: Worker, key: string, timeoutMs: number): Promise<void> => {
    const { client, name, prng, nodes } = worker;
    const node = prng.pick(nodes);
    const call = staleReads.invoke(name, { key, node });
    try {
      call.ok(await timed(worker, timeoutMs, () => client.get(key, { consistency: "stale", node, timeoutMs })));
    } catch (error) {
      call.fail();
      throw error;
    }
  };

  /** Starts a watch, and makes a change that the watch must not miss. */
  const startWatch = async (worker: Worker, recorded: RecordedClient, timeoutMs: number): Promise<void> => {
    const { prng } = worker;
    const run = <T>(call: () => Promise<T>): Promise<T> => timed(worker, timeoutMs, call);
    const prefix = prng.pick(WATCHED_PREFIXES);
    const isForNewChanges = prng.chance(0.6);
    const isExact = prefix !== "" && prng.chance(EXACT_WATCH_SHARE);
    const fromRevision = isForNewChanges ? null : 1 + prng.below(watches.revision + 1);
    const expect = watches.watch(worker, { prefix, isExact }, fromRevision);
    const key = prefix === "" ? prng.pick(KEYS) : prefix;
    const longer = await run(() => recorded.increment(`${key}/watched`, 1, { timeoutMs }));
    const value = key === TEXT_KEY ? `${++writes}` : ++writes;
    // A watch of one key must not get the change of the longer key, so it needs a change of its own.
    expect((isExact ? await run(() => recorded.put(key, value, { timeoutMs })) : longer).revision);
  };

  const transact = async (worker: Worker, recorded: RecordedClient, number: number, options: TimedOptions) => {
    const { prng } = worker;
    const run = <T>(call: () => Promise<T>): Promise<T> => timed(worker, options.timeoutMs, call);
    if (prng.chance(CONDITIONAL_TRANSACTION_SHARE)) {
      const reads = TRANSACTION_KEYS.map((key) => ({ get: key }));
      const { results } = await run(() => recorded.transaction({ then: reads }, options));
      const unchanged = TRANSACTION_KEYS.map((key, i) => ({ key, revision: results[i]?.revision ?? 0 }));
      const puts = TRANSACTION_KEYS.map((key) => ({ put: key, value: createValue(number) }));
      await run(() => recorded.transaction({ if: unchanged, then: puts }, options));
      return;
    }
    try {
      await run(() => recorded.transaction(createTransaction(prng, number, watches.revision), options));
    } catch (error) {
      if (!hasCode(error, "NOT_A_NUMBER", "WRONG_TYPE")) throw error;
    }
  };

  return {
    machine: () => watches.observe(probes.observe(new KeyValueMachine(CHANGE_LIMITS))),
    work: async (worker) => {
      count("otherOperations");
      const { client, name, prng } = worker;
      const recorded = new RecordedClient(client, name, history);
      const key = prng.pick(prng.chance(TRANSACTION_KEY_SHARE) ? TRANSACTION_KEYS : KEYS);
      const value = `${++writes}`;
      const stored = key === TEXT_KEY ? value : createValue(writes);
      const options = { timeoutMs: prng.chance(0.2) ? prng.between(1, 100) : prng.between(500, 3_000) };
      const isNewWorker = !readShares.has(worker);
      const readShare = readShares.get(worker) ?? (prng.chance(READER_SHARE) ? READS_OF_READERS : 0);
      readShares.set(worker, readShare);
      const choice = isReadOnly() || prng.chance(readShare) ? 0 : prng.next();
      const run = <T>(call: () => Promise<T>): Promise<T> => timed(worker, options.timeoutMs, call);
      try {
        if (isNewWorker && prng.chance(WATCH_SHARE)) await startWatch(worker, recorded, options.timeoutMs);
        else if (choice === 0 && prng.chance(0.5)) {
          await run(() => client.get(probes.createKey(), { ...options, ...randomConsistency(worker) }));
        } else if (choice < 0.25) await run(() => recorded.get(key, { ...options, ...randomConsistency(worker) }));
        else if (choice < 0.4) await readStale(worker, key, Math.min(options.timeoutMs, MAX_STALE_READ_TIMEOUT_MS));
        else if (choice < 0.43) {
          const large = value.repeat(LARGE_VALUE_REPETITIONS);
          await run(() => client.put(`bulk/${prng.below(LARGE_KEYS)}`, large, options));
        } else if (choice < 0.52) await run(() => recorded.put(key, stored, options));
        else if (choice < 0.64) await run(() => recorded.append(key, `,${value}`, options));
        else if (choice < 0.71) await run(() => recorded.increment("counter", prng.below(5) + 1, options));
        else if (choice < 0.83) {
          const entry = await run(() => recorded.get(key, options));
          const seen = entry?.value;
          const comparesValue = prng.chance(0.5) && (typeof seen === "string" || typeof seen === "number");
          const expected = comparesValue ? { value: seen } : { revision: entry?.revision ?? 0 };
          await run(() => recorded.cas(key, expected, stored, options));
        } else if (choice < 0.95) await transact(worker, recorded, writes, options);
        else await run(() => recorded.delete(key, options));
      } catch (error) {
        if (!(error instanceof ConclaveError)) throw error;
        if (error.code === "WRONG_TYPE" && key !== TEXT_KEY) return;
        if (!isUnavailable(error) && error.code !== "CLOSED") report("workload", String(error));
      }
    },
    probe: (client, options) => (isReadOnly() ? client.get("liveness", options) : client.put("liveness", "", options)),
    finish: async ({ client, name }) => {
      const recorded = new RecordedClient(client, name, history);
      for (const key of [...KEYS, "counter"]) {
        await recorded.append(`last/${key}`, ".");
        await recorded.get(key);
      }
      await recorded.transaction({ then: TRANSACTION_KEYS.map((key) => ({ get: key })) });
      await watches.allReceived();
    },
    check: () => {
      if (lateCall !== null) report("deadline-kept", lateCall);
      if (probes.error !== null) report("linearizable", probes.error);
      if (watches.error !== null) report("watch-exact", watches.error);
      // If the search gives up, that also counts as a violation, because the run then proves nothing.
      const finding = checkLinearizability(keyValueModel, history.calls, { maxSteps: MAX_CHECK_STEPS });
      if (finding !== null) report("linearizable", finding.explanation);
      const commands = history.calls.filter(({ operation }) => operation.op !== "get");
      const wrongOrder = checkClientOrder(commands, getStoreSpan);
      if (wrongOrder !== null) report("client-order", describeWrongOrder(wrongOrder));
      const staleRead = findStaleRead([...history.calls, ...staleReads.calls]);
      if (staleRead !== null) report("monotonic-stale-reads", describeWrongOrder(staleRead));
    },
  };
}

/** All of these reads are linearizable, unless a clock drifts more than the leases allow. */
function randomConsistency({ prng, nodes }: Worker): Pick<ReadOptions, "consistency" | "node"> {
  const consistency = prng.chance(LEASE_READ_SHARE) ? "lease" : "linearizable";
  return prng.chance(FOLLOWER_READ_SHARE) ? { consistency, node: prng.pick(nodes) } : { consistency };
}

/** A key whose revision a client has learned from an operation. */
interface Observation {
  readonly client: string;
  readonly key: string;
  readonly operation: KeyValueOperation | StaleRead;
}

/** Finds a stale read that is older than what its client has read or written before. */
function findStaleRead(
  calls: readonly Call<KeyValueOperation | StaleRead, KeyValueResult>[],
): WrongOrder<Observation, RevisionSpan> | null {
  // Orders the calls by virtual time, because they come from two histories whose `order` can't be compared.
  const byClock = (moment: Moment): Moment => ({ ...moment, order: moment.atMs ?? moment.order });
  const observations = calls.flatMap(({ client, operation, start, outcome }) => {
    if (outcome === null) return [];
    const isStaleRead = !("op" in operation);
    const read: KeyValueOperation = isStaleRead ? { op: "get", key: operation.key } : operation;
    return getObservedRevisions(read, outcome.result).map(([key, revision]) => ({
      client,
      operation: { client, key, operation },
      start: byClock(start),
      // Only stale reads can fail this check. The other operations are checked for linearizability.
      outcome: {
        result: { before: isStaleRead ? revision : Number.POSITIVE_INFINITY, after: revision },
        end: byClock(outcome.end),
      },
    }));
  });
  return checkRealTimeOrder(
    observations,
    ({ client, key }) => `${client}/${key}`,
    (_, span) => span,
  );
}

function describeWrongOrder<Operation, Result>({ first, second }: WrongOrder<Operation, Result>): string {
  const describe = ({ client, operation, outcome }: Call<Operation, Result>): string =>
    `${client}: ${JSON.stringify(operation)} -> ${JSON.stringify(outcome?.result)}`;
  return `${describe(second)}\ntook effect before an earlier call:\n${describe(first)}`;
}
