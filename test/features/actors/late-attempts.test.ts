/** A call takes effect once, also if one of its attempts arrives after the caller has its response. */

// @heavy

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import { ConclaveError } from "../../../src/base/errors.ts";
import { DEFAULT_TTL_MS } from "../../../src/client/leases.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import { Attempts, MAX_REPEATED } from "../../../src/features/actors/executor/attempts.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { GENERATION_MS } from "../../../src/features/actors/machine/saved-calls.ts";
import type { ActorCall, Messenger } from "../../../src/features/actors/messages.ts";
import type { ActorRoute } from "../../../src/features/topics/protocol.ts";
import { type Client, defineActor, Rejection } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, virtualHost } from "../../support/virtual-time.ts";
import { messengerOf } from "./messenger.ts";

const test = virtualSuite("actors: late attempts");

const LONG = { timeoutMs: 10 * GENERATION_MS };
/** A cluster that takes little CPU time while minutes pass. */
const MOSTLY_IDLE = {
  nodes: 1,
  config: { heartbeatMs: 1_000, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 },
};

/** Returns a type of actors, and how often its method `add` has run. */
function createCounter(idleAfterMs = 60_000) {
  const seen = { runs: 0, isRefusing: false };
  const counter = defineActor({
    name: "counter",
    state: () => ({ sum: 0 }),
    methods: {
      add({ state }) {
        seen.runs++;
        if (seen.isRefusing) throw new Rejection("REFUSED");
        return ++state.sum;
      },
      sum: ({ state }) => state.sum,
      end: ({ destroy }) => destroy(),
    },
    idleAfterMs,
  });
  return { counter, seen };
}

/** Returns a caller whose messages pass through `send`. */
const createCaller = async (client: Client, send: Messenger["send"]): Promise<Actors> =>
  new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, { send }),
    definitions: [],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });

/** Returns a caller whose first message waits, as at a paused leader, until `deliver` is called. */
async function createDelayedCaller(client: Client) {
  let delayed: [ActorRoute, unknown] | null = null;
  const caller = await createCaller(client, async (route, message) => {
    if (delayed !== null) return client.messenger.send(route, message);
    delayed = [route, message];
    return 1;
  });
  const deliver = async (): Promise<void> => {
    assert.ok(delayed);
    assert.is(await client.messenger.send(...delayed), 1);
    await sleep(1_000);
  };
  return { caller, deliver };
}

/** Lets the cluster forget all present calls. */
async function passGenerations(save: () => Promise<unknown>): Promise<void> {
  for (let i = 0; i < 2; i++) {
    await sleep(GENERATION_MS);
    await save();
  }
}

for (const [when, idleAfterMs] of [
  ["awake", 60_000],
  ["asleep", 0],
] as const) {
  test(`a first attempt that arrives after later calls does not run, while the actor is ${when}`, async () => {
    const { counter, seen } = createCounter(idleAfterMs);
    await using cluster = await testCluster({ nodes: 1, actors: [counter] });
    const { caller, deliver } = await createDelayedCaller(cluster.client);
    const one = caller.get(counter, "a", {});
    assert.equal([await one.add(), await one.add(), await one.add()], [1, 2, 3]);
    await sleep(100);
    await deliver();
    assert.equal([await one.sum(), seen.runs], [3, 3]);
  });
}

test("a call that has failed changes nothing, also if an earlier attempt arrives later", async () => {
  const { counter, seen } = createCounter();
  await using cluster = await testCluster({ nodes: 1, actors: [counter] });
  const { caller, deliver } = await createDelayedCaller(cluster.client);
  seen.isRefusing = true;
  assert.is(
    await caller
      .get(counter, "a", {})
      .add()
      .catch(({ code }) => code),
    "REFUSED",
  );
  seen.isRefusing = false;
  await deliver();
  assert.equal([await cluster.client.actor(counter, "a").sum(), seen.runs], [0, 1]);
});

test(
  "an attempt does not run after the cluster has forgotten its caller, and the next call of that caller does",
  async () => {
    const { counter, seen } = createCounter();
    await using cluster = await testCluster({ ...MOSTLY_IDLE, actors: [counter] });
    const { caller, deliver } = await createDelayedCaller(cluster.client);
    assert.is(await caller.get(counter, "a", {}).add(), 1);
    await passGenerations(() => cluster.client.actor(counter, "b").add());
    await deliver();
    assert.equal([await caller.get(counter, "a", {}).add(), seen.runs], [2, 4]);
  },
  LONG,
);

test(
  "an actor that was destroyed and then only read for minutes runs its next call once",
  async () => {
    const { counter, seen } = createCounter(Number.POSITIVE_INFINITY);
    await using cluster = await testCluster({ ...MOSTLY_IDLE, actors: [counter] });
    await cluster.client.actor(counter, "a").end();
    await passGenerations(() => cluster.client.actor(counter, "b").add());
    assert.equal([await cluster.client.actor(counter, "a").add(), seen.runs], [1, 3]);
  },
  LONG,
);

test(
  "the calls of a scheduled method take effect once, also if it is repeated after many minutes",
  async () => {
    const { counter } = createCounter();
    let runs = 0;
    const job = defineActor({
      name: "job",
      state: () => ({}),
      methods: {
        start: ({ schedule }) => void schedule({ delayMs: 0 }, "run"),
        async run(context) {
          await context.actor(counter, "a").add();
          if (++runs === 1) {
            await passGenerations(() => cluster.client.actor(counter, "b").add());
            throw new Rejection("LATER");
          }
          await context.actor(counter, "c").add();
        },
      },
    });
    await using cluster = await testCluster({ ...MOSTLY_IDLE, actors: [counter, job] });
    await cluster.client.actor(job, "1").start();
    await sleep(2 * GENERATION_MS + 5_000);
    const sumOf = (id: string): Promise<number> => cluster.client.actor(counter, id).sum();
    assert.equal([runs, await sumOf("a"), await sumOf("c")], [2, 1, 1]);
  },
  LONG,
);

test(
  "a scheduled method that has lost its actor makes no calls, also with a signal of its own",
  async () => {
    const { counter } = createCounter();
    const resumed = Promise.withResolvers<void>();
    let runs = 0;
    const job = defineActor({
      name: "job",
      state: () => ({}),
      methods: {
        start: ({ schedule }) => void schedule({ delayMs: 0 }, "run"),
        async run(context) {
          if (++runs === 1) await resumed.promise;
          await context.actor(counter, "a", { signal: AbortSignal.timeout(5_000) }).add();
        },
      },
    });
    await using cluster = await testCluster({ ...MOSTLY_IDLE, actors: [counter, job] });
    await cluster.client.actor(job, "1").start();
    await sleep(100);
    virtualHost?.block(DEFAULT_TTL_MS);
    await passGenerations(() => cluster.client.actor(counter, "b").add());
    resumed.resolve();
    await sleep(1_000);
    assert.equal([runs, await cluster.client.actor(counter, "a").sum()], [2, 1]);
  },
  LONG,
);

test("a call whose caller has given up does not take effect when its first attempt arrives", async () => {
  const { counter, seen } = createCounter();
  await using cluster = await testCluster({ nodes: 1, actors: [counter] });
  await cluster.client.actor(counter, "a").sum();
  const { caller, deliver } = await createDelayedCaller(cluster.client);
  assert.is(await codeOf(caller.get(counter, "a", { timeoutMs: 100 }).add()), "UNKNOWN_OUTCOME");
  assert.is(await caller.get(counter, "a", {}).add(), 1);
  await deliver();
  assert.equal([await cluster.client.actor(counter, "a").sum(), seen.runs], [1, 1]);
});

test("a call that can't be repeated has an unknown outcome, because its first attempt may still arrive", async () => {
  const { counter } = createCounter();
  await using cluster = await testCluster({ nodes: 1, actors: [counter] });
  let attempts = 0;
  const caller = await createCaller(cluster.client, async () => {
    if (++attempts > 1) throw new ConclaveError("FORBIDDEN", "The secret was revoked.");
    return 1;
  });
  assert.is(await codeOf(caller.get(counter, "a", {}).add()), "UNKNOWN_OUTCOME");
  assert.is(await codeOf(caller.get(counter, "a", {}).add()), "FORBIDDEN");
});

test("an executor that has forgotten a repeated call still does not run its first attempt", async () => {
  const result = new Uint8Array();
  const attempts = new Attempts({
    environment: { clock: standardClock },
    machine: () => ({ status: async () => ({ type: "saved", result }) }) as never,
    cancel: () => {},
    run: async () => ({ type: "done", result, isSaved: false }),
  });
  const handle = (number: number, attempt: number, sinceMs = 0) =>
    attempts.handle({
      name: "counter/a",
      conversation: "a",
      number,
      attempt,
      sinceMs,
      timer: null,
      user: null,
    } as ActorCall);
  for (let number = 0; number <= MAX_REPEATED; number++) await handle(number, 2);
  assert.equal(await handle(0, 1), { type: "done", result, isSaved: true });
  assert.equal(await handle(MAX_REPEATED + 1, 1, 1), { type: "done", result, isSaved: false });
});

test.run();
