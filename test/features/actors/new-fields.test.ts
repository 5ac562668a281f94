/** Releases that add fields to the state of an actor. */

// @heavy

import * as assert from "uvu/assert";
import type { AnyActor } from "../../../src/features/actors/definition.ts";
import { MAX_STATE_BYTES } from "../../../src/features/actors/machine/state.ts";
import { type ActorContext, type Client, defineActor } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("actors: new fields");

type State = Record<string, unknown>;
type Context = ActorContext<State>;

const shop = defineActor({
  name: "shop",
  state: (): State => ({ sold: 0 }),
  interleave: ["peek"],
  methods: {
    read: ({ state }: Context) => state,
    peek: ({ state }: Context) => state,
    set: ({ state }: Context, fields: State) => void Object.assign(state, fields),
    remove: ({ state }: Context, field: string) => delete state[field],
    reset: ({ destroy }: Context) => destroy(),
  },
});
const withCoupon = { state: () => ({ sold: 0, coupon: "welcome" }) };

async function start() {
  const cluster = await testCluster({ nodes: 1 });
  let executor: Client | undefined;
  return {
    ...cluster,
    actor: cluster.client.actor(shop, "a"),
    async deploy(release: Partial<AnyActor> = {}): Promise<void> {
      const old = executor;
      executor = await cluster.connect({ actors: [{ ...shop, ...release }] });
      await old?.close();
    },
  };
}

test("a saved actor gets the initial value of a new field, and a read does not save it", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  await deploy();
  await actor.set({ sold: undefined });
  await deploy(withCoupon);
  assert.equal(await actor.peek(), { sold: undefined, coupon: "welcome" });
  assert.equal(await actor.read(), { sold: undefined, coupon: "welcome" });
  await deploy({ state: () => ({ sold: 0, coupon: "later" }) });
  await actor.set({ sold: 2 });
  await deploy(withCoupon);
  assert.equal(await actor.read(), { sold: 2, coupon: "later" });
});

test("a deleted field stays deleted, also after a release without that field has saved the actor", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  await deploy(withCoupon);
  await actor.remove("coupon");
  assert.equal(Object.keys(await actor.peek()), ["sold"]);
  await deploy();
  await actor.set({ sold: 1 });
  await deploy(withCoupon);
  assert.equal(Object.entries(await actor.read()), [["sold", 1]]);
});

test("a destroyed actor forgets which fields were deleted", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  await deploy(withCoupon);
  await actor.remove("coupon");
  await deploy();
  await actor.reset();
  await actor.set({ sold: 1 });
  await deploy(withCoupon);
  assert.equal(await actor.read(), { sold: 1, coupon: "welcome" });
});

test("new fields are added after upgrade, and a deleted field stays deleted through both conversions", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  await deploy(withCoupon);
  await actor.remove("coupon");
  await deploy({
    version: 2,
    state: () => ({ seen: "", coupon: "welcome", revenue: 0 }),
    upgrade: (old: State) => ({ seen: Object.keys(old).join() }),
    downgrade: () => ({ sold: 7 }),
  });
  assert.equal(await actor.read(), { seen: "sold", revenue: 0 });
  await actor.set({ revenue: 5 });
  await deploy(withCoupon);
  assert.equal(await actor.read(), { sold: 7 });
});

test("a deletion whose save has failed is undone", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  const downgrade = (state: State) => ("coupon" in state ? state : (null as never));
  await deploy({ ...withCoupon, version: 2, upgrade: (old: State) => old, downgrade });
  await actor.set({ sold: 1 });
  assert.is(await codeOf(actor.remove("coupon")), "ACTOR_FAILED");
  await actor.set({ sold: 2 });
  assert.equal(await actor.read(), { sold: 2, coupon: "welcome" });
});

test("a state that is an array gets no new elements", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  await deploy({ state: () => [1] });
  await actor.set({ 0: 5 });
  await deploy({ state: () => [1, 2] });
  assert.equal(await actor.read(), [5]);
});

test("a method can shrink a state that a new field has made too large", async () => {
  await using cluster = await start();
  const { actor, deploy } = cluster;
  await deploy();
  await actor.set({ sold: "x".repeat(MAX_STATE_BYTES / 2) });
  await deploy({ state: () => ({ sold: 0, notes: "x".repeat(MAX_STATE_BYTES / 2) }) });
  assert.is(await codeOf(actor.read()), "TOO_LARGE");
  await actor.set({ sold: 0, notes: "" });
  assert.equal(await actor.read(), { sold: 0, notes: "" });
});

test.run();
