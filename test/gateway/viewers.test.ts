/** Viewers call only the methods in `forViewers`, and change nothing. A broadcast with `to` reaches only its users. */

// @heavy

import * as assert from "uvu/assert";
import type { ActorContext, AnyActor } from "../../src/index.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { outcomeOf } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { callOf, RawBrowser } from "./raw-browser.ts";
import { startSite } from "./site.ts";

const test = virtualSuite("gateway: viewers and private broadcasts");

const VIEWER = { allow: { actors: { read: ["match/"] } } };
const TRICKS = ["state", "row", "schedule", "cancel", "destroy", "send", "broadcast", "call", "nested"] as const;

const match: AnyActor = defineOpenActor({
  name: "match",
  state: () => ({ score: 0 }),
  forViewers: ["read", "readOther", "readSlowly", "try", "tryInStream"],
  methods: {
    read: ({ state }) => state.score,
    readOther: ({ actor }): unknown => actor(match, "other")["read"](),
    goal: ({ state, broadcast }) => broadcast(++state.score),
    tell: ({ broadcast }, message: unknown, options: never) => broadcast(message, options),
    try: (context, trick: Trick) => play(context, trick),
    readSlowly: () => sleep(10_000),
    async *edit({ state }) {
      for (;;) yield await sleep(100).then(() => ++state.score);
    },
    async *tryInStream(context, trick: Trick) {
      yield await play(context, trick);
    },
  },
});

type Trick = (typeof TRICKS)[number];

function play(context: ActorContext<{ score: number }>, trick: Trick): unknown {
  const tricks = {
    state: () => context.state.score++,
    row: () => context.rows.set("a", 1),
    schedule: () => context.schedule({ delayMs: 0 }, "goal"),
    cancel: () => context.cancel("a"),
    destroy: () => context.destroy(),
    send: () => Object(context.send(match, "other")).goal(),
    broadcast: () => context.broadcast("forged"),
    call: () => context.actor(match, "other")["goal"](),
    nested: () => context.actor(match, "other")["try"]("state"),
  };
  return tricks[trick]();
}

test("a viewer loads and follows an actor, also through another actor, and adds nothing to the log", async () => {
  await using site = await startSite([match]);
  const [own, seen] = [site.client.actor("match", "1"), [] as unknown[]];
  await own["goal"]();
  const viewer = (await site.open(() => site.tokenOf(VIEWER))).browser.actor("match", "1");
  await viewer.subscribe((score) => seen.push(score), { load: "read", onLoad: (score) => seen.push(score) });
  await own["goal"]();
  const getLastIndex = async () =>
    (await site.client.cluster.status()).map((node) => "lastIndex" in node && node.lastIndex);
  const before = await getLastIndex();
  assert.equal([await viewer["readOther"](), seen, await getLastIndex()], [0, [1, 2], before]);
});

test("a viewer's call changes nothing, even if its method is listed and tries to", async () => {
  collectWarningsStartingWith("match/1.");
  await using site = await startSite([match]);
  const [one, other] = [site.client.actor("match", "1"), site.client.actor("match", "other")];
  await one["goal"]();
  for (const actor of [one, other]) await actor.subscribe(() => assert.unreachable("a broadcast"));
  const viewer = (await site.open(() => site.tokenOf(VIEWER))).browser.actor("match", "1");
  assert.is(await outcomeOf(viewer["goal"]()), "FORBIDDEN");
  for (const trick of TRICKS) {
    assert.is(await outcomeOf(viewer["try"](trick)), "FORBIDDEN", trick);
    assert.is(await outcomeOf(Array.fromAsync(viewer["tryInStream"](trick))), "FORBIDDEN", trick);
  }
  await sleep(5_000);
  assert.equal([await one["read"](), await other["read"]()], [1, 0]);
});

test("a viewer's call waits for a process that runs the actor, and that process checks the method", async () => {
  await using site = await startSite();
  const viewer = (await site.open(() => site.tokenOf(VIEWER))).browser.actor("match", "1");
  const outcomes = Promise.all([outcomeOf(viewer["read"]()), outcomeOf(viewer["goal"]())]);
  await sleep(1_000);
  await site.cluster.connect({ actors: [match] });
  assert.equal(await outcomes, ["done", "FORBIDDEN"]);
});

test("a viewer's calls make no other call wait", async () => {
  await using site = await startSite([match]);
  const slow = outcomeOf((await site.open(() => site.tokenOf(VIEWER))).browser.actor("match", "1")["readSlowly"]());
  await sleep(1_000);
  await site.client.actor("match", "1", { timeoutMs: 1_000 })["goal"]();
  assert.is(await slow, "done");
});

test("a viewer can't continue a stream that the same user has opened as an editor", async () => {
  await using site = await startSite([match]);
  const open = (grant: object) => RawBrowser.open(site.gateways[0] as never, site.tokenOf(grant));
  const [editor, viewer] = [await open({}), await open(VIEWER)];
  await editor.ask(callOf("match/1", "edit"));
  editor.close();
  viewer.call({ name: "match/1", method: "read", isStreaming: true, repetition: 1 });
  await sleep(1_000);
  assert.equal([viewer.itemsOf(1), viewer.received.at(-1)?.type], [[], "failed"]);
});

test("a viewer's repeated call saves nothing for the calls that its method makes", async () => {
  await using site = await startSite([match]);
  const viewer = await RawBrowser.open(site.gateways[0] as never, site.tokenOf(VIEWER));
  const getLastIndex = async () => Object((await site.client.cluster.status())[0]).lastIndex;
  await site.client.actor("match", "1")["read"]();
  const before = await getLastIndex();
  viewer.call({ name: "match/1", method: "readOther", repetition: 1 });
  await sleep(500);
  assert.equal([viewer.outcomeOf(1), await getLastIndex()], ["done", before + 1]);
});

test("a viewer who has become an editor gets a new token at the first write", async () => {
  await using site = await startSite([match]);
  const grants = [VIEWER];
  const viewer = (await site.open(() => site.tokenOf(grants.pop()))).browser.actor("match", "1");
  assert.is(await viewer["read"](), 0);
  assert.equal(await Promise.all([viewer["goal"](), viewer["goal"]()]), [undefined, undefined]);
  assert.is(await viewer["read"](), 2);
});

test("a broadcast with `to` reaches the pages of its users, and other subscribers get no byte and no gap", async () => {
  await using site = await startSite([match]);
  const own = site.client.actor("match", "1");
  await own["read"]();
  const follow = async (subject: string, server: number) => {
    const { tab, browser } = await site.open(() => site.tokenOf({ subject }));
    Object.assign(tab, { server }).drop();
    const seen: unknown[] = [];
    await browser
      .actor("match", "1")
      .subscribe((one) => seen.push(one), { load: "read", onLoad: () => seen.push("load") });
    return { tab, seen };
  };
  const browsers = [await follow("ann", 0), await follow("ann", 1), await follow("bob", 0), await follow("eve", 0)];
  const program: unknown[] = [];
  await own.subscribe((one) => program.push(one), { onGap: () => program.push("gap") });
  const before = browsers[3]?.tab.receivedBytes;
  await own["tell"]("a", { to: "ann" });
  await own["tell"]("b", { to: ["ann", "bob", "bob"] });
  await own["tell"]("c", { to: [] });
  for (const options of [{}, { to: undefined }, { to: null }, { to: [null] }, "ann", ["ann"]]) {
    assert.is(await outcomeOf(own["tell"]("secret", options)), "INVALID_ARGUMENT");
  }
  await sleep(100);
  assert.is(browsers[3]?.tab.receivedBytes, before);
  await own["tell"]("all");
  await sleep(100);
  assert.equal(
    [...browsers.map(({ seen }) => seen.join()), program.join()],
    ["load,a,b,all", "load,a,b,all", "load,b,all", "load,all", "all"],
  );
});

test.run();
