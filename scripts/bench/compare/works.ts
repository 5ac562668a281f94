/** The calls of the comparisons with etcd and Redis, and the checks of their results. All systems get the same calls. */

import { type Call, type Contender, type Load, ONE_PROGRAM, PendingJobs } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import { sleep } from "../leader-changes.ts";
import { keyOf, Ledger, type StoredValue } from "../ledger.ts";
import { runCallers } from "../load/callers.ts";
import type { System, SystemClient } from "../redis/system.ts";

/** The running servers of one system. */
export interface Servers extends Pick<System, "name" | "stop"> {
  readonly pids: readonly number[];
}

export interface StoreClient {
  put(key: string, value: string): Promise<{ readonly revision: number }>;
  /** A linearizable read. */
  get(key: string): Promise<StoredValue | null>;
  close(): Promise<void>;
}

export interface Store extends Servers {
  connectToStore(): Promise<StoreClient>;
}

export interface LockService extends Servers {
  connect(): Promise<Pick<SystemClient, "withLock" | "close">>;
}

export type LocksAndJobs = Servers & Pick<System, "connect">;

export interface PreparedWork extends Pick<Contender, "call" | "beforeRound" | "afterRound"> {
  /** Checks the system after the last call, and closes the clients. @throws Failure */
  finish(): Promise<void>;
}

export interface Work<S> {
  readonly loads: readonly Load[];
  prepare(system: S): Promise<PreparedWork>;
}

const KEYS = 1_000;
const VALUE_BYTES = 64;
const STORE_CLIENTS = 64;
/** The second load has a client for each of its 64 callers, so that no client can send several calls in one message. */
const STORE_LOADS: readonly Load[] = [
  { callers: 1, clients: 1 },
  { callers: STORE_CLIENTS, clients: STORE_CLIENTS },
  { callers: 1_000, clients: 10 },
];

/** Connects, and writes each key once. Each put is recorded in a ledger, and each get is compared with the ledger. */
async function prepareStore(store: Store) {
  const clients: StoreClient[] = [];
  while (clients.length < STORE_CLIENTS) clients.push(await store.connectToStore());
  const clientAt = (index: number) => clients[index] as StoreClient;
  const ledger = new Ledger({ valueBytes: VALUE_BYTES });
  const put: Call = async (caller, client) => {
    const key = ledger.puts % KEYS;
    const number = ledger.issue(caller, key);
    ledger.acknowledge(number, (await clientAt(client).put(keyOf(key), ledger.valueOf(number))).revision);
  };
  /** Returns a call that reads the keys in turn, while no caller writes. */
  const createGet = (): Call => {
    const newest = ledger.newest();
    let gets = 0;
    return async (_, client) => {
      const key = gets++ % KEYS;
      ledger.checkValue(key, newest.get(key) ?? 0, await clientAt(client).get(keyOf(key)));
    };
  };
  const callForEachKey = async (call: Call): Promise<void> => {
    let calls = 0;
    const shouldContinue = (): boolean => calls++ < KEYS;
    await runCallers({ connections: STORE_CLIENTS, outstanding: 1, call: (i) => call(i, i), shouldContinue });
  };
  await callForEachKey(put);
  const close = async (): Promise<void> => void (await Promise.all(clients.map((client) => client.close())));
  return { ledger, put, createGet, callForEachKey, close };
}

export const PUTS: Work<Store> = {
  loads: STORE_LOADS,
  async prepare(store) {
    const { ledger, put, createGet, callForEachKey, close } = await prepareStore(store);
    return {
      call: put,
      async finish() {
        ledger.checkOrder();
        await callForEachKey(createGet());
        await close();
      },
    };
  },
};

export const GETS: Work<Store> = {
  loads: STORE_LOADS,
  async prepare(store) {
    const { createGet, close } = await prepareStore(store);
    return { call: createGet(), finish: close };
  },
};

const HOLD_MS = 50;

/** Each caller acquires and releases a lock of its own. */
export const LOCKS: Work<LockService> = {
  loads: ONE_PROGRAM,
  async prepare(system) {
    const client = await system.connect();
    const tokens = new Map<number, number>();
    return {
      call: (caller) =>
        client.withLock(`lock-${caller}`, async ({ fencingToken: token }) => {
          if (token === null) return;
          const last = tokens.get(caller) ?? -1;
          if (token <= last) throw wrongResult(`${system.name} has granted the fencing token ${token} after ${last}.`);
          tokens.set(caller, token);
        }),
      async finish() {
        let holders = 0;
        const hold = async (): Promise<void> => {
          if (++holders > 1) throw wrongResult(`${system.name} has granted a lock twice.`);
          await sleep(HOLD_MS);
          holders--;
        };
        await Promise.all([client.withLock("lock-0", hold), client.withLock("lock-0", hold)]);
        await client.close();
      },
    };
  },
};

/** Each caller adds a job, and waits until a worker has run it and the system has confirmed its end. */
export const JOBS: Work<LocksAndJobs> = {
  loads: ONE_PROGRAM,
  async prepare(system) {
    const client = await system.connect();
    const pending = new PendingJobs();
    let runs = 0;
    await client.runJobs({ concurrency: 64, run: async () => void runs++, onDone: pending.onDone });
    return {
      call: pending.callOf((id) => client.addJob(id)),
      async finish() {
        const left = await client.countJobs();
        if (runs !== pending.added || left > 0) {
          throw wrongResult(`${system.name} has run ${runs} of ${pending.added} jobs, and ${left} have not ended.`);
        }
        await client.close();
      },
    };
  },
};
