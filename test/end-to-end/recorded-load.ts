/** Concurrent calls of several clients, and a check that their results are linearizable. */

import * as assert from "uvu/assert";
import { type Client, ConclaveError } from "../../src/client.ts";
import { History } from "../simulator/history/history.ts";
import {
  getStoreSpan,
  type KeyValueOperation,
  type KeyValueResult,
  keyValueModel,
} from "../simulator/history/key-value-model.ts";
import { checkLinearizability } from "../simulator/history/linearizability.ts";
import { checkClientOrder, checkRealTimeOrder } from "../simulator/history/order.ts";
import { RecordedClient } from "../simulator/history/recorded-client.ts";

const CLIENTS = 4;
/** More than one, so that the commands of a client overlap. */
const CALLERS_PER_CLIENT = 2;

/** The number of successful calls before, between and after the steps of a test. */
export const CALLS = 100;

/** The failures of calls while there is no majority. */
export const WITHOUT_MAJORITY = /^(UNKNOWN_OUTCOME|TIMEOUT|NO_LEADER) /;

/** A cluster to which clients can connect. */
interface Connectable {
  client(): Promise<Client>;
}

/** Callers that make random calls, one after the other, and record them in a history. */
export class RecordedLoad {
  readonly history = new History<KeyValueOperation, KeyValueResult>();
  /** The number of calls that have succeeded. */
  successes = 0;
  /** The number of calls that have failed with `UNKNOWN_OUTCOME`. */
  unknownOutcomes = 0;
  /** The errors of calls, except for those that failed after `abortCalls`. */
  readonly failures: string[] = [];
  /** The duration of the slowest call. */
  longestMs = 0;
  #aborter = new AbortController();
  #isOver = false;
  /** Resolves the promises of those that wait for the end of a call. */
  #waiting: (() => void)[] = [];
  #written = 0;

  /** Starts the callers, which run until `stop`. Each promise resolves when one of them has stopped. */
  async start(cluster: Connectable): Promise<Promise<void>[]> {
    const callers: Promise<void>[] = [];
    for (let i = 0; i < CLIENTS; i++) {
      const client = new RecordedClient(await cluster.client(), `client ${i + 1}`, this.history);
      for (let j = 0; j < CALLERS_PER_CLIENT; j++) callers.push(this.#callRepeatedly(client));
    }
    return callers;
  }

  /** Waits until this number of further calls has succeeded. */
  untilSuccesses(count: number): Promise<void> {
    const enough = this.successes + count;
    return this.until(() => this.successes >= enough);
  }

  /** Waits until a condition is true after a call. */
  async until(isTrue: () => boolean): Promise<void> {
    while (!isTrue() && !this.#isOver) await new Promise<void>((resolve) => this.#waiting.push(resolve));
  }

  async #callRepeatedly(client: RecordedClient): Promise<void> {
    let seen = "";
    while (!this.#isOver) {
      const { signal } = this.#aborter;
      const startMs = performance.now();
      try {
        seen = await this.#call(client, seen);
        this.successes++;
        this.longestMs = Math.max(this.longestMs, performance.now() - startMs);
      } catch (error) {
        if (!(error instanceof ConclaveError)) throw error;
        if (error.code === "UNKNOWN_OUTCOME") this.unknownOutcomes++;
        if (!signal.aborted) this.failures.push(`${error.code} ${error.message}`);
      }
      for (const resolve of this.#waiting.splice(0)) resolve();
    }
  }

  /** Aborts the pending calls that have an abort signal. Commands that were already sent have an unknown outcome. */
  abortCalls(): void {
    this.#aborter.abort();
    this.#aborter = new AbortController();
  }

  stop(): void {
    this.#isOver = true;
  }

  /** Makes a random call. @returns the last value that the caller has seen, for its next compare-and-swap */
  async #call(client: RecordedClient, seen: string): Promise<string> {
    const key = oneOf("a", "b");
    const value = `${++this.#written},`;
    const options = oneOf({}, { signal: this.#aborter.signal });
    switch (oneOf("get", "get", "put", "cas by value", "cas by revision", "append", "delete", "count", "count up")) {
      case "get":
        return String((await client.get(key, options))?.value);
      case "put":
        await client.put(key, value, options);
        return value;
      case "cas by value":
        await client.cas(key, { value: seen }, value, options);
        return value;
      case "cas by revision": {
        const revision = (await client.get(key, options))?.revision ?? 0;
        await client.cas(key, { revision }, value, options);
        return value;
      }
      case "append":
        await client.append(key, value, options);
        return seen;
      case "delete":
        await client.delete(key, options);
        return seen;
      case "count":
        await client.get("counter", options);
        return seen;
      case "count up":
        await client.increment("counter", oneOf(1, 1, 1, -2), options);
        return seen;
    }
  }
}

function oneOf<const T>(first: T, ...more: readonly T[]): T {
  return [first, ...more][Math.floor(Math.random() * (1 + more.length))] ?? first;
}

/** Checks that a single copy of the data could have returned all results. */
export function assertLinearizable({ calls }: History<KeyValueOperation, KeyValueResult>): void {
  assert.is(checkLinearizability(keyValueModel, calls)?.explanation, undefined);
  const commands = calls.filter(({ operation }) => operation.op !== "get");
  assert.is(checkClientOrder(commands, getStoreSpan), null, "the commands of a client take effect in their order");
  assert.is(
    checkRealTimeOrder(calls, () => "the store", getStoreSpan),
    null,
    "revisions of different keys are also in order",
  );
}

/** Makes calls during an operation, and checks that the results are linearizable. Calls may fail. */
export async function runUnderLoad(
  cluster: Connectable,
  operate: (load: RecordedLoad) => Promise<void>,
): Promise<RecordedLoad> {
  const load = new RecordedLoad();
  const callers = await load.start(cluster);
  try {
    await Promise.race([operate(load), ...callers]);
    await load.untilSuccesses(CALLS);
  } finally {
    load.stop();
  }
  await Promise.all(callers);
  const reader = new RecordedClient(await cluster.client(), "reader", load.history);
  for (const key of ["a", "b", "counter"]) await reader.get(key);
  assertLinearizable(load.history);
  return load;
}

/**
 * Makes calls during an operation. Checks that all of them succeed, and that the results are linearizable.
 *
 * @returns the duration of the slowest call, in milliseconds
 */
export async function checkUnderLoad(
  cluster: Connectable,
  operate: (load: RecordedLoad) => Promise<void>,
): Promise<number> {
  const { failures, longestMs } = await runUnderLoad(cluster, async (load) => {
    await load.untilSuccesses(CALLS);
    await operate(load);
  });
  assert.equal(failures, [], "no call failed");
  return longestMs;
}
