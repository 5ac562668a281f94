/** Calls of the store, an actor and a queue through all replicas, and the checks of their results. */

import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import type { Client, ConclaveError, JobCounts } from "../../../../src/client.ts";
import { POLL_MS } from "../../../end-to-end/cluster.ts";
import { type RecordedLoad, runUnderLoad } from "../../../end-to-end/recorded-load.ts";
import { History } from "../../../simulator/history/history.ts";
import { checkLinearizability, type Model } from "../../../simulator/history/linearizability.ts";
import { RecordedClient } from "../../../simulator/history/recorded-client.ts";
import type { Replica, Replicas } from "./replicas.ts";

/** Between two calls of a caller, so that the load leaves processor time to other tests. */
const PAUSE_MS = 25;
const STORE_METHODS = ["get", "put", "cas", "append", "delete", "increment"];
const EXPECTED_FAILURE = /^(UNKNOWN_OUTCOME|TIMEOUT|NO_LEADER|BUSY|CLOSED) /;

/** Writes a unique value, and returns the one before it. So each lost or repeated write shows. Null only reads. */
interface Swap {
  readonly register: "key" | "actor";
  readonly value: number | null;
}

const swapModel: Model<number, Swap, number> = {
  initialState: 0,
  keyOf: ({ register }) => register,
  step: (state, { value }, outcome) => (outcome === null || outcome.result === state ? [value ?? state] : []),
  describeState: String,
  describeOperation: ({ value }) => (value === null ? "read" : `swap ${value}`),
  describeResult: String,
};

/** Returns a client of the store whose calls run one after the other, because its replica can change. */
function storeOf(getReplica: () => Replica): Client {
  let last: Promise<unknown> = Promise.resolve();
  const forward =
    (method: string) =>
    (...args: unknown[]) => {
      const result = last.then(() => getReplica().call("store", method, ...args.slice(0, -1))); // Without the options.
      last = result.catch(() => {}).then(() => sleep(PAUSE_MS));
      return result;
    };
  return Object.fromEntries(STORE_METHODS.map((method) => [method, forward(method)])) as unknown as Client;
}

export class Load {
  readonly #replicas: Replicas;
  readonly #store: RecordedLoad;
  readonly #swaps = new History<Swap, number>();
  readonly #pushed: number[] = [];
  readonly #failures: string[] = [];
  #lastNumber = 0;
  #isOver = false;

  private constructor(replicas: Replicas, store: RecordedLoad) {
    this.#replicas = replicas;
    this.#store = store;
  }

  /** Makes calls during an operation, and checks them. No replica may stop. @returns a summary */
  static async check(replicas: Replicas, operate: (load: Load) => Promise<void>): Promise<string> {
    let clients = 0;
    const client = async (): Promise<Client> => {
      const position = clients++ % replicas.current.length;
      return storeOf(() => replicas.current[position] as Replica);
    };
    let load = null as Load | null;
    await runUnderLoad({ client }, (store) => {
      load = new Load(replicas, store);
      return Promise.race([load.#run(operate), replicas.failed]);
    });
    return Promise.race([(load as Load).#check(), replicas.failed]);
  }

  /** Resolves when a new call of each kind has succeeded through each of these replicas. */
  untilServed(replicas: readonly Replica[] = this.#replicas.current): Promise<void> {
    return this.#untilSuccess(replicas.flatMap((replica) => Object.values(this.#callsOf(() => replica))));
  }

  /** Resolves when the store and the key "own register" have changed. Unlike the actor, they wait for no lease. */
  untilWritten(replica: Replica): Promise<void> {
    const { increment, swap } = this.#callsOf(() => replica);
    return this.#untilSuccess([increment, swap]);
  }

  /** Starts reads and writes through a replica, whatever calls of it are waiting. */
  probe(replica: Replica): Promise<unknown> {
    return Promise.all(Object.values(this.#callsOf(() => replica)).map((call) => this.#succeeds(call())));
  }

  #callsOf(getReplica: () => Replica) {
    const store = () => new RecordedClient(storeOf(getReplica), `caller ${++this.#lastNumber}`, this.#store.history);
    return {
      get: () => store().get("counter"),
      read: () => this.#swap(getReplica(), { register: "key", value: null }),
      increment: () => store().increment("counter"),
      swap: () => this.#swap(getReplica(), { register: "key", value: ++this.#lastNumber }),
      actor: () => this.#swap(getReplica(), { register: "actor", value: ++this.#lastNumber }),
      push: () => this.#push(getReplica(), ++this.#lastNumber),
    };
  }

  async #untilSuccess(calls: readonly (() => Promise<unknown>)[]): Promise<void> {
    const repeat = async (call: () => Promise<unknown>): Promise<void> => {
      while (!(await this.#succeeds(call())) && !this.#isOver) await sleep(PAUSE_MS);
    };
    await Promise.all(calls.map(repeat));
  }

  async #run(operate: (load: Load) => Promise<void>): Promise<void> {
    const { current } = this.#replicas;
    const repeat = async (call: () => Promise<unknown>): Promise<void> => {
      for (; !this.#isOver; await sleep(3 * PAUSE_MS)) await this.#succeeds(call());
    };
    const callers = current.flatMap((_, i) => Object.values(this.#callsOf(() => current[i] as Replica)).map(repeat));
    const stop = (): void => {
      this.#isOver = true;
    };
    this.#replicas.failed.catch(stop);
    try {
      await this.untilServed();
      await operate(this);
      await this.untilServed();
    } finally {
      stop();
    }
    await Promise.all(callers);
  }

  async #succeeds(call: Promise<unknown>): Promise<boolean> {
    try {
      await call;
      return true;
    } catch (error) {
      this.#failures.push(`${(error as ConclaveError).code} ${(error as ConclaveError).message}`);
      return false;
    }
  }

  async #swap(replica: Replica, swap: Swap): Promise<void> {
    const call = this.#swaps.invoke(`process ${replica.pid}`, swap);
    try {
      call.ok(await replica.call(swap.register, swap.value));
    } catch (error) {
      if (swap.value !== null && (error as ConclaveError).code === "UNKNOWN_OUTCOME") call.unknown();
      else call.fail();
      throw error;
    }
  }

  async #push(replica: Replica, item: number): Promise<void> {
    await replica.call("push", item);
    this.#pushed.push(item);
  }

  async #check(): Promise<string> {
    const swaps = this.#swaps.calls;
    assert.is(checkLinearizability(swapModel, swaps)?.explanation, undefined);
    const holds = checkLocks(this.#replicas);
    await this.#checkJobs();
    const failures = [...this.#store.failures, ...this.#failures];
    assert.equal(
      failures.filter((failure) => !EXPECTED_FAILURE.test(failure)),
      [],
    );
    const calls = [...this.#store.history.calls, ...swaps];
    const unknown = calls.filter(({ outcome }) => outcome === null).length;
    const snapshots = this.#replicas.eventsOf("snapshot-taken").length;
    const others = `${this.#pushed.length} jobs, ${holds} holds of locks, ${snapshots} snapshots`;
    return `${calls.length} calls, ${unknown} of them with an unknown outcome; ${others}`;
  }

  async #checkJobs(): Promise<void> {
    for (let isEmpty = false; !isEmpty; await sleep(POLL_MS)) {
      // Waits for a response from all replicas, so that the test has read their earlier events.
      const all = await Promise.all(this.#replicas.current.map((one) => one.call<JobCounts>("jobCounts")));
      isEmpty = all.every(({ waiting, delayed, active }) => waiting + delayed + active === 0);
    }
    const done = new Set(this.#replicas.eventsOf<{ data: number }>("done").map(({ data }) => data));
    assert.equal(
      this.#pushed.filter((item) => !done.has(item)),
      [],
      "each acknowledged job is done",
    );
  }
}

interface Held {
  readonly name: string;
  readonly token: number;
  /** Unique for each time that a process has acquired a lock. */
  readonly holder: string;
  readonly time: number;
}

/** Checks that each holder of a lock has a higher token than the one before it, which has stopped. Counts them. */
export function checkLocks(replicas: Replicas): number {
  const events = replicas.eventsOf<Held>("held").sort((a, b) => a.time - b.time || a.token - b.token);
  const last = new Map<string, Held>();
  for (const held of events) {
    const before = last.get(held.name) ?? held;
    const isInOrder = held.holder === before.holder || held.token > before.token;
    if (!isInOrder) assert.unreachable(`a lock has two holders: ${JSON.stringify([before, held])}`);
    last.set(held.name, held);
  }
  return new Set(events.map(({ holder }) => holder)).size;
}
