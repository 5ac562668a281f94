/** Actors that wait for each other. */

// @heavy

import * as assert from "uvu/assert";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { type ActorContext, type Client, defineActor, Rejection } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: deadlocks");

type Context = ActorContext<{ cents: number; failures: number }>;

/** Pays one cent to each of some accounts, after the methods of all payers have started. */
async function pay({ state, actor }: Context, receivers: readonly string[]): Promise<void> {
  await sleep(100);
  state.cents -= receivers.length;
  await Promise.all(receivers.map((id) => actor(account, id).add(0)));
}

const account = defineActor({
  name: "account",
  state: () => ({ cents: 0, failures: 0 }),
  methods: {
    async add({ state }, delayMs: number) {
      if (delayMs > 0) await sleep(delayMs);
      state.cents++;
    },
    pay,
    payLater: ({ schedule }, to: string) => void schedule({ delayMs: 0 }, "tryToPay", to),
    sendPayment: ({ send, id }, to: string): void => send(account, id).tryToPay(to),
    async tryToPay(context, to: string) {
      await pay(context, [to]).catch(() => Object.assign(context.state, { cents: 0, failures: 1 }));
    },
    /** Passes a call on through other actors. */
    async forward(
      { actor },
      method: "forward" | "forwardBeside",
      [next = "", ...rest]: readonly string[],
    ): Promise<void> {
      await (rest.length === 0 ? actor(account, next).add(0) : actor(account, next)[method](method, rest));
    },
    forwardBeside: ({ actor }, _: string, [next = ""]: readonly string[]): Promise<void> => actor(account, next).add(0),
    addWithoutWaiting: ({ actor, id }): Promise<void> => Promise.race([actor(account, id).add(0), Promise.resolve()]),
    async failAfterCall({ actor }, to: string): Promise<void> {
      void actor(account, to).add(0);
      await sleep(100);
      void sleep(100).then(() => void actor(account, to).add(0));
      throw new Rejection("NO");
    },
    read: ({ state }) => state,
  },
  interleave: ["forwardBeside"],
});

/** Starts a cluster in which three processes run the accounts. */
async function startCluster() {
  const cluster = await testCluster({ nodes: 1, actors: [account] });
  for (let i = 0; i < 2; i++) await cluster.connect({ actors: [account] });
  await sleep(500);
  return cluster;
}

/** The timeout is far below the default, so a deadlock that is not reported ends with another code. */
const accountOf = (client: Client, id: string) => client.actor(account, id, { timeoutMs: 1_000 });

async function errorsOf(calls: readonly Promise<unknown>[]): Promise<{ code: string; message: string }[]> {
  return (await Promise.allSettled(calls)).flatMap((one) => (one.status === "rejected" ? [one.reason] : []));
}

async function sumOf(client: Client, ids: readonly string[], key: "cents" | "failures" = "cents"): Promise<number> {
  const states = await Promise.all(ids.map((id) => accountOf(client, id).read()));
  return states.reduce((sum, state) => sum + state[key], 0);
}

test.virtual.slow(
  "in a cycle of any length, one call fails at once and never takes effect, and the error names the cycle",
  async () => {
    await using cluster = await startCluster();
    const { client } = cluster;
    for (const length of [1, 2, 3, 40]) {
      const ids = Array.from({ length }, (_, i) => `${length}-${i}`);
      const errors = await errorsOf(ids.map((id, i) => accountOf(client, id).pay([`${length}-${(i + 1) % length}`])));
      assert.equal(
        errors.map(({ code }) => code),
        ["CALL_CYCLE"],
      );
      const others = length > 8 ? "(account/\\S+ → ){7}… → " : `(account/\\S+ → ){${length - 1}}`;
      assert.match(errors[0]?.message ?? "", new RegExp(`: (account/\\S+\\.pay) → ${others}\\1\\. Use \`send\``));
      await sleep(2_000);
      assert.is(await sumOf(client, ids), 0);
    }
  },
);

test("a cycle is found among parallel calls, and through methods that wait for their own calls or interleave", async () => {
  await using cluster = await startCluster();
  const of = (id: string) => accountOf(cluster.client, id);
  const codesOf = async (...calls: Promise<unknown>[]) => (await errorsOf(calls)).map(({ code }) => code);
  assert.equal(await codesOf(of("a").pay(["x", "b", "y"]), of("b").pay(["z", "a"])), ["CALL_CYCLE"]);
  assert.equal(await codesOf(of("a").forward("forward", ["b", "c", "a"])), ["CALL_CYCLE"]);
  assert.equal(await codesOf(of("a").forward("forwardBeside", ["b", "a"])), ["CALL_CYCLE"]);
  assert.equal(await codesOf(of("a").pay(["b"]), of("b").forward("forward", ["c", "a"])), ["CALL_CYCLE"]);
});

test.virtual.slow(
  "many cycles in a row are found without delay, although their methods have waited for long",
  async () => {
    await using cluster = await startCluster();
    const ids = [..."abcd"];
    const payments = Array.from({ length: 60 }, (_, i) =>
      cluster.client
        .actor(account, ids[i % 4] ?? "", { timeoutMs: 9_000 })
        .pay([ids[(i + 1 + ((i >> 2) % 3)) % 4] ?? ""]),
    );
    assert.equal(new Set((await errorsOf(payments)).map(({ code }) => code)), new Set(["CALL_CYCLE"]));
    assert.is(await sumOf(cluster.client, ids), 0);
  },
);

test("a cycle of a scheduled and a one-way call is found", async () => {
  await using cluster = await startCluster();
  const { client } = cluster;
  await Promise.all([accountOf(client, "a").payLater("b"), accountOf(client, "b").sendPayment("a")]);
  await sleep(500);
  assert.equal([await sumOf(client, ["a", "b"], "failures"), await sumOf(client, ["a", "b"])], [1, 0]);
});

test("a cycle is found while one of its processes hands its actors over", async () => {
  const other = defineActor({
    name: "other",
    state: () => ({}),
    methods: {
      async call({ actor }): Promise<void> {
        await sleep(100);
        await actor(one, "a").read();
      },
      read: () => 0,
    },
  });
  const one = defineActor({
    name: "one",
    state: () => ({}),
    methods: {
      async call({ actor }): Promise<void> {
        await sleep(100);
        await actor(other, "a").read();
      },
      read: () => 0,
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [other] });
  const { client } = cluster;
  const executor = await cluster.connect({ actors: [one] });
  await Promise.all([client.actor(one, "a").read(), client.actor(other, "a").read()]);
  const errors = errorsOf([one, other].map((type) => client.actor(type, "a", { timeoutMs: 2_000 }).call()));
  await sleep(50);
  await Promise.all([executor.close(), cluster.connect({ actors: [one] })]);
  assert.equal(
    (await errors).map(({ code }) => code),
    ["CALL_CYCLE"],
  );
  assert.is((await client.machine(actors).executors()).length, 2);
});

test("calls that wait without a cycle succeed, and so does a call of its own actor that a method does not wait for", async () => {
  await using cluster = await startCluster();
  const of = (id: string) => accountOf(cluster.client, id);
  const calls = [of("d").add(500), of("b").pay(["d"]), of("c").pay(["d", "b"]), of("a").pay(["b", "c", "d"])];
  assert.equal(await errorsOf([...calls, of("e").addWithoutWaiting()]), []);
  assert.is(await sumOf(cluster.client, [..."abcde"]), 2);
});

test("the calls of a method that has failed do not start later", async () => {
  await using cluster = await startCluster();
  const of = (id: string) => accountOf(cluster.client, id);
  assert.is((await errorsOf([of("b").add(500), of("a").failAfterCall("b")])).length, 1);
  assert.is(await sumOf(cluster.client, ["b"]), 1);
});

test.run();
