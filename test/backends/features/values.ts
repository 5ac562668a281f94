/** Checks the claims of the guide "Values" for each feature. */

import { deepStrictEqual } from "node:assert";
import * as assert from "uvu/assert";
import { type Client, defineActor, hasCode, Rejection } from "../../../src/index.ts";
import { nextOf } from "../../features/clients.ts";
import type { Feature } from "../feature.ts";

const BYTES = { buffer: Buffer.from("a"), array: Uint8Array.of(1) };

const ACCEPTED: readonly unknown[] = [
  { json: ["text", 1.5, true, null] },
  { "\ude00": ["\ud83d", "\ud83d".repeat(300)] },
  new Map([["\ud83d", { "\ude00": new Set(["\ud83d", "\ud83e"]) }]]),
  BYTES.buffer,
  BYTES.array,
  [undefined, Number.NaN, -0, Number.POSITIVE_INFINITY, 1n, new Date(5), { gone: undefined }],
  new Map<unknown, unknown>([[1, new Set([BYTES])]]),
  [Float64Array.of(0.5), BigInt64Array.of(1n), new ArrayBuffer(1), new DataView(new ArrayBuffer(1))],
  { large: [Buffer.alloc(300, 1), new Uint8Array(300)] }, // A job keeps this in a payload.
];

class User {}
const cycle: unknown[] = [];
cycle.push(cycle);

const REJECTED: readonly (readonly [unknown, RegExp])[] = [
  [{ part: new User() }, /part: a class instance \(User\) can't be stored\. Convert it/],
  [{ part: new URL("https://example.org") }, /part: a class instance \(URL\)/],
  [{ part: new (class Bytes extends Uint8Array {})() }, /part: a class instance \(Bytes\)/],
  [{ toJSON: () => 1 }, /toJSON: a function/],
  [{ part: Symbol("a") }, /part: a symbol/],
  [Object.defineProperty({}, "part", { get: () => 1, enumerable: true }), /part: an accessor/],
  [{ part: cycle }, /part\[0\]: a cycle/],
  [{ part: Array(1) }, /part\[0\]: a hole/],
  [JSON.parse("[".repeat(101) + "]".repeat(101)), /nested in 100 others/],
];

/** Methods get the index of a value, so that they can also use values that no call can carry. */
const ALL = [...ACCEPTED, ...REJECTED.map(([value]) => value)];

const holder = defineActor({
  name: "holder",
  state: () => ({ value: null as unknown }),
  methods: {
    echo: (_, value: unknown) => value,
    result: (_, i: number) => ALL[i],
    setState: ({ state }, i: number) => void Object.assign(state, { value: ALL[i] }),
    getState: ({ state }) => state.value,
    setRow: ({ rows }, i: number) => void rows.set("a", ALL[i]),
    getRow: ({ rows }) => rows.get("a"),
    broadcast: ({ broadcast }, i: number) => broadcast(ALL[i]),
    async *stream(_, i: number) {
      yield ALL[i];
    },
    refuse(_, i: number) {
      throw new Rejection("REFUSED", ALL[i]);
    },
  },
});

/** Passes a value through a feature, and returns what has arrived. `name` is unused so far. */
type Carrier = (client: Client, value: unknown, name: string) => Promise<unknown>;

async function takeJob(client: Client, name: string, data: unknown = 0) {
  const queue = client.queue(name);
  await queue.push(data);
  return { queue, job: await queue.take() };
}

const ON_ALL_BACKENDS: Readonly<Record<string, Carrier>> = {
  async election(client, value, name) {
    await using _ = await client.elect(name, { value });
    for await (const leader of client.watchElection(name)) if (leader !== null) return leader.value;
    return undefined;
  },
};

const ON_NODES: Readonly<Record<string, Carrier>> = {
  data: async (client, value, name) => (await takeJob(client, name, value)).job.data,
  async result(client, result, name) {
    const { queue, job } = await takeJob(client, name);
    await job.ack({ result });
    return queue.result(job.id);
  },
  async progress(client, value, name) {
    const { queue, job } = await takeJob(client, name);
    await job.progress(value);
    await job.ack();
    return (await queue.getJob(job.id))?.progress;
  },
  async message(client, value, name) {
    const { promise, resolve } = Promise.withResolvers();
    await using _ = await client.subscribe(name, resolve);
    await client.publish(name, value);
    return await promise;
  },
  async presence(client, value, name) {
    await using presence = await client.presence(name, { value });
    return presence.members[0]?.value;
  },
  argument: (client, value, name) => client.actor(holder, name).echo(value),
};

const IN_METHODS: Readonly<Record<string, Carrier>> = {
  returned: (client, value, name) => client.actor(holder, name).result(ALL.indexOf(value)),
  async state(client, value, name) {
    await client.actor(holder, name).setState(ALL.indexOf(value));
    return client.actor(holder, name).getState();
  },
  async row(client, value, name) {
    await client.actor(holder, name).setRow(ALL.indexOf(value));
    return client.actor(holder, name).getRow();
  },
  async broadcast(client, value, name) {
    const { promise, resolve } = Promise.withResolvers();
    await using _ = await client.actor(holder, name).subscribe(resolve);
    await client.actor(holder, name).broadcast(ALL.indexOf(value));
    return await promise;
  },
  async stream(client, value, name) {
    for await (const item of client.actor(holder, name).stream(ALL.indexOf(value))) return item;
    return undefined;
  },
};

async function check(client: Client, carriers: Record<string, Carrier>, code: "INVALID_ARGUMENT" | "ACTOR_FAILED") {
  for (const [kind, carry] of Object.entries(carriers)) {
    for (const [i, value] of ACCEPTED.entries()) {
      deepStrictEqual({ [kind]: await carry(client, value, `${kind}-${i}`) }, { [kind]: value });
    }
    for (const [i, [value, message]] of REJECTED.entries()) {
      const error = await carry(client, value, `${kind}-rejected-${i}`).catch((reason: unknown) => reason);
      assert.ok(hasCode(error, code), `${kind}: ${error}`);
      assert.match(String(error), message, `${kind}: ${error}`);
    }
  }
}

/** False for etcd, which has no topics, queues or actors. */
const hasNodes = (client: Client): Promise<boolean> =>
  (async () => client.publish("a", 0))().then(
    () => true,
    (error: unknown) => (hasCode(error, "NOT_SUPPORTED") ? false : Promise.reject(error)),
  );

export const values: Feature = {
  title: "[plain values](../reference/values.md)",
  addTests(test) {
    test(
      "each feature delivers a value unchanged, or rejects it with its path",
      async ([client]) => {
        await check(client, ON_ALL_BACKENDS, "INVALID_ARGUMENT");
        if (!(await hasNodes(client))) return;
        await check(client, ON_NODES, "INVALID_ARGUMENT");
        await check(client, IN_METHODS, "ACTOR_FAILED");
        for (const [i, value] of ALL.entries()) {
          const error = await client
            .actor(holder, "a")
            .refuse(i)
            .catch((reason: unknown) => reason);
          deepStrictEqual((error as Rejection).details, i < ACCEPTED.length ? value : null);
        }
      },
      { setup: { actors: [holder] } },
    );

    test("each way to read a key returns the plain value that was written", async ([client]) => {
      const likeMarksOfEtcd = [0, 1, 2, 3].map((mark) => Uint8Array.of(0xff, mark, 49));
      const primitives = [9, -0, 0.1, 1e21, Number.NaN, 1n, true, null, "9", "\ud83d"];
      const objects = [{ encoded: Uint8Array.of(1) }, ...ACCEPTED.filter((value) => value !== BYTES.buffer)];
      for (const [i, value] of [...likeMarksOfEtcd, ...primitives, ...objects].entries()) {
        const key = `k/${i}/value`;
        const { revision } = await client.put(key, value);
        const { results } = await client.transaction({ then: [{ put: key, value }, { get: key }] });
        const changes = client.watch(key, { fromRevision: revision });
        const read = [await client.get(key), ...(await client.list(key)).entries, results[1], await nextOf(changes)];
        await changes.return?.();
        deepStrictEqual(
          read.map((item) => item && "value" in item && item.value),
          [value, value, value, value],
        );
      }
      for (const [value, message] of REJECTED)
        assert.match(String(await client.put("k", value).catch(String)), message);
    });

    test("a key keeps the type of its bytes, except in etcd", async ([client]) => {
      const keepsBuffers = await hasNodes(client);
      for (const [key, value] of Object.entries(BYTES)) {
        const typed = (bytes: number[]) =>
          keepsBuffers && key === "buffer" ? Buffer.from(bytes) : Uint8Array.from(bytes);
        const { revision } = await client.put(key, value, { ttlMs: 60_000 });
        for await (const change of client.watch(key, { fromRevision: revision })) {
          deepStrictEqual("value" in change && change.value, typed([...value]));
          break;
        }
        assert.ok((await client.cas(key, { value: Uint8Array.from(value) }, value)).swapped);
        await client.append(key, Uint8Array.of(7));
        deepStrictEqual((await client.get(key))?.value, typed([...value, 7]));
      }
    });
  },
};
