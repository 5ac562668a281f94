/** The estimated size of a state is near the memory that it takes. */
// @heavy @deno-in-full
// @own-process: it measures the heap.

import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import * as assert from "uvu/assert";
import { copyOfPlain } from "../../src/base/codec/plain-value.ts";
import { decodeUntrusted, encodeValue } from "../../src/base/codec/value-codec.ts";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { CACHES, ONCE, RATE_LIMITS } from "../../src/features/key-value/spaces.ts";
import type { Value } from "../../src/features/key-value/values.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { queues } from "../../src/features/queue/machine/machine.ts";
import type { NewJob } from "../../src/features/queue/machine/producers.ts";
import { DEFAULT_RETENTION } from "../../src/features/queue/options.ts";
import { defineMachine, Machines, ReplicatedState } from "../../src/machine/index.ts";
import type { AnyMachine } from "../../src/machine/typed/definition.ts";
import { Tables } from "../../src/machine/typed/tables.ts";
import { encodeEntryData } from "../../src/transport/protocol/entry.ts";
import { encodeCall } from "../../src/transport/protocol/machine-calls.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";

const test = suite("size of the state");

const STATE_BYTES = 6 * 1024 * 1024;
/** The size of a state that is filled before the measurement, so that compiled code does not count. */
const WARM_UP_BYTES = 1024 * 1024;
const BATCH = 20;
const NO_HISTORY = { maxCount: 0, maxBytes: 0 };

class Things extends Tables {
  readonly things = this.addTable<{ readonly id: string; readonly value: unknown }>("things");
}

const things = defineMachine({
  name: "things",
  state: () => new Things(),
  commands: { set: (state, [id, value]: [string, unknown]) => state.things.put("", { id, value }) },
});

const call = (definition: AnyMachine, name: string, args: unknown): Uint8Array =>
  encodeCall(definition, { type: "command", name, args });
const put = (key: string, value: Value, expiry?: number, space?: string): Uint8Array =>
  encodeCommand({ op: "put", key, value, expiry }, space);
const BOUNDS = { maxJobs: 1e6, maxBytes: 1e9 };
const jobOf = (id: string) => ({
  id: id.padStart(16, "x"),
  data: id.padEnd(20),
  delayMs: 0,
  retention: DEFAULT_RETENTION,
});
const push = (i: number, options: Partial<NewJob> = {}, queue = "mail"): Uint8Array => {
  const job = { ...jobOf(`${i}`), ...options };
  return call(queues, "push", { queue, jobs: [job], ...BOUNDS });
};
const childOf = (id: string) => ({ ...jobOf(id), ...BOUNDS, queue: "mail", parent: -1, isOptional: false });
const log = (i: number, line: string): Uint8Array => call(queues, "log", { queue: "mail", id: jobOf(`${i}`).id, line });
/** Adds a job as the first of each `count` commands, and lets the other commands change that job. */
const withJob = (count: number, change: (job: number, i: number) => Uint8Array) => (i: number) =>
  (i - 1) % count === 0 ? push(i) : change(i - ((i - 1) % count), i);
const entryOf = (i: number) => ({ data: `${i}`.padEnd(20), delayMs: 0, createdAt: 0 });
const add = (job: object, queue = "mail"): Uint8Array =>
  call(queues, "push", { queue, jobs: [job], ...BOUNDS, isFromBullmq: true });
const thing = (i: number, value: unknown): Uint8Array => call(things, "set", [`id ${i}`, value]);
function take(limiter: string, i: number): Uint8Array {
  const args = encodeValue({ type: "take", limit: 3, windowMs: 1e9, cost: 1 });
  return encodeCommand({ op: "update", key: `${limiter}\0rate\0${`${i}`.padStart(40, "0")}`, args }, RATE_LIMITS);
}
const savedActor = (i: number) => ({
  state: new Uint8Array(30),
  timers: [],
  revision: 1,
  saveId: 2 ** 40 + i,
});

/** Each returns the command that adds an item. */
const FLOODS: Readonly<Record<string, (i: number) => Uint8Array>> = {
  "tiny keys": (i) => put(`k${i}`, `${i}`),
  "large values": (i) => put(`k${i}`, `${i}`.padEnd(20_000, "x")),
  "two-byte strings": (i) => put(`k${i}`, `${i}`.padEnd(500, "€")),
  "accented strings": (i) => put(`k${i}`, `${i}`.padEnd(500, "é")),
  "binary values": (i) => put(`k${i}`, new Uint8Array(10)),
  numbers: (i) => put(`k${i}`, i + 0.5),
  "encoded values": (i) => put(`k${i}`, { encoded: new Uint8Array(10) }),
  "expiring keys": (i) => put(`k${i}`, `${i}`, 1e9),
  "cached keys": (i) => put(`keyv\0k${i}`, `${i}`, 1e9, CACHES),
  "namespaces of a cache": (i) => put(`keyv\0tenant%20${i}:k`, `${i}`, 1e9, CACHES),
  "keys of a rate limiter": (i) => take("logins", i),
  "rate limiters": (i) => take(`limiter ${i}`, i),
  "names of a space": (i) => put(`job ${i}\0`, "done", 1e9, ONCE),
  jobs: (i) => push(i),
  "failed jobs": withJob(2, (job) => call(queues, "cancel", { queue: "mail", id: jobOf(`${job}`).id })),
  "queues with a failed job": (i) =>
    i % 2 === 1
      ? push(i, {}, `queue ${i}`)
      : call(queues, "cancel", { queue: `queue ${i - 1}`, id: jobOf(`${i - 1}`).id }),
  "delayed jobs": (i) => push(i, { delayMs: 1e9 }),
  "ordered jobs": (i) => push(i, { ordered: true }),
  "jobs with order keys of their own": (i) => push(i, { orderKey: `https://example.com/hooks/${i}` }),
  "schedules of tenants": (i) => {
    const times = { cron: "0 3 * * *", timeZone: "UTC", timeMs: 2 ** 42 + i, gapMs: 86_400_000, missed: "last" };
    return call(queues, "schedule", { queue: "mail", id: `tenant ${i}`, group: `tenant ${i}`, data: "0", ...times });
  },
  "deduplicated jobs": (i) => push(i, { deduplication: { id: `user ${i}` } }),
  "groups of jobs": (i) => push(i, { group: `tenant ${i}` }),
  "flows of jobs": (i) => push(i, { descendants: [childOf(`${i} a`), childOf(`${i} b`)] }),
  "jobs with short logs": withJob(2, (job, i) => log(job, `line ${i}`)),
  "jobs with long logs": withJob(200, (job, i) => log(job, `line ${i}`.padEnd(40))),
  "jobs with priorities of their own": (i) => push(i, { priority: i }),
  "jobs with metadata of their own": (i) => add({ ...entryOf(i), metadata: `{"jobId":"${i}"}`.padEnd(100) }),
  dependencies: withJob(20, (job, i) =>
    add({ ...entryOf(i), parent: { queue: "mail", id: jobOf(`${job}`).id, onFailure: "wait" } }),
  ),
  "job schedulers": (i) => {
    const scheduler = { id: `scheduler ${i}`, previous: null, template: `${i}`.padEnd(100), timeMs: 2 ** 40 + i };
    return call(queues, "addSchedulerJob", { queue: "mail", ...scheduler, job: { ...entryOf(i), id: `job ${i}` } });
  },
  "queues that number their jobs": (i) => add(entryOf(i), `queue ${i}`),
  queues: (i) => push(i, {}, `queue ${i}`),
  "saved actors": (i) => thing(i, savedActor(i)),
  "small objects": (i) => thing(i, { name: `user ${i}`, age: 30, tags: ["a", "b"], at: { x: i + 0.5, y: 1 } }),
  "small Maps and Sets": (i) => thing(i, new Map([["a", new Set([i])]])),
  dictionaries: (i) => thing(i, Object.fromEntries(Array.from({ length: 40 }, (_, k) => [`key ${i} ${k}`, k]))),
  "objects with keys of their own": (i) => thing(i, { [`user ${i}`]: 1, [`group ${i}`]: 2 }),
};
/** The floods that run before the full tier. */
const SAMPLE = ["tiny keys", "large values", "jobs", "flows of jobs", "saved actors", "small objects"];

const hasV8 = !("Bun" in globalThis);
if (hasV8) setFlagsFromString("--expose-gc");
const collectGarbage: () => void = hasV8 ? runInNewContext("gc") : () => {};

async function getMemory(): Promise<number> {
  // Buffers, and on Deno other native objects, are freed only in a later turn than the collection that finds them.
  for (let i = 0; i < 3; i++) {
    await setImmediate();
    collectGarbage();
  }
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

function newState(): { readonly replicated: ReplicatedState; getBytes(): number } {
  const machines = new Machines(new KeyValueMachine(NO_HISTORY), [...BUILT_IN_MACHINES, things]);
  const replicated = new ReplicatedState(machines, ({ error }) => assert.unreachable(error));
  return { replicated, getBytes: () => replicated.totalBytes };
}

/** Applies commands until the estimated size of the state is `bytes`. */
async function fill(
  { replicated, getBytes }: ReturnType<typeof newState>,
  commandOf: (i: number) => Uint8Array,
  bytes: number,
): Promise<void> {
  const apply = (data: Parameters<typeof encodeEntryData>[0]): unknown =>
    replicated.apply(replicated.appliedIndex + 1, encodeEntryData(data));
  apply({ type: "open-session" });
  apply({ type: "activate-version", version: replicated.highestVersion });
  for (let at = 1; getBytes() < bytes; at += BATCH) {
    assert.ok(at <= BATCH || getBytes() > at, "the commands add to the state");
    const commands = Array.from({ length: BATCH }, (_, i) => commandOf(at + i));
    apply({ type: "commands", session: 1, floor: at, first: at, commands });
    await setImmediate(); // As in a node, so that the runtime can free what it keeps until the end of a turn.
  }
}

if (!hasV8) test.skip("values take about as much memory as estimated", "the estimates are those of V8");

for (const [name, commandOf] of hasV8 ? Object.entries(FLOODS) : []) {
  const addTest = SAMPLE.includes(name) ? test.slow : test.full;
  addTest(`${name} take about as much memory as estimated, also after a snapshot`, async () => {
    const [first, second] = [newState(), newState()];
    await fill(newState(), commandOf, WARM_UP_BYTES);
    const start = await getMemory();
    await fill(first, commandOf, STATE_BYTES);
    const { replicated } = first;
    const filled = await getMemory();
    await second.replicated.restore(replicated.appliedIndex, fromDisk(replicated.snapshot().pieces));
    const ratios = [filled - start, (await getMemory()) - filled].map((bytes) => bytes / first.getBytes());
    assert.is(second.getBytes(), first.getBytes());
    test.note([`${name}: memory / estimate ${ratios.map((ratio) => ratio.toFixed(2)).join(", after a snapshot ")}`]);
    assert.ok(Math.max(...ratios) > 0.5 && Math.max(...ratios) < 1.5);
  });
}

if (hasV8) {
  test("decoded objects with a large integer key, and their copies, take no memory for the smaller integers", async () => {
    const sent = Array.from({ length: 2_000 }).fill({ 1000: 0 });
    const start = await getMemory();
    const decoded = decodeUntrusted(encodeValue(sent));
    const copy = copyOfPlain(decoded);
    assert.ok((await getMemory()) - start < 2_000 * sent.length);
    assert.equal([decoded, copy], [sent, sent]);
  });
}

test.run();
