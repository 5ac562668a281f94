/** A program with an embedded node, which fills the cluster with one kind of data. */

import { setTimeout as sleep } from "node:timers/promises";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { defineActor, join } from "../../../src/index.ts";
import { codeOf, fail, readSettings, report, serveCalls } from "./common.ts";

const CALLERS = 64;
/** The calls of a flood that is never rejected. */
const CACHED_COUNT = 4_000;

const page = defineActor({
  name: "page",
  state: () => ({ text: "" }),
  idleAfterMs: 500,
  methods: {
    write({ state }, text: string) {
      state.text = text;
    },
  },
});

const options = readSettings<{ id: string; peers: Record<string, string>; dataDir: string }>();
const program = { actors: [page] };
const node = await join({ ...options, ...program, onEvent: (event) => report(event.type) }).catch(fail);
const { client } = node;
const LONG = { timeoutMs: 60_000 };

const FLOODS = {
  "large values": (i: number) => client.put(`k${i}`, `${i}`.padEnd(20_000, "x"), LONG),
  "tiny keys": (i: number) => client.put(`k${i}`, "", LONG),
  "two-byte strings": (i: number) => client.put(`k${i}`, `${i}`.padEnd(2_000, "€"), LONG),
  jobs: (i: number) => client.queue("mail").push(i, { delayMs: i % 2 === 0 ? 0 : 1e9, ...LONG }),
  "due jobs": (i: number) => client.queue("mail").pushBulk(Array(20).fill({ data: i }), LONG),
  actors: (i: number) => client.actor(page, `${i}`).write("x".repeat(4_000)),
  "cached values": (i: number) => keyvStore(client).set(`k${i}`, `${i}`.padEnd(20_000, "x")),
};

const setInNamespace = (namespace: string) => Object.assign(keyvStore(client), { namespace }).set("key", "value");

export type Flood = keyof typeof FLOODS;

export interface Flooded {
  /** The first item that was not added. */
  readonly end: number;
  /** The code of the first error. */
  readonly code: string | null;
}

serveCalls({
  status: () => node.status(),
  clear: () => client.store.deletePrefix("k1", LONG),

  /** Lets every job fail once, so that all of them have the counters that the quota does not count. */
  async failJobs(): Promise<void> {
    const queue = client.queue("mail");
    const worker = queue.work(() => Promise.reject(new Error("down")), { concurrency: 200, backoff: 1e9 });
    while ((await queue.getJobCounts(LONG)).waiting > 0) await sleep(200);
    await worker.close();
    await client.queue("other").push(0, LONG);
  },

  /** Floods caches, a rate limiter and a queue with failed jobs, each with about three times the quota. */
  async floodEvictable(): Promise<void> {
    const [limiter, queue] = [client.rateLimiter("logins", { limit: 3, windowMs: 1e9 }), client.queue("failing")];
    const worker = queue.work(() => Promise.reject(new Error("down")), { concurrency: 200, onError() {} });
    for (let round = 0; round < 100; round++) {
      await Promise.all([
        ...Array.from({ length: 15 }, (_, i) => FLOODS["cached values"](15 * round + i)),
        ...Array.from({ length: 100 }, (_, i) => setInNamespace(`tenant ${round} ${i}`)),
        ...Array.from({ length: 1_000 }, (_, i) => limiter.take([round, i >> 1], 1, LONG)),
        queue.pushBulk(Array(400).fill({ data: "x".repeat(200), attempts: 1 }), LONG),
      ]);
      while ((await queue.getJobCounts(LONG)).waiting > 0) await sleep(10);
    }
    await worker.close();
  },

  /** Adds or overwrites items until a call fails, or up to `to`. */
  async flood({ kind, from, to }: { kind: Flood; from: number; to?: number }): Promise<Flooded> {
    await client.get("k0", LONG); // After a restart, the node first applies its log.
    let next = from;
    let result: Flooded = {
      end: to ?? (kind === "cached values" ? from + CACHED_COUNT : Number.MAX_VALUE),
      code: null,
    };
    const call = async (): Promise<void> => {
      for (let i = next++; i < result.end; i = next++) {
        await FLOODS[kind](i).catch((error: unknown) => {
          if (i < result.end) result = { end: i, code: codeOf(error) };
        });
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, call));
    return result;
  },
});
report("ready");
