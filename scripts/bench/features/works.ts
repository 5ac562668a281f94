/** The calls of `npm run bench -- features`, and the checks of their results. Conclave and its rival get the same calls. */

import { setImmediate } from "node:timers/promises";
import { inspect, isDeepStrictEqual } from "node:util";
import { type Contender, PendingJobs } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import { createOrder, type Order } from "./data.ts";

export interface Calls extends Omit<Contender, "name" | "pids"> {
  /** The number of small calls that one call counts as in the warm-up, which would otherwise take minutes. Default 1. */
  readonly weight?: number;
}

const weightOf = (bytes: number): number => Math.ceil(bytes / 10_000);

/** Prepares the calls of a system, which offers them through the interface `Api`. @param jobs the size of a large backlog */
export type Work<Api> = (api: Api, jobs: number) => Promise<Calls>;

/** The number of jobs that a worker runs at the same time. */
export const CONCURRENCY = 64;

function check(subject: string, actual: unknown, expected: unknown): void {
  if (isDeepStrictEqual(actual, expected)) return;
  const [shown, shownExpected] = [actual, expected].map((value) => inspect(value, { depth: 0, maxArrayLength: 3 }));
  throw wrongResult(`${subject} is ${shown} instead of ${shownExpected}.`);
}

const range = (start: number, length: number): number[] => Array.from({ length }, (_, i) => start + i);

export interface Store {
  put(key: string, order: Order): Promise<unknown>;
  get(key: string): Promise<Order | undefined>;
}

/** Each caller replaces the value of its own key. */
export const puts =
  (bytes: number): Work<Store> =>
  async (store) => {
    const order = createOrder(bytes);
    const newest = new Map<string, Order>();
    let count = 0;
    return {
      weight: weightOf(bytes),
      async call(caller) {
        const [key, value] = [`put/${caller}`, { ...order, id: `${count++}` }];
        newest.set(key, value);
        await store.put(key, value);
      },
      async afterRound() {
        for (const [key, value] of newest) check(`The value of ${key}`, await store.get(key), value);
      },
    };
  };

const KEYS = 100;

/** The callers read all keys in turn. */
export const gets =
  (bytes: number): Work<Store> =>
  async (store) => {
    const order = createOrder(bytes);
    await Promise.all(range(0, KEYS).map((i) => store.put(`get/${i}`, { ...order, id: `get/${i}` })));
    let count = 0;
    return {
      async call() {
        const key = `get/${count++ % KEYS}`;
        check("The id of a value", (await store.get(key))?.id, key);
      },
    };
  };

export interface Cart {
  set(order: Order): Promise<unknown>;
  countLines(): Promise<number>;
}

/** The callers read one number from a state. */
export const reads =
  (bytes: number): Work<Cart> =>
  async (cart) => {
    const order = createOrder(bytes);
    await cart.set(order);
    return { call: async () => check("The number of lines", await cart.countLines(), order.lines.length) };
  };

/** Starts a receiver, such as a subscriber or a worker. Returns the function that sends to it. */
export type Channel = (onOrder: (order: Order) => void) => Promise<(order: Order) => Promise<unknown>>;

/** Each caller sends an order, and waits until it has arrived. */
export const deliveries =
  (bytes: number): Work<Channel> =>
  async (open) => {
    const order = createOrder(bytes);
    const pending = new PendingJobs();
    let [arrivals, last] = [0, order];
    const send = await open((arrived) => {
      [arrivals, last] = [arrivals + 1, arrived];
      pending.onDone(arrived.id);
    });
    return {
      weight: weightOf(bytes),
      call: pending.callOf((id) => send({ ...order, id })),
      async afterRound() {
        check("The number of deliveries", arrivals, pending.added);
        check("The last delivery", last, { ...order, id: last.id });
      },
    };
  };

export type WithLock = (run: () => Promise<void>) => Promise<unknown>;

/** All callers want the same lock, and hold it for one turn of the event loop. */
export const contention: Work<WithLock> = async (withLock) => {
  let holders = 0;
  const hold = async (): Promise<void> => {
    check("The number of holders", ++holders, 1);
    await setImmediate();
    holders--;
  };
  return { call: async () => void (await withLock(hold)) };
};

/** No request is rejected, and the window outlasts the benchmark. */
export const RATE_LIMIT = { limit: 1_000_000, windowMs: 86_400_000 };

/** Counts a request of a user. Returns the number of further requests that the limit allows. */
export type TakeRequest = (user: string) => Promise<number>;

/** Each user makes one request. */
export const requests: Work<TakeRequest> = async (take) => {
  let users = 0;
  return { call: async () => check("The rest of a limit", await take(`user-${users++}`), RATE_LIMIT.limit - 1) };
};

const TOKENS = range(0, 200).map((i) => ` word${i}`);

/** Starts workers that stream the tokens of `askModel`. Returns a function that adds a job, and reads its stream. */
export type Streams = (
  askModel: () => AsyncIterable<string>,
) => Promise<(caller: number) => AsyncIterable<readonly string[]>>;

/** Each caller adds a job, and reads its tokens. The model yields one token in each turn of the event loop. */
export const answers: Work<Streams> = async (start) => {
  const ask = await start(async function* () {
    for (const token of TOKENS) yield setImmediate(token);
  });
  return {
    weight: 10,
    operationsPerCall: TOKENS.length,
    call: async (caller) => check("An answer", (await Array.fromAsync(ask(caller))).flat(), TOKENS),
  };
};

export interface Steps {
  step(name: string, run: () => Promise<number>): Promise<number>;
  sleep(name: string, ms: number): Promise<unknown>;
}

/** Registers a workflow. Returns a function that starts it, and waits for its result. */
export type Workflows = (workflow: (steps: Steps) => Promise<number>) => Promise<() => Promise<unknown>>;

const TURNS = 50;

/** The caller runs a workflow that polls: each turn is a step and a durable sleep of 1 ms. */
export const polling: Work<Workflows> = async (register) => {
  const run = await register(async ({ step, sleep }) => {
    let turns = 0;
    for (let i = 0; i < TURNS; i++) {
      turns = await step(`poll ${i}`, async () => turns + 1);
      await sleep(`wait ${i}`, 1);
    }
    return turns;
  });
  return {
    weight: 4 * TURNS,
    operationsPerCall: TURNS,
    call: async () => check("The number of turns", await run(), TURNS),
  };
};

export const BATCH_SIZE = 500;
export const PARALLEL_BATCHES = 2;

/** A queue whose jobs each have a number as their data. */
export interface Backlog {
  add(numbers: readonly number[]): Promise<unknown>;
}

async function fill(backlog: Backlog, jobs: number): Promise<void> {
  for (let added = 0; added < jobs; added += BATCH_SIZE) {
    await backlog.add(range(added, Math.min(BATCH_SIZE, jobs - added)));
  }
}

export interface WorkedBacklog extends Backlog {
  /** Starts a worker. Returns a function that stops it, and resolves when the ends of its jobs are stored. */
  work(run: (numbers: readonly number[]) => void): Promise<() => Promise<unknown>>;
  countUnfinished(): Promise<number>;
}

/** The size of the backlog for each second of a round, in batches. */
const BATCHES_PER_SECOND = 20;

/** Each round adds a backlog, which is not measured. A call waits until a further batch of jobs has run. */
export const draining: Work<WorkedBacklog> = async (backlog) => {
  let [added, awaited] = [0, 0];
  let run: number[] = [];
  let progress = Promise.withResolvers<void>();
  let stop: (() => Promise<unknown>) | null = null;
  const onJobs = (numbers: readonly number[]): void => void (run.push(...numbers) >= awaited && progress.resolve());
  return {
    weight: 100,
    operationsPerCall: BATCH_SIZE,
    async beforeRound(_, seconds) {
      const batches = Math.ceil(BATCHES_PER_SECOND * seconds);
      [added, awaited, run, stop] = [batches * BATCH_SIZE, 0, [], null];
      await fill(backlog, added);
      return batches;
    },
    async call() {
      [awaited, progress] = [awaited + BATCH_SIZE, Promise.withResolvers()];
      stop ??= await backlog.work(onJobs);
      if (run.length < awaited) await progress.promise;
      if (awaited === added) await stop();
    },
    async afterRound() {
      check(
        "The list of the jobs that ran",
        run.toSorted((a, b) => a - b),
        range(0, added),
      );
      check("The number of unfinished jobs", await backlog.countUnfinished(), 0);
    },
  };
};

export interface ListedBacklog extends Backlog {
  /** Returns the waiting jobs from the index `first` to the index `last`, oldest first. */
  list(first: number, last: number): Promise<readonly number[]>;
}

const PAGE_SIZE = 100;

/** The caller reads a page of jobs from the middle of a large backlog, as a dashboard does. */
export const paging: Work<ListedBacklog> = async (backlog, jobs) => {
  await fill(backlog, jobs);
  const first = Math.floor(jobs / 2);
  const page = range(first, PAGE_SIZE);
  return { weight: 10, call: async () => check("A page", await backlog.list(first, first + PAGE_SIZE - 1), page) };
};

export interface SavedBacklog extends Backlog {
  saveBackup(): Promise<unknown>;
  /** Starts a new server process from the backup, and counts its waiting jobs. */
  restore(): Promise<{ readonly waiting: number; stop(): Promise<void> }>;
}

/** Each round restores the backup of a large backlog once. */
export const restoring: Work<SavedBacklog> = async (backlog, jobs) => {
  await fill(backlog, jobs);
  await backlog.saveBackup();
  let restored: Awaited<ReturnType<SavedBacklog["restore"]>> | undefined;
  return {
    weight: jobs,
    operationsPerCall: jobs,
    beforeRound: async () => 1,
    async call() {
      restored = await backlog.restore();
    },
    async afterRound() {
      await restored?.stop();
      check("The number of restored jobs", restored?.waiting, jobs);
    },
  };
};
