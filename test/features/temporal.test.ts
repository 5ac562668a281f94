/** Every feature stores the values of Temporal, but only once release 0.1.0 can no longer meet them. */

// @every-runtime

import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { type Client, connect, defineActor } from "../../src/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { NODE_URL, startRelease } from "./one-node.ts";

const test = virtualSuite("Temporal in the features");

const due = Temporal.ZonedDateTime.from("2027-10-31T02:30+01:00[Europe/Berlin]");
type Dated = { readonly due: Temporal.ZonedDateTime };

const calendar = defineActor({
  name: "calendar",
  // With a large state, a save sends a patch.
  state: () => ({ notes: "x".repeat(5_000), value: null as Dated | null }),
  methods: {
    touch: ({ state }) => void Object.assign(state, { notes: `${state.notes}y` }),
    set: ({ state }) => void Object.assign(state, { value: { due } }),
    get: ({ state }) => state.value,
    setRow: ({ rows }) => rows.set("a", { due }),
    announce: ({ broadcast }) => broadcast({ due }),
    getRow: ({ rows }) => rows.get("a"),
  },
});

/** Runs one job, and returns its result. */
async function runJob(client: Client, name: string, run: Parameters<ReturnType<Client["queue"]>["work"]>[0]) {
  const queue = client.queue(`${name} ${Date.now()}`);
  const failed = Promise.withResolvers<never>();
  await using _ = queue.work(run, { onError: failed.reject });
  return await Promise.race([queue.result(await queue.push(0, { attempts: 1 })), failed.promise]);
}

/** Each function stores or sends `{ due }`, and returns what has arrived. */
const WAYS: Readonly<Record<string, (client: Client) => Promise<unknown>>> = {
  put: (client) => client.put("a", { due }).then(async () => (await client.get("a"))?.value),
  transaction: (client) =>
    client.transaction({ then: [{ put: "b", value: { due } }] }).then(async () => (await client.get("b"))?.value),
  push: async (client) => (await client.queue("a").getJob(await client.queue("a").push({ due })))?.data,
  result: (client) => runJob(client, "result", () => ({ due })),
  step: (client) => runJob(client, "step", (job) => job.step("a", () => ({ due }))),
  async publish(client) {
    const received = Promise.withResolvers();
    await using _ = await client.subscribe("a", received.resolve);
    await client.publish("a", { due });
    return await received.promise;
  },
  async elect(client) {
    await using _ = await client.elect("a", { value: { due } });
    const leaders = client.watchElection("a");
    return await leaders
      .next()
      .then(({ value: leader }) => leader.value)
      .finally(() => leaders.return?.());
  },
  async state(client) {
    const actor = client.actor(calendar, "a");
    await actor.touch();
    await actor.set();
    return actor.get();
  },
  rows: (client) =>
    client
      .actor(calendar, "b")
      .setRow()
      .then(() => client.actor(calendar, "b").getRow()),
};

async function assertArrives(client: Client): Promise<void> {
  for (const [name, send] of Object.entries(WAYS)) assert.ok(due.equals(((await send(client)) as Dated).due), name);
}

test("a new cluster accepts them from its first call on", async () => {
  await using node = await startRelease(undefined, [calendar]);
  await assertArrives(node.client);
});

test(
  "cluster version 1 gets none of them, and a client that was refused can send them after the activation",
  async () => {
    const old = await startRelease(1, [calendar]);
    await using client = await connect({ nodes: [NODE_URL] });
    for (const [name, send] of Object.entries(WAYS)) {
      const outcome = String(await send(client).catch(String));
      assert.match(outcome, /Temporal needs cluster version 2/, `${name}: ${outcome}`);
    }
    // Only that call fails, and its neighbours keep their order.
    const calls = await Promise.allSettled([client.put("c", 1), client.put("c", { due }), client.increment("c")]);
    assert.equal(
      calls.map(({ status }) => status),
      ["fulfilled", "rejected", "fulfilled"],
    );
    assert.equal([(await client.get("c"))?.value, await client.actor(calendar, "a").get()], [2, null]);
    const ofProgress = collectWarningsStartingWith('Queue "progress');
    assert.is(await runJob(client, "progress", (job) => job.progress({ due }).then(() => "done")), "done");
    assert.match(ofProgress.join(), "Temporal needs cluster version 2");
    const warnings = collectWarningsStartingWith("A broadcast");
    const gap = Promise.withResolvers<void>();
    await client.actor(calendar, "a").subscribe(() => assert.unreachable(), { onGap: gap.resolve });
    await client.actor(calendar, "a").announce();
    await gap.promise;
    assert.is(warnings.length, 1);
    await old.close();

    await using _ = await startRelease(undefined, [calendar]);
    await sleep(DEFAULT_LIMITS.activationDelayMs + 60_000);
    await assertArrives(client);
  },
  { timeoutMs: 3_600_000 },
);

test.run();
