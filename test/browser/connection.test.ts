/** The connection of a page: its token, its states, and bad networks. */

// @heavy

import * as assert from "uvu/assert";
import { connect } from "../../src/browser.ts";
import { startSite, stateOf } from "../gateway/site.ts";
import { codeOf } from "../os/code-of.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("browser: the connection");

const room = defineOpenActor({
  name: "room",
  state: () => ({}),
  methods: {
    echo: (_, value: unknown) => value,
    async *tick(_, count: number) {
      for (let i = 0; i < count; i++) yield await sleep(1_000).then(() => i);
    },
  },
});

test("a hidden tab keeps its connection, renews its token, and reads a stream to its end", async () => {
  await using site = await startSite([room]);
  const { tab, browser } = await site.open(() => site.tokenOf({ expiresInMs: 60_000 }));
  let gaps = 0;
  await browser.subscribe("news", () => {}, { onGap: () => gaps++ });
  tab.isHidden = true;
  await sleep(130_000);
  let count = 0;
  for await (const _ of browser.actor<typeof room>("room", "1").tick(15)) count++;
  assert.equal([count, gaps, tab.dials], [15, 0, 1]);
});

test("a logged-out page slows down, says why its requests fail, and returns after a login", async () => {
  await using site = await startSite();
  let token: string | null = site.tokenOf({ expiresInMs: 3_000 });
  const { tab, browser } = await site.open(() => token);
  let gaps = 0;
  await browser.subscribe("news", () => {}, { onGap: () => gaps++ });
  for (const [text, code] of [
    ["Unauthorized", "WRONG_SECRET"],
    [null, "SECRET_REQUIRED"],
  ] as const) {
    token = text;
    await sleep(60_000);
    assert.equal([browser.state, await codeOf(browser.get("news/1"))], ["unauthorized", code]);
  }
  assert.ok(tab.tokenRequests < 25, `${tab.tokenRequests} requests for a token`);
  const [requests, endMs] = [tab.tokenRequests, Date.now() + 30_000];
  while (Date.now() < endMs) await codeOf(browser.get("news/1"));
  assert.ok(tab.tokenRequests - requests <= 11, "a loop of requests does not undo the back-off");
  token = site.tokenOf();
  assert.equal([await browser.get("news/1"), browser.state, gaps], [null, "connected", 1]);
});

test("a page whose token has expired without a renewal backs off, and does not wait for the next heartbeat", async () => {
  await using site = await startSite();
  let token: string | null = site.tokenOf({ expiresInMs: 3_000 });
  const { tab, browser } = await site.open(() => token);
  await stateOf(browser, "connected");
  token = null;
  await sleep(8_000);
  const [state, requests] = [browser.state, tab.tokenRequests];
  await sleep(15_000);
  assert.is(state, "unauthorized");
  assert.ok(tab.tokenRequests - requests <= 8, `${tab.tokenRequests - requests} requests for a token`);
});

test("a page keeps its token through a lost connection, and reports the network in its errors", async () => {
  await using site = await startSite();
  const { tab, browser } = await site.open();
  await stateOf(browser, "connected");
  tab.server = null;
  tab.drop();
  const error = await browser.get("news/1").catch((thrown) => thrown);
  assert.equal([browser.state, error.code], ["offline", "TIMEOUT"]);
  assert.match(error.message, "The server at wss://example.org/conclave can't be reached.");
  tab.server = 1;
  await stateOf(browser, "connected");
  assert.is(tab.tokenRequests, 1);
});

test("a page that waits for a response leaves a silent connection before its call times out", async () => {
  await using site = await startSite([room]);
  const { tab, browser } = await site.open();
  await stateOf(browser, "connected");
  tab.isDeaf = true;
  assert.equal([await browser.actor<typeof room>("room", "1").echo("hello"), tab.dials], ["hello", 2]);
});

test("a response that needs longer than the default timeout on a slow link arrives", async () => {
  await using site = await startSite();
  await site.client.put("news/1", "x".repeat(200_000));
  const { tab, browser } = await site.open();
  tab.bytesPerMs = 5;
  assert.equal([(await browser.get<string>("news/1"))?.value.length, tab.dials], [200_000, 1]);
});

test("a request that the token does not allow gets one new token, and calls keep their order", async () => {
  await using site = await startSite([room]);
  const actors = ["room/1"];
  const { tab, browser } = await site.open(() => site.tokenOf({ allow: { actors } }));
  await stateOf(browser, "connected");
  actors.push("room/2");
  const order: unknown[] = [];
  await Promise.all([1, 2, 3].map(async (n) => order.push(await browser.actor<typeof room>("room", "2").echo(n))));
  assert.equal([order, tab.tokenRequests], [[1, 2, 3], 2]);
  assert.equal(
    [await codeOf(browser.actor<typeof room>("room", "3").echo(0)), tab.tokenRequests, tab.dials],
    ["FORBIDDEN", 3, 1],
  );
});

test("a new token ends the subscriptions and watches that it does not allow", async () => {
  await using site = await startSite();
  let allow = { topics: ["news"], keys: ["news/"] };
  const { browser } = await site.open(() => site.tokenOf({ allow, expiresInMs: 10_000 }));
  const events: unknown[] = [];
  await browser.subscribe("news", (message) => events.push(message), { onError: ({ code }) => events.push(code) });
  const change = codeOf(browser.watchPrefix("news/").next());
  allow = { topics: [], keys: [] };
  assert.is(await change, "FORBIDDEN");
  assert.equal([await site.client.publish("news", "secret"), events], [0, ["FORBIDDEN"]]);
});

test("a watch yields the current values and no history, also after a gap", async () => {
  await using site = await startSite();
  const { client } = site;
  for (const key of ["deleted", "kept", "later deleted"]) await client.put(`news/${key}`, "old");
  await client.delete("news/deleted");
  const { tab, browser } = await site.open();
  const watch = browser.watchPrefix("news/");
  const next = async () => {
    const { value: change } = await watch.next();
    return `${change.key} ${change.value ?? change.type}`;
  };
  assert.equal([await next(), await next()], ["news/kept old", "news/later deleted old"]);
  tab.server = null;
  tab.drop();
  for (const value of ["missed", "current"]) await client.put("news/new", value);
  await client.delete("news/later deleted");
  tab.server = 1;
  assert.equal([await next(), await next()], ["news/new current", "news/later deleted delete"]);
  await client.put("news/kept", "live");
  assert.is(await next(), "news/kept live");
  assert.is(await codeOf(browser.watchPrefix("news/", { fromRevision: 1 } as never).next()), "INVALID_ARGUMENT");
});

test("a watch gets only its own keys, and the end of their transaction, from the watch that it shares with others", async () => {
  await using site = await startSite();
  const { browser } = await site.open();
  const changes = ["news/a", "news/b"].map((prefix) => browser.watchPrefix(prefix).next());
  await sleep(100);
  const keys = ["news/c", "news/b1", "news/a1", "news/b2", "other"];
  await site.client.transaction({ then: keys.map((put) => ({ put, value: "" })) });
  assert.equal(
    (await Promise.all(changes)).map(({ value }) => `${value.key} ${value.more}`),
    ["news/a1 undefined", "news/b1 true"],
  );
});

for (const key of ["orders/7", "theme"]) {
  test(`a watch of the key "${key}" needs only that key in its token, and gets no longer key`, async () => {
    await using site = await startSite();
    const { client } = site;
    await client.put(`${key}0`, "secret");
    const { tab, browser } = await site.open(() => site.tokenOf({ allow: { keys: [key] } }));
    const watch = browser.watch(key);
    await browser.get(key);
    await client.put(`${key}1`, "secret");
    await client.transaction({ then: [key, `${key}2`].map((put) => ({ put, value: { put } })) });
    assert.equal((await watch.next()).value, { type: "put", key, value: { put: key }, revision: 3 });
    tab.drop();
    await client.delete(key);
    const { value: change } = await watch.next();
    assert.equal([change.type, change.key, change.more], ["delete", key, undefined]);
    assert.is(await codeOf(browser.watchPrefix(key).next()), "FORBIDDEN");
    assert.is(await codeOf(browser.watch(`${key}/`).next()), "INVALID_ARGUMENT");
  });
}

test("the pages of one gateway share a subscription, and each gets a burst completely", async () => {
  await using site = await startSite();
  const counts = [0, 0, 0];
  for (const i of counts.keys())
    await (await site.open()).browser.subscribe("news", () => (counts[i] = (counts[i] ?? 0) + 1));
  const clients = await Promise.all(Array.from({ length: 500 }, (_, i) => site.client.publish("news", i)));
  await sleep(100);
  assert.equal([new Set(clients), counts], [new Set([1]), [500, 500, 500]]);
});

test("a gateway that has lost the cluster is not ready, and after 5 s sends its pages away until it is back", async () => {
  await using site = await startSite();
  const { browser } = await site.open();
  await stateOf(browser, "connected");
  site.cluster.partition(["client"], ["n1"]);
  await new Promise<void>((resolve) => site.client.on("leader", (leader) => leader ?? resolve()));
  await sleep(5_100);
  assert.is(browser.state, "offline");
  assert.equal([site.gateways[0]?.isReady, browser.error?.message], [false, "The server can't reach its data now."]);
  site.cluster.heal();
  await stateOf(browser, "connected");
  assert.is(site.gateways[0]?.isReady, true);
});

test("connect rejects options that a page can't use", async () => {
  const accessToken = "token";
  for (const options of [{}, { accessToken }, { accessToken, nodes: [] }, { accessToken, secret: "" }]) {
    assert.is(await codeOf(connect(options as never)), "INVALID_ARGUMENT");
  }
});

test.run();
