/** Volatile messages reach the other pages of an actor if that costs nothing else, and are dropped otherwise. */

// @heavy

import * as assert from "uvu/assert";
import { encodeValue } from "../../src/base/codec/value-codec.ts";
import type { Sender } from "../../src/browser.ts";
import type { AccessTokenOptions } from "../../src/index.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { outcomeOf } from "../support/secrets.ts";
import { afterTest, virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { RawBrowser } from "./raw-browser.ts";
import { startSite, stateOf } from "./site.ts";

const test = virtualSuite("gateway: volatile messages");

const quiet = defineOpenActor({
  name: "quiet",
  state: () => ({}),
  forViewers: ["read"],
  methods: { read: () => 0, say: ({ broadcast }, text: string) => broadcast(text) },
});
const room = defineOpenActor({ ...quiet, name: "room", volatile: true });

type Site = Awaited<ReturnType<typeof startSite>>;

/** Opens a page in a room. `link` has fields of its tab. */
async function enter(site: Site, grant: Partial<AccessTokenOptions>, link: object = {}, type = "room") {
  const { tab, browser } = await site.open(() => site.tokenOf(grant));
  Object.assign(tab, link).drop();
  const seen = { volatile: [] as (Sender & { message: unknown })[], broadcasts: [] as unknown[], loads: 0 };
  const own = browser.actor<typeof room>(type as "room", "1");
  await own.subscribe((text) => seen.broadcasts.push(text), {
    load: "read",
    onLoad: () => seen.loads++,
    onVolatile: (message, sender) => seen.volatile.push({ message, ...sender }),
  });
  return { tab, browser, own, seen, getMessages: () => seen.volatile.map(({ message }) => message) };
}

function collectErrors(): string[] {
  const [errors, { error }] = [[] as string[], console];
  console.error = ({ message }) => errors.push(message);
  afterTest(() => Object.assign(console, { error }));
  return errors;
}

test("a volatile message reaches all other pages with its user and tab, and is not a broadcast", async () => {
  await using site = await startSite([room]);
  const [ann, second] = [await enter(site, { subject: "ann" }), await enter(site, { subject: "ann" })];
  const viewer = await enter(site, { subject: "bob", allow: { actors: { read: ["room/1"] } } }, { server: 1 });
  await site.client.actor(room, "1").subscribe(() => assert.unreachable("a broadcast"));
  ann.own.sendVolatile({ x: 1 });
  second.own.sendVolatile(2);
  await sleep(100);
  Object.assign(ann.tab, { server: 1 }).drop();
  ann.own.sendVolatile("offline");
  await stateOf(ann.browser, "connected");
  ann.own.sendVolatile(3);
  await sleep(100);
  assert.equal([ann.getMessages(), second.getMessages(), viewer.getMessages()], [[2], [{ x: 1 }, 3], [{ x: 1 }, 2, 3]]);
  const [first] = viewer.seen.volatile;
  assert.equal(
    viewer.seen.volatile.map(({ user, tab }) => `${user} ${tab === first?.tab}`),
    ["ann true", "ann false", "ann true"],
  );
  assert.equal([viewer.seen.broadcasts, viewer.seen.loads], [[], 1]);
});

test("a page learns once why its volatile messages are not allowed", async () => {
  const errors = collectErrors();
  await using site = await startSite([room, quiet]);
  const listeners = [await enter(site, { subject: "ann" }), await enter(site, { subject: "ann" }, {}, "quiet")];
  const viewer = await enter(site, { subject: "bob", allow: { actors: { read: ["room/1"] } } });
  const eve = await enter(site, { subject: "eve" }, {}, "quiet");
  for (const { own } of [viewer, viewer, eve, eve]) await sleep(10).then(() => own.sendVolatile(1));
  await sleep(10);
  eve.browser.actor("room", "1").sendVolatile(JSON.parse('{ "__proto__": { "isAdmin": true } }'));
  await sleep(100);
  assert.match(errors.join("\n"), /^.*does not allow calling.*\n.*`volatile: true`.*\n.*__proto__.*$/);
  assert.equal(
    listeners.flatMap(({ getMessages }) => getMessages()),
    [],
  );
  assert.is(await outcomeOf((async () => eve.own.sendVolatile("x".repeat(4_096)))()), "TOO_LARGE");
  assert.is(await outcomeOf((async () => eve.own.sendVolatile(() => {}))()), "INVALID_ARGUMENT");
});

test("the gateway limits size and rate for all pages of a user, and no user can have the tab of another", async () => {
  await using site = await startSite([room]);
  const { seen, getMessages } = await enter(site, { subject: "ann" });
  const open = (subject: string) => RawBrowser.open(site.gateways[0] as never, site.tokenOf({ subject }));
  const send = (browser: RawBrowser, message: unknown) =>
    browser.send({ type: "volatile", name: "room/1", tabId: "same", value: encodeValue(message) });
  const [bob, ...eves] = [await open("bob"), await open("eve"), await open("eve")] as const;
  send(bob, "x".repeat(4_096));
  for (let i = 0; i < 500; i++) for (const eve of eves) send(eve, "eve");
  send(bob, "bob");
  await sleep(100);
  assert.equal(getMessages(), [...Array(60).fill("eve"), "bob"]);
  assert.is(new Set(seen.volatile.map(({ tab }) => tab)).size, 2);
  for (let i = 0; i < 1_000; i++) await sleep(5).then(() => send(eves[0], "eve"));
  assert.ok(Math.abs(getMessages().length - 61 - 5.1 * 60) < 5, `${getMessages().length}`);
});

test("a viewer with a thousand subscriptions does not silence a sender, whose messages keep their order", async () => {
  await using site = await startSite([room]);
  const [ann, bob] = [await enter(site, { subject: "ann" }), await enter(site, { subject: "bob" })];
  const allow = { actors: { read: ["room/1"] } };
  const eve = (await site.open(() => site.tokenOf({ subject: "eve", allow }))).browser.actor("room", "1");
  await Promise.all(Array.from({ length: 1_000 }, () => eve.subscribe(() => {})));
  for (let i = 0; i < 60; i++) await sleep(20).then(() => ann.own.sendVolatile(i));
  await sleep(100);
  assert.equal(bob.getMessages(), [...Array(60).keys()]);
});

test("messages that are costly to check are dropped sooner", async () => {
  await using site = await startSite([room]);
  const [eve, bob] = [await enter(site, { subject: "eve" }), await enter(site, { subject: "bob" })];
  for (let i = 0; i < 100; i++)
    await sleep(20).then(() => eve.own.sendVolatile(Array.from({ length: 2_000 }, () => [])));
  const { length } = bob.getMessages();
  assert.ok(length > 0 && length < 50, `${length}`);
});

test("a flood delays no call of a page whose link becomes slow", async () => {
  await using site = await startSite([room]);
  const [ann, eve] = [await enter(site, { subject: "ann" }), await enter(site, { subject: "eve" })];
  for (let i = 0; i < 250; i++) {
    if (i === 150) ann.tab.bytesPerMs = 20;
    await sleep(20).then(() => eve.own.sendVolatile(new Uint8Array(4_000)));
  }
  await ann.browser.actor("room", "1", { timeoutMs: 1_000 })["read"]();
});

test("a revoked user neither sends nor gets volatile messages", async () => {
  await using site = await startSite([room]);
  const [ann, bob] = [await enter(site, { subject: "ann" }), await enter(site, { subject: "bob" }, { server: 1 })];
  const eve = await enter(site, { subject: "eve", id: "kicked" }, { server: 1 });
  await site.client.cluster.revokeSecret("kicked");
  ann.own.sendVolatile("ann");
  eve.own.sendVolatile("eve");
  await sleep(100);
  assert.equal([bob.getMessages(), eve.getMessages()], [["ann"], []]);
});

for (const [link, title] of [
  [{ bytesPerMs: 20 }, "to"],
  [{ sentBytesPerMs: 20 }, "from"],
] as const) {
  test(`volatile messages that flood the slow link ${title} a page cause no gap, and lose no broadcast`, async () => {
    await using site = await startSite([room]);
    const [ann, bob] = [await enter(site, { subject: "ann" }, link), await enter(site, { subject: "bob" })];
    for (let i = 0; i < 600; i++) {
      for (const { own } of [ann, bob]) own.sendVolatile(new Uint8Array(4_000));
      if (i % 10 === 0) void bob.own.say("x".repeat(3_000));
      await sleep(25);
    }
    await ann.browser.actor("room", "1", { timeoutMs: 3_000 })["read"]();
    await sleep(3_000);
    assert.equal([ann.seen.loads, ann.seen.broadcasts.length], [1, 60]);
    const { length } = (title === "to" ? ann : bob).seen.volatile;
    assert.ok(length > 10 && length < 100, `${length}`);
  });
}

test.run();
