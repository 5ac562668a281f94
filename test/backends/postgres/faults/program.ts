/**
 * A replica. Its argument has its `Settings` as JSON. It works on a queue, competes for a lock, and makes
 * the call that each line of its input names. It ends with its input, and on SIGTERM.
 */

import { uptime } from "node:os";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { postgres } from "../../../../src/backends/postgres/index.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { type ConclaveError, defineActor, join, type Lock, type StorageOptions } from "../../../../src/index.ts";

export interface Settings {
  readonly url: string;
  readonly ttlMs: number;
  readonly hasThread?: boolean | undefined;
  readonly direct?: Pick<StorageOptions, "secret" | "host" | "port">;
}

const CHECK_MS = 20;
/** So that a snapshot has several rows. */
const BALLAST_BYTES = 600_000;
const LIMITS = { maxLogBytes: 64 << 10 };

const ownActor = defineActor({
  name: "register",
  state: () => ({ value: 0 }),
  methods: {
    swap({ state }, value: number) {
      const before = state.value;
      state.value = value;
      return before;
    },
  },
});

const print = (line: object): void => console.log(JSON.stringify(line));
const describe = ({ code, message }: ConclaveError) => ({ code, message });

const { url, ttlMs, hasThread = false, direct }: Settings = JSON.parse(process.argv[2] ?? "");
const node = await join({
  storage: postgres(url),
  ...direct,
  ttlMs,
  thread: hasThread,
  actors: [ownActor],
  config: { limits: LIMITS },
  onEvent: ({ type }) => type === "snapshot-taken" && print({ type }),
});
const { client } = node;
void node.stopped.then((error) => error && print({ type: "stopped", ...describe(error) }));
process.once("SIGTERM", () => node.close().then(() => process.exit()));

const jobs = client.queue<number>("jobs", { defaultJobOptions: { attempts: 1_000 } });
jobs.work(({ data }) => print({ type: "done", data }), { visibilityTimeoutMs: ttlMs, concurrency: 4 });

/** Reports times at which this process has the lock, by a clock that all processes share. Then releases it. */
async function hold(lock: Lock, isWanted: () => boolean): Promise<void> {
  const { name, fencingToken: token } = lock;
  const holder = crypto.randomUUID();
  // The time is read before the check, because the process may be frozen between the two.
  for (let time = uptime(); lock.isHeld && isWanted(); time = uptime()) {
    print({ type: "held", name, token, holder, time });
    await sleep(CHECK_MS);
  }
  await lock.release();
}

async function takeTurns(): Promise<never> {
  for (;;) {
    let checks = 0;
    await hold(await client.lock("turns"), () => checks++ < 3);
  }
}
takeTurns().catch((error: unknown) => hasCode(error, "CLOSED") || Promise.reject(error));

async function swapInKey(value: number | null): Promise<number> {
  for (;;) {
    const { value: before = 0, revision = 0 } = (await client.get("own register")) ?? {};
    if (value === null || (await client.cas("own register", { revision }, `${value}`)).swapped) return Number(before);
  }
}

void client.cas("ballast", { revision: 0 }, "x".repeat(BALLAST_BYTES), { timeoutMs: 60_000 }).catch(() => {});

let wanted = new AbortController();

const calls = {
  store: (method: "get", ...args: [string]) => client[method](...args),
  key: swapInKey,
  actor: (value: number) => client.actor(ownActor, "a").swap(value),
  push: (data: number) => jobs.push(data),
  jobCounts: () => jobs.getJobCounts(),
  isLeader: async () => node.isLeader,
  /** Returns the token. Keeps the lock until it is lost, or until the next call. */
  async lock(name: string): Promise<number> {
    wanted.abort();
    wanted = new AbortController();
    const { signal } = wanted;
    const lock = await client.lock(name, { signal });
    void hold(lock, () => !signal.aborted);
    return lock.fencingToken;
  },
};

export type Method = keyof typeof calls;

print({ type: "joined" });
for await (const line of createInterface({ input: process.stdin })) {
  const [id, method, ...args] = JSON.parse(line) as [number, Method, ...unknown[]];
  Reflect.apply(calls[method], null, args).then(
    (result: unknown) => print([id, { result }]),
    (error: ConclaveError) => print([id, { error: describe(error) }]),
  );
}
process.exit();
